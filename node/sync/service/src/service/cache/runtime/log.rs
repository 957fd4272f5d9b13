//! Reads and writes the [durable keys](quartet_redis::durable) of the partitions that this member leads.
//!
//! A new home first [opens](Log::open) an *epoch*. Each put carries it, and the log refuses puts of other epochs. So a late
//! put of an earlier home cannot change a value that the new one has read.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quartet_cache::job::{Job, Value};
use quartet_cache::message::Refusal;
use quartet_member::Shell;
use quartet_raft::Role;
use quartet_redis::collection::{Edit, is_head};
use quartet_redis::durable::{Answer, Command, Keys, Probe, Put, Query, Verdict, Writes, Written};
use quartet_replica::GroupId;
use quartet_replica::wire::Failure;

use super::draft::Whole;
use super::{CONFIRM_AGAIN, clock, large};
use crate::partition::{DURABLE_LEVEL, Gauges, answer, command, query};
use crate::service::replicated::{NotExecuted, Replicated, TIMEOUT};

/// An entry of the log must fit a frame between members.
pub(super) const ENTRY_BYTES_MAX: usize = 12 << 20;

pub(super) struct Log {
    replicated: Replicated,
    gauges: Vec<Arc<Gauges>>,
    /// By partition: the term in which this member last opened an epoch, and that epoch.
    epochs: Mutex<HashMap<u32, (u64, u64)>>,
}

impl Log {
    pub(super) fn new(shell: Shell, gauges: Vec<Arc<Gauges>>) -> Self {
        Self { replicated: Replicated { shell }, gauges, epochs: Mutex::default() }
    }

    pub(super) fn has_level(&self, partition: u32, level: u32) -> bool {
        let gauges = self.gauges.get(partition as usize);
        gauges.is_some_and(|gauges| gauges.level() >= level)
    }

    /// Complete only after [`Self::open`].
    pub(super) fn keys(&self, partition: u32) -> Option<Keys> {
        self.gauges
            .get(partition as usize)?
            .durable_keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Forgets the epochs, after the member's data was reset.
    pub(super) fn forget(&self) {
        self.epochs().clear();
    }

    /// Shuts out earlier homes, once in each term. A home must not act before this has succeeded.
    pub(super) async fn open(&self, partition: u32, term: u64) -> bool {
        if !self.has_level(partition, DURABLE_LEVEL) || self.epoch(partition, term).is_some() {
            return true;
        }

        // An epoch that was read after the end of the term could be that of a later home.
        let read = self.query(partition, "").await.ok().filter(|_| self.leads(partition, term));
        let Some(Answer { epoch, .. }) = read else { return false };

        let opened = self.execute(partition, Command { open: Some(epoch), put: None }).await;
        let Some(opened) = opened.ok().filter(|answer| answer.verdict() == Verdict::Done) else {
            return false;
        };
        self.epochs().insert(partition, (term, opened.epoch));
        true
    }

    /// Reads a durable key that the home's memory lacks.
    pub(super) async fn load(&self, job: &Job) -> Result<Option<Whole>, Refusal> {
        let since = clock::now();
        let answer = self.query(job.partition, &job.key).await.map_err(|_| Refusal::NotHome)?;
        if answer.ttl_ms == Some(0) {
            // Until the log has this time, the next leader would have the value again.
            self.execute(job.partition, Command::default()).await.map_err(|_| Refusal::NotHome)?;
            return Ok(None);
        }

        let whole = self.copy(job.partition, &job.key, since, answer);
        match whole {
            // The key has expired since the query, or another member has answered it.
            Some(Whole { value, structure: None }) if is_head(&value.bytes) => Err(Refusal::NotHome),
            Some(Whole { value, .. }) if !is_head(&value.bytes) => Ok(Some(Whole { value, structure: None })),
            whole => Ok(whole),
        }
    }

    /// Writes `put` in this home's epoch, and waits until it is committed. Returns the stored value, without its bytes.
    pub(super) async fn put(&self, job: &Job, put: Put) -> Result<Option<Whole>, Refusal> {
        let epoch = self.epoch(job.partition, job.term).ok_or(Refusal::NotHome)?;
        let put = Put { epoch, ..put };

        let since = clock::now();
        match self.execute(job.partition, Command { open: None, put: Some(put) }).await {
            Ok(answer) => check(answer.verdict()).map(|()| self.copy(job.partition, &job.key, since, answer)),
            Err(error) => Err(self.refusal(job, error).await),
        }
    }

    /// Like [`Self::put`], for all keys or none. See [`Writes::bytes_max`].
    pub(super) async fn put_all(
        &self,
        job: &Job,
        writes: Vec<(Put, Option<Edit>)>,
        bytes_max: Option<u64>,
    ) -> Result<Vec<Option<Whole>>, Refusal> {
        let epoch = self.epoch(job.partition, job.term).ok_or(Refusal::NotHome)?;
        let names: Vec<_> = writes.iter().map(|(put, _)| put.name.clone()).collect();
        let mut puts = Vec::with_capacity(writes.len());
        let mut edits = BTreeMap::new();
        for (put, edit) in writes {
            if let Some(edit) = edit {
                edits.insert(put.name.clone(), edit);
            }
            puts.push(Put { epoch, ..put });
        }

        let since = clock::now();
        match self.write(job.partition, Writes { puts, bytes_max, probe: None, edits }).await {
            Ok(written) => {
                check(written.verdict())?;
                let answers = names.iter().zip(written.keys);
                Ok(answers.map(|(name, answer)| self.copy(job.partition, name, since, answer)).collect())
            }
            Err(error) => Err(self.refusal(job, error).await),
        }
    }

    /// Whether the leader's memory and volume allow new keys.
    pub(super) async fn has_capacity(&self, partition: u32, probe: Probe) -> Result<bool, Refusal> {
        match self.write(partition, Writes { probe: Some(probe), ..Writes::default() }).await {
            Ok(_) => Ok(true),
            Err(NotExecuted::Failed(Failure::Full | Failure::NoSpace)) => Ok(false),
            Err(_) => Err(Refusal::NotHome),
        }
    }

    /// The log's answer as a value for the home's memory. Its TTL counts from `since`, the time of the request, so that
    /// it expires before the key in the log.
    fn copy(&self, partition: u32, name: &str, since: Duration, answer: Answer) -> Option<Whole> {
        let Answer { revision, ttl_ms, value, .. } = answer;
        let expires_at =
            ttl_ms.map(|ttl_ms| since.saturating_add(Duration::from_millis(ttl_ms.saturating_sub(1))));
        let structure = self.keys(partition).and_then(|keys| keys.large(name, revision)).map(large::of_log);
        (revision > 0).then_some(Whole { value: Value { bytes: value, expires_at, revision }, structure })
    }

    /// The refusal for a failed put. If its outcome is unknown, this waits until a later command is applied or the term ends.
    async fn refusal(&self, job: &Job, error: NotExecuted) -> Refusal {
        match error {
            NotExecuted::Failed(Failure::Full | Failure::NoSpace) => Refusal::Full,
            error if error.is_unknown() => {
                // The keys must stay blocked while the command can still be applied behind the home's back.
                while self.leads(job.partition, job.term)
                    && self.execute(job.partition, Command::default()).await.is_err()
                {
                    tokio::time::sleep(CONFIRM_AGAIN).await;
                }
                Refusal::Unknown
            }
            _ => Refusal::NotHome,
        }
    }

    async fn write(&self, partition: u32, writes: Writes) -> Result<Written, NotExecuted> {
        match self.replicated.execute(group(partition), command::Kind::Writes(writes), None, TIMEOUT).await? {
            answer::Kind::Written(written) => Ok(written),
            _ => Err(NotExecuted::later_version()),
        }
    }

    async fn execute(&self, partition: u32, command: Command) -> Result<Answer, NotExecuted> {
        read(self.replicated.execute(group(partition), command::Kind::Durable(command), None, TIMEOUT).await?)
    }

    async fn query(&self, partition: u32, name: &str) -> Result<Answer, NotExecuted> {
        read(
            self.replicated
                .query(group(partition), query::Kind::Durable(Query { name: name.to_owned() }))
                .await?,
        )
    }

    fn leads(&self, partition: u32, term: u64) -> bool {
        let standings = self.replicated.shell.standings();
        standings
            .borrow()
            .get(&group(partition))
            .is_some_and(|standing| standing.role == Role::Leader && standing.term.0 == term)
    }

    fn epoch(&self, partition: u32, term: u64) -> Option<u64> {
        self.epochs().get(&partition).filter(|(opened_in, _)| *opened_in == term).map(|(_, epoch)| *epoch)
    }

    fn epochs(&self) -> MutexGuard<'_, HashMap<u32, (u64, u64)>> {
        self.epochs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn check(verdict: Verdict) -> Result<(), Refusal> {
    match verdict {
        Verdict::Done => Ok(()),
        Verdict::Full => Err(Refusal::Full),
        Verdict::Conflict => Err(Refusal::NotHome),
    }
}

fn read(answer: answer::Kind) -> Result<Answer, NotExecuted> {
    match answer {
        answer::Kind::Durable(answer) => Ok(answer),
        _ => Err(NotExecuted::later_version()),
    }
}

fn group(partition: u32) -> GroupId {
    GroupId(u16::try_from(partition).unwrap_or(u16::MAX))
}
