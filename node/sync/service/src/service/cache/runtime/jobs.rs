//! Runs the [jobs](quartet_cache::job) of the homes on this member: programs of Redis, and access to durable keys.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::Cache;
use quartet_cache::job::{Change, Done, Job, Task};
use quartet_cache::message::Refusal;
use quartet_redis::collection::is_collection;
use quartet_redis::command::Step;
use quartet_redis::declared::Durability;
use quartet_redis::durable::Put;
use quartet_redis::multi_key::{RESTORE, RESTORE_NEW};
use quartet_redis::operation::Slot;
use quartet_redis::program::{Page, Program, Scan};
use quartet_redis::purpose::is_short;
use quartet_redis::{List, Reply, script};

use super::draft::{Draft, Ended, Whole};
use super::log::ENTRY_BYTES_MAX;
use super::{Runtime, clock};

/// A longer program does not run while the cache is locked.
pub(super) const QUICK_STEPS_MAX: usize = 64;
/// Nor does one with more arguments in all its steps.
pub(super) const QUICK_ARGUMENTS_MAX: usize = 1024;
/// Nor does one whose steps may go through more bytes of the value together.
const QUICK_BYTES_MAX: usize = 8 << 20;
pub(super) const QUICK_COLLECTION_BYTES_MAX: usize = 256 << 10;
/// A script starts only with so much time left, so that its client learns the outcome.
pub(super) const SCRIPT_TIME: Duration = script::TIME_MAX.saturating_add(Duration::from_millis(500));

impl Runtime {
    /// Finishes the job at once if it needs neither the log nor much time.
    pub(super) fn start(&self, cache: &mut Cache, mut job: Box<Job>) {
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
        let may_be_quick = !job.must_load && program.demote.is_none();
        let draft = may_be_quick.then(|| self.draft(&job, Whole::of(&job)));
        match draft.filter(|draft| is_quick(&program, &draft.slot)).map(|draft| draft.run(&program)) {
            Some(draft) if !draft.needs_log() => finish(cache, &mut job, Ok(draft.in_memory())),
            draft => {
                let this = self.clone();
                tokio::spawn(async move {
                    let ended = this.run(&job, program, draft).await;
                    this.step(|cache, _| finish(cache, &mut job, ended));
                });
            }
        }
    }

    /// Runs work that may take long on another thread, and only a few at a time.
    pub(in crate::service) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.compute_within(super::TIMEOUT / 2, work).await
    }

    /// None if the work has waited for so long without getting its turn.
    pub(super) async fn compute_within<T: Send + 'static>(
        &self,
        wait_max: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _turn = tokio::time::timeout(wait_max, self.0.computing.acquire()).await.ok()?;
        tokio::task::spawn_blocking(work).await.ok()
    }

    /// `draft`: the result of the program, if it has already run.
    async fn run(&self, job: &Job, program: Program, draft: Option<Draft>) -> Result<Ended, Refusal> {
        let draft = match draft {
            Some(draft) => draft,
            None => self.load_and_run(job, program.clone()).await?,
        };
        if clock::now() >= job.times_out_at {
            return Err(Refusal::Late);
        }

        let filled = program.demote.as_ref().and_then(|demote| demote.filled.as_deref());
        let value = draft.slot.judged_value();
        if filled == Some(value) && self.is_excess_fill(job.partition, &job.key, value) {
            return self.keep_in_memory(job, draft).await;
        }
        if !draft.needs_log() {
            return Ok(draft.in_memory());
        }
        if draft.declared == Some(Durability::Evictable) {
            return self.keep_in_memory(job, draft).await;
        }
        self.make_durable(job, &program, draft).await
    }

    async fn load_and_run(&self, job: &Job, program: Program) -> Result<Draft, Refusal> {
        let before = if job.must_load { self.0.log.load(job).await? } else { Whole::of(job) };
        let draft = self.draft(job, before);
        if is_quick(&program, &draft.slot) {
            return Ok(draft.run(&program));
        }

        let margin = if program.has_script() { SCRIPT_TIME } else { Duration::ZERO };
        let latest = job.times_out_at.saturating_sub(margin);
        let ran = self.compute(move || (clock::now() < latest).then(|| draft.run(&program))).await;
        ran.flatten().ok_or(Refusal::Late)
    }

    async fn make_durable(&self, job: &Job, program: &Program, draft: Draft) -> Result<Ended, Refusal> {
        let is_renamed = program.steps.iter().any(|step| step.is(RESTORE) || step.is(RESTORE_NEW));
        let is_new = draft.revision() == 0;
        let fits_room = !is_new || self.check_room(job.partition, &job.key, draft.slot.value_bytes());
        let fits_entry = draft.slot.logged_bytes() <= ENTRY_BYTES_MAX;
        if !is_renamed && draft.is_new_data(&job.key) && (fits_entry || !fits_room) {
            if fits_room {
                match self.commit(job, draft.clone(), self.room_bytes()).await {
                    Err(Refusal::Full) => self.mark_full(job.partition),
                    ended => return ended,
                }
            }
            return self.keep_in_memory(job, draft).await;
        }
        if !fits_entry {
            return Ok(refuse_as_too_large(program, draft));
        }

        // Existing keys can still grow a little when new ones are refused. A fill needs its room only for a moment.
        let value = draft.slot.judged_value();
        let is_preferred = !is_new || (program.may_fill && !is_short(value));
        let bytes_max = self.bytes_with_reserve(job.partition, &job.key, value, is_preferred);
        if let Some(joined) = self.with_followers(job, program, &draft, bytes_max).await {
            match self.commit(job, joined, bytes_max).await {
                // The first write may fit alone.
                Err(Refusal::Full) => {}
                ended => return ended,
            }
        }
        self.commit(job, draft, bytes_max).await
    }

    /// Writes the key to the log, if the durable keys of its partition then have at most `bytes_max`.
    async fn commit(&self, job: &Job, draft: Draft, bytes_max: u64) -> Result<Ended, Refusal> {
        let stored = match draft.put(&job.key) {
            (put, None) => self.0.log.put(job, Put { bytes_max, ..put }).await?,
            edited => self.0.log.put_all(job, vec![edited], Some(bytes_max)).await?.pop().flatten(),
        };
        Ok(draft.committed(stored))
    }

    /// The key is evictable from now on.
    async fn keep_in_memory(&self, job: &Job, draft: Draft) -> Result<Ended, Refusal> {
        if draft.revision() == 0 {
            return if clock::now() < job.times_out_at { Ok(draft.in_memory()) } else { Err(Refusal::Late) };
        }
        self.0.log.put(job, draft.removal(&job.key)).await?;
        Ok(draft.removed_from_log())
    }

    /// None while the durable keys are not known.
    fn scan(&self, cache: &mut Cache, partition: u32, scan: &Scan) -> Option<Bytes> {
        let durable = self.0.log.keys(partition)?;
        let now = clock::now();
        let lent = cache.lent_keys(partition).take_while(|_| scan.with_lent);
        if scan.counts {
            let count = durable.count_with(scan, cache.stored_keys(now, partition).chain(lent));
            return Some(Page { count, ..Page::default() }.encode_to_vec().into());
        }

        let known = scan.merge(&durable.page(scan), lent);
        let from_window = cache
            .sorted_keys(now, partition, scan.from)
            .and_then(|(window, end)| scan.merge_window(&known, window, end));
        if let Some(page) = from_window {
            return Some(page.encode_to_vec().into());
        }

        let page = scan.merge(&known, cache.stored_keys(now, partition));
        if let Some(positions) = scan.window_after(&page) {
            cache.sort_keys(now, partition, positions, Scan::position);
        }
        Some(page.encode_to_vec().into())
    }
}

pub(super) fn program(task: &Task) -> Option<Program> {
    match task {
        Task::Update(program) => Program::decode(program.clone()).ok(),
        Task::Read | Task::Write { .. } => Some(Program::default()),
    }
}

pub(super) fn is_quick(program: &Program, slot: &Slot) -> bool {
    let steps = program.steps.len();
    let value = slot.value.as_deref().unwrap_or_default();
    let bytes_max = if is_collection(value) { QUICK_COLLECTION_BYTES_MAX } else { QUICK_BYTES_MAX };
    let touches_little = match slot.large {
        Some(_) => program.steps.iter().all(Step::touches_few),
        None => steps.max(1) * value.len() <= bytes_max,
    };
    let arguments: usize = program.steps.iter().map(|step| step.arguments.len()).sum();

    steps <= QUICK_STEPS_MAX && arguments <= QUICK_ARGUMENTS_MAX && touches_little && !program.has_script()
}

fn finish(cache: &mut Cache, job: &mut Job, ended: Result<Ended, Refusal>) {
    let finished = ended.map(|Ended { done, structure }| {
        job.structure = structure;
        done
    });
    cache.finish(clock::now(), job, finished);
}

fn refuse_as_too_large(program: &Program, mut draft: Draft) -> Ended {
    if program.steps.is_empty() {
        tracing::warn!(
            "a hash or set matches cache.durableKeys, but stays evictable and refuses writes, because it has more than 12 MiB; \
             delete it, and write it again"
        );
    }
    let error = Reply::error(
        "a command may change at most 12 MiB of a durable key, and make a key of at most that size durable; it had no effect",
    );
    draft.answer = program.steps.iter().map(|_| error.clone()).collect::<List>().encode_to_vec().into();
    draft.discarded()
}
