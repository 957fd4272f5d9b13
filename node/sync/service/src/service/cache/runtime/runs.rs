//! Executes a [run](quartet_redis::run) at the home of its keys.
//!
//! All commands work on drafts. The durable keys that have changed then go into one entry of the log, and only after that
//! does any key change in memory.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use prost::Message as _;
use quartet_cache::job::{Done, DoneParts, Job, Task, Value};
use quartet_cache::message::Refusal;
use quartet_redis::List;
use quartet_redis::declared::Durability;
use quartet_redis::durable::{Probe, Put, size};
use quartet_redis::run::{KeyState, Mode, Report, Run, Stop};

use super::jobs::{Draft, QUICK_COLLECTION_BYTES_MAX, QUICK_STEPS_MAX, SCRIPT_TIME};
use super::{Runtime, clock};

/// An entry of the log must fit a frame between members.
const ENTRY_BYTES_MAX: usize = 12 << 20;
/// What a key takes in an entry, besides its name and value.
const PUT_BYTES: usize = 64;
const LOADS_AT_ONCE: usize = 64;

/// One key after the commands of a run.
struct Drafted<'a> {
    name: &'a str,
    draft: Draft,
    place: Place,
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
    pub(super) fn start_run(&self, job: Box<Job>) {
        let this = self.clone();
        tokio::spawn(async move {
            let finished = this.run_parts(&job).await;
            this.step(|cache, now| cache.finish_parts(now, &job, finished));
        });
    }

    async fn run_parts(&self, job: &Job) -> Result<DoneParts, Refusal> {
        let Task::Update(encoded) = &job.task else { return Err(Refusal::Late) };
        let run = Run::decode(encoded.clone()).map_err(|_| Refusal::Late)?;
        let mode = run.mode();

        let mut drafts = Vec::with_capacity(job.parts.len());
        for parts in job.parts.chunks(LOADS_AT_ONCE) {
            drafts.extend(try_join_all(parts.iter().map(|part| self.load_draft(part))).await?);
        }
        let unchanged: Vec<_> = drafts.iter().map(|draft| draft.clone().in_memory()).collect();

        let executed = self
            .execute(job, run, &drafts)
            .await
            .and_then(|(replies, states)| Ok((replies, place_all(job, drafts, states)?)));
        let (report, parts) = match executed {
            Err(Stop::Late) => return Err(Refusal::Late),
            Err(Stop::Oversize(oversize_bytes)) => {
                (Report { oversize_bytes, ..Report::default() }, unchanged)
            }
            Err(Stop::Invalid(error)) => (Report { error: Some(error), ..Report::default() }, unchanged),
            Ok((replies, keys)) if mode == Mode::Trial => {
                (Report { replies, ..self.try_room(job.partition, &keys).await? }, unchanged)
            }
            Ok((replies, keys)) => {
                (Report { replies, ..Report::default() }, self.commit_all(job, keys, mode).await?)
            }
        };
        Ok(DoneParts { parts, answer: report.encode_to_vec().into() })
    }

    async fn load_draft(&self, part: &Job) -> Result<Draft, Refusal> {
        let value = if part.must_load { self.0.log.load(part).await? } else { part.value.clone() };
        let Some(seen) = part.seen.as_ref().filter(|_| value.is_none()) else {
            return Ok(self.draft(part, value));
        };

        // A key does not disappear between two runs of a transaction. An `INCR` would create it again without its TTL.
        let mut draft = self.draft(part, Some(Value { revision: 0, ..seen.clone() }));
        draft.slot.becomes_durable = seen.revision > 0;
        Ok(draft)
    }

    async fn execute(&self, job: &Job, run: Run, drafts: &[Draft]) -> Result<(List, Vec<KeyState>), Stop> {
        let mut states = Vec::with_capacity(drafts.len());
        for (part, draft) in job.parts.iter().zip(drafts) {
            let mut slot = draft.slot.clone();
            slot.is_durable |= draft.declared == Some(Durability::Durable);
            states.push(KeyState { name: part.key.clone(), slot, ..KeyState::default() });
        }

        let largest =
            drafts.iter().filter_map(|draft| Some(draft.slot.value.as_ref()?.len())).max().unwrap_or(0);
        let steps = run.actions.len();
        let is_quick =
            steps <= QUICK_STEPS_MAX && steps * largest <= QUICK_COLLECTION_BYTES_MAX && !run.has_script();

        let margin = if run.has_script() { SCRIPT_TIME } else { Duration::ZERO };
        let deadline = Instant::now() + job.times_out_at.saturating_sub(clock::now() + margin);
        let work = move || run.execute(&mut states, deadline).map(|replies| (replies, states));
        if is_quick { work() } else { self.compute(work).await.ok_or(Stop::Late)? }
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
    ) -> Result<Vec<Done>, Refusal> {
        let optional: Vec<_> = (0..keys.len()).filter(|at| keys[*at].place == Place::LogIfRoom).collect();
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
    ) -> Result<Vec<Option<Value>>, Refusal> {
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

impl Drafted<'_> {
    fn value(&self) -> &[u8] {
        self.draft.slot.value.as_deref().unwrap_or_default()
    }

    fn put(&self) -> Option<Put> {
        match self.place {
            Place::Log => Some(self.draft.put(self.name)),
            Place::OutOfLog => Some(self.draft.removal(self.name)),
            Place::Memory | Place::LogIfRoom => None,
        }
    }

    /// By how many bytes the durable keys grow.
    fn growth(&self) -> i64 {
        let counted = |value: Option<&[u8]>| value.map_or(0, |value| size(self.name, value).cast_signed());
        let before = self.draft.before.as_ref().filter(|value| value.revision > 0);
        let before = counted(before.map(|value| &*value.bytes));
        match self.place {
            Place::Log => counted(self.draft.slot.value.as_deref()) - before,
            Place::OutOfLog => -before,
            Place::Memory | Place::LogIfRoom => 0,
        }
    }
}

fn place_all(job: &Job, drafts: Vec<Draft>, states: Vec<KeyState>) -> Result<Vec<Drafted<'_>>, Stop> {
    let mut keys = Vec::with_capacity(drafts.len());
    let mut entry_bytes = 0;
    for ((part, mut draft), state) in job.parts.iter().zip(drafts).zip(states) {
        draft.slot = state.slot;
        draft.is_conditional = state.is_conditional;

        // With the largest value, because a trial stands for several runs.
        if draft.slot.is_changed && (draft.revision() > 0 || draft.becomes_durable()) {
            entry_bytes += part.key.len() + state.written_bytes_max + PUT_BYTES;
        }

        let place = if !draft.needs_log() {
            Place::Memory
        } else if draft.declared == Some(Durability::Evictable) {
            Place::OutOfLog
        } else if !state.is_never_data && draft.is_new_data(&part.key) {
            Place::LogIfRoom
        } else {
            Place::Log
        };
        keys.push(Drafted { name: &part.key, draft, place });
    }

    if entry_bytes > ENTRY_BYTES_MAX {
        let error = "ERR a transaction may change durable keys of at most 12 MiB in one partition";
        return Err(Stop::Invalid(error.into()));
    }
    Ok(keys)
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
fn conclude(keys: Vec<Drafted<'_>>, stored: Vec<Option<Value>>) -> Vec<Done> {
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
