//! The keys of a table in two orders: by name, and as a [`Scan`] lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::Kept;
use crate::key;
use crate::program::{PAGE_KEYS, POSITIONS, Scan};

/// Up to so many keys with a prefix are found by name. More are found faster by position.
const FEW_KEYS_MAX: usize = 2 * PAGE_KEYS;

#[derive(Debug, Default)]
pub(super) struct Entries {
    by_name: BTreeMap<Arc<str>, Kept>,
    /// See [`place`].
    by_place: BTreeSet<(u64, Arc<str>)>,
}

impl Entries {
    pub(super) fn get(&self, name: &str) -> Option<&Kept> {
        self.by_name.get(name)
    }

    /// All keys, in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Kept)> {
        self.by_name.iter().map(|(name, kept)| (&**name, kept))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Kept> {
        self.by_name.values_mut()
    }

    /// Returns the shared name, and what the key had before.
    pub(super) fn insert(&mut self, name: &str, kept: Kept) -> (Arc<str>, Option<Kept>) {
        let known = self.by_name.get_key_value(name).map(|(known, _)| Arc::clone(known));
        let shared = known.unwrap_or_else(|| Arc::from(name));

        let replaced = self.by_name.insert(Arc::clone(&shared), kept);
        if replaced.is_none() {
            self.by_place.insert((place(name), Arc::clone(&shared)));
        }
        (shared, replaced)
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<(Arc<str>, Kept)> {
        let (shared, kept) = self.by_name.remove_entry(name)?;
        self.by_place.remove(&(place(name), Arc::clone(&shared)));
        Some((shared, kept))
    }

    pub(super) fn count(&self, scan: &Scan) -> u64 {
        let names = self.by_position(scan.listed_space(), 0);
        // Without a prefix, no name is read.
        names.filter(|(_, name)| scan.prefix.is_empty() || scan.includes(name)).count() as u64
    }

    /// A few names that give the same page as all names.
    pub(super) fn names_for(&self, scan: &Scan) -> Vec<Arc<str>> {
        let names = self.few_with_prefix(scan);
        let names =
            names.unwrap_or_else(|| scan.first_names(self.by_position(scan.listed_space(), scan.from)));
        names.into_iter().cloned().collect()
    }

    fn few_with_prefix(&self, scan: &Scan) -> Option<Vec<&Arc<str>>> {
        let mut few = Vec::new();
        for beginning in key::beginnings(scan.listed_space(), &scan.prefix)? {
            let later = self.by_name.range::<str, _>((Bound::Included(beginning.as_str()), Bound::Unbounded));
            let names = later.map(|(name, _)| name).take_while(|name| name.starts_with(beginning.as_str()));
            few.extend(names.take(FEW_KEYS_MAX + 1));
        }
        (few.len() <= FEW_KEYS_MAX).then_some(few)
    }

    fn by_position(&self, space: u8, from: u64) -> impl Iterator<Item = (u64, &Arc<str>)> {
        let first = u64::from(space) * POSITIONS;
        let bound = |position: u64| (first + position, Arc::<str>::from(""));
        let places = self.by_place.range(bound(from.min(POSITIONS))..bound(POSITIONS));
        places.map(move |(place, name)| (place - first, name))
    }
}

/// Orders names by their space, and then by their position.
fn place(name: &str) -> u64 {
    u64::from(key::space_of(name).unwrap_or(u8::MAX)) * POSITIONS + Scan::position(name)
}
