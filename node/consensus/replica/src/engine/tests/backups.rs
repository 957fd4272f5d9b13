//! A cluster that starts from a backup.

use super::*;
use crate::disk::Random;

/// A backup of a cluster with two lines and a request that waits.
fn backup() -> Vec<SavedGroup> {
    let mut net = Net::founded(&[0]);
    for line in ["a", "b"] {
        net.execute(member(0), line).unwrap();
    }
    net.begin(member(0), "wait:100000");
    let save = |group| net.nodes[&member(0)].engine.save(GroupId(group), Index(0)).unwrap();
    (0..2).map(|group| SavedGroup::decode(save(group).encode()).unwrap()).collect()
}

#[test]
fn a_follower_saves_only_when_it_has_what_the_leader_has_acknowledged() {
    let mut net = Net::founded(&[0, 1, 2]);
    let (leader, follower) = (net.leader(G0).unwrap(), net.follower(G0));
    net.cut.insert(follower);
    net.execute(leader, "a").unwrap();
    let id = net.request(leader, Request::Query { group: G0, query: applied_query(0) });
    net.until("the leader answers", |net| net.answers.contains_key(&id));
    let applied = read_applied(net.answers[&id].as_ref().unwrap()).unwrap();
    assert!(net.nodes[&follower].engine.save(G0, applied).is_none());
    net.cut.clear();
    net.agree();
    assert_eq!(net.nodes[&follower].engine.save(G0, applied).unwrap().state.joined(), "a|");
}

#[test]
fn a_pause_that_nobody_ends_only_delays_commands() {
    let mut net = Net::founded(&[0, 1, 2]);
    let follower = net.follower(G0);
    let id = net.request(follower, Request::Query { group: G0, query: applied_query(2) });
    net.until("the leader answers", |net| net.answers.contains_key(&id));
    let began = net.now;
    let id = net.request(follower, Request::Query { group: G0, query: position_query() });
    net.until("the leader answers", |net| net.answers.contains_key(&id));
    assert!(read_applied(net.answers[&id].as_ref().unwrap()).is_some());

    let id = net.begin(follower, "a");
    assert_eq!(net.query(follower).as_deref(), Ok(""));
    assert_eq!(net.answer(id).as_deref(), Ok("1"));
    assert_eq!(net.now, began + Duration::from_secs(2));
}

#[test]
fn a_backup_is_refused_without_room_for_the_snapshots_of_all_groups() {
    let (backup, mut net) = (backup(), Net::empty(&[]));
    // Enough for the first group, "a,b|".
    net.space.insert(member(0), Space { total_bytes: 1 << 30, usable_bytes: 4, reserve_bytes: 0 });
    net.start(member(0), Opened::default());
    let mut load = |group: u16| {
        let saved = backup[usize::from(group)].clone();
        net.command(member(0), MemberCommand::Load { group: GroupId(group), saved, time_us: 0 })
    };
    assert_eq!(load(0), Ok(vec![]));
    assert!(load(1).unwrap_err().contains("the volume has no room"));
}

#[test]
fn no_member_leads_without_the_backup_whatever_happens_during_the_restore() {
    let (backup, ids) = (backup(), [0, 1, 2].map(member));
    let found = MemberCommand::Found { cluster: CLUSTER, members: ids.map(address).into() };
    let send = |net: &mut Net, to: MemberId, command: MemberCommand| {
        let event = Event::Command { id: RequestId(0), command };
        net.nodes.get_mut(&to).unwrap().engine.handle(net.now, event);
    };
    let load = |net: &mut Net, group: u16| {
        let saved = backup[usize::from(group)].clone();
        send(net, ids[0], MemberCommand::Load { group: GroupId(group), saved, time_us: 0 });
    };
    for seed in 0..100 {
        let (mut random, mut net) = (Random::new(seed), Net::empty(&[]));
        net.settings.restores = true;
        for id in ids {
            net.start(id, Opened::default());
        }
        for _ in 0..60 {
            let id = ids[random.below(3)];
            match random.below(8) {
                0 => load(&mut net, 0),
                1 => load(&mut net, 1),
                2 | 3 => send(&mut net, id, found.clone()),
                4 => net.cut = [id].into(),
                5 => {
                    net.crash(id);
                    // As the store does.
                    let disk = net.down.get_mut(&id).unwrap();
                    disk.groups.retain(|_, _| disk.identity.as_ref().is_some_and(|it| it.cluster.is_some()));
                    net.restart(id);
                }
                6 => _ = net.step(),
                _ => (0..random.below(40)).for_each(|_| net.tick()),
            }
            if let Some(leader) = net.leader(G0) {
                assert_eq!(net.lines(leader), ["a", "b"], "seed {seed}");
            }
        }
        net.cut.clear();
        (0..2).for_each(|group| load(&mut net, group));
        send(&mut net, ids[0], found.clone());
        net.until("all members know the leader", |net| {
            let known = |node: &Node| node.engine.raft(G0).and_then(|raft| raft.standing().leader);
            net.leader(G0).is_some() && net.nodes.values().all(|node| known(node) == net.leader(G0))
        });
        net.agree();
        assert_eq!(net.execute(ids[2], "c").as_deref(), Ok("3"), "seed {seed}");
        assert_eq!(net.nodes[&ids[0]].engine.machine(G0).unwrap().waiting, [], "seed {seed}");
    }
}
