//! Large [collections](quartet_redis::collection) as [structures](quartet_cache::structure) of the cache.

use bytes::Bytes;
use quartet_cache::structure::{Content, Structure};
use quartet_redis::collection::Elements;
use quartet_redis::operation::Slot;

#[derive(Debug)]
struct Large {
    elements: Elements,
    memory_bytes: usize,
}

impl Content for Large {
    fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    fn encode(&self) -> Bytes {
        self.elements.encode()
    }
}

/// The structure of the slot's value, if that is a large collection.
pub(super) fn of_slot(slot: &Slot) -> Option<Structure> {
    let elements = slot.large.clone()?;
    // In a tiny cache, a collection of the size that any value may have must still fit.
    let memory_bytes = elements.memory_bytes().min(slot.collection_bytes_max?);
    Some(Structure::new(Large { elements, memory_bytes }))
}

/// It shares its memory with the state of the log, so it takes no room in the cache.
pub(super) fn of_log(elements: Elements) -> Structure {
    Structure::new(Large { elements, memory_bytes: 0 })
}

/// Puts the structure into the slot. After a handover it is in its stored form, until [`Slot::build_structure`].
pub(super) fn fill(slot: &mut Slot, structure: &Structure) {
    match structure.content::<Large>() {
        Some(large) => slot.large = Some(large.elements.clone()),
        None => slot.value = Some(structure.encode()),
    }
}

pub(super) fn is_built(structure: &Structure) -> bool {
    structure.content::<Large>().is_some()
}
