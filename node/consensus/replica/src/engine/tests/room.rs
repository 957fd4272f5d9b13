//! Members whose volumes have little room.

use super::snapshots::one_far_behind;
use super::*;

#[test]
fn a_member_without_room_for_a_snapshot_says_so_and_catches_up_later() {
    let (mut net, away) = one_far_behind();
    net.space.insert(away, Space { total_bytes: 1 << 30, usable_bytes: 100, reserve_bytes: 0 });
    net.restart(away);
    net.until("it reports the problem", |net| net.nodes[&away].engine.trouble().is_some());
    assert!(net.nodes[&away].engine.trouble().unwrap().contains("the volume has no room"));
    assert_eq!(net.execute(net.leader(G0).unwrap(), "more"), Ok("51".into()));
    assert_eq!(net.lines(away).len(), 0);

    let node = net.nodes.get_mut(&away).unwrap();
    node.engine.handle(net.now, Event::Synced { batch: 0, written: Written::default() });
    net.space.clear();
    net.agree();
    assert_eq!(net.nodes[&away].engine.trouble(), None);
}

#[test]
fn keys_that_fill_the_capacity_stop_growth_until_they_expire() {
    let mut net = Net::empty(&[]);
    net.settings.state_bytes_max = 16_000;
    net.settings.key_lifetime = Duration::from_secs(30);
    net.start(member(0), Opened::default());
    let found = MemberCommand::Found { cluster: CLUSTER, members: vec![address(member(0))] };
    net.command(member(0), found).unwrap();
    let mut keyed = |command, number: u32| {
        let id = net.begin_keyed(member(0), command, Some(Key { name: number.to_string(), digest: [0; 16] }));
        net.answer(id)
    };
    let refused = (0..100).find(|number| keyed("grow", *number) == Err(Failure::NoSpace)).unwrap();
    assert!(refused > 0);
    assert_eq!(keyed("grow", 0), Ok("1".into()), "a repeated request gets its first answer");
    let answers: Vec<_> = (100..120).map(|number| keyed("shrink", number)).collect();
    assert!(answers[0].is_ok() && answers[19] == Err(Failure::NoSpace), "{answers:?}");
    assert_eq!((100..120).map(|number| keyed("shrink", number)).collect::<Vec<_>>(), answers);
    let applied = refused as usize + answers.iter().flatten().count();
    assert_eq!(net.execute(member(0), "shrink"), Ok((applied + 1).to_string()));
    assert!(net.nodes[&member(0)].engine.report().size.bytes() < 17_500);
    net.until("there is room again", |net| net.execute(member(0), "grow").is_ok());
}

#[test]
fn a_new_leader_without_room_for_keys_applies_a_repeated_request_once() {
    let mut net = Net::founded(&[0, 1, 2]);
    let leader = net.leader(G0).unwrap();
    let others: Vec<_> = net.nodes.keys().copied().filter(|id| *id != leader).collect();
    net.settings.state_bytes_max = 0;
    for other in &others {
        net.crash(*other);
        net.restart(*other);
        net.execute(*other, "before").unwrap();
    }
    let key = || Some(Key { name: "k".into(), digest: [0; 16] });
    // The leader replicates the command and crashes before it is committed.
    net.stuck = net.nodes.keys().copied().collect();
    net.begin_keyed(leader, "shrink", key());
    net.crash(leader);
    net.stuck.clear();
    let again = net.begin_keyed(others[0], "shrink", key());
    assert_eq!(net.answer(again), Ok("3".into()));
    assert_eq!(net.query(others[0]), Ok("before,before,shrink".into()));
}
