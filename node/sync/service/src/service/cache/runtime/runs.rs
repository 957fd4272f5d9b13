//! Executes a [run](quartet_redis::run) at the home of its keys.
//!
//! All commands work on drafts. The durable keys that have changed then go into one entry of the log, and only after that
//! does any key change in memory.
//!
//! The run of a pipeline takes effect only if the room without its reserve is enough for each of its commands. So each has
//! the result that it would have alone.
//!
//! Runs that wait for the same durable key may share the entry: see [`sharing`].

mod drafted;
mod sharing;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message as _;
use quartet_cache::job::{DoneParts, Job, Task, Value};
use quartet_cache::message::Refusal;
use quartet_redis::List;
use quartet_redis::declared::Durability;
use quartet_redis::durable::Probe;
use quartet_redis::run::{KeyState, Mode, Report, Run, Stop};

use super::computing::{QUICK_ARGUMENTS_MAX, QUICK_COLLECTION_BYTES_MAX, QUICK_STEPS_MAX, SCRIPT_TIME};
use super::draft::{Draft, Ended, Whole};
use super::log::ENTRY_BYTES_MAX;
use super::{Runtime, clock};
use drafted::{Drafted, Place, conclude, move_to, total_growth};

const LOADS_AT_ONCE: usize = 256;

/// What the job of a run leaves behind.
struct Ran {
    report: Report,
    /// One for each part of the job.
    ended: Vec<Ended>,
    /// See [`DoneParts::shared`].
    shared: Vec<Bytes>,
}

impl Runtime {
    pub(super) fn start_run(&self, mut job: Box<Job>) {
        let this = self.clone();
        tokio::spawn(async move {
            let finished = this.run_parts(&mut job).await.map(|Ran { report, ended, shared }| {
                let parts =
                    job.parts.iter_mut().zip(ended).map(|(part, ended)| this.conclude(part, ended)).collect();
                DoneParts { parts, answer: report.encode_to_vec().into(), shared }
            });
            this.step(|cache, now| cache.finish_parts(now, &job, finished));
        });
    }

    async fn run_parts(&self, job: &mut Job) -> Result<Ran, Refusal> {
        let Task::Update(encoded) = &job.task else { return Err(Refusal::Late) };
        let run = Run::decode(encoded.clone()).map_err(|_| Refusal::Late)?;
        let mode = run.mode();

        let mut drafts = self.load_drafts(&job.parts).await?;
        let of_followers = drafts.split_off(job.own_parts);
        let stamp = Some(stamp(job, &drafts));
        let (replies, states) = match self.execute(job, run, &drafts).await {
            Ok(executed) => executed,
            Err(stop) => {
                return Ok(Ran::without_effect(report(stop)?, drafts.into_iter().chain(of_followers)));
            }
        };

        let keys: Vec<_> =
            drafts.into_iter().zip(states).map(|(draft, state)| Drafted::new(draft, state)).collect();
        let report = if keys.iter().map(|key| key.entry_bytes).sum::<usize>() > ENTRY_BYTES_MAX {
            let error = "ERR a transaction may change durable keys of at most 12 MiB in one partition";
            Report { error: Some(error.into()), ..Report::default() }
        } else if mode == Mode::Trial {
            Report { replies, ..self.try_room(job.partition, &keys).await? }
        } else if mode == Mode::Pipeline && !self.fits_each_command(job.partition, &keys) {
            Report { is_full: true, ..Report::default() }
        } else {
            // The commands of a refused pipeline are sent again, one by one.
            if mode == Mode::Checked {
                for (part, key) in job.parts.iter_mut().zip(&keys) {
                    part.is_value_outdated = key.draft.outdates_evictable_value();
                }
            }
            let (ended, shared) = self.commit_with_followers(job, keys, of_followers, mode).await?;
            return Ok(Ran { report: Report { replies, stamp, ..Report::default() }, ended, shared });
        };
        Ok(Ran::without_effect(report, keys.into_iter().map(|key| key.draft).chain(of_followers)))
    }

    /// Returns the end of each part, and the answers of the followers that have shared the entry.
    async fn commit_with_followers(
        &self,
        job: &Job,
        keys: Vec<Drafted>,
        of_followers: Vec<Draft>,
        mode: Mode,
    ) -> Result<(Vec<Ended>, Vec<Bytes>), Refusal> {
        if let Some((all_keys, answers)) = self.with_next_runs(job, &keys, &of_followers) {
            match self.commit_within_room(job, all_keys).await {
                // The first run may fit alone.
                Err(Refusal::Full) => {}
                ended => return Ok((ended?, answers)),
            }
        }

        let mut ended = self.commit_all(job, keys, mode).await?;
        ended.extend(of_followers.into_iter().map(Draft::discarded));
        Ok((ended, Vec::new()))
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
        let states = job.parts.iter().zip(drafts).map(|(part, draft)| first_state(&part.key, draft));
        let mut states: Vec<_> = states.collect();
        let is_quick = is_quick(&run, &states);

        let margin = if run.has_script() { SCRIPT_TIME } else { Duration::ZERO };
        let deadline = Instant::now() + job.times_out_at.saturating_sub(clock::now() + margin);
        let is_bounded = matches!(run.mode(), Mode::Pipeline | Mode::Burst) || run.is_plain();
        let work = move || run.execute(&mut states, deadline).map(|replies| (replies, states));

        if is_quick {
            work()
        } else if is_bounded {
            // It does not wait for the scripts of other clients.
            tokio::task::spawn_blocking(work).await.map_err(|_| Stop::Late)?
        } else {
            self.compute(work).await.ok_or(Stop::Late)?
        }
    }

    fn fits_each_command(&self, partition: u32, keys: &[Drafted]) -> bool {
        self.has_room(partition, keys.iter().map(|key| key.peak_growth).sum(), self.room_for(keys))
    }

    fn has_room(&self, partition: u32, growth: u64, room_bytes: u64) -> bool {
        growth == 0 || self.used_bytes(partition) + growth <= room_bytes
    }

    /// The limit within which none of these keys is refused.
    fn room_for(&self, keys: &[Drafted]) -> u64 {
        if keys.iter().any(|key| key.draft.slot.is_pushed) {
            self.push_room_bytes()
        } else {
            self.room_bytes()
        }
    }

    /// Reports whether the keys would fit. It reserves nothing, so transactions that pass together may exceed the room.
    async fn try_room(&self, partition: u32, keys: &[Drafted]) -> Result<Report, Refusal> {
        let growth_bytes = total_growth(keys);
        if growth_bytes <= 0 {
            return Ok(Report { growth_bytes, ..Report::default() });
        }

        let is_backlog = self.with_usage(partition, |usage| {
            keys.iter().any(|key| key.growth() > 0 && usage.rank(&key.name, key.value()) == 0)
        });
        let fits = self.fits(partition, keys, self.limit(partition, keys))
            && self.0.log.has_capacity(partition, Probe { is_backlog }).await?;
        Ok(Report { growth_bytes, is_full: !fits, ..Report::default() })
    }

    /// Uses no reserve, and makes no key evictable for lack of room.
    async fn commit_within_room(&self, job: &Job, mut keys: Vec<Drafted>) -> Result<Vec<Ended>, Refusal> {
        for key in keys.iter_mut().filter(|key| key.place == Place::LogIfRoom) {
            key.place = Place::Log;
        }
        let stored = self.put_all(job, &keys, Some(self.room_for(&keys))).await?;
        Ok(conclude(keys, stored))
    }

    async fn commit_all(&self, job: &Job, mut keys: Vec<Drafted>, mode: Mode) -> Result<Vec<Ended>, Refusal> {
        if mode == Mode::Pipeline {
            return self.commit_within_room(job, keys).await;
        }

        let optional: Vec<_> = (0..keys.len()).filter(|at| keys[*at].place == Place::LogIfRoom).collect();
        if !optional.is_empty() {
            move_to(&mut keys, &optional, Place::Log);
            let room_bytes = self.room_for(&keys);
            if self.fits(job.partition, &keys, room_bytes) {
                match self.put_all(job, &keys, Some(room_bytes)).await {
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
        keys: &[Drafted],
        bytes_max: Option<u64>,
    ) -> Result<Vec<Option<Whole>>, Refusal> {
        if clock::now() >= job.times_out_at {
            return Err(Refusal::Late);
        }
        let puts: Vec<_> = keys.iter().filter_map(Drafted::put).collect();
        if puts.is_empty() { Ok(Vec::new()) } else { self.0.log.put_all(job, puts, bytes_max).await }
    }

    /// The lowest limit of the keys that grow, so that none gets the reserve of another one.
    fn limit(&self, partition: u32, keys: &[Drafted]) -> u64 {
        let growing = keys.iter().filter(|key| key.growth() > 0);
        let limit = |key: &Drafted| self.bytes_max_for(partition, &key.name, &key.draft, false);
        growing.map(limit).min().unwrap_or(0)
    }

    /// The member warns if the keys exceed the room, even if they fit its reserve.
    fn fits(&self, partition: u32, keys: &[Drafted], bytes_max: u64) -> bool {
        let Ok(growth @ 1..) = u64::try_from(total_growth(keys)) else { return true };
        let bytes = self.used_bytes(partition) + growth;
        if bytes > self.room_bytes() {
            self.mark_full(partition);
        }
        bytes <= bytes_max
    }
}

impl Ran {
    fn without_effect(report: Report, drafts: impl Iterator<Item = Draft>) -> Self {
        Self { report, ended: drafts.map(Draft::discarded).collect(), shared: Vec::new() }
    }
}

/// The key before the commands of a run.
fn first_state(name: &str, draft: &Draft) -> KeyState {
    let mut slot = draft.slot.clone();
    if draft.declared == Some(Durability::Durable) {
        slot.is_durable = true;
        slot.is_durable_until_ttl = false;
    }
    KeyState { name: name.to_owned(), slot, ..KeyState::default() }
}

/// Whether the run may take its time on a thread that serves connections.
fn is_quick(run: &Run, keys: &[KeyState]) -> bool {
    let touches_few = || run.actions.iter().all(|action| action.step.touches_few());
    let skips_structures = keys.iter().any(|key| key.slot.large.is_some()) && touches_few();
    let touched = keys.iter().filter(|key| key.slot.large.is_none() || !skips_structures);
    let largest = touched.map(|key| key.slot.value_bytes()).max().unwrap_or(0);

    let steps = run.actions.len();
    let arguments: usize = run.actions.iter().map(|action| action.step.arguments.len()).sum();
    steps <= QUICK_STEPS_MAX
        && arguments <= QUICK_ARGUMENTS_MAX
        && steps * largest <= QUICK_COLLECTION_BYTES_MAX
        && !run.has_script()
}

/// See [`Report::stamp`]. An expiry or an eviction is no write, but the key is missing after it.
fn stamp(job: &Job, drafts: &[Draft]) -> u64 {
    let mut hasher = DefaultHasher::new();
    job.term.hash(&mut hasher);
    for (part, draft) in job.parts.iter().zip(drafts) {
        (part.change_count, draft.slot.value.is_some()).hash(&mut hasher);
    }
    hasher.finish()
}

/// For a run without effect.
fn report(stop: Stop) -> Result<Report, Refusal> {
    match stop {
        Stop::Late => Err(Refusal::Late),
        Stop::Oversize(oversize_bytes) => Ok(Report { oversize_bytes, ..Report::default() }),
        Stop::Invalid(error) => Ok(Report { error: Some(error), ..Report::default() }),
    }
}
