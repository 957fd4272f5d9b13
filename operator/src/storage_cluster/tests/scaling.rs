//! Members come and go. The model checks after every step that none is removed while it holds copies.

use quartet_client::storage::admin;
use quartet_crds::{
    conditions::{Reason, Type},
    storage_cluster::MemberState,
};

use super::{Cluster, cluster};
use crate::fixture::{random, seeds, step};

fn voters_of(members: usize) -> usize {
    admin::voters(members.try_into().unwrap()).into()
}

fn voters(cluster: &Cluster) -> usize {
    cluster.status().members.iter().filter(|member| member.voter).count()
}

/// A cluster on the volumes of 0.1.0, in which all members vote.
fn all_voting(members: i32) -> Cluster {
    let mut cluster = cluster().scaled(members).settled();
    cluster.own.state.all_voted = true;
    cluster.own.state.report.members = None;
    for group in cluster.own.clusters.values_mut().flatten() {
        let now = &mut group.configuration;
        now.voters.append(&mut now.learners);
        group.leader = now.voters.last().copied();
    }
    cluster
}

#[test]
fn at_most_five_members_vote_and_all_serve() {
    let mut cluster = cluster();
    for replicas in [7, 2, 32, 6, 4, 1, 8] {
        cluster = cluster.scaled(replicas).settled();
        let members = usize::try_from(replicas).unwrap();
        assert!(cluster.is_of(members), "{replicas}: {:#?}", cluster.status());
        let status = cluster.status();
        assert_eq!((voters(&cluster), status.ready_replicas), (voters_of(members), replicas));
        assert!(status.members.iter().all(|member| member.state == MemberState::Serving));
        assert_eq!(cluster.own.state.report.holders.len(), members);
    }
}

#[test]
fn a_learner_is_replaced_and_restarted_like_a_voter() {
    let mut cluster = cluster().scaled(7).settled().wiped(6).later();
    cluster.until(Reason::ReplacingMember);
    let mut cluster = cluster.settled().damaged(5).settled();
    assert!(cluster.is_of(7));
    let before: Vec<String> = cluster.pods.values().map(|pod| pod.uid.clone()).collect();
    cluster.change(|spec| spec.image = Some("quartet/node:2".to_owned()));
    cluster.settle();
    assert!(cluster.is_of(7) && cluster.pods.values().all(|pod| !before.contains(&pod.uid)));
    let cluster = cluster.cut(6).later();
    assert_eq!(cluster.condition(Type::Ready).1, "MembersUnready");
}

#[test]
fn the_end_of_a_replacement_does_not_make_a_shrinking_cluster_ready() {
    let mut cluster = cluster().scaled(5).settled().wiped(1).later();
    cluster.until(Reason::ReplacingMember);
    cluster.rounds(1);
    cluster.scale(3);

    for round in 0..100 {
        let plan = cluster.reconcile(usize::MAX);
        assert!(plan.reason != Reason::Settled || cluster.pods.len() == 3, "round {round}: {plan}");
        cluster.tick();
    }
    assert!(cluster.settled().is_of(3));
}

#[test]
fn seven_voters_become_five_and_four_become_three() {
    for (members, expected) in [(7, 5), (4, 3)] {
        let cluster = all_voting(members).settled();
        assert!(cluster.is_of(members.try_into().unwrap()) && voters(&cluster) == expected);
    }
}

#[test]
fn four_members_survive_the_loss_of_the_zone_with_the_first_and_the_last() {
    for before in [3, 4, 5] {
        let cluster = cluster().scaled(before).settled().scaled(4).settled().wiped(3).later().settled();
        assert!(cluster.is_of(4) && voters(&cluster) == 3);
        assert_eq!(cluster.cut(0).cut(3).later().condition(Type::Available).0, "True");
    }
}

#[test]
fn members_that_hold_copies_stay_serve_and_are_repaired() {
    let mut cluster = cluster().scaled(5).settled();
    cluster.own.state.stalled = true;
    let mut cluster = cluster.scaled(3).wiped(4);
    cluster.rounds(100);
    let (plan, status) = (cluster.plan(), cluster.status());
    assert!(plan.reason == Reason::Shrinking && plan.message.contains("Copies to go: 12"), "{plan}");
    assert_eq!((status.ready_replicas, status.members[4].state), (5, MemberState::Leaving));
    assert_eq!(cluster.condition(Type::MembershipStable).0, "False");
    let claims =
        |cluster: &Cluster| cluster.claims.values().map(|claim| claim.volume.incarnation).collect::<Vec<_>>();
    let before = claims(&cluster);
    let cluster = cluster.scaled(5).settled();
    assert!(cluster.is_of(5) && claims(&cluster) == before, "scaling down was cancelled");
    assert_eq!(cluster.own.state.report.members, Some(5));
}

#[test]
fn no_member_is_removed_without_the_leaders_report() {
    let mut cluster = cluster().scaled(5).settled();
    cluster.own.state.unreported = true;
    cluster.scale(3);
    cluster.rounds(100);
    assert_eq!((cluster.pods.len(), cluster.plan().reason), (5, Reason::Shrinking));
    cluster.own.state.unreported = false;
    assert!(cluster.settled().is_of(3));
}

#[test]
fn two_members_need_each_other() {
    let two = || cluster().scaled(2).settled();
    assert_eq!(two().cut(1).later().condition(Type::Available).0, "False");
    assert_eq!(two().wiped(1).later().plan().reason, Reason::QuorumLost);
}

#[test]
fn a_dead_member_is_emptied_and_removed() {
    assert!(cluster().scaled(7).settled().cut(4).cut(6).scaled(4).settled().is_of(4));
}

#[test]
fn scaling_down_does_not_wait_for_a_rolling_update_that_waits_for_copies() {
    let mut cluster = cluster().scaled(5).settled();
    cluster.own.hold = Some("2 copies of files are missing.".to_owned());
    cluster.change(|spec| (spec.replicas, spec.image) = (3, Some("quartet/node:2".to_owned())));
    cluster.rounds(60);
    assert_eq!((cluster.claims.len(), cluster.plan().reason), (3, Reason::RolloutWaiting));
}

#[test]
fn seven_voters_can_be_scaled_down() {
    assert!(all_voting(7).scaled(3).settled().is_of(3));
}

#[test]
fn a_smaller_recreated_resource_empties_the_retained_volumes_first() {
    let mut cluster = cluster().scaled(7).settled();
    let identity = cluster.identity();
    cluster.recreate_with_older_volumes(2);
    cluster.settle();
    assert!(cluster.is_of(2) && cluster.identity() == identity);
}

#[test]
fn scaling_down_can_be_reversed_at_any_time() {
    for (rounds, replicas) in
        (0..20).step_by(step()).flat_map(|rounds| [(rounds, 4), (rounds, 5), (rounds, 7)])
    {
        let mut cluster = cluster().scaled(5).settled().scaled(3);
        cluster.rounds(rounds);
        let cluster = cluster.scaled(replicas).settled();
        assert!(cluster.is_of(usize::try_from(replicas).unwrap()), "{rounds} {replicas}");
    }
}

#[test]
fn the_leader_learns_of_new_zones_once() {
    let mut cluster = cluster().three_members();
    cluster.own.state.zones = [(0, "a".to_owned()), (2, "b".to_owned())].into();
    cluster.settle();
    cluster.own.state.zones = [(2, "c".to_owned())].into();
    cluster.settle();
    assert_eq!(cluster.own.state.report.zones, [(0, "a".to_owned()), (2, "c".to_owned())].into());
    assert_eq!(
        (cluster.own.state.report.layout, cluster.status().members[2].zone.as_deref()),
        (3, Some("c"))
    );
}

/// Changes and faults come before earlier ones are complete, and operators are killed between any two actions.
#[test]
fn random_scaling_and_faults_never_remove_a_member_with_copies() {
    for seed in seeds(120) {
        let mut next = random(seed);
        let mut cluster = cluster().three_members();
        for chapter in 0..14 {
            let member = u16::try_from(next(cluster.claims.len() as u64)).unwrap();
            match next(9) {
                0..=3 => cluster.scale(i32::try_from(1 + next(9)).unwrap()),
                4 => cluster.change(|spec| spec.image = Some(format!("quartet/node:{chapter}"))),
                // With an earlier loss, or with fewer members, this could be a lost quorum.
                5 if cluster.is_settled()
                    && cluster.pods.len() >= 3
                    && cluster.pods.contains_key(&member) =>
                {
                    cluster.wipe(member);
                }
                6 => cluster.cut = [member].into(),
                7 => cluster.own.state.stalled ^= true,
                _ => cluster.cut.clear(),
            }
            for _ in 0..next(25) {
                cluster.own.state.unreported = next(8) == 0;
                cluster.tick();
                cluster.reconcile(usize::try_from(next(40)).unwrap());
            }
        }
        cluster.cut.clear();
        (cluster.own.state.stalled, cluster.own.state.unreported) = (false, false);
        let cluster = cluster.later().settled();
        let members = usize::try_from(cluster.resource.spec.replicas).unwrap();
        let found = (cluster.pods.len(), cluster.own.state.report.holders.len(), voters(&cluster));
        assert_eq!(found, (members, members, voters_of(members)), "seed {seed}");
    }
}
