//! Creating and joining clusters, membership changes and leadership transfers.

use super::*;

fn change(net: &mut Net, voters: &[MemberId], learners: &[MemberId]) -> Result<(), String> {
    let leader = net.leader(G0).unwrap();
    let expected = net.nodes[&leader].engine.raft(G0).unwrap().configuration_index();
    let groups = vec![GroupChange {
        group: G0,
        expected,
        voters: voters.iter().map(|id| address(*id)).collect(),
        learners: learners.iter().map(|id| address(*id)).collect(),
    }];
    let result = net.command(leader, MemberCommand::Change { cluster: CLUSTER, groups })?;
    result.into_iter().next().unwrap().1
}

fn voters_are(net: &mut Net, voters: &[MemberId]) {
    let wanted: BTreeSet<_> = voters.iter().copied().collect();
    net.until("the voters have changed", |net| {
        net.leader(G0).is_some_and(|leader| {
            let raft = net.nodes[&leader].engine.raft(G0).unwrap();
            let configuration = raft.configuration();
            configuration.voters == wanted && !configuration.is_joint() && raft.configuration_committed()
        })
    });
}

#[test]
fn an_empty_member_is_unavailable_and_creates_no_cluster() {
    let mut net = Net::empty(&[0]);
    assert_eq!(net.execute(member(0), "a"), Err(Failure::Unavailable));
    assert_eq!(net.nodes[&member(0)].engine.report().cluster, None);
}

#[test]
fn founding_is_refused_for_unlisted_members_and_members_of_another_cluster() {
    let mut net = Net::empty(&[0]);
    let found = |cluster, ordinal| MemberCommand::Found { cluster, members: vec![address(member(ordinal))] };
    assert!(net.command(member(0), found(CLUSTER, 1)).is_err(), "the member is not in the list");
    assert_eq!(net.command(member(0), found(CLUSTER, 0)), Ok(vec![]));
    assert_eq!(net.command(member(0), found(CLUSTER, 0)), Ok(vec![]), "a repetition has no effect");
    assert!(net.command(member(0), found(CLUSTER + 1, 0)).is_err());
}

/// The first founder contacts the others before they receive the configuration, and then loses its volume.
#[test]
fn a_cluster_is_created_although_the_first_founder_is_lost() {
    let mut net = Net::empty(&[0, 1, 2]);
    let members: Vec<_> = (0..3).map(|ordinal| address(member(ordinal))).collect();
    let found = MemberCommand::Found { cluster: CLUSTER, members };
    net.command(member(0), found.clone()).unwrap();
    let joined = |net: &mut Net, ordinal| net.nodes[&member(ordinal)].engine.report().cluster.is_some();
    net.until("the other members have joined", |net| joined(net, 1) && joined(net, 2));
    net.crash(member(0));
    for ordinal in [1, 2] {
        net.command(member(ordinal), found.clone()).unwrap();
    }
    net.until("there is a leader", |net| net.leader(G0).is_some());
    assert_eq!(net.execute(member(1), "a"), Ok("1".into()));
}

#[test]
fn a_crash_while_founding_leaves_an_empty_member_or_a_founder() {
    for syncs in 0..4 {
        let mut net = Net::empty(&[0]);
        net.stuck.insert(member(0));
        let found = MemberCommand::Found { cluster: CLUSTER, members: vec![address(member(0))] };
        let node = net.nodes.get_mut(&member(0)).unwrap();
        node.engine.handle(net.now, Event::Command { id: RequestId(0), command: found.clone() });
        for _ in 0..syncs {
            net.run();
            let node = net.nodes.get_mut(&member(0)).unwrap();
            if let Some(batch) = node.batches.pop_front() {
                node.disk.write(&batch);
                let written = Written::default();
                node.engine.handle(net.now, Event::Synced { batch: batch.number, written });
            }
        }
        net.crash(member(0));
        net.stuck.clear();
        net.restart(member(0));
        net.command(member(0), found).unwrap();
        assert_eq!(net.execute(member(0), "a"), Ok("1".into()), "after {syncs} syncs");
    }
}

#[test]
fn a_change_with_another_expected_index_or_cluster_is_refused() {
    let mut net = Net::founded(&[0, 1, 2]);
    let leader = net.leader(G0).unwrap();
    let voters: Vec<_> = [0, 1].map(|ordinal| address(member(ordinal))).to_vec();
    let groups = vec![GroupChange { group: G0, expected: Index(99), voters, learners: vec![] }];
    let result = net.command(leader, MemberCommand::Change { cluster: CLUSTER, groups: groups.clone() });
    assert!(result.unwrap()[0].1.is_err());
    let result = net.command(leader, MemberCommand::Change { cluster: CLUSTER + 1, groups });
    assert!(result.is_err(), "another cluster");
}

#[test]
fn a_handover_transfers_all_leaderships_and_loses_no_requests() {
    let mut net = Net::founded(&[0, 1, 2]);
    let leader = net.leader(G0).unwrap();
    let waiting = net.begin(leader, "wait:500");
    let except = BTreeSet::new();
    net.command(leader, MemberCommand::Handover { cluster: CLUSTER, except }).unwrap();
    leads_nothing(&mut net, leader);
    assert_eq!(net.execute(leader, "a"), Ok("1".into()));
    assert!(net.answer(waiting).is_ok());
}

#[test]
fn a_leader_shares_its_groups_only_while_it_has_two_more_and_only_with_a_member_that_has_caught_up() {
    const G1: GroupId = GroupId(1);
    let mut net = Net::founded(&[0, 1, 2]);
    let [busy, behind, taker] = [0, 1, 2].map(member);
    for other in [behind, taker] {
        let except = [behind, taker].into();
        net.command(other, MemberCommand::Handover { cluster: CLUSTER, except }).unwrap();
        leads_nothing(&mut net, other);
    }
    let ask = |net: &mut Net, from, group| {
        let id = net.request(from, Request::Query { group, query: LEAD });
        assert_eq!(net.answer(id).unwrap(), LEAD);
        [G0, G1].map(|group| net.leader(group).unwrap())
    };
    net.stuck.insert(behind);
    for _ in 0..300 {
        net.request(busy, Request::Execute { group: G1, key: None, command: "a".into() });
    }
    assert_eq!(ask(&mut net, behind, G1), [busy, busy]);
    assert_eq!(ask(&mut net, taker, G1), [busy, taker]);
    net.stuck.clear();
    net.tick();
    assert_eq!(ask(&mut net, behind, G0), [busy, taker]);
}

fn leads_nothing(net: &mut Net, member: MemberId) {
    net.until("it leads no group", |net| {
        net.nodes[&member].engine.report().groups.iter().all(|group| group.role != Role::Leader)
    });
}

#[test]
fn a_handover_skips_excluded_members() {
    let mut net = Net::founded(&[0, 1, 2]);
    let leader = net.leader(G0).unwrap();
    for stays in [0, 1, 2].map(member).into_iter().filter(|id| *id != leader) {
        let mut net = Net::founded(&[0, 1, 2]);
        let except = net.nodes.keys().copied().filter(|id| ![leader, stays].contains(id)).collect();
        net.command(leader, MemberCommand::Handover { cluster: CLUSTER, except }).unwrap();
        leads_nothing(&mut net, leader);
        assert_eq!(net.leader(G0), Some(stays));
    }
    let except = net.nodes.keys().copied().filter(|id| *id != leader).collect();
    let results = net.command(leader, MemberCommand::Handover { cluster: CLUSTER, except }).unwrap();
    assert!(results.iter().all(|(_, result)| result.is_err()), "{results:?}");
}

/// Whatever the order of request and removal, the request is either executed or certainly not executed.
#[test]
fn a_request_during_the_removal_of_its_member_has_a_known_outcome() {
    let mut refused = 0;
    for removed in [0, 1, 2].map(member) {
        for steps in 0..30 {
            let mut net = Net::founded(&[0, 1, 2]);
            let leader = net.leader(G0).unwrap();
            let rest: Vec<_> = net.nodes.keys().copied().filter(|id| *id != removed).collect();
            let expected = net.nodes[&leader].engine.raft(G0).unwrap().configuration_index();
            let voters = rest.iter().map(|id| address(*id)).collect();
            let groups = vec![GroupChange { group: G0, expected, voters, learners: vec![] }];
            let command = MemberCommand::Change { cluster: CLUSTER, groups };
            let event = Event::Command { id: RequestId(0), command };
            net.nodes.get_mut(&leader).unwrap().engine.handle(net.now, event);
            for _ in 0..steps {
                net.step();
            }
            let asked = net.now;
            match net.execute(removed, "a") {
                Ok(_) => {}
                Err(Failure::Unavailable) => refused += 1,
                Err(failure) => panic!("{removed} after {steps} steps: {failure}"),
            }
            let took = net.now.saturating_sub(asked);
            assert!(took < Duration::from_secs(1), "{removed} after {steps} steps: {took:?}");
        }
    }
    assert!(refused > 0, "no request arrived after the removal");
}

#[test]
fn a_removed_member_refuses_requests_immediately() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, removed) = (net.leader(G0).unwrap(), net.follower(G0));
    let rest: Vec<_> = net.nodes.keys().copied().filter(|id| *id != removed).collect();
    change(&mut net, &rest, &[]).unwrap();
    voters_are(&mut net, &rest);
    let start = net.now;
    assert_eq!(net.execute(removed, "a"), Err(Failure::Unavailable));
    assert_eq!(net.query(removed), Err(Failure::Unavailable));
    assert!(net.now.saturating_sub(start) < Duration::from_secs(1), "{:?}", net.now.saturating_sub(start));
    assert_eq!(net.query(leader), Ok(String::new()));
}

#[test]
fn a_removed_learner_forgets_its_leader() {
    let mut net = Net::founded(&[0, 1, 2]);
    let voters: Vec<_> = net.nodes.keys().copied().collect();
    net.start(member(3), Opened::default());
    change(&mut net, &voters, &[member(3)]).unwrap();
    voters_are(&mut net, &voters);
    net.until("it serves queries", |net| net.query(member(3)).is_ok());
    change(&mut net, &voters, &[]).unwrap();
    voters_are(&mut net, &voters);
    net.until("it has no known leader", |net| {
        net.nodes[&member(3)].engine.report().groups[0].leader.is_none()
    });
}
