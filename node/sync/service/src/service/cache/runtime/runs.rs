//! Executes a [run](quartet_redis::run) at the home of its keys.
//!
//! All commands work on drafts. The durable keys that have changed then go into one entry of the log, and only after that
//! does any key change in memory.
//!
//! The run of a pipeline takes effect only if the room without its reserve is enough for each of its commands. So each has
//! the result that it would have alone.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use prost::Message as _;
use quartet_cache::job::{DoneParts, Job, Task, Value};
use quartet_cache::message::Refusal;
use quartet_redis::List;
use quartet_redis::collection::Edit;
use quartet_redis::declared::Durability;
use quartet_redis::durable::{Probe, Put, counted_bytes};
use quartet_redis::run::{KeyState, Mode, Report, Run, Stop};

use super::computing::{QUICK_ARGUMENTS_MAX, QUICK_COLLECTION_BYTES_MAX, QUICK_STEPS_MAX, SCRIPT_TIME};
use super::draft::{Draft, Ended, Whole};
use super::log::ENTRY_BYTES_MAX;
use super::{Runtime, clock};

/// What a key takes in an entry, besides its name and value.
const PUT_BYTES: usize = 64;
const LOADS_AT_ONCE: usize = 256;

/// One key after the commands of a run.
struct Drafted<'a> {
    name: &'a str,
    draft: Draft,
    place: Place,
    /// The most that it takes in an entry of the log. A trial stands for several runs.
    entry_bytes: usize,
    /// The most by which it has made the durable keys grow, after any command of a pipeline.
    peak_growth: u64,
}

/// Where the new value of a key goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Memory,
    Log,
    /// Into the log if the room is enough without its reserve, and otherwise into memory.
    LogIfRoom,
    /// Into memory, and the log loses the key.
    OutOfLog,
}

impl Runtime {
    pub(super) fn start_run(&self, mut job: Box<Job>) {
        let this = self.clone();
        tokio::spawn(async move {
            let finished = this.run_parts(&job).await.map(|(report, ended)| {
                let mut parts = Vec::with_capacity(ended.len());
                for (part, Ended { done, structure }) in job.parts.iter_mut().zip(ended) {
                    part.structure = structure;
                    parts.push(done);
                }
                DoneParts { parts, answer: report.encode_to_vec().into() }
            });
            this.step(|cache, now| cache.finish_parts(now, &job, finished));
        });
    }

    async fn run_parts(&self, job: &Job) -> Result<(Report, Vec<Ended>), Refusal> {
        let Task::Update(encoded) = &job.task else { return Err(Refusal::Late) };
        let run = Run::decode(encoded.clone()).map_err(|_| Refusal::Late)?;
        let mode = run.mode();

        let drafts = self.load_drafts(&job.parts).await?;
        let (replies, states) = match self.execute(job, run, &drafts).await {
            Ok(executed) => executed,
            Err(stop) => return Ok((report(stop)?, drafts.into_iter().map(Draft::discarded).collect())),
        };

        let keys = job.parts.iter().zip(drafts).zip(states);
        let keys: Vec<_> = keys.map(|((part, draft), state)| Drafted::new(&part.key, draft, state)).collect();
        let report = if keys.iter().map(|key| key.entry_bytes).sum::<usize>() > ENTRY_BYTES_MAX {
            let error = "ERR a transaction may change durable keys of at most 12 MiB in one partition";
            Report { error: Some(error.into()), ..Report::default() }
        } else if mode == Mode::Trial {
            Report { replies, ..self.try_room(job.partition, &keys).await? }
        } else if mode == Mode::Pipeline && !self.fits_each_command(job.partition, &keys) {
            Report { is_full: true, ..Report::default() }
        } else {
            return Ok((Report { replies, ..Report::default() }, self.commit_all(job, keys, mode).await?));
        };
        Ok((report, keys.into_iter().map(|key| key.draft.discarded()).collect()))
    }

    async fn load_drafts(&self, parts: &[Job]) -> Result<Vec<Draft>, Refusal> {
        let missing: Vec<_> = parts.iter().filter(|part| part.must_load).collect();
        let mut loaded = Vec::with_capacity(missing.len());
        for parts in missing.chunks(LOADS_AT_ONCE) {
            loaded.extend(try_join_all(parts.iter().map(|part| self.0.log.load(part))).await?);
        }

        let mut loaded = loaded.into_iter();
        let draft = |part: &Job| {
            let before = if part.must_load { loaded.next().flatten() } else { Whole::of(part) };
            self.draft_of_part(part, before)
        };
        Ok(parts.iter().map(draft).collect())
    }

    fn draft_of_part(&self, part: &Job, before: Option<Whole>) -> Draft {
        let Some((seen, structure)) = part.seen.clone().filter(|_| before.is_none()) else {
            return self.draft(part, before);
        };

        // A key does not disappear between two runs of a transaction. An `INCR` would create it again without its TTL.
        let was_durable = seen.revision > 0;
        let mut draft = self.draft(part, Some(Whole { value: Value { revision: 0, ..seen }, structure }));
        draft.slot.becomes_durable = was_durable;
        draft
    }

    async fn execute(&self, job: &Job, run: Run, drafts: &[Draft]) -> Result<(List, Vec<KeyState>), Stop> {
        let mut states = Vec::with_capacity(drafts.len());
        for (part, draft) in job.parts.iter().zip(drafts) {
            let mut slot = draft.slot.clone();
            slot.is_durable |= draft.declared == Some(Durability::Durable);
            states.push(KeyState { name: part.key.clone(), slot, ..KeyState::default() });
        }

        let largest = drafts.iter().map(|draft| draft.slot.value_bytes()).max().unwrap_or(0);
        let steps = run.actions.len();
        let has_script = run.has_script();
        let arguments: usize = run.actions.iter().map(|action| action.step.arguments.len()).sum();
        let is_quick = steps <= QUICK_STEPS_MAX
            && arguments <= QUICK_ARGUMENTS_MAX
            && steps * largest <= QUICK_COLLECTION_BYTES_MAX;

        let margin = if has_script { SCRIPT_TIME } else { Duration::ZERO };
        let deadline = Instant::now() + job.times_out_at.saturating_sub(clock::now() + margin);
        let is_pipeline = matches!(run.mode(), Mode::Pipeline | Mode::Burst);
        let work = move || {
            for state in &mut states {
                state.slot.build_structure();
            }
            run.execute(&mut states, deadline).map(|replies| (replies, states))
        };

        if is_quick && !has_script {
            work()
        } else if is_pipeline {
            // It does not wait for the scripts of other clients.
            tokio::task::spawn_blocking(work).await.map_err(|_| Stop::Late)?
        } else {
            self.compute(work).await.ok_or(Stop::Late)?
        }
    }

    fn fits_each_command(&self, partition: u32, keys: &[Drafted<'_>]) -> bool {
        let growth: u64 = keys.iter().map(|key| key.peak_growth).sum();
        growth == 0 || self.used_bytes(partition) + growth <= self.room_bytes()
    }

    /// Reports whether the keys would fit. It reserves nothing, so transactions that pass together may exceed the room.
    async fn try_room(&self, partition: u32, keys: &[Drafted<'_>]) -> Result<Report, Refusal> {
        let growth_bytes = total_growth(keys);
        if growth_bytes <= 0 {
            return Ok(Report { growth_bytes, ..Report::default() });
        }

        let is_backlog = self.with_usage(partition, |usage| {
            keys.iter().any(|key| key.growth() > 0 && usage.rank(key.name, key.value()) == 0)
        });
        let fits = self.fits(partition, keys, self.limit(partition, keys))
            && self.0.log.has_capacity(partition, Probe { is_backlog }).await?;
        Ok(Report { growth_bytes, is_full: !fits, ..Report::default() })
    }

    async fn commit_all(
        &self,
        job: &Job,
        mut keys: Vec<Drafted<'_>>,
        mode: Mode,
    ) -> Result<Vec<Ended>, Refusal> {
        let optional: Vec<_> = (0..keys.len()).filter(|at| keys[*at].place == Place::LogIfRoom).collect();
        if mode == Mode::Pipeline {
            move_to(&mut keys, &optional, Place::Log);
            let stored = self.put_all(job, &keys, Some(self.room_bytes())).await?;
            return Ok(conclude(keys, stored));
        }

        if !optional.is_empty() {
            move_to(&mut keys, &optional, Place::Log);
            if self.fits(job.partition, &keys, self.room_bytes()) {
                match self.put_all(job, &keys, Some(self.room_bytes())).await {
                    Err(Refusal::Full) => self.mark_full(job.partition),
                    stored => return Ok(conclude(keys, stored?)),
                }
            }
            move_to(&mut keys, &optional, Place::Memory);
        }

        let bytes_max = (mode != Mode::Admitted).then(|| self.limit(job.partition, &keys));
        if bytes_max.is_some_and(|bytes_max| !self.fits(job.partition, &keys, bytes_max)) {
            return Err(Refusal::Full);
        }
        let stored = self.put_all(job, &keys, bytes_max).await?;
        Ok(conclude(keys, stored))
    }

    async fn put_all(
        &self,
        job: &Job,
        keys: &[Drafted<'_>],
        bytes_max: Option<u64>,
    ) -> Result<Vec<Option<Whole>>, Refusal> {
        if clock::now() >= job.times_out_at {
            return Err(Refusal::Late);
        }
        let puts: Vec<_> = keys.iter().filter_map(Drafted::put).collect();
        if puts.is_empty() { Ok(Vec::new()) } else { self.0.log.put_all(job, puts, bytes_max).await }
    }

    /// The lowest limit of the keys that grow, so that none gets the reserve of another one.
    fn limit(&self, partition: u32, keys: &[Drafted<'_>]) -> u64 {
        let growing = keys.iter().filter(|key| key.growth() > 0);
        let limit = |key: &Drafted<'_>| {
            self.bytes_with_reserve(partition, key.name, key.value(), key.draft.revision() > 0)
        };
        growing.map(limit).min().unwrap_or(0)
    }

    /// The member warns if the keys exceed the room, even if they fit its reserve.
    fn fits(&self, partition: u32, keys: &[Drafted<'_>], bytes_max: u64) -> bool {
        let Ok(growth @ 1..) = u64::try_from(total_growth(keys)) else { return true };
        let bytes = self.used_bytes(partition) + growth;
        if bytes > self.room_bytes() {
            self.mark_full(partition);
        }
        bytes <= bytes_max
    }
}

impl<'a> Drafted<'a> {
    fn new(name: &'a str, mut draft: Draft, state: KeyState) -> Self {
        draft.slot = state.slot;
        draft.is_conditional = state.is_conditional;

        let is_evictable = draft.declared == Some(Durability::Evictable);
        let is_replaced = state.was_deleted && draft.slot.value.is_some() && !draft.becomes_durable();
        let place = if !draft.needs_log() {
            Place::Memory
        } else if is_evictable || is_replaced {
            Place::OutOfLog
        } else if !state.is_never_data && draft.is_new_data(name) {
            Place::LogIfRoom
        } else {
            Place::Log
        };

        let may_be_logged = draft.slot.is_changed && (draft.revision() > 0 || draft.becomes_durable());
        let entry_bytes = if may_be_logged { name.len() + state.logged_bytes_max + PUT_BYTES } else { 0 };
        let peak =
            state.durable_bytes_max.filter(|_| !is_evictable).map_or(0, |bytes| counted_bytes(name, bytes));
        let peak_growth = peak.saturating_sub(draft.counted_before(name));
        Self { name, draft, place, entry_bytes, peak_growth }
    }

    fn value(&self) -> &[u8] {
        self.draft.slot.judged_value()
    }

    fn put(&self) -> Option<(Put, Option<Edit>)> {
        match self.place {
            Place::Log => Some(self.draft.put(self.name)),
            Place::OutOfLog => Some((self.draft.removal(self.name), None)),
            Place::Memory | Place::LogIfRoom => None,
        }
    }

    /// By how many bytes the durable keys grow.
    fn growth(&self) -> i64 {
        let slot = &self.draft.slot;
        let after = match self.place {
            Place::Log if slot.value.is_some() => counted_bytes(self.name, slot.value_bytes()),
            Place::Log | Place::OutOfLog => 0,
            Place::Memory | Place::LogIfRoom => return 0,
        };
        after.cast_signed() - self.draft.counted_before(self.name).cast_signed()
    }
}

/// For a run without effect.
fn report(stop: Stop) -> Result<Report, Refusal> {
    match stop {
        Stop::Late => Err(Refusal::Late),
        Stop::Oversize(oversize_bytes) => Ok(Report { oversize_bytes, ..Report::default() }),
        Stop::Invalid(error) => Ok(Report { error: Some(error), ..Report::default() }),
    }
}

fn move_to(keys: &mut [Drafted<'_>], positions: &[usize], place: Place) {
    for at in positions {
        keys[*at].place = place;
    }
}

fn total_growth(keys: &[Drafted<'_>]) -> i64 {
    keys.iter().map(Drafted::growth).sum()
}

/// `stored`: the log's answer to each put.
fn conclude(keys: Vec<Drafted<'_>>, stored: Vec<Option<Whole>>) -> Vec<Ended> {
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
