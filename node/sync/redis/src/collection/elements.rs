//! The pairs of one collection, with access by name and by rank.
//!
//! A small collection is searched from its start, and a small hash keeps the order of insertion, as in Redis. A large one
//! is ordered by the *position* of each name, which is a hash of it. Positions are also the cursors of `HSCAN`, so a
//! cursor stays valid through changes and at another home.

use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::sequence::Sequence;
use super::{Collection, Edit, MARK_BYTES, Pair, SMALL_BYTES_MAX, packed_bytes, pairs};
use crate::program::POSITION_BITS;
use crate::sorted_set::score;

/// For more names than this, it is faster to index a small collection than to search it each time.
const SEARCHES_MAX: usize = 8;
/// If more than one in so many pairs changes, it is faster to build a new collection.
const PAIRS_PER_CHANGE_MIN: usize = 8;

/// A clone copies no pair.
#[derive(Clone, Debug)]
pub struct Elements {
    kind: Collection,
    /// In the order of the stored form.
    pub(super) ordered: Sequence,
    /// Only a large sorted set needs this second order.
    by_position: Option<Sequence>,
    bytes: usize,
}

impl Elements {
    /// None if the value is a string.
    pub fn decode(value: &Bytes) -> Option<Self> {
        let kind = Collection::of(value)?;
        if value.len() > SMALL_BYTES_MAX {
            return Some(Self::new(kind, pairs(value).collect()));
        }
        let ordered = Sequence::leaf(value.slice(MARK_BYTES..));
        Some(Self { kind, ordered, by_position: None, bytes: value.len() })
    }

    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let mut value = Vec::with_capacity(self.bytes);
        value.extend_from_slice(self.kind.mark());
        self.ordered.write(&mut value);
        value.into()
    }

    /// The size of the stored form.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The nodes of a tree add up to a quarter.
    pub fn memory_bytes(&self) -> usize {
        let orders = 1 + usize::from(self.by_position.is_some());
        orders * (self.bytes + self.bytes / 4)
    }

    /// See [`super::is_head`].
    pub fn head(&self) -> Bytes {
        Bytes::from_static(self.kind.mark())
    }

    /// The pairs of a sorted set must be in its order.
    pub(crate) fn new(kind: Collection, mut pairs: Vec<Pair>) -> Self {
        let bytes = MARK_BYTES + pairs.iter().copied().map(packed_bytes).sum::<usize>();
        if bytes <= SMALL_BYTES_MAX {
            return Self { kind, ordered: Sequence::leaf_of(&pairs), by_position: None, bytes };
        }

        let by_score = (kind == Collection::SortedSet).then(|| Sequence::tree_of(&pairs));
        pairs.sort_by_cached_key(|&(name, _)| (position(name), name));
        let by_position = Sequence::tree_of(&pairs);
        match by_score {
            Some(ordered) => Self { kind, ordered, by_position: Some(by_position), bytes },
            None => Self { kind, ordered: by_position, by_position: None, bytes },
        }
    }

    pub(crate) fn is_large(&self) -> bool {
        self.bytes > SMALL_BYTES_MAX
    }

    pub(crate) fn len(&self) -> usize {
        self.ordered.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Pair<'_>> {
        self.iter_from(0)
    }

    pub(crate) fn iter_from(&self, rank: usize) -> impl Iterator<Item = Pair<'_>> {
        self.ordered.iter_from(rank)
    }

    /// The number of pairs that `is_before` accepts. They must come before all others.
    pub(crate) fn partition_point(&self, is_before: impl Fn(Pair) -> bool) -> usize {
        self.ordered.partition_point(&is_before)
    }

    /// The item of a field or member.
    pub(crate) fn get(&self, wanted: &[u8]) -> Option<&[u8]> {
        if self.is_large() {
            find(self.positioned(), wanted).1
        } else {
            self.iter().find(|(name, _)| *name == wanted).map(|(_, item)| item)
        }
    }

    /// [`Self::get`] for each name.
    pub(crate) fn get_all<'a>(&self, names: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<Option<&[u8]>> {
        if self.is_large() || names.len() <= SEARCHES_MAX {
            return names.map(|name| self.get(name)).collect();
        }
        let all: HashMap<_, _> = self.iter().collect();
        names.map(|name| all.get(name).copied()).collect()
    }

    /// Only for a sorted set.
    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        Some(rank_by_score(&self.ordered, (member, self.get(member)?)))
    }

    /// The pairs of a large collection with their positions, from this one on.
    pub(crate) fn iter_from_position(&self, from: u64) -> impl Iterator<Item = (u64, Pair<'_>)> {
        let rank = self.positioned().partition_point(&|(name, _)| position(name) < from);
        self.positioned().iter_from(rank).map(|pair| (position(pair.0), pair))
    }

    pub(crate) fn edited(mut self, edit: &Edit) -> Self {
        if !self.is_large() || edit.changes().count() > self.len() / PAIRS_PER_CHANGE_MIN {
            return self.rebuilt(edit);
        }

        for (name, item) in edit.changes() {
            self.change(name, item);
        }
        if self.is_large() { self } else { Self::new(self.kind, self.iter().collect()) }
    }

    /// What [`Self::bytes`] would be after the edit.
    pub(crate) fn bytes_after(&self, edit: &Edit) -> usize {
        let last: Vec<_> = edit.changes().collect::<HashMap<_, _>>().into_iter().collect();
        let before = self.get_all(last.iter().map(|(name, _)| *name));

        let (mut added, mut removed) = (0, 0);
        for ((name, new), old) in last.into_iter().zip(before) {
            added += new.map_or(0, |item| packed_bytes((name, item)));
            removed += old.map_or(0, |item| packed_bytes((name, item)));
        }
        self.bytes + added - removed
    }

    fn rebuilt(&self, edit: &Edit) -> Self {
        let mut all: Vec<Option<Pair>> = self.iter().map(Some).collect();
        let mut places: HashMap<&[u8], Option<usize>> =
            edit.changes().map(|(name, _)| (name, None)).collect();
        for (at, (name, _)) in self.iter().enumerate() {
            if let Some(place) = places.get_mut(name) {
                *place = Some(at);
            }
        }

        for (name, item) in edit.changes() {
            let place = places.entry(name).or_default();
            let at = place.unwrap_or_else(|| {
                all.push(None);
                all.len() - 1
            });
            all[at] = item.map(|item| (name, item));
            *place = item.map(|_| at);
        }

        let mut all: Vec<_> = all.into_iter().flatten().collect();
        if self.kind == Collection::SortedSet {
            all.sort_by(|left, right| compare_by_score(*left, *right));
        }
        Self::new(self.kind, all)
    }

    /// Only for a collection in the large form.
    fn change(&mut self, name: &[u8], item: Option<&[u8]>) {
        let (rank, old) = find(self.positioned(), name);
        let old = old.map(<[u8]>::to_vec);
        let old = old.as_deref().map(|item| (name, item));
        let new = item.map(|item| (name, item));
        self.bytes = self.bytes + new.map_or(0, packed_bytes) - old.map_or(0, packed_bytes);

        let Some(by_position) = &mut self.by_position else {
            return self.ordered.splice(rank, old.is_some(), new);
        };
        by_position.splice(rank, old.is_some(), new);
        if let Some(old) = old {
            self.ordered.splice(rank_by_score(&self.ordered, old), true, None);
        }
        if let Some(new) = new {
            self.ordered.splice(rank_by_score(&self.ordered, new), false, Some(new));
        }
    }

    fn positioned(&self) -> &Sequence {
        self.by_position.as_ref().unwrap_or(&self.ordered)
    }
}

impl PartialEq for Elements {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.iter().eq(other.iter())
    }
}

/// It orders large collections in snapshots, and clients hold it as a cursor. Never change it.
fn position(name: &[u8]) -> u64 {
    xxh3_64(name) >> (64 - POSITION_BITS)
}

/// The rank that the name has or would have, and its item.
fn find<'a>(by_position: &'a Sequence, wanted: &[u8]) -> (usize, Option<&'a [u8]>) {
    let place = (position(wanted), wanted);
    let rank = by_position.partition_point(&|(name, _)| (position(name), name) < place);
    (rank, by_position.get(rank).filter(|(name, _)| *name == wanted).map(|(_, item)| item))
}

fn rank_by_score(by_score: &Sequence, wanted: Pair) -> usize {
    by_score.partition_point(&|pair| compare_by_score(pair, wanted).is_lt())
}

/// No score is NaN, and the two zeros are equal.
fn compare_by_score((left, left_score): Pair, (right, right_score): Pair) -> Ordering {
    score(left_score)
        .partial_cmp(&score(right_score))
        .unwrap_or(Ordering::Equal)
        .then_with(|| left.cmp(right))
}
