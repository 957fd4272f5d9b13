//! The values of a home that has stepped down. They no longer change, and wait for the next home to fetch them.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;

use super::Stored;
use crate::job::{Change, Done, Finished, Job, Value};
use crate::lru::OVERHEAD_BYTES;
use crate::message::{HandedValue, Page, PageDetails, fetched};
use crate::structure::Structure;
use crate::{micros, millis};

/// How long each side of a handover waits for the other.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);
/// A member that keeps running also waits for a slow election.
const LIFETIME: Duration = Duration::from_secs(15);
const PAGE_BYTES: usize = 256 << 10;

pub(super) struct HandedOverValues {
    values: Vec<(String, Stored)>,
    /// Where each page so far begins, by the page's offset. Offsets also count the details of pages.
    page_starts: BTreeMap<u64, Place>,
    locks: HandedLocks,
    pub(super) bytes: usize,
    /// Jobs that have not finished. They may still write their keys to the log.
    jobs: usize,
    /// The home was still fetching the values of this term.
    earlier_term: Option<u64>,
    asked_at: Duration,
}

/// The locks that the next home takes over.
#[derive(Clone, Default)]
pub(super) struct HandedLocks {
    /// See [`PageDetails::locks`].
    pub(super) keys: BTreeMap<String, String>,
    /// See [`PageDetails::unwritten`].
    pub(super) unwritten: Vec<String>,
}

#[derive(Clone, Copy, Default)]
struct Place {
    index: usize,
    /// How much of the value's structure was on earlier pages.
    sent_bytes: usize,
}

impl HandedOverValues {
    pub(super) fn new(now: Duration, jobs: usize, earlier_term: Option<u64>, locks: HandedLocks) -> Self {
        Self {
            values: Vec::new(),
            page_starts: [(0, Place::default())].into(),
            locks,
            bytes: 0,
            jobs,
            earlier_term,
            asked_at: now,
        }
    }

    /// Copies of durable keys are left out: the next home reads the log.
    pub(super) fn add(&mut self, key: String, stored: Stored) {
        if stored.revision == 0 && self.earlier_term.is_none() {
            self.bytes += key.len() + stored.bytes() + OVERHEAD_BYTES;
            self.values.push((key, stored));
        }
    }

    pub(super) fn finish(&mut self, now: Duration, job: &Job, finished: &Finished) {
        self.jobs = self.jobs.saturating_sub(1);
        let value = match finished {
            Ok(Done { change: Change::Committed, value, .. }) => value.clone(),
            Err(refusal) if job.loses_value(*refusal) => None,
            _ => return,
        };
        if job.value.as_ref().is_some_and(|before| before.revision == 0) {
            self.values.retain(|(key, _)| *key != job.key);
        }
        if let Some(Value { bytes: value, expires_at, revision }) = value {
            let (used_at_us, version) =
                (micros(now), job.version_after(finished.as_ref().map_or(0, |done| done.shared.len())));
            let structure = job.structure.clone();
            self.add(job.key.clone(), Stored { value, structure, version, expires_at, revision, used_at_us });
        }
    }

    pub(super) fn page(&mut self, now: Duration, offset: u64) -> Option<fetched::Result> {
        self.asked_at = now;
        if let Some(term) = self.earlier_term {
            return Some(fetched::Result::Earlier(term));
        }
        if self.jobs > 0 {
            return Some(fetched::Result::NotYet(()));
        }
        let mut next = *self.page_starts.get(&offset)?;
        let locks = if offset == 0 { self.locks.clone() } else { HandedLocks::default() };
        let mut details =
            PageDetails { locks: locks.keys, unwritten: locks.unwritten, ..PageDetails::default() };
        let (mut values, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES
            && let Some((key, stored)) = self.values.get_mut(next.index)
        {
            if let Some(structure) = &mut stored.structure {
                // It is encoded once for all its pages.
                let encoded = structure.encode();
                *structure = Structure::new(encoded.clone());

                let end = encoded.len().min(next.sent_bytes + PAGE_BYTES - bytes);
                details.structures.insert(values.len() as u64, encoded[next.sent_bytes..end].to_vec());
                details.is_continued = end < encoded.len();
                bytes += end - next.sent_bytes;
                next.sent_bytes = end;
            }
            if !details.is_continued {
                next = Place { index: next.index + 1, sent_bytes: 0 };
            }

            let ttl_ms = stored.expires_at.map(|at| millis(at.saturating_sub(now)));
            values.push(HandedValue {
                key: key.clone(),
                value: stored.value.to_vec(),
                version: stored.version,
                ttl_ms,
            });
            details.idle_us.push(micros(now).saturating_sub(stored.used_at_us));
            bytes += key.len() + stored.value.len() + OVERHEAD_BYTES;
        }

        values.push(HandedValue {
            value: details.encode_to_vec(),
            ttl_ms: Some(0),
            ..HandedValue::default()
        });
        self.page_starts.insert(offset + values.len() as u64, next);
        Some(fetched::Result::Page(Page { is_last: next.index == self.values.len(), values }))
    }

    /// Whether values would be lost if this member stopped now.
    pub(super) fn is_awaited(&self, now: Duration) -> bool {
        (!self.values.is_empty() || !self.locks.keys.is_empty() || self.earlier_term.is_some())
            && now < self.asked_at + HANDOVER_TIMEOUT
    }

    pub(super) fn expires_at(&self) -> Duration {
        self.asked_at + LIFETIME
    }
}
