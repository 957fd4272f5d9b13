//! Sends a command with several keys as one [run](quartet_redis::run) to each of their homes.
//!
//! A run is atomic, so with one partition the whole command is. With several, all runs leave at once and take effect in any order.

use std::collections::BTreeMap;

use futures::future::join_all;
use prost::Message as _;
use quartet_cache::message::Transaction;
use quartet_cache::{Failure, Outcome};
use quartet_redis::Reply;
use quartet_redis::run::{Action, Mode, Report, Run};

use super::{Batch, KeySteps};
use crate::service::Service;
use crate::service::redis::cache::{failure, not_upgraded, unavailable};
use crate::service::redis::run::{RUN_REPLY_BYTES_MAX, encode_within_limit};
use crate::service::transit::{SMALL_BYTES, with_margin};

/// What a key of a run counts as, besides its value. Its home needs that memory.
const KEY_BYTES: usize = 1 << 10;

/// What the runs of a command do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Write,
    Read,
    /// They only fetch the stamps of the keys, and every reply is nil.
    Verify,
}

/// The answers of all homes.
pub(super) struct Answers {
    /// The replies of each key. Their memory is held, but they are not [kept](Batch::keep) yet.
    pub(super) replies: Vec<Vec<Reply>>,
    /// The [stamp](Report::stamp) of each partition.
    pub(super) stamps: Vec<Option<u64>>,
}

/// The keys of one partition.
struct Part<'a> {
    partition: u32,
    /// Each with its position among all keys of the command.
    keys: Vec<(usize, &'a KeySteps)>,
}

impl Batch<'_> {
    /// Returns the replies of each key.
    pub(super) async fn write_at_homes(&mut self, keys: &[KeySteps]) -> Vec<Vec<Reply>> {
        let answers = self.send_runs(keys, Purpose::Write).await;
        if let Ok(Answers { replies, .. }) = &answers {
            let puts = replies.iter().flatten().filter(|reply| matches!(reply, Reply::Status(_)));
            self.service.metrics.cache_run(0, puts.count() as u64);
        }
        self.keep_all(keys, answers.map(|answers| answers.replies)).await
    }

    /// Counts the memory of the replies, or gives each step the error.
    pub(super) async fn keep_all(
        &mut self,
        keys: &[KeySteps],
        replies: Result<Vec<Vec<Reply>>, Reply>,
    ) -> Vec<Vec<Reply>> {
        let mut replies = match replies {
            Ok(replies) => replies,
            Err(error) => return keys.iter().map(|key| vec![error.clone(); key.steps.len()]).collect(),
        };
        for reply in replies.iter_mut().flatten() {
            *reply = self.keep(std::mem::replace(reply, Reply::NIL)).await;
        }
        replies
    }

    /// A run whose replies are too large had no effect, and is repeated when there is memory for them.
    pub(super) async fn send_runs(&mut self, keys: &[KeySteps], purpose: Purpose) -> Result<Answers, Reply> {
        let service = self.service;
        if !service.cache.supports_updates().await {
            return Err(not_upgraded());
        }
        let parts = by_partition(service, keys)?;

        let mut held_bytes = keys.len() * KEY_BYTES;
        let has_plenty = purpose == Purpose::Read && self.memory.try_hold(held_bytes + RUN_REPLY_BYTES_MAX);
        let reply_bytes = if has_plenty { RUN_REPLY_BYTES_MAX } else { SMALL_BYTES };
        held_bytes += reply_bytes;
        self.memory.hold(held_bytes).await?;

        let first_limit = |part: &Part| reply_bytes / parts.len() + part.keys.len() * Reply::TINY_BYTES;
        let reports = join_all(parts.iter().map(|part| part.send(service, purpose, first_limit(part)))).await;
        let has_effect = purpose == Purpose::Write && reports.iter().any(Result::is_ok);

        // A run that was too large has brought nothing, so its memory is free for others during the wait.
        let too_large = reports.iter().flatten().filter(|report| report.oversize_bytes > 0).count();
        held_bytes -= too_large * (reply_bytes / parts.len());
        self.memory.try_hold(held_bytes);

        let mut answers = Answers { replies: vec![Vec::new(); keys.len()], stamps: Vec::new() };
        for (part, report) in parts.iter().zip(reports) {
            let mut report = report.map_err(|error| if has_effect { Reply::unknown() } else { error })?;
            while report.oversize_bytes > 0 {
                let reply_bytes_max = with_margin(report.oversize_bytes);
                held_bytes += reply_bytes_max;
                self.memory.hold(held_bytes).await?;
                report = part.send(service, purpose, reply_bytes_max).await?;
            }

            let mut replies = report.replies.into_replies().into_iter();
            for (at, key) in &part.keys {
                answers.replies[*at] = replies.by_ref().take(key.steps.len()).collect();
            }
            answers.stamps.push(report.stamp);
        }
        Ok(answers)
    }
}

impl Part<'_> {
    async fn send(
        &self,
        service: &Service,
        purpose: Purpose,
        reply_bytes_max: usize,
    ) -> Result<Report, Reply> {
        let request = async || {
            let transaction = self.transaction(purpose, reply_bytes_max)?;
            Ok::<_, Reply>(service.cache.update_once(self.partition, transaction).await)
        };

        let mut outcome = request().await?;
        let is_lost_read =
            |outcome: &Outcome| purpose != Purpose::Write && *outcome == Outcome::Failed(Failure::Unknown);
        if is_lost_read(&outcome) {
            // The home has failed, and the next one can answer.
            outcome = request().await?;
        }

        let mut report = match outcome {
            Outcome::Updated(answer) => Report::decode(answer).map_err(|_| Reply::unknown())?,
            lost if is_lost_read(&lost) => return Err(unavailable()),
            other => return Err(failure(&other)),
        };
        report.error.take().map_or(Ok(report), |error| Err(Reply::Error(error)))
    }

    fn transaction(&self, purpose: Purpose, reply_bytes_max: usize) -> Result<Transaction, Reply> {
        let mut transaction = Transaction::default();
        let mut actions = Vec::with_capacity(self.keys.len());
        for (position, (_, key)) in (0..).zip(&self.keys) {
            transaction.keys.push(key.name.clone());
            if purpose != Purpose::Write {
                transaction.only_read.push(position);
            }

            for mut step in key.steps.iter().cloned() {
                // The home finds the key by its position.
                step.arguments[1].clear();
                actions.push(Action { keys: vec![position], step, is_silent: purpose == Purpose::Verify });
            }
        }

        let run = Run { actions, reply_bytes_max: reply_bytes_max as u64, mode: Mode::Checked.into() };
        transaction.update = Some(encode_within_limit(&run, &transaction.keys)?);
        Ok(transaction)
    }
}

fn by_partition<'a>(service: &Service, keys: &'a [KeySteps]) -> Result<Vec<Part<'a>>, Reply> {
    let mut parts = BTreeMap::<u32, Vec<_>>::new();
    for (at, key) in keys.iter().enumerate() {
        let partition = service.cache.partition(&key.name).ok_or_else(unavailable)?;
        parts.entry(partition).or_default().push((at, key));
    }
    Ok(parts.into_iter().map(|(partition, keys)| Part { partition, keys }).collect())
}
