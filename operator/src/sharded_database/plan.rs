//! The plan for a ShardedDatabase: all children, and the next step.
//!
//! Routers come first, because no instance can be a primary without the topology. An instance hands over its role when
//! its pod is deleted, so a restart needs no command.

mod rebuild;
mod retired;

use k8s_openapi::api::core::v1::Pod;
use quartet_client::{database::InstanceState, moves::RECORD_FILE, preview::MoveOptions};
use quartet_crds::{conditions::Reason, sharded_database::ShardedDatabase};

use super::{
    Call, Observed, Plan, Shard, hibernation, instances, moves, recorded, replay, routers, secrets, settings,
    streams, survey, switchover, validate::Valid,
};
use crate::{
    children::{
        hash,
        pod::{refresh_mounts, refresh_mounts_with, restore_labels},
    },
    members::{
        hibernate,
        rollout::{self, outdated, restart},
        volumes,
    },
    names,
    plan::{Child, IDLE, Object, WAITING},
    raft::{self, ClusterView, Desired},
    reconcile::Inputs,
};

pub fn next(obj: &ShardedDatabase, valid: &Valid, seen: &Observed, inputs: &Inputs) -> Plan {
    if let Some(survey) = &seen.moves.survey {
        return survey::plan(survey, valid, seen, inputs);
    }
    let spec = &valid.spec;
    let next = seen.moves.created(spec).map(|set| valid.on(&set, inputs));
    let valid = &valid.on(&seen.moves.serving(spec), inputs);
    let desired = desired_routers(valid, seen);
    let view = ClusterView::new(&desired, recorded(obj), &seen.routers, inputs);
    let mut plan =
        step(obj, valid, next.as_ref(), seen, &view).backing_off(&view.recorded.conditions, inputs.now, IDLE);
    if survey::is_needed(obj) && seen.routers.members.stateful_set.is_none() && plan.record.is_none() {
        // The shards are recorded before they get claims.
        plan.record = moves::recording(&seen.moves.status(spec), "").record;
    }
    let record = seen.moves.annotation(spec).unwrap_or_default();
    children(valid, next.as_ref(), seen, &view, &record, seen.moves.options(spec), &mut plan);
    retired::remove_replicas(valid, seen, &mut plan);
    retired::remove(obj, valid, seen, inputs, &mut plan);
    annotate_claims(&mut plan, seen, &record);
    plan
}

/// Instances are stopped before the routers, because they need the topology to have a primary.
pub fn desired_routers(valid: &Valid, seen: &Observed) -> Desired {
    let mut routers = valid.routers.clone();
    routers.storage = routers::storage_of(&valid.spec, &seen.routers.members);
    routers.common.hibernated &= seen.running().all(|shard| shard.members.pods.is_empty());
    routers
}

fn numbered(seen: &Observed) -> impl Iterator<Item = (u16, &Shard)> {
    (0..).zip(&seen.shards)
}

/// The shards that serve, and those of the move if `next` is their spec.
fn all_shards<'a>(
    valid: &'a Valid,
    next: Option<&'a Valid>,
    seen: &'a Observed,
) -> impl Iterator<Item = (&'a Valid, u16, &'a Shard)> {
    let generations = [(valid, &seen.shards)].into_iter().chain(next.map(|next| (next, &seen.moves.next)));
    generations
        .flat_map(|(valid, shards)| (0..).zip(shards).map(move |(number, shard)| (valid, number, shard)))
}

fn step(
    obj: &ShardedDatabase,
    valid: &Valid,
    next: Option<&Valid>,
    seen: &Observed,
    view: &ClusterView<'_>,
) -> Plan {
    let of_shards = |step: fn(&Valid, &Observed, u16, &Shard) -> Option<Plan>| {
        all_shards(valid, next, seen).find_map(|(valid, number, shard)| step(valid, seen, number, shard))
    };
    if let Some(step) = of_shards(|valid, _, number, shard| {
        rollout::replace_dead(&shard.members, |ordinal| name(valid, number, ordinal))
            .or_else(|| survey::replace_examiner(shard))
    }) {
        return step;
    }
    if valid.spec.common.hibernated
        && let Some(shard) = seen.running().find(|shard| !shard.members.pods.is_empty())
    {
        return hibernate::step(&shard.members);
    }
    let mut routers =
        rebuild::step(&obj.status.clone().unwrap_or_default(), valid, seen, view).map_calls(Call::Router);
    if routers.reason == Reason::RollingOut
        && view.unhealthy().is_empty()
        && view.operation().is_none()
        && seen.moves.has_begun()
    {
        // The rolling update waits for the move.
        routers = Plan::wait(Reason::Settled, "");
    }
    // Also while a router is down.
    if !routers.has_steps()
        && let Some(step) = seen.moves.advance(&obj.spec, view.inputs.now)
    {
        return step;
    }
    if routers.reason == Reason::RollingOut
        && view.unhealthy().is_empty()
        && let Some(down) = seen.shards.iter().find_map(|shard| down(valid, shard, &[]))
    {
        // The new template may be what the instance needs.
        let repair =
            of_shards(|valid, seen, number, shard| roll(valid, seen, number, shard).filter(Plan::has_steps));
        return repair.filter(|_| seen.moves.allows_restarts()).unwrap_or_else(|| {
            Plan::wait(Reason::RolloutWaiting, format!("Rolling update of the routers: waiting for {down}"))
        });
    }
    if routers.reason != Reason::Settled {
        return routers;
    }
    let switchover =
        |(number, seen)| switchover::step(&valid.shard(number), number, seen, view.inputs.ids[0]);
    of_shards(|valid, _, _, shard| volumes::wait_for_deletion(&valid.parent, &shard.members))
        .or_else(|| seen.moves.outdated())
        .or_else(|| {
            let restart = of_shards(|valid, seen, number, shard| {
                roll(valid, seen, number, shard).filter(Plan::has_steps)
            });
            restart.or_else(|| of_shards(roll)).filter(|_| seen.moves.allows_restarts())
        })
        .or_else(|| numbered(seen).find_map(switchover))
        .or_else(|| of_shards(|_, _, _, shard| rollout::wait_for_controller(&shard.members)))
        .or_else(|| of_shards(|valid, _, _, shard| volumes::resizing(&shard.members, valid.instances)))
        .or_else(|| {
            // A move may be what distributes a table.
            let unsettled = of_shards(settle);
            let starting = unsettled.clone().filter(|plan| plan.reason == Reason::StartingMembers);
            let importing = seen.moves.import.waiting(&valid.spec, view.inputs.now);
            match (seen.moves.waiting(), starting) {
                (Some(moving), Some(pods)) => {
                    Some(Plan { message: format!("{} {}", moving.message, pods.message), ..moving })
                }
                (moving, starting) => moving
                    .or(starting)
                    .or_else(|| importing.map(|plan| unsettled.clone().unwrap_or(plan)))
                    .or_else(|| seen.moves.start(&obj.spec, valid.routers.members))
                    .or(unsettled),
            }
        })
        .unwrap_or_else(|| {
            if seen.router_problems.is_empty() || valid.follows() { routers } else { routers.after(WAITING) }
        })
}

/// For a new template or new parameters: restarts one instance at a time in the whole resource, and the primary of a
/// shard last.
fn roll(valid: &Valid, seen: &Observed, number: u16, shard: &Shard) -> Option<Plan> {
    let old = needing_restart(shard);
    if old.is_empty() {
        return None;
    }
    let wanted = pods_wanted(valid, shard);
    if let Some(step) = rollout::wait_for_pods(&shard.members, wanted, old.len()) {
        return Some(step);
    }
    let primary = shard.primary().and_then(|report| u16::try_from(report.ordinal).ok());
    // The readiness of a pod outlives its node for a while, so the others must also answer.
    let silent = |ordinal: &u16| shard.report(*ordinal).is_none();
    let unready: Vec<u16> = (0..wanted).filter(|k| !shard.is_ready(*k) || silent(k)).collect();
    // The instances of a standby do not depend on each other.
    let may_go = |ordinal: u16| {
        unready.iter().all(|other| *other == ordinal)
            || (valid.standby.is_some() && unready.contains(&ordinal))
    };
    let next: Option<&(u16, &Pod)> = old
        .iter()
        .filter(|(ordinal, _)| may_go(*ordinal))
        .min_by_key(|(ordinal, _)| primary == Some(*ordinal));
    let set = valid.shard(number).name;
    let Some((ordinal, pod)) = next else {
        let message = format!(
            "Rolling update of {set}, {} to go: waiting for {} to become ready.",
            old.len(),
            names::pods(&set, &unready)
        );
        return Some(Plan::wait(Reason::RolloutWaiting, message));
    };
    // An instance that is down may need the change. But it may also return by itself, so it waits while one that has
    // the change is down.
    let blocks = |other: &Shard| {
        down(valid, other, &if unready.is_empty() { Vec::new() } else { needing_restart(other) })
    };
    if let Some(down) = seen.shards.iter().find_map(blocks) {
        let message = format!("Rolling update of {set}, {} to go: waiting for {down}", old.len());
        return Some(Plan::wait(Reason::RolloutWaiting, message));
    }
    let message = format!(
        "Rolling update of {set}, {} to go: restarting {}.",
        old.len(),
        names::member(&set, *ordinal)
    );
    Some(Plan::wait(Reason::RollingOut, message).deleting(restart(pod)))
}

/// The pods with an old template, or else those whose parameters need a restart.
fn needing_restart(shard: &Shard) -> Vec<(u16, &Pod)> {
    let mut old = outdated(&shard.members);
    if old.is_empty() {
        let is_pending = |ordinal: u16| shard.report(ordinal).is_some_and(|report| report.pending_restart);
        let pods = shard.members.pods.iter().map(|(ordinal, pod)| (*ordinal, pod));
        old.extend(pods.filter(|(ordinal, _)| is_pending(*ordinal)));
    }
    old
}

/// Names the instances of a shard that are not ready or do not answer.
fn down(valid: &Valid, shard: &Shard, except: &[(u16, &Pod)]) -> Option<String> {
    let is_down = |ordinal: &u16| !shard.is_ready(*ordinal) || shard.report(*ordinal).is_none();
    let counts = |ordinal: &u16| except.iter().all(|(other, _)| other != ordinal);
    let down: Vec<u16> = (0..pods_wanted(valid, shard)).filter(is_down).filter(counts).collect();
    let pods = match shard.members.set_name() {
        "" => "another shard".to_owned(),
        set => names::pods(set, &down),
    };
    (!down.is_empty()).then(|| format!("{pods} to become ready."))
}

/// Waits for what instances do themselves: initialize or copy the data, and elect a new primary.
fn settle(valid: &Valid, _: &Observed, number: u16, shard: &Shard) -> Option<Plan> {
    let wanted = pods_wanted(valid, shard);
    let unready = unready(shard, wanted);
    let set = valid.shard(number).name;
    if !unready.is_empty() {
        let message = format!("Waiting for {} to become ready.", names::pods(&set, &unready));
        return Some(Plan::wait(Reason::StartingMembers, message));
    }
    if valid.follows() {
        return None;
    }
    let primary = shard.primary();
    if let Some(error) = primary.and_then(|report| report.schema_error.as_ref()) {
        return Some(Plan::wait(Reason::SchemaRefused, format!("{set}: {error}")).after(IDLE));
    }
    let surplus = shard.members.live_replicas().is_some_and(|live| live > wanted);
    (primary.is_none() || surplus)
        .then(|| Plan::wait(Reason::StartingMembers, format!("Waiting for a primary of {set}.")))
}

fn name(valid: &Valid, number: u16, ordinal: u16) -> String {
    names::member(&valid.shard(number).name, ordinal)
}

/// Desired instances that are missing or not ready.
pub fn unready(shard: &Shard, wanted: u16) -> Vec<u16> {
    // The pods of a standby's replicas are still ready just after its promotion.
    let lacks_data = |ordinal: u16| {
        let state = shard.primary().and(shard.report(ordinal)).map(|report| report.state);
        matches!(state, Some(InstanceState::Empty | InstanceState::Cloning))
    };
    (0..wanted).filter(|ordinal| !shard.is_ready(*ordinal) || lacks_data(*ordinal)).collect()
}

/// The number of instances in the spec. It is not reduced before all instances are ready: the one that is removed might
/// be the only one with all data.
fn pods_wanted(valid: &Valid, shard: &Shard) -> u16 {
    let members = &shard.members;
    if valid.spec.common.hibernated {
        return hibernate::replicas(members);
    }
    // Pods and volumes outlive their StatefulSet, and volumes a hibernation.
    let claimed =
        members.claims.iter().filter(|(_, it)| volumes::is_bound(it) && volumes::stays(&valid.parent, it));
    let known =
        claimed.map(|(ordinal, _)| ordinal).chain(members.pods.keys()).max().map_or(0, |last| last + 1);
    let live = members.live_replicas().filter(|live| *live > 0).unwrap_or(known);
    let shrinks = live > valid.instances;
    if shrinks && !valid.follows() && (shard.primary().is_none() || !unready(shard, live).is_empty()) {
        live
    } else {
        valid.instances
    }
}

/// Adds all children.
fn children(
    valid: &Valid,
    next: Option<&Valid>,
    seen: &Observed,
    view: &ClusterView<'_>,
    record: &str,
    options: MoveOptions,
    plan: &mut Plan,
) {
    let (inputs, moving) = (view.inputs, seen.moves.record.r#move.as_ref());
    let mut settings =
        settings::with_options(valid, moving, options, super::volumes::grown_bytes(valid, seen));
    let passwords = secrets::passwords(valid, seen, &inputs.secret);
    settings.data.get_or_insert_default().insert(RECORD_FILE.to_owned(), record.to_owned());
    let mounted = hash([serde_json::to_string(&(&settings.data, &passwords.data)).unwrap_or_default()]);
    plan.apply.extend([
        Child::new(settings),
        Child::new(passwords),
        Child::new(routers::clients_service(valid)),
        Child::new(routers::network_policy(valid)),
    ]);
    plan.apply.extend(secrets::of_users(valid, seen, &inputs.secret).into_iter().map(Child::new));
    raft::children(view, plan);
    plan.apply.extend(refresh_mounts(&valid.routers.set, &seen.routers.members, &mounted));
    plan.apply.extend((0..valid.shards).map(|number| Child::new(routers::shard_service(valid, number))));
    for (valid, number, shard) in all_shards(valid, next, seen) {
        let (set, members) = (valid.shard(number), &shard.members);
        let policy = instances::network_policy(valid, &set, &inputs.settings.namespace, moving.is_some());
        plan.apply.extend([
            Child::new(instances::service(&set)),
            Child::new(super::import::with_egress(policy, valid, seen)),
        ]);
        plan.budget(instances::disruption_budget(valid, &set), members.disruption_budget.as_ref());
        let kept =
            volumes::retained(members, view.recorded.cluster.is_some(), view.recorded.created_at.as_ref());
        let template = instances::template(valid, &set, number);
        template.apply(plan, members, pods_wanted(valid, shard), &kept);
        if valid.spec.common.hibernated && !valid.follows() {
            hibernation::wait_for_replica(plan, shard, inputs.now);
        }
        let serves = valid.generation == seen.moves.serving(&valid.spec).generation.unsigned_abs();
        let lacks_copies = if serves { streams::delays_switchover(valid, seen, number) } else { Some(false) };
        replay::wait(plan, valid, number, shard, lacks_copies, inputs.now);
        plan.apply.extend(restore_labels(&set, members));
        plan.apply
            .extend(refresh_mounts_with(&set, members, &mounted, |ordinal| switchover::done(shard, ordinal)));
    }
}

fn annotate_claims(plan: &mut Plan, seen: &Observed, record: &str) {
    let serving = || seen.shards.iter().flat_map(|shard| shard.members.claims.values());
    for child in &mut plan.apply {
        if let Object::PersistentVolumeClaim(claim) = &mut child.object
            && serving().any(|live| live.metadata.name == claim.metadata.name)
        {
            claim
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(moves::ANNOTATION.into(), record.into());
        }
    }
}
