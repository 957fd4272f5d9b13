//! The keys of a [table](super::Table) with their values. Other threads can read them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::entries::Entries;
use super::{Usage, counted_bytes, prefix};
use crate::collection::{Edit, Elements, MARK_BYTES, SMALL_BYTES_MAX, is_collection};
use crate::program::{Page, Scan};
use crate::purpose::LARGE_VALUE;

#[derive(Clone, Debug, Default)]
pub struct Keys {
    entries: Arc<Mutex<Entries>>,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Kept {
    /// With `large`, its head.
    pub(super) value: Bytes,
    /// The key as a snapshot has it. `value` is a part of this buffer. Empty with `large`.
    pub(super) record: Bytes,
    pub(super) large: Option<Arc<Elements>>,
    pub(super) revision: u64,
    pub(super) expires_at: Option<u64>,
    /// See [`super::Put::is_durable_until_ttl`].
    pub(super) is_durable_until_ttl: bool,
}

impl Keys {
    pub fn contains(&self, name: &str) -> bool {
        self.entries().get(name).is_some()
    }

    /// Whether the key has this revision, and is durable only because it has no TTL.
    pub fn is_durable_until_ttl(&self, name: &str, revision: u64) -> bool {
        self.entries().get(name).is_some_and(|kept| kept.revision == revision && kept.is_durable_until_ttl)
    }

    /// The large collection that the key has at this revision. No pair is copied.
    pub fn large(&self, name: &str, revision: u64) -> Option<Elements> {
        self.entries().get(name).filter(|kept| kept.revision == revision)?.large.as_deref().cloned()
    }

    pub fn with_names<T>(&self, read: impl FnOnce(Vec<&str>) -> T) -> T {
        read(self.entries().iter().map(|(name, _)| name).collect())
    }

    /// What [`Scan::page`] gives for all names, without going through them for each page.
    pub fn page(&self, scan: &Scan) -> Page {
        if scan.counts {
            return Page { count: self.count_with(scan, std::iter::empty()), ..Page::default() };
        }
        let names = self.entries().names_for(scan);
        scan.page(names.iter().map(|name| &**name))
    }

    /// How many names the scan includes, of these keys and of those `others` that are not among them.
    pub fn count_with<'a>(&self, scan: &Scan, others: impl Iterator<Item = &'a str>) -> u64 {
        let entries = self.entries();
        let others = others.filter(|name| scan.includes(name) && entries.get(name).is_none());
        entries.count(scan) + others.count() as u64
    }

    /// A pattern for the keys that use the most room.
    pub fn largest_pattern(&self) -> String {
        const SAMPLES: u64 = 512;
        let interval = self.usage().bytes / SAMPLES + 1;
        let (mut samples, mut bytes) = (Vec::new(), 0);
        for (name, kept) in self.entries().iter() {
            bytes += counted_bytes(name, kept.bytes());
            samples.extend((0..bytes / interval).filter_map(|_| crate::key::key(name)));
            bytes %= interval;
        }
        prefix::most_common_pattern(samples)
    }

    pub fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    pub(super) fn is_collection(&self) -> bool {
        is_collection(&self.value)
    }

    /// The size of the stored form.
    pub(super) fn bytes(&self) -> usize {
        self.large.as_deref().map_or(self.value.len(), Elements::bytes)
    }

    /// The memory beyond [`Self::bytes`].
    pub(super) fn structure_bytes(&self) -> u64 {
        self.large.as_ref().map_or(0, |large| large.memory_bytes() - large.bytes()) as u64
    }

    pub(super) fn stored_value(&self) -> Bytes {
        self.large.as_deref().map_or_else(|| self.value.clone(), Elements::encode)
    }

    pub(super) fn judged_value(&self) -> &[u8] {
        if self.large.is_some() { &LARGE_VALUE } else { &self.value }
    }

    /// Does nothing unless the value is a large collection in its stored form.
    pub(super) fn build_structure(&mut self) {
        if self.value.len() > SMALL_BYTES_MAX
            && let Some(large) = Elements::decode(&self.value)
        {
            self.value = large.head();
            self.record = Bytes::new();
            self.large = Some(Arc::new(large));
        }
    }

    /// None if no pair remains.
    pub(super) fn bytes_after(&self, edit: &Edit) -> Option<usize> {
        Some(self.elements()?.bytes_after(edit)).filter(|bytes| *bytes > MARK_BYTES)
    }

    /// None if no pair remains.
    pub(super) fn edited(&self, edit: &Edit) -> Option<Self> {
        let elements = Some(self.elements()?.edited(edit)).filter(|elements| elements.len() > 0)?;
        Some(if elements.is_large() {
            Self { value: elements.head(), record: Bytes::new(), large: Some(Arc::new(elements)), ..*self }
        } else {
            Self { value: elements.encode(), record: Bytes::new(), large: None, ..*self }
        })
    }

    fn elements(&self) -> Option<Elements> {
        self.large.as_deref().cloned().or_else(|| Elements::decode(&self.value))
    }
}
