//! The status of a ShardedDatabase. Almost everything is derived from the current observation.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::database::{InstanceReport, InstanceState, Lsn};
use quartet_crds::{
    common::volume_used_percent,
    conditions::{self, Observation, Reason, Type},
    sharded_database::{
        CONDITIONS, InstanceRole, InstanceStatus, ShardStatus, ShardedDatabase, ShardedDatabaseStatus,
    },
};

use super::{Observed, Shard, ShardedDatabases, Valid, plan, recorded, streams};
use crate::{
    names,
    plan::list,
    raft::{self, ClusterView, status::ready},
    reconcile::Verdict,
    status::{self as common, CommonConditions},
};

/// WAL positions change all the time, so they are updated only at this interval.
const POSITIONS_SECONDS: i64 = 10;

pub fn status(
    obj: &ShardedDatabase,
    seen: &Observed,
    verdict: &Verdict<'_, ShardedDatabases>,
) -> ShardedDatabaseStatus {
    let inputs = verdict.inputs;
    let before = obj.status.clone().unwrap_or_default();
    let desired = verdict.valid.map(|valid| plan::desired_routers(valid, seen));
    let view =
        desired.as_ref().map(|desired| ClusterView::new(desired, recorded(obj), &seen.routers, inputs));
    let serving = verdict.valid.map(|valid| valid.on(&seen.moves.serving(&valid.spec), inputs));
    let observed = match (&serving, &view) {
        (Some(valid), Some(view)) => observations(valid, seen, view, verdict),
        _ => common::never_accepted(verdict.faults, &CONDITIONS),
    };
    let generation = obj.metadata.generation;
    let instances = seen.shards.iter().map(|shard| shard.members.pods.len()).sum::<usize>();
    let mut after = ShardedDatabaseStatus {
        tls: crate::security::status(&seen.routers.members),
        backup: before.backup.clone(),
        activity: before.activity.clone(),
        import: seen.moves.import.status(&obj.spec, inputs.now),
        moves: match verdict.valid {
            // Otherwise the shards are not known, or the plan has just recorded a step.
            Some(valid)
                if seen.moves.survey.is_none()
                    && verdict.plan.record.as_ref().is_none_or(|it| it.status.get("serving").is_none()) =>
            {
                seen.moves.status(&valid.spec)
            }
            _ => before.moves.clone(),
        },
        observed_generation: generation,
        conditions: conditions::update(&before.conditions, &observed, generation, &Time(inputs.now)),
        replicas: i32::try_from(seen.routers.members.pods.len() + instances).unwrap_or(i32::MAX),
        cluster_id: before.cluster_id.clone(),
        former_cluster_ids: before.former_cluster_ids.clone(),
        operation: before.operation.clone(),
        topology_members: before.topology_members,
        version: before.version.clone(),
        ..ShardedDatabaseStatus::default()
    };
    if let (Some(valid), Some(view)) = (&serving, &view) {
        let routers = raft::status::members(view, usize::try_from(before.topology_members).unwrap_or(0));
        after.topology_members = i32::from(routers.min(valid.routers.members));
        let serving = (0..valid.instances)
            .flat_map(|ordinal| seen.shards.iter().map(move |shard| shard.is_ready(ordinal)))
            .filter(|ready| *ready)
            .count();
        after.ready_replicas = ready(view, routers) + i32::try_from(serving).unwrap_or(0);
        let wanted = i32::from(view.desired.pods()) + i32::from(valid.instances) * i32::from(valid.shards);
        after.member_summary = Some(format!("{}/{wanted}", after.ready_replicas));
        let primaries = seen.shards.iter().filter(|shard| shard.primary().is_some()).count();
        after.primaries = Some(format!("{primaries}/{}", valid.shards));
        after.shards = (0..)
            .zip(&seen.shards)
            .map(|(number, shard)| of_shard(valid.shard(number).name, shard, &before))
            .collect();
        after.version = Some(valid.spec.version.clone());
        if observed.iter().all(|condition| condition.r#type != Type::ChangeStreamsProtected) {
            after.conditions.retain(|condition| condition.type_ != Type::ChangeStreamsProtected.as_str());
        }
    }
    limit_updates(after, &before, inputs.now)
}

fn of_shard(name: String, seen: &Shard, before: &ShardedDatabaseStatus) -> ShardStatus {
    let last = before.shards.iter().find(|shard| shard.name == name);
    let primary = seen.primary();
    let shared = seen.reports.values().map(|report| report.term).max();
    let recorded = |ordinal: u16| {
        let pod = names::member(&name, ordinal);
        last?.instances.iter().find(|instance| instance.name == pod)
    };
    let last_failure = |ordinal: u16| recorded(ordinal)?.last_failure.clone();
    // An instance keeps its last failure while its pod is replaced.
    let failed =
        (0..seen.members.live_replicas().unwrap_or(0)).filter(|ordinal| last_failure(*ordinal).is_some());
    let listed: BTreeSet<u16> = seen.members.pods.keys().copied().chain(failed).collect();

    ShardStatus {
        last_primary_change: last.and_then(|last| last.last_primary_change.clone()),
        primary: primary.map(|report| format!("{name}-{}", report.ordinal)),
        term: shared
            .and_then(|term| i64::try_from(term).ok())
            .unwrap_or(0)
            .max(last.map_or(0, |last| last.term)),
        instances: listed
            .iter()
            .map(|ordinal| {
                let report = seen.report(*ordinal);
                let name = names::member(&name, *ordinal);
                // A server that does not run reports the position 0, so its lag would be all WAL that was ever written.
                let positioned =
                    report.filter(|known| role(report) != InstanceRole::Down && known.received != Lsn(0));
                let written = recorded(*ordinal).and_then(|instance| instance.volume_used_percent);
                InstanceStatus {
                    name,
                    volume_used_percent: report.and_then(|it| {
                        volume_used_percent(it.volume.free_bytes, it.volume.size_bytes, written)
                    }),
                    role: role(report),
                    received_lsn: report.map(|report| report.received.to_string()),
                    replayed_lsn: report.map(|report| report.replayed.to_string()),
                    lag_bytes: positioned
                        .zip(primary)
                        .map(|(report, primary)| lag(report.received, primary.received)),
                    replay_lag_bytes: positioned.zip(primary).map(|(report, primary)| {
                        if report.ordinal == primary.ordinal {
                            0
                        } else {
                            lag(report.replayed, primary.received)
                        }
                    }),
                    host: seen.members.pods.get(ordinal).and_then(|pod| pod.spec.as_ref()?.node_name.clone()),
                    last_failure: last_failure(*ordinal),
                }
            })
            .collect(),
        name,
    }
}

fn role(report: Option<&InstanceReport>) -> InstanceRole {
    match report.map(|report| report.state) {
        Some(InstanceState::Primary) => InstanceRole::Primary,
        Some(InstanceState::Standby) => InstanceRole::Replica,
        None | Some(InstanceState::Stopped | InstanceState::Stopping) => InstanceRole::Down,
        Some(_) => InstanceRole::Joining,
    }
}

fn lag(received: Lsn, written: Lsn) -> i64 {
    i64::try_from(written.0.saturating_sub(received.0)).unwrap_or(i64::MAX)
}

fn observations(
    valid: &Valid,
    seen: &Observed,
    view: &ClusterView<'_>,
    verdict: &Verdict<'_, ShardedDatabases>,
) -> Vec<Observation> {
    let topology = raft::status::observations(Some(view), verdict, &CONDITIONS);
    let shared = CommonConditions::new(verdict);
    let of = |r#type: Type| topology.iter().find(|condition| condition.r#type == r#type).cloned();
    let hibernated = valid.spec.common.hibernated;
    let is_rebuilding = shared.reason == Reason::RebuildingTopology;
    let available = of(Type::Available).map(|available| {
        if valid.follows() && available.reason != Reason::Hibernated {
            let message = "A standby serves no clients. To promote it, set spec.restore.follow to false.";
            Observation::new(Type::Available, false, Reason::Following, message)
        } else if is_rebuilding {
            Observation::new(Type::Available, false, shared.reason, shared.message())
        } else if available.status != conditions::Status::True || hibernated {
            available
        } else {
            primaries_available(valid, seen)
        }
    });
    let degraded = of(Type::Degraded).map(|degraded| {
        if is_rebuilding && degraded.reason != Reason::StepFailed {
            return shared.degraded(true, || None);
        }
        if degraded.status == conditions::Status::True || hibernated || view.recorded.cluster.is_none() {
            return degraded;
        }
        volumes_full(valid, seen)
            .or_else(|| instances_degraded(valid, seen))
            .or_else(|| {
                router_problem(valid, seen).filter(|_| shared.reason == Reason::Settled && !valid.follows())
            })
            .unwrap_or(degraded)
    });
    let accepted = shared.accepted();
    let settled = format!(
        "All {} routers and {} instances are ready, and {}.",
        view.desired.pods(),
        valid.instances * valid.shards,
        if valid.follows() { "the standby follows its source" } else { "every shard has a primary" }
    );
    let mut ready = degraded.as_ref().map(|degraded| shared.ready(&accepted, degraded, settled));
    if let Some(ready) =
        ready.as_mut().filter(|ready| valid.follows() && ready.status == conditions::Status::True)
    {
        ready.reason = Reason::Following;
    }
    let moving = match seen.moves.waiting() {
        _ if matches!(shared.reason, Reason::Moving | Reason::MoveBlocked) => {
            Observation::new(Type::Moving, shared.reason == Reason::Moving, shared.reason, shared.message())
        }
        Some(plan) => {
            Observation::new(Type::Moving, plan.reason == Reason::Moving, plan.reason, plan.message)
        }
        None if verdict.valid.is_some_and(|it| seen.moves.previewed(&it.spec).is_some()) => {
            let message = "moves.preview is true, so no data moves. See status.move.preview.";
            Observation::new(Type::Moving, false, Reason::MovePreview, message)
        }
        None => Observation::new(Type::Moving, false, Reason::Settled, "No data is moving."),
    };
    let rest = [Type::LeaderElected, Type::MembershipStable].map(of);
    [Some(accepted), Some(shared.progressing()), available, degraded, ready]
        .into_iter()
        .chain(rest)
        .chain([streams::condition(valid, seen)])
        .chain([Some(moving), seen.moves.import.condition(&valid.spec, verdict.inputs.now)])
        .flatten()
        .collect()
}

fn primaries_available(valid: &Valid, seen: &Observed) -> Observation {
    let without: Vec<String> = (0..)
        .zip(&seen.shards)
        .filter(|(_, shard)| shard.primary().is_none())
        .map(|(number, _)| valid.shard(number).name)
        .collect();
    if without.is_empty() {
        return Observation::new(Type::Available, true, Reason::Serving, "Every shard has a primary.");
    }

    let stopped = seen.shards.iter().filter(|shard| shard.primary().is_none());
    let why = stopped.flat_map(|shard| shard.reports.values()).find_map(|it| it.message.as_deref());
    let message = format!("There is no primary of {}. {}.", list(&without), why.unwrap_or("Check the pods"));
    Observation::new(Type::Available, false, Reason::PrimaryMissing, message)
}

fn volumes_full(valid: &Valid, seen: &Observed) -> Option<Observation> {
    let of_shard = |(number, seen): (u16, &Shard)| -> Vec<String> {
        let set = valid.shard(number).name;
        let full = seen.reports.iter().filter(|(_, report)| report.volume.full);
        full.map(|(ordinal, _)| names::member(&set, *ordinal)).collect()
    };
    let full: Vec<String> = (0..).zip(&seen.shards).flat_map(of_shard).collect();
    (!full.is_empty()).then(|| {
        let message = format!(
            "The volume of {} is nearly full. A full shard refuses statements that add data. Increase \
             spec.storage.size if the StorageClass allows it, or delete rows and run VACUUM.",
            list(&full)
        );
        Observation::new(Type::Degraded, true, Reason::VolumeNearlyFull, message)
    })
}

fn router_problem(valid: &Valid, seen: &Observed) -> Option<Observation> {
    let (ordinal, problem) = seen.router_problems.first_key_value()?;
    let message =
        format!("{} cannot serve all clients: {problem}.", names::member(&valid.routers.set.name, *ordinal));
    Some(Observation::new(Type::Degraded, true, Reason::ShardUnreachable, message))
}

fn instances_degraded(valid: &Valid, seen: &Observed) -> Option<Observation> {
    let of_shard = |(number, shard)| {
        let set = valid.shard(number).name;
        plan::unready(shard, valid.instances).into_iter().map(move |ordinal| names::member(&set, ordinal))
    };
    let unready = list((0..).zip(&seen.shards).flat_map(of_shard));
    (!unready.is_empty()).then(|| {
        Observation::new(Type::Degraded, true, Reason::MembersUnready, format!("Not ready: {unready}."))
    })
}

/// Changes of WAL positions alone are written at most every ten seconds.
fn limit_updates(
    mut after: ShardedDatabaseStatus,
    before: &ShardedDatabaseStatus,
    now: Timestamp,
) -> ShardedDatabaseStatus {
    let without_positions = |status: &ShardedDatabaseStatus| {
        let mut status = status.clone();
        // The last status also has what the control loop has added to its conditions, such as findings.
        status.conditions.clear();
        status.positions_at = None;
        for instance in status.shards.iter_mut().flat_map(|shard| &mut shard.instances) {
            (instance.received_lsn, instance.replayed_lsn, instance.lag_bytes) = (None, None, None);
            instance.replay_lag_bytes = None;
        }
        status
    };
    let written = before.positions_at.as_ref().map_or(0, |at| at.0.as_second());
    let is_recent = now.as_second() < written.saturating_add(POSITIONS_SECONDS);
    if after.shards == before.shards || (is_recent && without_positions(&after) == without_positions(before))
    {
        after.shards.clone_from(&before.shards);
        after.positions_at.clone_from(&before.positions_at);
    } else {
        after.positions_at = Some(Time(now));
    }
    after
}
