//! Tests of single plans. `simulation` has tests of whole clusters.

use quartet_client::admin::{GroupChange, Peer};
use quartet_crds::{
    conditions::{Reason, Type},
    sync_cluster::OperationKind,
};

use super::{Cluster, SyncClusters, cluster};
use crate::{
    names,
    plan::ObjectKind,
    raft::{Command, Plan},
    reconcile::Kind,
};

pub(super) const ALL: usize = usize::MAX;

/// The pods run, and nothing else was done.
fn started() -> Cluster {
    let mut cluster = cluster();
    cluster.reconcile(ALL);
    cluster.later()
}

pub(super) fn recorded(plan: &Plan) -> Option<&str> {
    plan.record.as_ref()?.status["operation"]["kind"].as_str()
}

pub(super) fn changes(plan: &Plan) -> Vec<&GroupChange> {
    plan.calls
        .iter()
        .flat_map(|call| match &call.command {
            Command::ChangeMembership(change) => change.groups.iter().collect(),
            _ => Vec::new(),
        })
        .collect()
}

/// The members that receive the command to drain, and all that are drained at the same time.
pub(super) fn drains(plan: &Plan) -> (Vec<u16>, Vec<u16>) {
    let mut drains = (Vec::new(), Vec::new());
    for call in &plan.calls {
        if let Command::Drain(drain) = &call.command {
            drains.0.push(call.ordinal);
            drains.1 = drain.leaving.iter().map(|peer| peer.ordinal).collect();
        }
    }
    drains
}

pub(super) fn assert_reason(plan: &Plan, reason: Reason) {
    assert_eq!(plan.reason, reason, "{plan}");
}

#[test]
fn the_first_plan_only_creates_the_children() {
    let plan = cluster().plan();
    assert_reason(&plan, Reason::StartingMembers);
    assert!(!plan.has_steps());
    let kinds: Vec<_> = plan.apply.iter().map(|child| child.object.kind()).collect();
    for kind in [
        ObjectKind::StatefulSet,
        ObjectKind::Service,
        ObjectKind::ConfigMap,
        ObjectKind::Secret,
        ObjectKind::PodDisruptionBudget,
        ObjectKind::NetworkPolicy,
    ] {
        assert!(kinds.contains(&kind), "{kind}");
    }
}

#[test]
fn no_cluster_is_created_while_a_member_does_not_respond() {
    let plan = started().cut(2).plan();
    assert_reason(&plan, Reason::StartingMembers);
    assert!(!plan.has_steps());
}

#[test]
fn the_creation_of_a_cluster_is_recorded_with_the_members_incarnations() {
    let cluster = started();
    let plan = cluster.plan();
    assert_reason(&plan, Reason::Founding);
    assert_eq!(recorded(&plan), Some("Found"));
    assert_eq!(plan.calls.len(), 3);
    let record = plan.record.unwrap();
    for ordinal in 0..3_u16 {
        let incarnation = cluster.claims[&ordinal].volume.incarnation.to_string();
        assert_eq!(record.status["operation"]["members"][usize::from(ordinal)]["incarnation"], incarnation);
    }
}

#[test]
fn a_recorded_creation_continues_with_the_same_id() {
    let mut cluster = started();
    cluster.reconcile(1 + 1);
    let open = cluster.resource.status.clone().unwrap().operation.expect("recorded");
    assert!(cluster.own.clusters.is_empty());
    let plan = cluster.plan();
    assert!(plan.record.is_none());
    assert_eq!(plan.calls.len(), 3);
    for call in &plan.calls {
        let Command::Found(found) = &call.command else { panic!("{call}") };
        assert_eq!(Some(found.cluster.to_string()), open.own.cluster);
        assert_eq!(found.operation.to_string(), open.id);
    }
}

/// Another founder has contacted them. If that one is lost now, they cannot elect a leader.
#[test]
fn founders_that_were_only_contacted_still_get_the_command() {
    let mut cluster = started();
    cluster.reconcile(ALL);
    let mut seen = cluster.seen();
    for ordinal in [1, 2] {
        let report = seen.reports.get_mut(&ordinal).unwrap();
        report.groups.iter_mut().for_each(|group| group.configuration.voters.clear());
    }
    let plan = SyncClusters::plan(&cluster.resource, &cluster.valid(), &seen, &cluster.inputs());
    assert_reason(&plan, Reason::Founding);
    assert!(plan.record.is_none(), "the cluster would not survive the loss of a founder yet");
    assert_eq!(plan.calls.iter().map(|call| call.ordinal).collect::<Vec<_>>(), [1, 2]);
    assert!(plan.calls.iter().all(|call| matches!(call.command, Command::Found(_))));
}

#[test]
fn the_creation_starts_again_if_a_founder_loses_its_volume_before_any_has_joined() {
    let mut cluster = started();
    cluster.reconcile(2);
    cluster.wipe(1);
    assert!(!cluster.plan().has_steps(), "an earlier command may still arrive");
    cluster.wait(31);
    assert_eq!(recorded(&cluster.plan()), Some("Found"));
    cluster.settle();
}

#[test]
fn data_is_lost_if_a_majority_of_founders_loses_its_volumes() {
    let mut cluster = started();
    cluster.reconcile(2);
    cluster.wipe(1);
    cluster.wipe(2);
    cluster.wait(3600);
    let plan = cluster.plan();
    assert_reason(&plan, Reason::DataLost);
    assert!(!plan.has_steps());
}

#[test]
fn a_founder_that_loses_its_volume_after_the_others_joined_is_replaced() {
    let mut cluster = started();
    cluster.reconcile(ALL);
    cluster.wipe(2);
    cluster.settle();
    assert_eq!(cluster.condition(Type::Ready).0, "True");
}

#[test]
fn a_cluster_is_created_even_if_a_founder_stops_responding() {
    // Before any member has received the command, and after all have.
    for actions in [2, ALL] {
        let mut cluster = started();
        cluster.reconcile(actions);
        let mut cluster = cluster.cut(2);
        cluster.rounds(5);
        assert_eq!(cluster.condition(Type::Available).0, "True", "cut off after {actions} actions");
        cluster.cut.clear();
        cluster.settle();
        assert_eq!(cluster.condition(Type::Ready).0, "True");
    }
}

#[test]
fn the_loss_of_all_volumes_is_reported_and_nothing_is_done() {
    let cluster = cluster().three_members().wiped(0).wiped(1).wiped(2).later();
    let plan = cluster.plan();
    assert_reason(&plan, Reason::DataLost);
    assert!(!plan.has_steps());
    assert_eq!(cluster.condition(Type::Degraded), ("True".to_owned(), "DataLost".to_owned()));
    assert_eq!(cluster.condition(Type::Available).0, "False");
    assert!(plan.message.contains("Bring the volumes back"), "{}", plan.message);
}

#[test]
fn empty_members_never_become_a_majority() {
    let mut cluster = cluster().three_members().wiped(0).wiped(2).later();
    let plan = cluster.plan();
    assert_reason(&plan, Reason::QuorumLost);
    assert!(!plan.has_steps() && plan.message.contains("demo-0 and demo-2"), "{plan}");
    for _ in 0..30 {
        assert!(!cluster.reconcile(ALL).has_steps());
        cluster.tick();
    }
    assert_eq!(cluster.condition(Type::Ready), ("False".to_owned(), "QuorumLost".to_owned()));
}

#[test]
fn a_member_that_lost_its_volume_first_becomes_a_learner_in_every_group() {
    let cluster = cluster().three_members().wiped(1).later();
    let plan = cluster.plan();
    assert_reason(&plan, Reason::ReplacingMember);
    assert_eq!(recorded(&plan), Some("Replace"));
    let changes = changes(&plan);
    assert_eq!(changes.len(), 3);
    let new = Peer { ordinal: 1, incarnation: cluster.claims[&1].volume.incarnation };
    for change in changes {
        assert!(change.voters.iter().all(|voter| voter.peer != new));
        assert_eq!(change.learners.iter().map(|learner| learner.peer).collect::<Vec<_>>(), [new]);
        let leader = cluster.own.clusters.values().next().unwrap()[usize::from(change.group)].clone();
        assert_eq!(change.expected_index, leader.configuration.index);
    }
}

#[test]
fn a_learner_replaces_its_old_incarnation_in_one_change() {
    let mut cluster = cluster().three_members().wiped(1).later();
    let promotion = (0..20).find_map(|_| {
        let plan = cluster.reconcile(ALL);
        cluster.tick();
        changes(&plan).iter().any(|change| change.learners.is_empty()).then_some(plan)
    });
    for change in changes(&promotion.expect("a promotion")) {
        assert_eq!(change.voters.len(), 3);
    }
}

#[test]
fn only_one_member_is_replaced_at_a_time() {
    let cluster = cluster().scaled(5).settled().wiped(1).wiped(3).later();
    let plan = cluster.plan();
    for change in changes(&plan) {
        assert_eq!(change.learners.iter().map(|learner| learner.peer.ordinal).collect::<Vec<_>>(), [1]);
    }
    assert!(plan.has_steps());
}

#[test]
fn no_member_is_added_while_a_group_has_no_leader() {
    let plan = cluster().three_members().wiped(1).cut(0).later().plan();
    assert_reason(&plan, Reason::ReplacingMember);
    assert!(!plan.has_steps());
}

#[test]
fn a_damaged_member_is_reset_only_while_the_others_have_a_quorum() {
    let mut damaged = cluster().three_members().damaged(1).later();
    let plan = damaged.plan();
    assert_reason(&plan, Reason::ResettingMember);
    assert_eq!((recorded(&plan), plan.calls.len()), (Some("Reset"), 1));
    damaged.settle();
    assert!(damaged.is_of(3) && !damaged.claims[&1].volume.damaged);
    let plan = cluster().three_members().damaged(1).cut(2).later().plan();
    assert_reason(&plan, Reason::MemberBlocked);
    assert!(!plan.has_steps() && plan.message.contains("Bring them back first"), "{plan}");
    let plan = cluster().scaled(1).settled().damaged(0).later().plan();
    assert_reason(&plan, Reason::MemberBlocked);
    assert!(!plan.has_steps() && plan.message.contains("no other copy"), "{plan}");
}

#[test]
fn the_volume_of_a_removed_member_is_reset_before_the_member_is_added() {
    let mut cluster = cluster().scaled(5).settled();
    let old = cluster.claims[&3].volume.incarnation;
    let identity = cluster.claims[&3].volume.cluster;
    cluster.change(|spec| spec.replicas = 3);
    cluster.settle();
    cluster.change(|spec| spec.replicas = 5);
    cluster.rounds(1);
    let volume = &mut cluster.claims.get_mut(&3).unwrap().volume;
    (volume.incarnation, volume.cluster, volume.complete) = (old, identity, true);
    let plan = cluster.until(Reason::ResettingMember);
    assert_eq!(recorded(&plan), Some("Reset"));
    cluster.settle();
    assert!(!cluster.is_member_anywhere(old));
    assert_eq!(cluster.condition(Type::Ready).0, "True");
}

#[test]
fn new_members_become_voters_together() {
    let mut cluster = cluster().three_members().scaled(5);
    for _ in 0..30 {
        for change in changes(&cluster.reconcile(ALL)) {
            assert_ne!(change.voters.len(), 4);
        }
        cluster.tick();
        assert!(cluster.own.clusters.values().flatten().all(|group| group.configuration.voters.len() != 4));
    }
    cluster.settle();
}

#[test]
fn members_transfer_leaderships_before_a_restart_and_the_busiest_is_last() {
    let mut cluster =
        cluster().three_members().with_spec(|spec| spec.image = Some("quartet/node:2".to_owned()));
    for group in cluster.own.clusters.values_mut().flatten() {
        group.leader = group.configuration.voters.iter().copied().find(|peer| peer.ordinal == 1);
    }
    cluster.rounds(1);
    let mut deleted = Vec::new();
    for _ in 0..60 {
        let plan = cluster.plan();
        if let Some(deletion) = plan.delete.first() {
            let ordinal = names::ordinal("demo", &deletion.name).unwrap();
            let leads = cluster
                .own
                .clusters
                .values()
                .flatten()
                .any(|group| group.leader.is_some_and(|l| l.ordinal == ordinal));
            assert!(!leads, "{plan}");
            deleted.push(ordinal);
        }
        let (drained, leaving) = drains(&plan);
        assert!(drained.len() <= 1 && drained == leaving, "{plan}");
        cluster.rounds(1);
    }
    assert_eq!(deleted, [2, 0, 1]);
}

#[test]
fn a_restart_is_recorded_with_the_pod() {
    let mut cluster =
        cluster().three_members().with_spec(|spec| spec.image = Some("quartet/node:2".to_owned()));
    cluster.rounds(1);
    let plan = cluster.plan();
    assert_eq!(recorded(&plan), Some("Restart"));
    cluster.reconcile(ALL);
    let open = cluster.resource.status.clone().unwrap().operation.unwrap();
    assert_eq!(open.kind, OperationKind::Restart);
    let ordinal = u16::try_from(open.members[0].ordinal).unwrap();
    assert_eq!(open.members[0].uid.as_ref(), Some(&cluster.pods[&ordinal].uid));
}

#[test]
fn no_other_member_is_restarted_while_one_is_unreachable() {
    let mut cluster =
        cluster().three_members().cut(1).with_spec(|spec| spec.image = Some("quartet/node:2".to_owned()));
    cluster.reconcile(ALL);
    let cluster = cluster.later();
    let plan = cluster.plan();
    // Restarting the unreachable member costs nothing.
    assert!(plan.delete.iter().all(|deletion| deletion.name == names::member("demo", 1)), "{plan}");
    let plan = { cluster }.cut(2).later().plan();
    assert!(!plan.has_steps(), "{plan}");
}

/// For example, their token was lost. While the members are unknown, all recorded ones count.
#[test]
fn a_member_is_restarted_as_a_single_one_only_after_the_others_were_removed() {
    let mut cluster = cluster().three_members();
    cluster.change(|spec| (spec.replicas, spec.image) = (1, Some("quartet/node:2".to_owned())));
    cluster.silent = [0, 1, 2].into();
    for _ in 0..30 {
        let plan = cluster.reconcile(ALL);
        assert!(plan.delete.is_empty(), "{plan}");
        cluster.tick();
    }
    cluster.silent.clear();
    cluster.settle();
    assert!(cluster.is_of(1));
}

#[test]
fn a_single_member_has_no_disruption_budget() {
    let mut cluster = cluster().three_members();
    assert!(cluster.budgets.contains_key("demo"));
    cluster.change(|spec| spec.replicas = 1);
    cluster.settle();
    assert!(cluster.budgets.is_empty());
}
