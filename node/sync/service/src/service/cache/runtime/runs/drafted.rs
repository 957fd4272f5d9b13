//! One key after the commands of a run, and where its new value goes.

use quartet_redis::collection::Edit;
use quartet_redis::declared::Durability;
use quartet_redis::durable::{Put, counted_bytes};
use quartet_redis::run::KeyState;

use crate::service::cache::runtime::draft::{Draft, Ended, Whole};

/// What a key takes in an entry, besides its name and value.
const PUT_BYTES: usize = 64;

/// One key after the commands of a run.
#[derive(Clone)]
pub(super) struct Drafted {
    pub(super) name: String,
    pub(super) draft: Draft,
    pub(super) place: Place,
    /// The most that it takes in an entry of the log. A trial stands for several runs.
    pub(super) entry_bytes: usize,
    /// The most by which it has made the durable keys grow, after any command of a pipeline.
    pub(super) peak_growth: u64,
}

/// Where the new value of a key goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Memory,
    Log,
    /// Into the log if the room is enough without its reserve, and otherwise into memory.
    LogIfRoom,
    /// Into memory, and the log loses the key.
    OutOfLog,
}

impl Drafted {
    pub(super) fn new(mut draft: Draft, state: KeyState) -> Self {
        let name = state.name;
        draft.slot = state.slot;
        draft.is_conditional |= state.is_conditional;

        let is_evictable = draft.declared == Some(Durability::Evictable);
        let is_replaced = state.was_deleted && draft.slot.value.is_some() && !draft.becomes_durable();
        let place = if !draft.needs_log() {
            Place::Memory
        } else if draft.leaves_log() || is_replaced {
            Place::OutOfLog
        } else if !state.is_never_data && draft.is_new_data(&name) {
            Place::LogIfRoom
        } else {
            Place::Log
        };

        let may_be_logged = draft.slot.is_changed && (draft.revision() > 0 || draft.becomes_durable());
        let entry_bytes = if may_be_logged { name.len() + state.logged_bytes_max + PUT_BYTES } else { 0 };
        let is_logged_without_ttl = place == Place::Log && draft.lacks_ttl();
        let peak_bytes = state.durable_bytes_max.max(is_logged_without_ttl.then(|| draft.slot.value_bytes()));
        let peak = peak_bytes.filter(|_| !is_evictable).map_or(0, |bytes| counted_bytes(&name, bytes));
        let peak_growth = peak.saturating_sub(draft.counted_before(&name));
        Self { name, draft, place, entry_bytes, peak_growth }
    }

    pub(super) fn value(&self) -> &[u8] {
        self.draft.slot.judged_value()
    }

    pub(super) fn put(&self) -> Option<(Put, Option<Edit>)> {
        match self.place {
            Place::Log => Some(self.draft.put(&self.name)),
            Place::OutOfLog => Some((self.draft.removal(&self.name), None)),
            Place::Memory | Place::LogIfRoom => None,
        }
    }

    /// By how many bytes the durable keys grow.
    pub(super) fn growth(&self) -> i64 {
        if self.place == Place::LogIfRoom { 0 } else { self.growth_in_room() }
    }

    /// The same, if the room is enough.
    pub(super) fn growth_in_room(&self) -> i64 {
        let slot = &self.draft.slot;
        let after = match self.place {
            Place::Memory => return 0,
            Place::Log | Place::LogIfRoom if slot.value.is_some() => {
                counted_bytes(&self.name, slot.value_bytes())
            }
            Place::Log | Place::LogIfRoom | Place::OutOfLog => 0,
        };
        after.cast_signed() - self.draft.counted_before(&self.name).cast_signed()
    }
}

pub(super) fn move_to(keys: &mut [Drafted], positions: &[usize], place: Place) {
    for at in positions {
        keys[*at].place = place;
    }
}

pub(super) fn total_growth(keys: &[Drafted]) -> i64 {
    keys.iter().map(Drafted::growth).sum()
}

/// `stored`: the log's answer to each put.
pub(super) fn conclude(keys: Vec<Drafted>, stored: Vec<Option<Whole>>) -> Vec<Ended> {
    let mut stored = stored.into_iter();
    let done = |Drafted { draft, place, .. }| match place {
        Place::Log => draft.committed(stored.next().flatten()),
        Place::OutOfLog => {
            stored.next();
            draft.removed_from_log()
        }
        Place::Memory | Place::LogIfRoom => draft.in_memory(),
    };
    keys.into_iter().map(done).collect()
}
