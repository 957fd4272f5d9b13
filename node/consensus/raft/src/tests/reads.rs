use super::cluster::Cluster;
use super::solo::Solo;
use crate::reads::READS_WAITING_MAX;
use crate::*;

fn read(cluster: &mut Cluster, ordinal: u16, id: u64) -> Result<(), Refusal> {
    cluster.input(ordinal, Input::Read(ReadId(id)))
}

#[test]
fn a_read_is_confirmed_by_a_quorum_at_the_commit_index_of_its_arrival() {
    let mut cluster = Cluster::of(3).led_by(0);
    cluster.commit(0, "a");
    let committed = cluster.raft(0).committed();
    read(&mut cluster, 0, 7).unwrap();
    assert!(cluster.node(0).reads.is_empty());
    cluster.propose(0, "b").unwrap();
    cluster.deliver();
    assert_eq!(cluster.node(0).reads, [(ReadId(7), committed)]);
}

#[test]
fn a_single_voter_confirms_reads_itself() {
    let mut cluster = Cluster::of(1).led_by(0);
    read(&mut cluster, 0, 1).unwrap();
    assert_eq!(cluster.node(0).reads, [(ReadId(1), Index(2))]);
}

#[test]
fn reads_during_a_round_wait_for_the_next_one() {
    let mut cluster = Cluster::of(3).led_by(0);
    read(&mut cluster, 0, 1).unwrap();
    let round: Vec<_> = cluster.wire.drain(..).collect();
    read(&mut cluster, 0, 2).unwrap();
    read(&mut cluster, 0, 3).unwrap();
    assert!(cluster.wire.is_empty(), "one round at a time");
    // The first reply confirms only the first read.
    cluster.wire.extend(round);
    cluster.deliver_at(0);
    let answer = cluster.wire.len() - 1;
    cluster.deliver_at(answer);
    assert_eq!(cluster.node(0).reads.len(), 1);
    cluster.deliver();
    assert_eq!(cluster.node(0).reads.len(), 3);
}

#[test]
fn replies_to_an_earlier_round_confirm_nothing() {
    let mut cluster = Cluster::of(3).led_by(0);
    cluster.tick_one(0, 0);
    // Heartbeats of the previous round are in flight when the read arrives.
    while cluster.wire.is_empty() {
        cluster.input(0, Input::Tick).unwrap();
    }
    let before = cluster.wire.len();
    read(&mut cluster, 0, 1).unwrap();
    for _ in 0..before {
        cluster.deliver_at(0);
    }
    let round: Vec<_> = cluster.wire.drain(..before).collect();
    assert_eq!(round.len(), 2);
    cluster.deliver();
    assert!(cluster.node(0).reads.is_empty());
}

#[test]
fn a_lost_round_is_repeated_by_the_next_heartbeat() {
    let mut cluster = Cluster::of(3).led_by(0);
    read(&mut cluster, 0, 1).unwrap();
    cluster.wire.clear();
    cluster.settle();
    assert_eq!(cluster.node(0).reads.len(), 1);
}

#[test]
fn reads_are_refused_before_the_leader_has_committed_an_entry_of_its_term() {
    let mut solo = Solo::new();
    solo.win();
    assert_eq!(solo.role(), Role::Leader);
    assert_eq!(solo.raft.step(Input::Read(ReadId(1))).unwrap_err(), Refusal::NotEstablished);
}

#[test]
fn reads_fail_when_the_leader_steps_down() {
    let mut cluster = Cluster::of(3).led_by(0);
    cluster.isolate(0);
    read(&mut cluster, 0, 1).unwrap();
    read(&mut cluster, 0, 2).unwrap();
    cluster.tick_one(0, 40);
    assert_eq!(cluster.node(0).lost_reads, [ReadId(1), ReadId(2)]);
    assert_eq!(read(&mut cluster, 0, 3), Err(Refusal::NotLeader { leader: None }));
}

#[test]
fn pending_reads_are_limited() {
    let mut cluster = Cluster::of(3).led_by(0);
    cluster.isolate(0);
    let most = READS_WAITING_MAX as u64;
    for id in 0..most {
        read(&mut cluster, 0, id).unwrap();
    }
    assert_eq!(read(&mut cluster, 0, most), Err(Refusal::Full));
}
