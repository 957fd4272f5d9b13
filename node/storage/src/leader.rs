//! Commands that only the leader sends, because one sender is enough. Each is harmless if a former leader sends it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use prost::Message as _;
use quartet_client::storage::admin;
use quartet_member::Levels;
use quartet_replica::engine::{GroupChange, MemberCommand};

use crate::names::{GROUP, NamingError, now_ms};
use crate::naming::message::{ABSENT_LEVEL, Command, command};
use crate::storage::Storage;
use crate::{absence, backup, s3};

const LEVELS: Levels = Levels {
    released: ABSENT_LEVEL,
    current: ABSENT_LEVEL,
    command: |level| Command { kind: Some(command::Kind::Level(level)) }.encode_to_vec().into(),
};
const POLL: Duration = Duration::from_millis(100);
/// Rebalancing waits while so many copies are under way, which bounds its memory. Those that cannot proceed hold up
/// no others.
const QUEUED_MAX: u64 = 10_000;
/// Uploads that began before a member was leaving get this long to finish on it.
const FORGET_AFTER: Duration = Duration::from_secs(5);

pub(crate) async fn raise_level(storage: &Storage) {
    LEVELS.raise(&storage.shell, |_| storage.view.layout().level).await;
}

pub(crate) async fn keep_leading(storage: &Storage) {
    let mut emptied_since = None;
    let mut upkeep = s3::Upkeep::default();
    loop {
        tokio::time::sleep(POLL).await;
        // What fails is tried again in the next round.
        if storage.shell.leads(GROUP) && storage.view.layout().is_upgraded() {
            limit_voters(storage).await;
            let _ = absence::announce(storage).await;
            let _ = upkeep.run(storage).await;
            let _ = rebalance(storage, &mut emptied_since).await;
        }
    }
}

async fn rebalance(storage: &Storage, emptied_since: &mut Option<Instant>) -> Result<(), NamingError> {
    let (view, counts) = (&storage.view, &storage.view.counts);
    let layout = view.layout();
    if layout.restoring && !backup::has_all_members(storage) {
        return Ok(());
    }
    let is_known = layout.wanted_copies(layout.staying(view.nodes().iter().map(|it| it.ordinal))).is_some();
    let has_emptied = counts.emptied.load(Ordering::Relaxed) > 0;
    *emptied_since = has_emptied.then(|| emptied_since.unwrap_or_else(Instant::now));
    let is_due = match emptied_since {
        Some(since) => since.elapsed() >= FORGET_AFTER,
        // Ends the restore.
        None if layout.restoring && layout.unbalanced_after.is_none() => {
            counts.queue.load(Ordering::Relaxed) == 0
        }
        None => {
            is_known
                && layout.unbalanced_after.is_some()
                && view.copies_under_way(|node| storage.peers.health.is_down(node)) < QUEUED_MAX
        }
    };
    if is_due {
        storage.names.execute(command::Kind::Rebalance(now_ms())).await?;
    }
    Ok(())
}

/// Members that create a cluster from `--peers` all vote at first. With an operator, it chooses the voters.
async fn limit_voters(storage: &Storage) {
    let members = storage.settings.member.peers.as_ref().map_or(0, BTreeMap::len);
    let most = admin::voters(members.try_into().unwrap_or(u16::MAX));
    if members == usize::from(most) {
        return;
    }

    let report = storage.shell.report().await;
    let (Some(cluster), Some(group)) = (report.cluster, report.groups.first()) else { return };
    let now = &group.configuration;
    let all = now.members().into_iter().filter_map(|id| Some((id, now.addresses.get(&id)?.clone())));
    let (voters, learners): (Vec<_>, Vec<_>) = all.partition(|(id, _)| id.ordinal < most);
    // Fewer voters if `--peers` skips ordinals, which would be a surprise.
    if now.voters.len() > voters.len() && voters.len() == usize::from(most) {
        let change = GroupChange { group: GROUP, expected: group.configuration_index, voters, learners };
        let _ = storage.shell.command(MemberCommand::Change { cluster, groups: vec![change] }).await;
    }
}
