//! Starts and ends the [jobs](crate::job) of a home.

use super::Leadership;
use crate::home::directory::Request;
use crate::home::{Step, Stored, answer};
use crate::job::{Change, Done, Finished, Job, Task, Value};
use crate::message::{Get, Granted, Refusal, Write, Written, reply};
use crate::{Effect, State};

impl Leadership {
    /// Returns the request if it needs no job.
    pub(super) fn start_job(&mut self, step: &mut Step, request: Request) -> Option<Request> {
        let stored = step.values.get(step.now, &request.key);
        let (is_stored, is_copy) = (stored.is_some(), stored.is_some_and(|stored| stored.revision > 0));
        let must_load = !is_stored && step.values.is_durable(self.partition, &request.key);
        let needs_job = must_load || request.is_update || (is_copy && request.write.is_some());
        let once = request.write.as_ref().and_then(|write| write.once.as_deref());
        let keys = &mut self.idempotency_keys;
        let has_no_effect = step.now >= request.times_out_at
            || once.is_some_and(|name| keys.get(name).is_some() || !keys.has_room(step.now));
        if !needs_job || has_no_effect {
            return Some(request);
        }
        let Request { from, id, key, write, is_update, times_out_at, get: Get { bytes_max, .. } } = request;
        let (task, once) = match write {
            None => (Task::Read, None),
            Some(Write { value, .. }) if is_update => (Task::Update(value.unwrap_or_default()), None),
            Some(Write { value, ttl_ms, once, .. }) => (Task::Write { value, ttl_ms }, once),
        };
        let entry = self.directory.entry(key.clone()).or_default();
        entry.has_job = true;
        if task != Task::Read {
            entry.holders.clear();
        }
        let value = step.values.get(step.now, &key).map(|stored| Value {
            bytes: stored.value.clone(),
            expires_at: stored.expires_at,
            revision: stored.revision,
        });
        self.writes += 1;
        let (partition, term, version) = (self.partition, self.term, self.version());
        let job = Job {
            partition,
            term,
            key,
            task,
            value,
            must_load,
            times_out_at,
            from,
            id,
            once,
            bytes_max,
            version,
        };
        step.out.push(Effect::Run(Box::new(job)));
        None
    }

    pub(crate) fn finish_job(&mut self, step: &mut Step, job: &Job, finished: Finished) {
        let may_act = self.may_act(step.now);
        let result = match finished {
            Ok(done) if may_act || done.change == Change::Committed => self.apply(step, job, done),
            // After a refusal, the job would run again and take as long.
            Ok(done) => {
                self.unconfirmed.push((job.clone(), done));
                return self.confirm(step.out);
            }
            Err(refusal) => {
                // The log may have another value now.
                if refusal == Refusal::Unknown || job.value.as_ref().is_some_and(|it| it.revision > 0) {
                    step.values.remove(&job.key);
                }
                reply::Result::Refused(refusal.into())
            }
        };
        answer(job.from, job.id, result, step.out);
        if let Some(entry) = self.directory.get_mut(&job.key) {
            entry.has_job = false;
        }
        while let Some(next) = self.next_request(&job.key) {
            if may_act {
                return self.begin(step, next);
            }
            self.ask(step, next);
        }
        self.schedule(&job.key, None);
    }

    fn apply(&mut self, step: &mut Step, job: &Job, done: Done) -> reply::Result {
        if job.must_load || done.change != Change::None {
            step.values.remove(&job.key);
            if let Some(Value { bytes: value, expires_at, revision }) = done.value.clone() {
                let (partition, version) = (self.partition, job.version);
                step.values.put(&job.key, Stored { partition, value, version, expires_at, revision });
            }
        }
        if job.task == Task::Read
            && let Some(granted) =
                self.grant(step, job.from, job.id, &job.key, &Get { have: None, bytes_max: job.bytes_max })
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
    /// Grants no line.
    fn result(&self, done: Done) -> reply::Result {
        let version = self.version;
        match (&self.task, done.value) {
            (Task::Read, None) => reply::Result::Missing(()),
            (Task::Read, Some(Value { bytes, .. })) => {
                let state = State::Shared.into();
                reply::Result::Found(Granted { version, state, lease_ms: 0, value: Some(bytes) })
            }
            (Task::Write { .. }, _) => {
                reply::Result::Written(Written { version, lease_ms: 0, existed: done.existed })
            }
            (Task::Update(_), _) => reply::Result::Updated(done.answer),
        }
    }

    /// For a member that is no longer the home.
    pub(crate) fn finish_without_home(&self, finished: Finished, out: &mut Vec<Effect>) {
        let result = match finished {
            Ok(done) if done.change == Change::Committed => self.result(done),
            Ok(_) => reply::Result::Refused(Refusal::NotHome.into()),
            Err(refusal) => reply::Result::Refused(refusal.into()),
        };
        answer(self.from, self.id, result, out);
    }
}
