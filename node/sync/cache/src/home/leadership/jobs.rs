//! Starts and ends the [jobs](crate::job) of a home.

use std::time::Duration;

use super::Leadership;
use crate::home::directory::Request;
use crate::home::{Step, Stored, answer, refuse};
use crate::job::{Change, Done, Finished, Job, Task, Value};
use crate::message::{Get, Granted, Refusal, Write, Written, reply};
use crate::{Effect, State, micros};

/// Limit for the writes that may join a job.
pub(super) const FOLLOWERS_MAX: usize = 128;
/// A write with less time left would make the others late.
pub(super) const FOLLOWER_TIME_MIN: Duration = Duration::from_secs(4);

impl Leadership {
    /// Returns the request if it needs no job.
    pub(super) fn start_job(&mut self, step: &mut Step, request: Request) -> Option<Request> {
        let stored = step.values.get(step.now, self.partition, &request.key);
        let (is_stored, is_in_log) = (stored.is_some(), stored.is_some_and(|stored| stored.revision > 0));
        let must_load = !is_stored && step.values.is_durable(self.partition, &request.key);
        let needs_log =
            |write: &Write| is_in_log || (write.value.is_some() && step.values.is_declared(&request.key));
        let needs_job = must_load || request.is_update || request.write.as_ref().is_some_and(needs_log);
        let once = request.write.as_ref().and_then(|write| write.once.as_deref());
        let keys = &mut self.idempotency_keys;
        let has_no_effect = step.now >= request.times_out_at
            || once.is_some_and(|name| keys.get(name).is_some() || !keys.has_room(step.now));
        if !needs_job || has_no_effect {
            return Some(request);
        }
        let (key, mut times_out_at) = (request.key.clone(), request.times_out_at);
        let (task, once) = match request.write.clone() {
            None => (Task::Read, None),
            Some(Write { value, .. }) if request.is_update => (Task::Update(value.unwrap_or_default()), None),
            Some(Write { value, ttl_ms, once, .. }) => (Task::Write { value, ttl_ms }, once),
        };
        let entry = self.directory.entry(key.clone()).or_default();
        entry.has_job = true;
        if task != Task::Read {
            entry.holders.clear();
        }
        let mut followers = Vec::new();
        let mut passed_counts = Vec::new();
        // A queue is a durable key that is missing whenever it is empty.
        let may_use_log = is_in_log || (!is_stored && request.is_update);
        if may_use_log && !entry.is_locked {
            // All waiting requests are concurrent, so writes may pass reads.
            let may_follow = |next: &Request| {
                next.write.as_ref().is_some_and(|write| write.once.is_none())
                    && next.transaction.is_none()
                    && next.times_out_at >= step.now + FOLLOWER_TIME_MIN
            };
            let mut others = Vec::new();
            for next in entry.queue.drain(..entry.queue.len().min(FOLLOWERS_MAX)) {
                if may_follow(&next) {
                    followers.push(next);
                    passed_counts.push(others.len());
                } else {
                    others.push(next);
                }
            }
            others.into_iter().rev().for_each(|other| entry.queue.push_front(other));
            times_out_at = followers.iter().map(|it| it.times_out_at).fold(times_out_at, Duration::min);
        }
        let job =
            Job { times_out_at, once, followers, passed_counts, ..self.new_job(step, &request, key, task) };
        self.writes += job.followers.len() as u64;
        step.out.push(Effect::Run(Box::new(job)));
        None
    }

    /// A job for the key as it is now, with the next version.
    pub(super) fn new_job(&mut self, step: &mut Step, request: &Request, key: String, task: Task) -> Job {
        let stored = step.values.get(step.now, self.partition, &key);
        let structure = stored.and_then(|stored| stored.structure.clone());
        let value_version = stored.map_or(0, |stored| stored.version);
        let value = stored.map(|stored| Value {
            bytes: stored.value.clone(),
            expires_at: stored.expires_at,
            revision: stored.revision,
        });
        let must_load = value.is_none() && step.values.is_durable(self.partition, &key);

        self.writes += 1;
        Job {
            partition: self.partition,
            term: self.term,
            change_count: self.change_counts.of(&key),
            key,
            task,
            value,
            value_version,
            must_load,
            structure,
            is_value_outdated: false,
            times_out_at: request.times_out_at,
            parts: Vec::new(),
            own_parts: 0,
            next_updates: Vec::new(),
            seen: None,
            transaction: None,
            from: request.from,
            id: request.id,
            once: None,
            bytes_max: request.get.bytes_max,
            version: self.version(),
            followers: Vec::new(),
            passed_counts: Vec::new(),
        }
    }

    pub(crate) fn finish_job(&mut self, step: &mut Step, job: &Job, finished: Finished, parts: Vec<Done>) {
        let finished = match finished {
            // After a refusal, the job would run again and take as long.
            Ok(done) if !self.may_act(step.now) && done.change != Change::Committed => {
                self.unconfirmed.push((job.clone(), done, parts));
                return self.confirm(step.out);
            }
            finished => finished,
        };
        if !job.parts.is_empty() {
            return self.apply_parts(step, job, finished, parts);
        }

        let left = job.answer_followers(&finished, step.out);
        let result = match finished {
            Ok(done) => self.apply(step, job, done),
            Err(refusal) => {
                self.drop_doubtful(step, job, refusal);
                reply::Result::Refused(refusal.into())
            }
        };
        answer(job.from, job.id, result, step.out);

        if let Some(entry) = self.directory.get_mut(&job.key) {
            // Each returns to its place. Otherwise pushes that lack room would pass a waiting pop again and again.
            for (request, passed) in left.iter().rev().zip(job.passed_counts.iter().rev()) {
                entry.queue.insert(entry.queue.len().min(*passed), request.clone());
            }
        }
        self.resume(step, &job.key);
    }

    /// After a refusal, the log may have another value than the home.
    pub(super) fn drop_doubtful(&mut self, step: &mut Step, job: &Job, refusal: Refusal) {
        self.change_counts.increment(&job.key);
        if job.loses_value(refusal) || job.value.as_ref().is_some_and(|value| value.revision > 0) {
            step.values.remove(self.partition, &job.key);
        }
    }

    /// Continues with the requests that have waited for the key's job.
    pub(super) fn resume(&mut self, step: &mut Step, key: &str) {
        if let Some(entry) = self.directory.get_mut(key) {
            entry.has_job = false;
        }
        while let Some(next) = self.next_request(key) {
            if self.may_act(step.now) {
                return self.begin(step, next);
            }
            self.ask(step, next);
        }
        self.schedule(key, None);
    }

    pub(super) fn store(&mut self, step: &mut Step, job: &Job, done: &Done) {
        if done.change != Change::None {
            self.change_counts.increment(&job.key);
        }

        // Without a change, the job may still have built a structure from its encoded form.
        let is_rebuilt = job.structure.is_some()
            && step
                .values
                .get(step.now, self.partition, &job.key)
                .is_some_and(|it| it.structure != job.structure);
        if !job.must_load && done.change == Change::None && !is_rebuilt {
            return;
        }
        if let Some(Value { bytes: value, expires_at, revision }) = done.value.clone() {
            let (used_at_us, version) = (micros(step.now), job.version_after(done.shared.len()));
            step.values.put(
                self.partition,
                &job.key,
                Stored { value, structure: job.structure.clone(), version, expires_at, revision, used_at_us },
            );
        } else {
            step.values.remove(self.partition, &job.key);
        }
    }

    fn apply(&mut self, step: &mut Step, job: &Job, done: Done) -> reply::Result {
        self.store(step, job, &done);
        if job.task == Task::Read
            && let Some(granted) = self.grant(
                step,
                job.from,
                job.id,
                &job.key,
                &Get { bytes_max: job.bytes_max, ..Get::default() },
            )
        {
            return granted;
        }
        let result = job.result(done);
        if let (Some(name), reply::Result::Written(written)) = (&job.once, &result) {
            self.idempotency_keys.store(step.now, name.clone(), *written);
        }
        result
    }
}

impl Job {
    /// Writes of the same durable or missing key that wait behind this one. The job may do the first of them too, so that they share an
    /// entry of the log.
    pub fn next_tasks(&self) -> impl Iterator<Item = Task> {
        self.followers.iter().map(|request| {
            let Write { value, ttl_ms, .. } = request.write.clone().unwrap_or_default();
            if request.is_update {
                Task::Update(value.unwrap_or_default())
            } else {
                Task::Write { value, ttl_ms }
            }
        })
    }

    pub(crate) fn version_after(&self, followers: usize) -> u64 {
        self.version + followers as u64
    }

    /// Returns the followers that were not done.
    pub(super) fn answer_followers(&self, finished: &Finished, out: &mut Vec<Effect>) -> &[Request] {
        for (at, request) in self.followers.iter().enumerate() {
            let result = match finished.as_ref().map(|done| done.shared.get(at)) {
                Ok(Some(updated)) if request.is_update => reply::Result::Updated(updated.clone()),
                Ok(Some(_)) => reply::Result::Written(Written {
                    version: self.version_after(at + 1),
                    lease_ms: 0,
                    existed: true,
                }),
                Err(Refusal::Unknown) => reply::Result::Refused(Refusal::Unknown.into()),
                Ok(None) | Err(_) => return &self.followers[at..],
            };
            answer(request.from, request.id, result, out);
        }
        &[]
    }

    /// Grants no line.
    fn result(&self, done: Done) -> reply::Result {
        let version = self.version;
        match (&self.task, done.value) {
            (Task::Read, None) => reply::Result::Missing(()),
            (Task::Read, Some(Value { bytes, .. })) => {
                let state = State::Shared.into();
                reply::Result::Found(Granted {
                    version,
                    state,
                    lease_ms: 0,
                    value: Some(bytes),
                    tenancy: None,
                })
            }
            (Task::Write { .. }, _) => {
                reply::Result::Written(Written { version, lease_ms: 0, existed: done.existed })
            }
            (Task::Update(_), _) => reply::Result::Updated(done.answer),
        }
    }

    /// Answers the job's requests after this member has stepped down.
    pub(crate) fn finish_without_home(&self, finished: Finished, out: &mut Vec<Effect>) {
        let finished = finished
            .and_then(|done| if done.change == Change::Committed { Ok(done) } else { Err(Refusal::NotHome) });
        for request in self.answer_followers(&finished, out) {
            refuse(request.from, request.id, Refusal::NotHome, out);
        }
        let result = match finished {
            Ok(done) => self.result(done),
            Err(refusal) => reply::Result::Refused(refusal.into()),
        };
        answer(self.from, self.id, result, out);
    }
}
