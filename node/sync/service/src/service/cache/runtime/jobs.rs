//! Takes a [job](quartet_cache::job) of a home on this member from its start to its finish.
//!
//! A job with a quick program that needs no log finishes inside of [`Runtime::start`]. Any other job for one key continues
//! in a task of its own, in [`Runtime::run`].

use std::time::Duration;

use prost::Message as _;
use quartet_cache::Cache;
use quartet_cache::job::{Done, Job, Task};
use quartet_cache::message::Refusal;
use quartet_redis::program::Program;

use super::computing::{SCRIPT_TIME, is_quick};
use super::draft::{Draft, Ended, Whole};
use super::{Runtime, clock};

impl Runtime {
    /// Called while the cache is locked, so it never waits.
    pub(super) fn start(&self, cache: &mut Cache, mut job: Box<Job>) {
        let is_run = !job.parts.is_empty();
        if is_run {
            return self.start_run(job);
        }
        let Some(program) = program(&job.task) else {
            return cache.finish(clock::now(), &job, Err(Refusal::Late));
        };
        if let Some(scan) = &program.scan {
            let finished = self.scan(cache, job.partition, scan).ok_or(Refusal::NotHome);
            return cache.finish(clock::now(), &job, finished);
        }

        match self.run_if_quick(&job, &program) {
            Some(draft) if !draft.needs_log() => self.finish(cache, &mut job, Ok(draft.in_memory())),
            draft => {
                let this = self.clone();
                tokio::spawn(async move {
                    let ended = this.run(&mut job, program, draft).await;
                    this.step(|cache, _| this.finish(cache, &mut job, ended));
                });
            }
        }
    }

    /// The draft after the program. None if the program must not run while the cache is locked.
    fn run_if_quick(&self, job: &Job, program: &Program) -> Option<Draft> {
        if job.must_load || program.demote.is_some() {
            return None;
        }

        let draft = self.draft(job, Whole::of(job));
        is_quick(program, &draft.slot).then(|| draft.run(program))
    }

    /// The part of a job that may wait. `draft`: the result of the program, if it has already run.
    async fn run(&self, job: &mut Job, program: Program, draft: Option<Draft>) -> Result<Ended, Refusal> {
        let draft = match draft {
            Some(draft) => draft,
            None => self.load_and_run(job, program.clone()).await?,
        };
        if clock::now() >= job.times_out_at {
            return Err(Refusal::Late);
        }

        job.is_value_outdated = draft.outdates_evictable_value();
        if self.must_demote(job, &program, &draft) {
            self.keep_in_memory(job, draft).await
        } else if !draft.needs_log() {
            Ok(draft.in_memory())
        } else if draft.leaves_log() {
            self.keep_in_memory(job, draft).await
        } else {
            self.make_durable(job, &program, draft).await
        }
    }

    /// Runs the program, after loading the value from the log if the home's memory lacks it.
    async fn load_and_run(&self, job: &Job, program: Program) -> Result<Draft, Refusal> {
        let before = if job.must_load { self.0.log.load(job).await? } else { Whole::of(job) };
        let draft = self.draft(job, before);
        if is_quick(&program, &draft.slot) {
            return Ok(draft.run(&program));
        }

        let margin = if program.has_script() { SCRIPT_TIME } else { Duration::ZERO };
        let latest_start = job.times_out_at.saturating_sub(margin);
        let ran = self.compute(move || (clock::now() < latest_start).then(|| draft.run(&program))).await;
        ran.flatten().ok_or(Refusal::Late)
    }

    fn finish(&self, cache: &mut Cache, job: &mut Job, ended: Result<Ended, Refusal>) {
        let finished = ended.map(|ended| self.conclude(job, ended));
        cache.finish(clock::now(), job, finished);
    }

    /// Prepares a job for one key, or a part of a run, for its finish. A pop that this wakes waits behind the job.
    pub(super) fn conclude(&self, job: &mut Job, Ended { done, structure, added_elements }: Ended) -> Done {
        self.announce_elements(&job.key, added_elements);
        job.structure = structure;
        done
    }
}

/// A plain read or write has an empty program. None if the program cannot be decoded.
pub(super) fn program(task: &Task) -> Option<Program> {
    match task {
        Task::Update(program) => Program::decode(program.clone()).ok(),
        Task::Read | Task::Write { .. } => Some(Program::default()),
    }
}
