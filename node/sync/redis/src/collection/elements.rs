//! The pairs of one collection, with access by name and by rank.
//!
//! Hashes and sets keep the order of insertion. A small collection is searched from its start. A large one has an index
//! by the *position* of each name, which is a hash of it. Positions are also the cursors of `HSCAN`, so a cursor stays valid
//! through changes and at another home.
//!
//! A list is sorted by its names, so it needs no index.

use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::inserted::{self, Inserted, without_serial};
use super::scored::{Scored, compare_by_score, rank_by_score};
use super::sequence::Sequence;
use super::{Collection, Edit, MARK_BYTES, Pair, SMALL_BYTES_MAX, pack, packed_bytes, pairs};
use crate::program::POSITION_BITS;

/// For more names than this, it is faster to index a small collection than to search it each time.
const SEARCHES_MAX: usize = 8;
/// If more than one in so many pairs changes, it is faster to build a new collection.
const PAIRS_PER_CHANGE_MIN: usize = 8;

/// A clone copies no pair.
#[derive(Clone, Debug)]
pub struct Elements {
    kind: Collection,
    form: Form,
    bytes: usize,
}

#[derive(Clone, Debug)]
enum Form {
    Small(Sequence),
    Inserted(Inserted),
    Scored(Scored),
    /// A list of any size.
    Listed(Sequence),
}

impl Elements {
    /// None if the value is a string.
    pub fn decode(value: &Bytes) -> Option<Self> {
        let kind = Collection::of(value)?;
        if value.len() > SMALL_BYTES_MAX {
            return Some(Self::new(kind, pairs(value).collect()));
        }
        let leaf = Sequence::leaf(value.slice(MARK_BYTES..));
        let form = if kind == Collection::List { Form::Listed(leaf) } else { Form::Small(leaf) };
        Some(Self { kind, form, bytes: value.len() })
    }

    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let mut value = Vec::with_capacity(self.bytes);
        value.extend_from_slice(self.kind.mark());
        match self.form {
            Form::Inserted(_) => self.iter().for_each(|pair| pack(pair, &mut value)),
            Form::Small(_) | Form::Scored(_) | Form::Listed(_) => self.ordered().write(&mut value),
        }
        value.into()
    }

    /// The size of the stored form.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The nodes of a tree add up to a quarter.
    pub fn memory_bytes(&self) -> usize {
        let in_leaves = match self.form {
            Form::Small(_) | Form::Listed(_) => self.bytes,
            Form::Inserted(_) => self.bytes + self.len() * inserted::EXTRA_BYTES,
            Form::Scored(_) => 2 * self.bytes,
        };
        in_leaves + in_leaves / 4
    }

    /// See [`super::is_head`].
    pub fn head(&self) -> Bytes {
        Bytes::from_static(self.kind.mark())
    }

    /// The pairs of a sorted set or a list must be in its order.
    pub(crate) fn new(kind: Collection, pairs: Vec<Pair>) -> Self {
        let bytes = MARK_BYTES + pairs.iter().copied().map(packed_bytes).sum::<usize>();
        let form = match kind {
            Collection::List => Form::Listed(Sequence::tree_of(&pairs)),
            _ if bytes <= SMALL_BYTES_MAX => Form::Small(Sequence::leaf_of(&pairs)),
            Collection::Hash | Collection::Set => Form::Inserted(Inserted::new(&pairs)),
            Collection::SortedSet => Form::Scored(Scored::new(pairs)),
        };
        Self { kind, form, bytes }
    }

    pub(crate) fn is_large(&self) -> bool {
        self.bytes > SMALL_BYTES_MAX
    }

    pub(crate) fn len(&self) -> usize {
        self.ordered().len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Pair<'_>> {
        self.iter_from(0)
    }

    pub(crate) fn iter_from(&self, rank: usize) -> impl Iterator<Item = Pair<'_>> {
        self.ordered().iter_from(rank).map(|pair| self.plain(pair))
    }

    /// The number of pairs that `is_before` accepts. They must come before all others.
    pub(crate) fn partition_point(&self, is_before: impl Fn(Pair) -> bool) -> usize {
        self.ordered().partition_point(&|pair| is_before(self.plain(pair)))
    }

    /// The item of a field or member.
    pub(crate) fn get(&self, wanted: &[u8]) -> Option<&[u8]> {
        match &self.form {
            Form::Small(_) => self.iter().find(|(name, _)| *name == wanted).map(|(_, item)| item),
            Form::Inserted(inserted) => inserted.get(wanted),
            Form::Scored(scored) => scored.get(wanted),
            Form::Listed(list) => find_listed(list, wanted).1,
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
        Some(rank_by_score(self.ordered(), (member, self.get(member)?)))
    }

    /// The pairs of a large collection with their positions, from this one on.
    pub(crate) fn iter_from_position(&self, from: u64) -> Box<dyn Iterator<Item = (u64, Pair<'_>)> + '_> {
        match &self.form {
            Form::Small(_) | Form::Listed(_) => Box::new(std::iter::empty()),
            Form::Inserted(inserted) => Box::new(inserted.iter_from_position(from)),
            Form::Scored(scored) => Box::new(scored.iter_from_position(from)),
        }
    }

    pub(crate) fn edited(mut self, edit: &Edit) -> Self {
        if edit.changes().count() > self.len() / PAIRS_PER_CHANGE_MIN {
            return self.rebuilt(edit);
        }

        for (name, item) in edit.changes() {
            let earlier_bytes = match &mut self.form {
                Form::Small(_) => return self.rebuilt(edit),
                Form::Inserted(inserted) => inserted.change(name, item),
                Form::Scored(scored) => scored.change(name, item),
                Form::Listed(list) => change_listed(list, name, item),
            };
            self.bytes += item.map_or(0, |item| packed_bytes((name, item)));
            self.bytes -= earlier_bytes.map_or(0, |bytes| packed_bytes((name, &[])) + bytes);
        }

        let keeps_form = self.is_large() || self.kind == Collection::List;
        if keeps_form { self } else { Self::new(self.kind, self.iter().collect()) }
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
        match self.kind {
            Collection::SortedSet => all.sort_by(|left, right| compare_by_score(*left, *right)),
            Collection::List => all.sort_by_key(|(name, _)| *name),
            Collection::Hash | Collection::Set => {}
        }
        Self::new(self.kind, all)
    }

    /// In the order of the stored form. Read its pairs with [`Self::plain`].
    pub(super) fn ordered(&self) -> &Sequence {
        match &self.form {
            Form::Small(pairs) | Form::Listed(pairs) => pairs,
            Form::Inserted(inserted) => &inserted.numbered,
            Form::Scored(scored) => &scored.by_score,
        }
    }

    fn plain<'a>(&self, pair: Pair<'a>) -> Pair<'a> {
        if matches!(self.form, Form::Inserted(_)) { without_serial(pair) } else { pair }
    }
}

impl PartialEq for Elements {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.iter().eq(other.iter())
    }
}

/// The rank that the name has or would have in a list, and its element.
fn find_listed<'a>(list: &'a Sequence, wanted: &[u8]) -> (usize, Option<&'a [u8]>) {
    let rank = list.partition_point(&|(name, _)| name < wanted);
    (rank, list.get(rank).filter(|(name, _)| *name == wanted).map(|(_, element)| element))
}

/// Sets or removes an element of a list. Returns the length of the earlier one.
fn change_listed(list: &mut Sequence, name: &[u8], element: Option<&[u8]>) -> Option<usize> {
    let (rank, earlier) = find_listed(list, name);
    let earlier_bytes = earlier.map(<[u8]>::len);
    list.splice(rank, earlier_bytes.is_some(), element.map(|element| (name, element)));
    earlier_bytes
}

/// Clients hold it as a cursor. Never change it.
pub(super) fn position(name: &[u8]) -> u64 {
    xxh3_64(name) >> (64 - POSITION_BITS)
}
