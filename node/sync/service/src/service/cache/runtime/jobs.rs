//! Runs the [jobs](quartet_cache::job) of the homes on this member: programs of Redis, and access to durable keys.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::Cache;
use quartet_cache::job::{Change, Done, Finished, Job, Task, Value};
use quartet_cache::message::Refusal;
use quartet_redis::collection::is_collection;
use quartet_redis::declared::Durability;
use quartet_redis::durable::Put;
use quartet_redis::multi_key::{RESTORE, RESTORE_NEW};
use quartet_redis::operation::Slot;
use quartet_redis::program::{Program, Scan};
use quartet_redis::purpose::{LOCK_BYTES_MAX, is_large_data, is_short};
use quartet_redis::script;

use super::{Runtime, clock};
use crate::service::redis::unix_ms;

/// A longer program does not run while the cache is locked.
pub(super) const QUICK_STEPS_MAX: usize = 64;
/// Nor does one whose steps may go through more bytes of the value together.
const QUICK_BYTES_MAX: usize = 8 << 20;
pub(super) const QUICK_COLLECTION_BYTES_MAX: usize = 256 << 10;
/// A script starts only with so much time left, so that its client learns the outcome.
pub(super) const SCRIPT_TIME: Duration = script::TIME_MAX.saturating_add(Duration::from_millis(500));

/// The result of a job before it has any effect.
#[derive(Clone)]
pub(super) struct Draft {
    pub(super) before: Option<Value>,
    pub(super) slot: Slot,
    answer: Bytes,
    /// See [`Done::shared`].
    shared: Vec<Bytes>,
    began: Duration,
    pub(super) declared: Option<Durability>,
    /// A script has created the key after reading that it was missing.
    pub(super) is_conditional: bool,
}

impl Runtime {
    /// Finishes the job at once if it needs neither the log nor much time.
    pub(super) fn start(&self, cache: &mut Cache, job: Box<Job>) {
        if !job.parts.is_empty() {
            return self.start_run(job);
        }
        let Some(program) = program(&job.task) else {
            return cache.finish(clock::now(), &job, Err(Refusal::Late));
        };
        if let Some(scan) = &program.scan {
            let answer = self.scan(cache, job.partition, scan);
            let done = answer.map(|answer| Done {
                value: None,
                change: Change::None,
                existed: false,
                answer,
                shared: Vec::new(),
            });
            return cache.finish(clock::now(), &job, done.ok_or(Refusal::NotHome));
        }
        let is_quick = !job.must_load && program.demote.is_none() && is_quick(&program, job.value.as_ref());
        match is_quick.then(|| self.draft(&job, job.value.clone()).run(&program)) {
            Some(draft) if !draft.needs_log() => cache.finish(clock::now(), &job, Ok(draft.in_memory())),
            draft => {
                let this = self.clone();
                tokio::spawn(async move {
                    let finished = this.run(&job, program, draft).await;
                    this.step(|cache, now| cache.finish(now, &job, finished));
                });
            }
        }
    }

    /// Runs work that may take long on another thread, and only a few at a time.
    pub(in crate::service) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _turn = tokio::time::timeout(super::TIMEOUT / 2, self.0.computing.acquire()).await.ok()?;
        tokio::task::spawn_blocking(work).await.ok()
    }

    async fn run(&self, job: &Job, program: Program, draft: Option<Draft>) -> Finished {
        let (filled, may_fill) = (program.demote.clone().and_then(|it| it.filled), program.may_fill);
        let is_renamed = program.steps.iter().any(|step| step.is(RESTORE) || step.is(RESTORE_NEW));
        let draft = if let Some(draft) = draft {
            draft
        } else {
            let value = if job.must_load { self.0.log.load(job).await? } else { job.value.clone() };
            let draft = self.draft(job, value);
            if is_quick(&program, draft.before.as_ref()) {
                draft.run(&program)
            } else {
                let latest = job.times_out_at.saturating_sub(if program.has_script() {
                    SCRIPT_TIME
                } else {
                    Duration::ZERO
                });
                self.compute(move || (clock::now() < latest).then(|| draft.run(&program)))
                    .await
                    .flatten()
                    .ok_or(Refusal::Late)?
            }
        };
        if clock::now() >= job.times_out_at {
            return Err(Refusal::Late);
        }
        let value = draft.slot.value.clone().unwrap_or_default();
        if filled.as_ref() == Some(&value) && self.is_excess_fill(job.partition, &job.key, &value) {
            return self.keep_in_memory(job, draft).await;
        }
        if !draft.needs_log() {
            return Ok(draft.in_memory());
        }
        if draft.declared == Some(Durability::Evictable) {
            return self.keep_in_memory(job, draft).await;
        }
        let is_new = draft.revision() == 0;
        let fits = !is_new || self.check_room(job.partition, &job.key, &value);
        if !is_renamed && draft.is_new_data(&job.key) {
            if fits {
                match self.commit(job, draft.clone(), self.room_bytes()).await {
                    Err(Refusal::Full) => self.mark_full(job.partition),
                    finished => return finished,
                }
            }
            return self.keep_in_memory(job, draft).await;
        }
        // Existing keys can still grow a little when new ones are refused. A fill needs its room only for a moment.
        let is_preferred = !is_new || (may_fill && !is_short(&value));
        let bytes_max = self.bytes_with_reserve(job.partition, &job.key, &value, is_preferred);
        if let Some(joined) = draft.with_next_tasks(job) {
            match self.commit(job, joined, bytes_max).await {
                // The first write may fit alone.
                Err(Refusal::Full) => {}
                finished => return finished,
            }
        }
        self.commit(job, draft, bytes_max).await
    }

    /// Writes the key to the log, if the durable keys of its partition then have at most `bytes_max`.
    async fn commit(&self, job: &Job, draft: Draft, bytes_max: u64) -> Finished {
        let stored = self.0.log.put(job, Put { bytes_max, ..draft.put(&job.key) }).await?;
        Ok(draft.committed(stored))
    }

    /// The key is evictable from now on.
    async fn keep_in_memory(&self, job: &Job, draft: Draft) -> Finished {
        if draft.revision() == 0 {
            return if clock::now() < job.times_out_at { Ok(draft.in_memory()) } else { Err(Refusal::Late) };
        }
        self.0.log.put(job, draft.removal(&job.key)).await?;
        Ok(draft.removed_from_log())
    }

    pub(super) fn draft(&self, job: &Job, before: Option<Value>) -> Draft {
        let began = clock::now();
        let left = before.as_ref().and_then(|value| value.expires_at).map(|at| at.saturating_sub(began));
        let declared = self.0.declared.durability(&job.key);
        let is_durable = before.as_ref().is_some_and(|value| value.revision > 0);
        let is_misplaced =
            before.is_some() && declared.is_some_and(|it| (it == Durability::Durable) != is_durable);
        let slot = Slot {
            // See `Runtime::convert`.
            is_changed: is_misplaced && job.task == Task::Update(Bytes::new()),
            value: before.as_ref().map(|value| value.bytes.clone()),
            ttl_ms: left
                .map(|left| i64::try_from(left.as_micros().div_ceil(1000)).unwrap_or(i64::MAX).max(1)),
            unix_ms: unix_ms(),
            is_durable,
            value_bytes_max: self.value_bytes_max(),
            ..Slot::default()
        };
        Draft {
            before,
            slot,
            answer: Bytes::new(),
            shared: Vec::new(),
            began,
            declared,
            is_conditional: false,
        }
        .write(&job.task)
    }

    /// None while the durable keys are not known.
    fn scan(&self, cache: &Cache, partition: u32, scan: &Scan) -> Option<Bytes> {
        let page = self.0.log.keys(partition)?.with_names(|durable| {
            let lent = cache.lent_keys(partition).take_while(|_| scan.with_lent);
            let cached = cache.stored_keys(clock::now(), partition).chain(lent);
            scan.page(
                durable
                    .iter()
                    .copied()
                    .chain(cached.filter(|name| !scan.counts || durable.binary_search(name).is_err())),
            )
        });
        Some(page.encode_to_vec().into())
    }
}

impl Draft {
    fn write(mut self, task: &Task) -> Self {
        if let Task::Write { value, ttl_ms } = task {
            let ttl_ms = ttl_ms.map(|ttl_ms| i64::try_from(ttl_ms).unwrap_or(i64::MAX));
            self.slot =
                Slot { value: value.clone(), ttl_ms, is_changed: true, is_ttl_changed: true, ..self.slot };
        }
        self
    }

    /// Adds the writes that wait, as long as they are quick and cannot change whether the key is durable. None if there
    /// is no such write.
    fn with_next_tasks(&self, job: &Job) -> Option<Self> {
        let stays =
            |draft: &Self| draft.slot.value.as_ref().is_some_and(|value| value.len() <= LOCK_BYTES_MAX);
        let (mut last, mut shared) = (Some(self.clone()).filter(stays)?, Vec::new());
        for task in job.next_tasks() {
            let program = program(&task).filter(|it| it.demote.is_none() && is_quick(it, None));
            let Some(next) = program.map(|program| last.clone().write(&task).run(&program)).filter(stays)
            else {
                break;
            };
            shared.push(next.answer.clone());
            last = next;
        }
        (!shared.is_empty()).then(|| Self { answer: self.answer.clone(), shared, ..last })
    }

    fn run(mut self, program: &Program) -> Self {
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
        self.before.as_ref().map_or(0, |value| value.revision)
    }

    pub(super) fn becomes_durable(&self) -> bool {
        let is_conditional = self.slot.becomes_durable || self.is_conditional;
        self.declared.map_or(is_conditional, |it| it == Durability::Durable)
    }

    pub(super) fn needs_log(&self) -> bool {
        self.slot.is_changed && (self.revision() > 0 || (self.becomes_durable() && self.slot.value.is_some()))
    }

    /// Whether it is a new, undeclared key that resembles cached data. In a full room, it is evictable.
    pub(super) fn is_new_data(&self, name: &str) -> bool {
        let value = self.slot.value.as_deref().unwrap_or_default();
        let resembles_data = is_large_data(name, value) || !self.slot.becomes_durable;
        self.revision() == 0 && self.declared.is_none() && resembles_data
    }

    pub(super) fn put(&self, name: &str) -> Put {
        Put {
            value: self.slot.value.as_deref().map(<[u8]>::to_vec),
            ttl_ms: self.slot.ttl_ms.map(i64::unsigned_abs),
            keeps_ttl: !self.slot.is_ttl_changed && self.revision() > 0,
            ..self.removal(name)
        }
    }

    pub(super) fn removal(&self, name: &str) -> Put {
        Put { name: name.to_owned(), revision: self.revision(), ..Put::default() }
    }

    /// `stored`: what the log has answered to [`Self::put`].
    pub(super) fn committed(self, stored: Option<Value>) -> Done {
        let Self { before, slot, answer, shared, .. } = self;
        let value = stored.zip(slot.value).map(|(stored, bytes)| Value { bytes, ..stored });
        Done { value, change: Change::Committed, existed: before.is_some(), answer, shared }
    }

    /// After [`Self::removal`], the value is only in memory.
    pub(super) fn removed_from_log(mut self) -> Done {
        self.slot.is_changed = true;
        Done { change: Change::Committed, ..self.in_memory() }
    }

    pub(super) fn in_memory(self) -> Done {
        let Self { before, slot, answer, shared, began, .. } = self;
        let existed = before.is_some();
        if !slot.is_changed {
            return Done { value: before, change: Change::None, existed, answer, shared };
        }
        let expires_at = if slot.is_ttl_changed {
            slot.ttl_ms.map(|ttl_ms| began.saturating_add(Duration::from_millis(ttl_ms.unsigned_abs())))
        } else {
            before.and_then(|value| value.expires_at)
        };
        let value = slot.value.map(|bytes| Value { bytes, expires_at, revision: 0 });
        Done { value, change: Change::InMemory, existed, answer, shared }
    }
}

fn program(task: &Task) -> Option<Program> {
    match task {
        Task::Update(program) => Program::decode(program.clone()).ok(),
        Task::Read | Task::Write { .. } => Some(Program::default()),
    }
}

fn is_quick(program: &Program, value: Option<&Value>) -> bool {
    let (steps, value) = (program.steps.len(), value.map(|value| &*value.bytes).unwrap_or_default());
    let bytes_max = if is_collection(value) { QUICK_COLLECTION_BYTES_MAX } else { QUICK_BYTES_MAX };
    steps <= QUICK_STEPS_MAX && steps * value.len() <= bytes_max && !program.has_script()
}
