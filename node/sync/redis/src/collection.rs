//! Hashes, sets and sorted sets. To the cache and the log, each is a value like any other: the mark of its type, and
//! then pairs of items, each item after its length. No string may begin with a mark. Never change this format.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use crate::operation::{Slot, number};
use crate::program::{Filter, cursor};
use crate::{Reply, key};

const MARK_BYTES: usize = 16;
const PICKS_MAX: u64 = 1 << 16;

pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Collection {
    /// Fields and their values, in the order of insertion.
    Hash,
    /// Members, each with an empty item.
    Set,
    /// Members and their scores as little-endian doubles, in the order of the set.
    SortedSet,
}

/// False for a string.
pub fn is_collection(value: &[u8]) -> bool {
    Collection::of(value).is_some()
}

/// The reply to `TYPE`.
pub fn type_name(value: &[u8]) -> &'static str {
    match Collection::of(value) {
        None => "string",
        Some(Collection::Hash) => "hash",
        Some(Collection::Set) => "set",
        Some(Collection::SortedSet) => "zset",
    }
}

impl Collection {
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        [Self::Hash, Self::Set, Self::SortedSet].into_iter().find(|kind| value.starts_with(kind.mark()))
    }

    /// Random bytes that are not UTF-8.
    fn mark(self) -> &'static [u8; MARK_BYTES] {
        match self {
            Self::Hash => b"\xff\xd3\xa8\xca\xdc\x91\xd5\xfc\xe7\xc1\xaf\xb1\xc5\xbb\x87\xe7",
            Self::Set => b"\xff\xf7\xe9\xa6\xb7\xbb\xdd\xe4\x99\xff\xbf\xc7\xb3\xce\xfd\xeb",
            Self::SortedSet => b"\xff\xcf\x84\xe0\xc3\xcb\xd0\x99\x82\xb5\xdb\xd7\xe9\x99\xe9\x95",
        }
    }
}

impl Slot {
    /// The value, which must have this type. Empty if there is none.
    pub(crate) fn collection(&self, kind: Collection) -> Result<Bytes, Reply> {
        match &self.value {
            Some(value) if Collection::of(value) != Some(kind) => Err(Reply::wrong_type()),
            value => Ok(value.clone().unwrap_or_default()),
        }
    }

    /// Deletes the key if there are no pairs.
    pub(crate) fn store_pairs(&mut self, kind: Collection, pairs: &[Pair]) -> Result<(), Reply> {
        if pairs.is_empty() {
            self.set_ttl(Some(0));
            return Ok(());
        }
        let items = pairs.iter().flat_map(|(name, value)| [name, value]);
        let mut value =
            Vec::with_capacity(MARK_BYTES + items.clone().map(|item| 4 + item.len()).sum::<usize>());
        value.extend_from_slice(kind.mark());
        for item in items {
            value.extend_from_slice(&u32::try_from(item.len()).unwrap_or(u32::MAX).to_le_bytes());
            value.extend_from_slice(item);
        }
        self.store(value.into())
    }

    /// Removes fields or members, and replies how many of them existed.
    pub(crate) fn remove_pairs<'a>(
        &mut self,
        kind: Collection,
        names: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Reply, Reply> {
        let value = self.collection(kind)?;
        let names: HashSet<&[u8]> = names.collect();
        let (gone, kept): (Vec<_>, Vec<_>) = pairs(&value).partition(|(name, _)| names.contains(*name));
        if !gone.is_empty() {
            self.store_pairs(kind, &kept)?;
        }
        Ok(Reply::count(gone.len()))
    }

    /// Returns all matching pairs at once. `second` gives the reply for the second item of a pair, if it has one.
    pub(crate) fn scan_pairs(
        &self,
        kind: Collection,
        arguments: &[Bytes],
        second: fn(Bytes) -> Option<Reply>,
    ) -> Result<Reply, Reply> {
        let (position, options) = arguments.split_first().ok_or_else(Reply::syntax_error)?;
        let value = cursor(position).and_then(|_| self.collection(kind))?;
        let pattern = Filter::parse(if value.is_empty() { &[] } else { options }, false)?.pattern;
        let found = pairs(&value).filter(|(name, _)| key::matches(&pattern, name));
        let items = found.flat_map(|(name, item)| {
            [Some(Reply::Bulk(value.slice_ref(name))), second(value.slice_ref(item))]
        });
        Ok(Reply::array([Reply::bulk("0"), Reply::array(items.flatten())]))
    }

    /// Answers `HRANDFIELD` and its like. With `option`, the reply has the second items too.
    pub(crate) fn random_pairs(
        &self,
        kind: Collection,
        arguments: &[Bytes],
        option: &[u8],
        second: fn(Bytes) -> Reply,
    ) -> Result<Reply, Reply> {
        let count = arguments.first().map_or(Ok(1), |count| number(count))?;
        if arguments.len() > 2 || arguments.get(1).is_some_and(|given| !given.eq_ignore_ascii_case(option)) {
            return Err(Reply::syntax_error());
        }
        let value = self.collection(kind)?;
        let mut picks = pick(&value, count)?.into_iter();
        let name = |(name, _): Pair| Reply::Bulk(value.slice_ref(name));
        Ok(match arguments {
            [] => picks.next().map_or(Reply::NIL, name),
            [_] => Reply::array(picks.map(name)),
            _ => Reply::Pairs(picks.flat_map(|pair| [name(pair), second(value.slice_ref(pair.1))]).collect()),
        })
    }
}

/// `value` is a collection, or empty.
pub(crate) fn pairs(value: &[u8]) -> impl Iterator<Item = Pair<'_>> {
    let mut rest = value.get(MARK_BYTES..).unwrap_or_default();
    let mut next = move || {
        let (length, after) = rest.split_first_chunk()?;
        let item;
        (item, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some(item)
    };
    std::iter::from_fn(move || Some((next()?, next()?)))
}

pub(crate) fn get<'a>(value: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    pairs(value).find(|(name, _)| *name == wanted).map(|(_, item)| item)
}

/// Random pairs. With a negative count, they may repeat.
pub(crate) fn pick(value: &[u8], count: i64) -> Result<Vec<Pair<'_>>, Reply> {
    let (mut all, random) = (pairs(value).collect::<Vec<_>>(), RandomState::new());
    if let Ok(count) = usize::try_from(count) {
        all.sort_by_cached_key(|(name, _)| random.hash_one(name));
        all.truncate(count);
        return Ok(all);
    }
    if count.unsigned_abs() > PICKS_MAX {
        return Err(Reply::error(format!("the count must be at least -{PICKS_MAX}")));
    }
    let one =
        |at| all.get(usize::try_from(random.hash_one(at).checked_rem(all.len() as u64)?).ok()?).copied();
    Ok((count..0).filter_map(one).collect())
}

/// The optional count of `SPOP`, `ZPOPMIN` and `ZPOPMAX`.
pub(crate) fn pop_count(arguments: &[Bytes]) -> Result<i64, Reply> {
    match arguments {
        [] => Ok(1),
        [count] => number(count)
            .ok()
            .filter(|count| *count >= 0)
            .ok_or_else(|| Reply::error("value is out of range, must be positive")),
        _ => Err(Reply::syntax_error()),
    }
}
