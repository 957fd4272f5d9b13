//! Sends a *burst*: many plain writes of evictable keys, which go to all their homes at once.
//!
//! Writes that go one after the other need a round trip for each change of partition. A burst needs two in all: one for the
//! locks of its keys, and one for the writes. No client sees a key before all homes have answered, so the order is kept.

use std::collections::{BTreeMap, HashMap};

use futures::future::join_all;
use prost::Message as _;
use quartet_cache::Outcome;
use quartet_redis::Reply;
use quartet_redis::command::Step;
use quartet_redis::operation::Simple;
use quartet_redis::run::{Action, Mode, Report, Run};

use super::unix_ms;
use crate::service::Service;
use crate::service::cache::LockedKeys;

/// Fewer writes are not worth the locks, which make readers wait.
pub(super) const WRITES_MIN: usize = 64;

/// A step that [is plain](is_plain), with the name and the partition of its key.
pub(super) struct Write<'a> {
    pub(super) name: &'a str,
    pub(super) partition: u32,
    pub(super) step: &'a Step,
}

/// The writes of one partition, in their order.
#[derive(Default)]
struct Part {
    keys: Vec<String>,
    actions: Vec<Action>,
}

/// Whether the step is a `SET` without a condition, or a `DEL`.
pub(super) fn is_plain(step: &Step) -> bool {
    matches!(step.simple(unix_ms()), Some(Simple::Set { .. } | Simple::Delete))
}

/// Returns one reply for each write, or one error for all. None if the writes had no effect, and must go one after the other.
pub(super) async fn send(service: &Service, writes: &[Write<'_>]) -> Option<Result<Vec<Reply>, Reply>> {
    if writes.len() < WRITES_MIN || writes.iter().all(|write| write.partition == writes[0].partition) {
        return None;
    }

    // If this member ended before the writes arrived, the homes would drop the keys.
    if service.replicated.shell.is_draining() {
        return None;
    }

    let parts = by_partition(writes)?;
    let names = parts.iter().map(|(partition, part)| (*partition, part.keys.clone())).collect();
    let locked = service.cache.lock_burst(names).await?;

    let sent = parts.into_iter().map(|(partition, part)| send_part(service, partition, part, &locked));
    let mut answered: HashMap<_, _> = join_all(sent).await.into_iter().flatten().collect();
    let replies = writes.iter().map(|write| answered.get_mut(&write.partition)?.next());
    Some(replies.collect::<Option<_>>().ok_or_else(Reply::unknown))
}

fn by_partition(writes: &[Write<'_>]) -> Option<BTreeMap<u32, Part>> {
    let mut parts = BTreeMap::<u32, Part>::new();
    let mut positions = HashMap::with_capacity(writes.len());
    for write in writes {
        let part = parts.entry(write.partition).or_default();
        let position = *positions.entry(write.name).or_insert_with(|| {
            part.keys.push(write.name.to_owned());
            part.keys.len() - 1
        });
        let keys = vec![u32::try_from(position).ok()?];
        part.actions.push(Action { keys, step: write.step.clone(), is_silent: false });
    }
    Some(parts)
}

/// Returns the partition with the replies of its home. None if the outcome is not known.
async fn send_part(
    service: &Service,
    partition: u32,
    Part { keys, actions }: Part,
    locked: &LockedKeys,
) -> Option<(u32, impl Iterator<Item = Reply> + use<>)> {
    // Each reply is smaller than its command.
    let run = Run { actions, reply_bytes_max: u64::MAX, mode: Mode::Burst.into() }.encode_to_vec();
    let Outcome::Updated(answer) =
        service.cache.update_together(partition, keys, run.into(), Some(locked)).await
    else {
        return None;
    };
    Some((partition, Report::decode(answer).ok()?.replies.into_replies().into_iter()))
}
