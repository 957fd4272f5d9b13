//! The result of a job for one key, before it has any effect.
//!
//! [`Runtime::draft`] makes a draft from the key's value, and [`Draft::run`] runs a program on it. The draft then becomes
//! an [`Ended`] in one of four ways: [`Draft::committed`], [`Draft::removed_from_log`], [`Draft::in_memory`] or
//! [`Draft::discarded`].

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::job::{Change, Done, Job, Task, Value};
use quartet_cache::structure::Structure;
use quartet_redis::collection::{Edit, is_collection, is_list};
use quartet_redis::declared::Durability;
use quartet_redis::durable::{Put, counted_bytes};
use quartet_redis::operation::Slot;
use quartet_redis::program::Program;
use quartet_redis::purpose::is_large_data;
use quartet_redis::watch::Stamp;

use super::{Runtime, clock, large};
use crate::service::redis::unix_ms;

/// The waiters of a longer list were woken by its first elements, and wake each other.
const ANNOUNCED_LIST_BYTES_MAX: usize = 16 << 10;

/// A value, with its structure if it is a large collection.
#[derive(Clone)]
pub(super) struct Whole {
    pub(super) value: Value,
    pub(super) structure: Option<Structure>,
}

/// What a job leaves behind for one key.
pub(super) struct Ended {
    pub(super) done: Done,
    /// See [`Job::structure`].
    pub(super) structure: Option<Structure>,
    /// For how many new elements of a list its waiters must be woken.
    pub(super) added_elements: usize,
}

#[derive(Clone)]
pub(super) struct Draft {
    /// None if the key did not exist.
    before: Option<Whole>,
    /// The size of `before` in its stored form.
    pub(super) bytes_before: usize,
    /// The key with the changes so far.
    pub(super) slot: Slot,
    /// The encoded replies of the program.
    pub(super) answer: Bytes,
    /// See [`Done::shared`].
    pub(super) shared: Vec<Bytes>,
    /// The time that the slot's TTL counts from.
    began: Duration,
    pub(super) declared: Option<Durability>,
    /// A script has created the key after reading that it was missing.
    pub(super) is_conditional: bool,
    /// The job comes from Redis, and its key is [durable without a TTL](Runtime::is_durable_without_ttl).
    is_durable_without_ttl: bool,
}

impl Whole {
    /// The value in the home's memory.
    pub(super) fn of(job: &Job) -> Option<Self> {
        Some(Self { value: job.value.clone()?, structure: job.structure.clone() })
    }
}

impl Runtime {
    /// A draft of the key whose value is `before`. It includes the job's plain write, but no program has run yet.
    pub(super) fn draft(&self, job: &Job, before: Option<Whole>) -> Draft {
        let began = clock::now();
        let declared = self.0.declared.durability(&job.key);
        let mut slot = self.new_slot(job.partition, before.as_ref(), began);
        slot.stamp = match before.as_ref().map(|before| before.value.revision) {
            None => Stamp::Missing { term: job.term, changes: job.change_count },
            Some(0) => Stamp::Evictable(job.value_version),
            Some(revision) => Stamp::Durable(revision),
        };
        if let Some(Whole { value: Value { revision: revision @ 1.., .. }, .. }) = &before
            && declared.is_none()
            && let Some(keys) = self.0.log.keys(job.partition)
        {
            slot.is_durable_until_ttl = keys.is_durable_until_ttl(&job.key, *revision);
        }

        // The empty update of `Runtime::convert` counts as a change if the key is not stored as it is declared.
        let contradicts_key = |durability: Durability| (durability == Durability::Durable) != slot.is_durable;
        let is_misplaced = before.is_some() && declared.is_some_and(contradicts_key);
        slot.is_changed = is_misplaced && job.task == Task::Update(Bytes::new());

        // HTTP and the cache of scripts send plain writes.
        let is_plain_write = matches!(job.task, Task::Write { .. });
        let draft = Draft {
            before,
            bytes_before: slot.value_bytes(),
            slot,
            answer: Bytes::new(),
            shared: Vec::new(),
            began,
            declared,
            is_conditional: false,
            is_durable_without_ttl: !is_plain_write && self.is_durable_without_ttl(&job.key),
        };
        draft.write(&job.task)
    }

    /// The key as commands see it.
    fn new_slot(&self, partition: u32, before: Option<&Whole>, now: Duration) -> Slot {
        let value = before.map(|before| &before.value);
        let expires_at = value.and_then(|value| value.expires_at);
        let is_durable = value.is_some_and(|value| value.revision > 0);

        // For a durable collection, the log can take an edit instead of the whole value.
        let has_structures = self.supports_structures(partition);
        let logs_edits =
            has_structures && is_durable && value.is_some_and(|value| is_collection(&value.bytes));

        let mut slot = Slot {
            value: value.map(|value| value.bytes.clone()),
            ttl_ms: expires_at.map(|expires_at| remaining_ms(expires_at, now)),
            unix_ms: unix_ms(),
            is_durable,
            value_bytes_max: self.value_bytes_max(),
            collection_bytes_max: has_structures.then(|| self.0.limits.value_bytes_max()),
            edit: logs_edits.then(Edit::default),
            refuses_lists: !self.has_lists(),
            ..Slot::default()
        };
        if let Some(structure) = before.and_then(|before| before.structure.as_ref()) {
            large::fill(&mut slot, structure);
        }
        slot
    }
}

impl Draft {
    /// Applies a plain write. Other tasks change nothing here.
    pub(super) fn write(mut self, task: &Task) -> Self {
        if let Task::Write { value, ttl_ms } = task {
            self.slot.replace(value.clone());
            self.slot.ttl_ms = ttl_ms.map(|ttl_ms| i64::try_from(ttl_ms).unwrap_or(i64::MAX));
            self.slot.is_ttl_changed = true;
        }
        self
    }

    pub(super) fn run(mut self, program: &Program) -> Self {
        self.slot.build_structure();
        self.answer = match program.run_and_trace(&mut self.slot) {
            Ok((replies, is_conditional)) => {
                self.is_conditional |= is_conditional;
                replies.encode_to_vec().into()
            }
            Err(oversize) => oversize.encode_to_vec().into(),
        };
        self
    }

    /// 0 if the key was not durable.
    pub(super) fn revision(&self) -> u64 {
        self.before.as_ref().map_or(0, |before| before.value.revision)
    }

    /// What the key has counted as in the room for durable keys.
    pub(super) fn counted_before(&self, name: &str) -> u64 {
        if self.revision() > 0 { counted_bytes(name, self.bytes_before) } else { 0 }
    }

    pub(super) fn becomes_durable(&self) -> bool {
        match self.declared {
            Some(declared) => declared == Durability::Durable,
            None => self.is_written_like_lock() || self.lacks_ttl(),
        }
    }

    fn is_written_like_lock(&self) -> bool {
        self.slot.becomes_durable || self.is_conditional
    }

    /// Whether the key must be durable because the job leaves it without a TTL. Such a key never stays in memory instead.
    pub(super) fn lacks_ttl(&self) -> bool {
        self.is_durable_without_ttl && self.slot.value.is_some() && !self.has_ttl()
    }

    /// The TTL of a list does not count here, because a list is never a cached value.
    fn has_ttl(&self) -> bool {
        self.slot.ttl_ms.is_some() && !self.is_list()
    }

    fn is_list(&self) -> bool {
        self.slot.value.as_deref().is_some_and(is_list)
    }

    /// Whether the key is a list or missing, both before the job and now. Being created and deleted then changes nothing about
    /// its durability, so such changes can share an entry of the log.
    pub(super) fn stays_list(&self) -> bool {
        self.before.as_ref().is_none_or(|before| is_list(&before.value.bytes))
            && (self.slot.value.is_none() || self.is_list())
    }

    fn added_elements(&self) -> usize {
        if self.is_list() && self.bytes_before <= ANNOUNCED_LIST_BYTES_MAX {
            self.slot.added_elements
        } else {
            0
        }
    }

    /// Whether a key that [needs the log](Self::needs_log) has no other reason for that than a missing TTL.
    fn is_durable_until_ttl(&self) -> bool {
        let had_no_other_reason = self.revision() == 0 || self.slot.is_durable_until_ttl;
        had_no_other_reason && self.declared.is_none() && !self.is_written_like_lock()
    }

    /// Whether a key that [needs the log](Self::needs_log) is evictable from now on.
    pub(super) fn leaves_log(&self) -> bool {
        self.declared == Some(Durability::Evictable) || (self.is_durable_until_ttl() && self.has_ttl())
    }

    /// See [`Job::is_value_outdated`].
    pub(super) fn outdates_evictable_value(&self) -> bool {
        self.revision() == 0 && self.slot.is_overwritten && self.lacks_ttl()
    }

    /// Whether it changes a durable key, or makes a key durable.
    pub(super) fn needs_log(&self) -> bool {
        let was_durable = self.revision() > 0;
        let is_made_durable = self.becomes_durable() && self.slot.value.is_some();
        self.slot.is_changed && (was_durable || is_made_durable)
    }

    /// Whether it is a new, undeclared key that resembles cached data. In a full room, it is evictable.
    pub(super) fn is_new_data(&self, name: &str) -> bool {
        self.revision() == 0 && self.declared.is_none() && self.resembles_data(name) && !self.lacks_ttl()
    }

    /// Whether it [lacks a TTL](Self::lacks_ttl) and cannot be a lock. It must then leave room for locks.
    pub(super) fn is_data_without_ttl(&self, name: &str) -> bool {
        let is_data =
            if self.revision() == 0 { self.resembles_data(name) } else { self.is_durable_until_ttl() };
        is_data && self.lacks_ttl()
    }

    fn resembles_data(&self, name: &str) -> bool {
        !self.slot.becomes_durable || is_large_data(name, self.slot.judged_value())
    }

    /// What the log needs for this change. With an edit, the put has no value.
    pub(super) fn put(&self, name: &str) -> (Put, Option<Edit>) {
        let edit = self.slot.logged_edit().cloned();
        let put = Put {
            value: if edit.is_some() { None } else { self.slot.stored_value().map(Vec::from) },
            ttl_ms: self.slot.ttl_ms.map(i64::unsigned_abs),
            keeps_ttl: !self.slot.is_ttl_changed && self.revision() > 0,
            is_durable_until_ttl: self.is_durable_until_ttl(),
            ..self.removal(name)
        };
        (put, edit)
    }

    /// The put that removes the key from the log.
    pub(super) fn removal(&self, name: &str) -> Put {
        Put { name: name.to_owned(), revision: self.revision(), ..Put::default() }
    }

    /// `stored`: what the log has answered to [`Self::put`].
    pub(super) fn committed(self, stored: Option<Whole>) -> Ended {
        let added_elements = self.added_elements();
        let Self { before, slot, answer, shared, .. } = self;
        let (stored, of_log) = stored.map(|stored| (stored.value, stored.structure)).unzip();

        let structure = slot.large.map(|own| of_log.flatten().unwrap_or_else(|| large::of_log(own)));
        let value = stored.zip(slot.value).map(|(stored, bytes)| Value { bytes, ..stored });
        let done = Done { value, change: Change::Committed, existed: before.is_some(), answer, shared };
        Ended { done, structure, added_elements }
    }

    /// After [`Self::removal`], the value is only in memory.
    pub(super) fn removed_from_log(mut self) -> Ended {
        self.slot.is_changed = true;
        let mut ended = self.in_memory();
        ended.done.change = Change::Committed;
        ended
    }

    /// Ends the draft without the log.
    pub(super) fn in_memory(self) -> Ended {
        if !self.slot.is_changed {
            return self.only_read();
        }

        let added_elements = self.added_elements();
        let Self { before, slot, answer, shared, began, .. } = self;
        let existed = before.is_some();
        let expires_at = if slot.is_ttl_changed {
            slot.ttl_ms.map(|ttl_ms| began.saturating_add(Duration::from_millis(ttl_ms.unsigned_abs())))
        } else {
            before.and_then(|before| before.value.expires_at)
        };
        let structure = large::of_slot(&slot);
        let value = slot.value.map(|bytes| Value { bytes, expires_at, revision: 0 });
        Ended {
            done: Done { value, change: Change::InMemory, existed, answer, shared },
            structure,
            added_elements,
        }
    }

    /// Drops all changes.
    pub(super) fn discarded(self) -> Ended {
        let Self { before, answer, shared, .. } = self;
        let (value, structure) = before.map(|before| (before.value, before.structure)).unzip();
        let done = Done { existed: value.is_some(), value, change: Change::None, answer, shared };
        Ended { done, structure: structure.flatten(), added_elements: 0 }
    }

    /// Keeps a structure that was built for this job, so that the next one need not build it again.
    fn only_read(mut self) -> Ended {
        if let (Some(before), Some(elements)) = (&mut self.before, &self.slot.large)
            && !before.structure.as_ref().is_some_and(large::is_built)
        {
            before.value.bytes = elements.head();
            before.structure = large::of_slot(&self.slot);
        }
        self.discarded()
    }
}

/// Rounded up, and at least 1, because the key still exists for this job.
fn remaining_ms(expires_at: Duration, now: Duration) -> i64 {
    let millis = expires_at.saturating_sub(now).as_micros().div_ceil(1000);
    i64::try_from(millis).unwrap_or(i64::MAX).max(1)
}
