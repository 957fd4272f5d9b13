//! Sends neighboring commands of a pipeline to the home of their partition as one [run](quartet_redis::run).
//!
//! The home executes the first of them, usually all, and replies to those. It executes none if a command may lack room.
//! Such commands are then sent one by one, so each gets its own answer.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message as _;
use quartet_cache::message::Transaction;
use quartet_cache::{Failure, Outcome};
use quartet_redis::Reply;
use quartet_redis::collection::is_head;
use quartet_redis::command::{Command, Step};
use quartet_redis::run::{Action, Mode, Report, Run};

use super::cache::unavailable;
use super::pipeline::{Class, Group};
use crate::service::Service;

/// The size of the replies that a run gets memory for at once, if the member has plenty.
pub(super) const RUN_REPLY_BYTES_MAX: usize = 256 << 10;
/// A run must fit a frame between members.
const RUN_BYTES_MAX: usize = 15 << 20;

/// Encodes a run, unless it is too large together with the names of its keys.
pub(super) fn encode_within_limit(run: &Run, names: &[String]) -> Result<Bytes, Reply> {
    let encoded = run.encode_to_vec();
    if encoded.len() + names.iter().map(String::len).sum::<usize>() > RUN_BYTES_MAX {
        return Err(Reply::error("a transaction may send at most 15 MiB to one partition"));
    }
    Ok(encoded.into())
}

/// The partition and the number of the first groups that can travel as one run. None if the first one is faster alone.
pub(super) fn at_start(service: &Service, groups: &[Group]) -> Option<(u32, usize)> {
    let [first, second, ..] = groups else { return None };
    let partition = first.partition.filter(|_| first.partition == second.partition)?;

    let has_line = || service.cache.hit(&first.name).is_some_and(|value| !is_head(&value));
    if !service.cache.supports_structures(partition) || (first.class == Class::Reading && has_line()) {
        return None;
    }
    Some((partition, groups.iter().take_while(|group| group.partition == first.partition).count()))
}

/// Returns the replies to the first commands of the groups. The others had no effect.
pub(super) async fn send(
    service: &Service,
    partition: u32,
    groups: &[Group],
    reply_bytes_max: usize,
) -> Vec<Reply> {
    let transaction = transaction(groups, reply_bytes_max);
    let only_reads = transaction.only_read.len() == transaction.keys.len();

    let report = match service.cache.update_once(partition, transaction).await {
        Outcome::Updated(answer) => Report::decode(answer).ok(),
        Outcome::Failed(Failure::Full) => return Vec::new(),
        Outcome::Failed(Failure::Unavailable) => return vec![unavailable()],
        _ if only_reads => return Vec::new(),
        _ => None,
    };
    let Some(report) = report else {
        // The home may have executed any of the commands.
        let steps = groups.iter().flat_map(|group| &group.steps);
        return steps.map(|step| if writes(step) { Reply::unknown() } else { unavailable() }).collect();
    };

    let replies = report.replies.into_replies();
    count_in_metrics(service, groups, &replies);
    replies
}

/// The protocol carries a run as a transaction without locks. An action names its key by its position in `keys`.
fn transaction(groups: &[Group], reply_bytes_max: usize) -> Transaction {
    let mut keys = Vec::with_capacity(groups.len());
    let mut is_written = Vec::with_capacity(groups.len());
    let mut positions = HashMap::with_capacity(groups.len());
    let mut actions = Vec::with_capacity(groups.len());
    for group in groups {
        let position = *positions.entry(&group.name).or_insert_with(|| {
            keys.push(group.name.clone());
            is_written.push(false);
            u32::try_from(keys.len() - 1).unwrap_or(u32::MAX)
        });
        for step in &group.steps {
            is_written[position as usize] |= writes(step);
            actions.push(Action { keys: vec![position], step: step.clone(), is_silent: false });
        }
    }

    let run = Run { actions, reply_bytes_max: reply_bytes_max as u64, mode: Mode::Pipeline.into() };
    let only_read = (0..).zip(is_written).filter(|(_, is_written)| !is_written).map(|(position, _)| position);
    Transaction {
        keys,
        update: Some(run.encode_to_vec().into()),
        only_read: only_read.collect(),
        ..Transaction::default()
    }
}

fn writes(step: &Step) -> bool {
    Command::of(&step.arguments).is_ok_and(|command| command.writes)
}

pub(super) fn count_in_metrics(service: &Service, groups: &[Group], replies: &[Reply]) {
    let steps = groups.iter().flat_map(|group| group.steps.iter().map(|step| (group.class, step)));
    let mut reads = 0;
    let mut puts = 0;
    for ((class, step), reply) in steps.zip(replies) {
        let is_put = class == Class::Plain && ["set", "setex", "psetex"].iter().any(|name| step.is(name));
        puts += u64::from(is_put && matches!(reply, Reply::Status(_)));
        reads += u64::from(class == Class::Reading);
    }
    service.metrics.cache_run(reads, puts);
    service.metrics.keys_read_at_home(groups.iter().flat_map(|group| &group.steps), replies);
}
