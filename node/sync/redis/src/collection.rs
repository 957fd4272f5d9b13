//! Hashes, sets, sorted sets and lists.
//!
//! The *stored form* of each is the mark of its type, and then pairs of items, each item after its length. No string may
//! begin with a mark. Never change this format.
//!
//! A small collection is a value in this form, which members copy like any other. A *large* one is a structure of
//! [`Elements`] at its home and in the state of the log. Its value is only a [head](is_head). Commands change a collection
//! by an [`Edit`], and the log holds that. Below the level for that, every collection is one value of limited size.

mod commands;
mod edit;
mod elements;
mod inserted;
mod scored;
mod sequence;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::Reply;
use crate::operation::{Slot, check_length};
use crate::purpose::LARGE_VALUE;
use crate::run::GROWTH_BYTES_MAX;
pub(crate) use commands::{bulk, limited, pick, pop_count};
pub use edit::Edit;
pub use elements::Elements;

/// A collection whose stored form has more bytes is large. This is part of the replicated rules.
pub(crate) const SMALL_BYTES_MAX: usize = 16 << 10;
pub(crate) const MARK_BYTES: usize = 16;
const LENGTH_BYTES: usize = 4;

pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collection {
    /// Fields and their values.
    Hash,
    /// Members, each with an empty item.
    Set,
    /// Members and their scores as little-endian doubles, in the order of the set.
    SortedSet,
    /// The [positions](crate::list) of the elements, in their order, each with its element.
    List,
}

/// False for a string.
pub fn is_collection(value: &[u8]) -> bool {
    Collection::of(value).is_some()
}

pub fn is_list(value: &[u8]) -> bool {
    value.starts_with(Collection::List.mark())
}

/// Whether the value stands for a large collection, which only its home can read. It is a mark without pairs.
pub fn is_head(value: &[u8]) -> bool {
    value.len() == MARK_BYTES && is_collection(value)
}

/// The reply to `TYPE`.
pub fn type_name(value: &[u8]) -> &'static str {
    match Collection::of(value) {
        None => "string",
        Some(Collection::Hash) => "hash",
        Some(Collection::Set) => "set",
        Some(Collection::SortedSet) => "zset",
        Some(Collection::List) => "list",
    }
}

impl Collection {
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        [Self::Hash, Self::Set, Self::SortedSet, Self::List]
            .into_iter()
            .find(|kind| value.starts_with(kind.mark()))
    }

    /// Random bytes that are not UTF-8.
    fn mark(self) -> &'static [u8; MARK_BYTES] {
        match self {
            Self::Hash => b"\xff\xd3\xa8\xca\xdc\x91\xd5\xfc\xe7\xc1\xaf\xb1\xc5\xbb\x87\xe7",
            Self::Set => b"\xff\xf7\xe9\xa6\xb7\xbb\xdd\xe4\x99\xff\xbf\xc7\xb3\xce\xfd\xeb",
            Self::SortedSet => b"\xff\xcf\x84\xe0\xc3\xcb\xd0\x99\x82\xb5\xdb\xd7\xe9\x99\xe9\x95",
            Self::List => b"\xff\x9c\xf1\xb6\x8e\xd8\xa3\xfa\xc9\x93\xec\x85\xbe\xf4\xa1\xde",
        }
    }
}

impl Slot {
    /// The size of the value in its stored form.
    pub fn value_bytes(&self) -> usize {
        self.large.as_ref().map_or(self.value.as_ref().map_or(0, Bytes::len), Elements::bytes)
    }

    /// The value in its stored form.
    pub fn stored_value(&self) -> Option<Bytes> {
        self.large.as_ref().map(Elements::encode).or_else(|| self.value.clone())
    }

    /// What the [purpose](crate::purpose) of the key is guessed from.
    pub fn judged_value(&self) -> &[u8] {
        if self.large.is_some() { &LARGE_VALUE } else { self.value.as_deref().unwrap_or_default() }
    }

    /// The edit, if the log can take it instead of the whole value, and it is smaller.
    pub fn logged_edit(&self) -> Option<&Edit> {
        self.edit.as_ref().filter(|edit| edit.bytes() < self.value_bytes())
    }

    /// What the value takes in an entry of the log.
    pub fn logged_bytes(&self) -> usize {
        self.logged_edit().map_or(self.value_bytes(), Edit::bytes)
    }

    /// Builds the structure of a large collection that is in its stored form. This is no change.
    pub fn build_structure(&mut self) {
        if let Some(large) = self.value.as_ref().and_then(|value| self.as_large(value)) {
            self.value = Some(large.head());
            self.large = Some(large);
        }
    }

    /// The value, which must have this type. Empty if there is none.
    pub(crate) fn collection(&self, kind: Collection) -> Result<Elements, Reply> {
        match &self.value {
            None => Ok(Elements::new(kind, Vec::new())),
            Some(value) if Collection::of(value) != Some(kind) => Err(Reply::wrong_type()),
            Some(value) if is_head(value) => self.large.clone().ok_or_else(Reply::unknown),
            Some(value) => Elements::decode(value).ok_or_else(Reply::wrong_type),
        }
    }

    /// `before`: the result of [`Self::collection`]. Deletes the key if no pair remains.
    pub(crate) fn change(&mut self, before: Elements, edit: &Edit) -> Result<(), Reply> {
        if edit.bytes() == 0 {
            return Ok(());
        }
        let after = before.edited(edit);
        if after.len() == 0 {
            self.set_ttl(Some(0));
            return Ok(());
        }

        self.store_collection(after)?;
        if let Some(earlier) = &mut self.edit {
            earlier.append(edit);
        }
        // No entry of the log could take it, and a script that replaces an element in a loop would fill the memory.
        self.edit.take_if(|edit| edit.bytes() > GROWTH_BYTES_MAX);
        Ok(())
    }

    /// Replaces the value with a string or a collection in its stored form.
    pub(crate) fn store_any(&mut self, value: Bytes) -> Result<(), Reply> {
        let Some(large) = self.as_large(&value) else { return self.store(value) };
        self.store_collection(large)?;
        self.edit = None;
        Ok(())
    }

    fn as_large(&self, value: &Bytes) -> Option<Elements> {
        self.collection_bytes_max
            .filter(|_| value.len() > SMALL_BYTES_MAX)
            .and_then(|_| Elements::decode(value))
    }

    fn store_collection(&mut self, elements: Elements) -> Result<(), Reply> {
        self.check_growth(&elements)?;

        if elements.is_large() && self.collection_bytes_max.is_some() {
            self.value = Some(elements.head());
            self.large = Some(elements);
        } else {
            self.value = Some(elements.encode());
            self.large = None;
        }
        self.is_changed = true;
        Ok(())
    }

    /// The log checks the room of a durable collection.
    fn check_growth(&self, elements: &Elements) -> Result<(), Reply> {
        let Some(bytes_max) = self.collection_bytes_max else {
            return check_length(elements.bytes(), self.value_bytes_max);
        };
        let grows = elements.bytes() > self.value_bytes().max(self.value_bytes_max);
        if grows && !self.is_durable && elements.memory_bytes() > bytes_max {
            return Err(Reply::Error(format!(
                "OOM an evictable collection may use at most {bytes_max} bytes, which is half of cache.maxBytes; \
                 the command had no effect"
            )));
        }
        Ok(())
    }
}

/// `value` is a collection in its stored form, or empty.
pub(crate) fn pairs(value: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    unpack(value.get(MARK_BYTES..).unwrap_or_default())
}

fn unpack(mut packed: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    std::iter::from_fn(move || Some((take_item(&mut packed)?, take_item(&mut packed)?)))
}

fn take_item<'a>(packed: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = packed.split_first_chunk::<LENGTH_BYTES>()?;
    let (item, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *packed = rest;
    Some(item)
}

fn pack((name, item): Pair, out: &mut Vec<u8>) {
    for part in [name, item] {
        out.extend_from_slice(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(part);
    }
}

fn packed_bytes((name, item): Pair) -> usize {
    2 * LENGTH_BYTES + name.len() + item.len()
}
