//! Requests during elections, crashes, restarts and disk problems.

use super::*;

fn key(name: &str, digest: u8) -> Key {
    Key { name: name.into(), digest: [digest; 16] }
}

#[test]
fn a_request_survives_a_crash_of_the_leader_and_is_applied_once() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, follower) = (net.leader(G0).unwrap(), net.follower(G0));
    // The leader replicates the command and crashes before it can answer.
    net.stuck = net.nodes.keys().copied().collect();
    let id = net.begin(follower, "a");
    net.crash(leader);
    net.stuck.clear();
    assert_eq!(net.answer(id), Ok("1".into()));
    assert_eq!(net.query(follower), Ok("a".into()));
}

#[test]
fn a_request_without_a_quorum_is_unavailable_or_has_an_unknown_outcome() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, follower) = (net.leader(G0).unwrap(), net.follower(G0));
    let others: Vec<_> = net.nodes.keys().copied().filter(|id| *id != follower).collect();
    net.cut.extend(others);
    let sent = net.begin(follower, "sent");
    assert_eq!(net.answer(sent), Err(Failure::Unknown), "it may have reached the leader");
    let unsent = net.begin(follower, "unsent");
    assert_eq!(net.answer(unsent), Err(Failure::Unavailable), "no leader was known");
    assert_eq!(net.query(follower), Err(Failure::Unavailable));
    net.cut.clear();
    net.until("there is a leader", |net| net.leader(G0).is_some());
    assert!(!net.query(leader).unwrap().contains("unsent"));
}

#[test]
fn a_repeated_key_waits_for_the_pending_command() {
    let mut net = Net::founded(&[0, 1, 2]);
    let first = net.begin_keyed(member(0), "wait:2000", Some(key("k", 1)));
    let again = net.begin_keyed(member(1), "wait:2000", Some(key("k", 1)));
    assert_eq!(net.answers.len(), 0);
    let answer = net.answer(first);
    assert!(answer.as_ref().unwrap().starts_with("woken"), "{answer:?}");
    assert_eq!(net.answer(again), answer);
}

#[test]
fn replicated_time_continues_after_a_change_of_leader() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, follower) = (net.leader(G0).unwrap(), net.follower(G0));
    let start = net.now;
    let id = net.begin(follower, "wait:3000");
    net.until("half the time has passed", |net| net.now > start + Duration::from_millis(1500));
    net.crash(leader);
    assert!(net.answer(id).is_ok());
    let waited = net.now.saturating_sub(start);
    assert!(waited >= Duration::from_secs(3), "too early: {waited:?}");
    assert!(waited < Duration::from_secs(8), "too late, only an election may be added: {waited:?}");
}

#[test]
fn an_idle_cluster_writes_nothing() {
    let mut net = Net::founded(&[0, 1, 2]);
    net.execute(member(0), "a").unwrap();
    net.agree();
    let last = net.nodes[&member(0)].engine.raft(G0).unwrap().last();
    for _ in 0..200 {
        net.tick();
    }
    assert_eq!(net.nodes[&member(0)].engine.raft(G0).unwrap().last(), last);
}

#[test]
fn a_cancelled_request_is_not_answered_and_frees_its_slot() {
    let mut net = Net::founded(&[0, 1, 2]);
    let follower = net.follower(G0);
    let id = net.begin(follower, "wait:1000");
    net.nodes.get_mut(&follower).unwrap().engine.handle(net.now, Event::Cancel { id });
    assert_eq!(net.execute(follower, "a"), Ok("1".into()));
    assert!(net.nodes[&net.leader(G0).unwrap()].engine.machine(G0).unwrap().waiting.is_empty());
    for _ in 0..100 {
        net.tick();
    }
    assert_eq!(net.answers.get(&id), None);
}

#[test]
fn commands_that_free_resources_are_accepted_when_other_commands_are_refused() {
    let mut net = Net::founded(&[0, 1, 2]);
    net.settings.requests_max = 4;
    let follower = net.follower(G0);
    net.crash(follower);
    net.restart(follower);
    net.cut.insert(follower);
    assert_eq!(net.nodes[&follower].engine.vitals().reached_requests_max, None);
    let mut begin = |command| {
        let id = net.begin(follower, command);
        net.answers.get(&id).cloned()
    };
    let full = Some(Err(Failure::Full));
    assert_eq!(["grow", "grow", "grow", "grow"].map(&mut begin), [None, None, None, full.clone()]);
    assert_eq!(["shrink", "shrink"].map(&mut begin), [None, full]);
    assert_eq!(net.nodes[&follower].engine.vitals().reached_requests_max, Some(3));
}

#[test]
fn only_commands_that_may_grow_the_state_are_refused_when_the_disk_is_almost_full() {
    let mut net = Net::founded(&[0, 1, 2]);
    net.short_of_space = true;
    net.execute(member(0), "a").unwrap();
    for ordinal in [0, 1, 2] {
        assert_eq!(net.execute(member(ordinal), "grow"), Err(Failure::NoSpace));
    }
    assert!(net.execute(member(0), "shrink").is_ok());
    net.short_of_space = false;
    net.execute(member(0), "b").unwrap();
    assert!(net.execute(member(0), "grow").is_ok());
}

#[test]
fn the_last_places_for_keys_are_kept_for_commands_that_free_resources() {
    let mut net = Net::empty(&[]);
    net.settings.keys_max = 16;
    net.start(member(0), Opened::default());
    let found = MemberCommand::Found { cluster: CLUSTER, members: vec![address(member(0))] };
    net.command(member(0), found).unwrap();
    let mut keyed = |command, name: &str| {
        let id = net.begin_keyed(member(0), command, Some(key(name, 1)));
        net.answer(id)
    };
    for number in 1..=15 {
        keyed("grow", &number.to_string()).unwrap();
    }
    assert_eq!(keyed("grow", "last"), Err(Failure::Full));
    for _ in 0..2 {
        assert_eq!(keyed("shrink", "last"), Ok("16".into()));
        assert_eq!(keyed("shrink", "one more"), Err(Failure::Full));
    }
    assert_eq!(keyed("grow", "1"), Ok("1".into()), "stored keys remain");
    assert_eq!(net.execute(member(0), "shrink"), Ok("17".into()));
}

#[test]
fn a_leader_with_a_hanging_disk_steps_down_and_refuses_requests() {
    let mut net = Net::founded(&[0, 1, 2]);
    let hung = net.leader(G0).unwrap();
    net.stuck.insert(hung);
    let id = net.begin(hung, "a");
    let start = net.now;
    let patience = net.settings.disk_patience;
    net.until("the disk counts as hanging", |net| net.now.saturating_sub(start) > patience);
    net.tick();
    for group in [G0, GroupId(1)] {
        assert_ne!(net.nodes[&hung].engine.raft(group).unwrap().standing().role, Role::Leader);
    }
    assert!(net.nodes[&hung].engine.report().trouble.is_some_and(|why| why.contains("disk")));
    let refused = net.begin(hung, "refused");
    assert_eq!(net.answers.get(&refused), Some(&Err(Failure::Unavailable)), "refused immediately");
    assert!(net.command(hung, MemberCommand::Change { cluster: CLUSTER, groups: vec![] }).is_err());

    net.until("there is another leader", |net| net.leader(G0).is_some());
    let pending = net.nodes[&hung].batches.len();
    let other = net.leader(G0).unwrap();
    for count in 0..100 {
        net.execute(other, &format!("b{count}")).unwrap();
        net.tick();
    }
    assert_eq!(net.nodes[&hung].batches.len(), pending, "no new writes may be queued");

    net.stuck.clear();
    net.agree();
    assert_eq!(net.nodes[&hung].engine.report().trouble, None);
    assert!(net.execute(hung, "c").is_ok());
    let lines = net.lines(hung);
    assert!(!lines.contains(&"refused".to_owned()), "{lines:?}");
    // The command was replicated before the disk hung, or at the latest when it recovered.
    assert!(net.answers.contains_key(&id));
}

#[test]
fn a_leader_with_a_slow_disk_keeps_leading() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, patience) = (net.leader(G0).unwrap(), net.settings.disk_patience);
    let term = net.nodes[&leader].engine.raft(G0).unwrap().standing().term;
    for count in 0..3 {
        net.stuck.insert(leader);
        net.begin(leader, &format!("{count}"));
        let start = net.now;
        net.until("the disk almost counts as hanging", |net| {
            net.now.saturating_sub(start) >= patience / 4 * 3
        });
        net.stuck.clear();
        net.run();
    }
    let standing = net.nodes[&leader].engine.raft(G0).unwrap().standing();
    assert_eq!((standing.role, standing.term), (Role::Leader, term));
}
