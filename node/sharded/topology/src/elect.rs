//! Chooses the next primary of a shard.

use std::collections::BTreeSet;

use crate::message::{Id, Role};
use crate::state::{Instance, Shard};

/// A healthy primary is handed over only to a standby that has streamed within this time.
const STREAMED_WITHIN_MS: u64 = 2000;
/// How long to wait for reports of the current term, to find the instance with the most data.
const REPORT_WAIT_MS: u64 = 1000;
/// How long a standby may take to receive the last WAL of a primary that was shut down.
const HANDOVER_MS: u64 = 5000;
/// `mode: async`: a standby that was disconnected for longer when the primary failed is not promoted automatically.
const DISCONNECTED_MS: u64 = 60_000;
/// A healthy primary is not handed over to a standby that is further behind.
const HANDOVER_BYTES: u64 = 16 << 20;

const WAITING_FOR_REPORTS: &str = "Waiting for the replicas to report their positions";
const NO_CANDIDATE: &str = "Waiting for an instance that can become the primary";

pub(crate) fn instance_list(ordinals: &[u32]) -> String {
    let listed: Vec<_> = ordinals.iter().map(ToString::to_string).collect();
    format!("instance{} {}", if ordinals.len() == 1 { "" } else { "s" }, listed.join(", "))
}

/// These instances may have writes that the others lack.
fn waiting_for_writes(ordinals: &[u32]) -> String {
    format!(
        "Waiting for {}: it may have confirmed writes that no other instance has",
        instance_list(ordinals)
    )
}

fn waiting_for_stopped_primary(shard: &Shard) -> String {
    let last: Vec<u32> = shard.last.map(|id| id.ordinal).into_iter().collect();
    format!(
        "{}, because it was stopped last. If its volume is lost, run `kubectl quartet promote POD --accept-loss` for a \
         replica",
        waiting_for_writes(&last)
    )
}

/// Returns the next primary, or the reason why there is none yet.
pub(crate) fn next_primary(shard: &Shard, now: u64) -> Result<Id, String> {
    if shard.rebuilding {
        let waiting = shard.last_primary(now).err().unwrap_or_else(|| "waiting for the next report".into());
        return Err(format!("Rebuilding the topology: {waiting}"));
    }
    if shard.system == 0 {
        return first_primary(shard, now);
    }
    if let Some(forced) = shard.forced.filter(|id| current_instance(shard, *id, now).is_some()) {
        return Ok(forced);
    }
    let others = best_standby(shard, now);
    // The last primary has all writes, so it is preferred.
    let Some((last, instance)) = shard.last.and_then(|id| Some((id, current_instance(shard, id, now)?)))
    else {
        return others;
    };
    // If it is shutting down or failed to start, a standby may take over for some time first.
    let prefer_standby = if instance.report.leaving {
        now < shard.opened + HANDOVER_MS
    } else {
        shard.failed == Some(last) && (others.is_ok() || now < shard.opened + REPORT_WAIT_MS)
    };
    if prefer_standby { others } else { Ok(last) }
}

/// The standby that can take over at once from a primary that is shutting down or whose server does not start.
pub(crate) fn successor(shard: &Shard, now: u64) -> Option<Id> {
    let holder = shard.holder.and_then(|id| shard.instance(id))?;
    if let Some(forced) = shard.forced.filter(|id| current_instance(shard, *id, now).is_some()) {
        return Some(forced);
    }
    if !holder.report.leaving {
        return best_standby(shard, now).ok();
    }
    let near = |instance: &&Instance| {
        instance.streamed + STREAMED_WITHIN_MS >= now
            && !instance.report.leaving
            && instance.report.received + HANDOVER_BYTES >= holder.report.received
    };
    candidates(shard, now)
        .filter(near)
        .max_by_key(|instance| rank(instance))
        .map(|instance| instance.report.id)
}

/// Chooses the first primary when no system identifier is recorded. An empty instance is chosen only if all instances
/// are empty. Data exists if its creation outlasted the lease, or in a log of version 0.1, which had no `rebuild`.
fn first_primary(shard: &Shard, now: u64) -> Result<Id, String> {
    let all: Vec<Option<&Instance>> = (0..shard.expected)
        .map(|ordinal| {
            shard.instances.get(&ordinal).filter(|instance| has_current_report(shard, instance, now))
        })
        .collect();
    let missing: Vec<u32> = (0..).zip(&all).filter(|(_, seen)| seen.is_none()).map(|(n, _)| n).collect();
    if !missing.is_empty() {
        return Err(format!("Waiting for {} to choose the first primary", instance_list(&missing)));
    }
    let with_data = || all.iter().flatten().filter(|instance| instance.report.system != 0);
    if with_data().map(|instance| instance.report.system).collect::<BTreeSet<_>>().len() > 1 {
        return Err("The volumes of the instances belong to different databases".into());
    }
    let best = with_data().max_by_key(|instance| (instance.report.led, rank(instance)));
    let chosen = best.or(all.iter().flatten().next());
    chosen.map(|instance| instance.report.id).ok_or_else(|| NO_CANDIDATE.into())
}

/// Returns the best standby if it is certain to have all writes that it must have.
fn best_standby(shard: &Shard, now: u64) -> Result<Id, String> {
    let best = |of: &dyn Fn(&Instance) -> bool| {
        let able = candidates(shard, now).filter(|instance| of(instance));
        let best = able.max_by_key(|instance| (rank(instance), !shard.is_left_behind(instance)));
        best.map(|instance| instance.report.id)
    };
    if shard.stopped_at > 0 {
        match best(&|instance| shard.has_last_checkpoint(instance)) {
            Some(id) => return Ok(id),
            None if now < shard.opened + HANDOVER_MS => return Err(WAITING_FOR_REPORTS.into()),
            None => {}
        }
    }
    let pending = |instance: &Instance| {
        is_reporting(instance, now) && instance.report.promotable && instance.report.term != shard.term
    };
    if now < shard.opened + REPORT_WAIT_MS && shard.instances.values().any(pending) {
        return Err(WAITING_FOR_REPORTS.into());
    }
    if !shard.sync {
        let chosen = best(&|instance| shard.was_connected(instance));
        let most_advanced = chosen.or_else(|| best(&|_| true)).and_then(|id| shard.instance(id));
        if most_advanced.is_some_and(|instance| shard.is_left_behind(instance)) {
            return Err(waiting_for_stopped_primary(shard));
        }
        return chosen.ok_or_else(|| NO_CANDIDATE.into());
    }
    let last: Vec<u32> = shard.last.map(|id| id.ordinal).into_iter().collect();
    if shard.standbys.is_empty() || shard.standbys.iter().any(|set| set.members.is_empty()) {
        return Err(waiting_for_writes(&last));
    }
    // Each acknowledged write is on one of them. If all have reported, the one with the most data has everything.
    let acknowledge: BTreeSet<Id> =
        shard.standbys.iter().flat_map(|set| set.members.iter().copied()).collect();
    let seen: BTreeSet<Id> = candidates(shard, now).map(|instance| instance.report.id).collect();
    let missing: Vec<u32> = acknowledge.difference(&seen).map(|id| id.ordinal).collect();
    if !missing.is_empty() {
        return Err(waiting_for_writes(&[last, missing].concat()));
    }
    best(&|instance| acknowledge.contains(&instance.report.id)).ok_or_else(|| NO_CANDIDATE.into())
}

impl Shard {
    /// A primary that stops cleanly sends all WAL first, so a standby with its last checkpoint has everything.
    pub(crate) fn has_last_checkpoint(&self, instance: &Instance) -> bool {
        // On an abandoned timeline, a higher position says nothing.
        let follows = self.stopped_on == 0 || instance.report.timeline == self.stopped_on;
        self.stopped_at > 0 && follows && instance.report.received > self.stopped_at
    }

    /// `mode: async`: whether the standby has streamed recently enough to be promoted automatically.
    pub(crate) fn was_connected(&self, instance: &Instance) -> bool {
        instance.streamed > 0 && instance.streamed + DISCONNECTED_MS >= self.renewed
    }
}

/// Standbys that can be promoted.
fn candidates(shard: &Shard, now: u64) -> impl Iterator<Item = &Instance> {
    shard.instances.values().filter(move |instance| {
        has_current_report(shard, instance, now)
            && instance.report.promotable
            && instance.report.role() == Role::Standby
            && instance.report.system == shard.system
    })
}

pub(crate) fn rank(instance: &Instance) -> (u32, u64, bool) {
    (instance.report.timeline, instance.report.received, !instance.report.leaving)
}

pub(crate) fn is_reporting(instance: &Instance, now: u64) -> bool {
    instance.reported_at + instance.report.timeout_ms() >= now
}

/// Whether it has reported in this term. Before that, a previous primary may have confirmed more writes.
pub(crate) fn has_current_report(shard: &Shard, instance: &Instance, now: u64) -> bool {
    is_reporting(instance, now) && instance.report.term == shard.term
}

fn current_instance(shard: &Shard, id: Id, now: u64) -> Option<&Instance> {
    shard
        .instance(id)
        .filter(|instance| has_current_report(shard, instance, now) && instance.report.system == shard.system)
}
