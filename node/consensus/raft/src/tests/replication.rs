use super::cluster::{Cluster, m, proposal};
use super::solo::{Solo, empty_entry, outcome, position};
use crate::*;

#[test]
fn all_members_apply_proposals_in_order() {
    let mut cluster = Cluster::of(5).led_by(0);
    for data in ["a", "b", "c"] {
        cluster.propose(0, data).unwrap();
    }
    cluster.deliver();
    cluster.settle();
    for ordinal in 0..5 {
        assert_eq!(cluster.commands(ordinal), ["a", "b", "c"]);
    }
}

#[test]
fn only_the_leader_accepts_proposals_and_others_name_the_leader() {
    let mut cluster = Cluster::of(3).led_by(0);
    assert_eq!(cluster.propose(1, "a"), Err(Refusal::NotLeader { leader: Some(m(0)) }));
}

#[test]
fn a_minority_commits_nothing() {
    let mut cluster = Cluster::of(5).led_by(0);
    let before = cluster.raft(0).committed();
    for isolated in [2, 3, 4] {
        cluster.isolate(isolated);
    }
    cluster.propose(0, "a").unwrap();
    cluster.deliver();
    cluster.tick(4);
    assert_eq!(cluster.raft(1).last(), cluster.raft(0).last());
    assert_eq!(cluster.raft(0).committed(), before);
}

#[test]
fn log_time_never_decreases() {
    let mut cluster = Cluster::of(3).led_by(0);
    let at = |time| Proposal { time: LogTime(time), ..proposal("x") };
    cluster.input(0, Input::Propose(vec![at(50), at(20), at(60)])).unwrap();
    cluster.deliver();
    cluster.settle();
    let times: Vec<u64> = cluster.node(1).applied.iter().map(|entry| entry.time.0).collect();
    assert_eq!(times, [0, 0, 50, 50, 60]);
    cluster.crash(0);
    let leader = cluster.await_leader(&[1, 2]);
    assert_eq!(cluster.raft(leader).last_time(), LogTime(60));
}

#[test]
fn an_append_is_rejected_if_the_previous_entry_differs() {
    let mut solo = Solo::with_log(&[2, 2]);
    let effects = solo.append(4, position(3, 3), vec![empty_entry(4, 4)], 4);
    assert_eq!(outcome(&effects), Some(AppendOutcome::Rejected { previous: Index(3), hint: position(2, 3) }));
    assert_eq!((effects.append.len(), solo.raft.committed()), (0, Index(0)));
    let effects = solo.append(4, position(3, 9), vec![empty_entry(4, 10)], 4);
    assert_eq!(outcome(&effects), Some(AppendOutcome::Rejected { previous: Index(9), hint: position(2, 3) }));
}

#[test]
fn a_rejection_skips_whole_terms() {
    let mut solo = Solo::with_log(&[2, 5, 5, 5, 5]);
    let effects = solo.append(6, position(3, 6), Vec::new(), 0);
    assert_eq!(outcome(&effects), Some(AppendOutcome::Rejected { previous: Index(6), hint: position(2, 2) }));
}

#[test]
fn a_follower_commits_only_entries_that_the_append_covers() {
    let mut solo = Solo::with_log(&[2, 2]);
    solo.append(3, position(2, 2), Vec::new(), 3);
    assert_eq!(solo.raft.committed(), Index(2));
}

#[test]
fn a_delayed_append_removes_no_entries() {
    let mut solo = Solo::new();
    let both = vec![empty_entry(2, 2), empty_entry(2, 3)];
    solo.append(2, position(1, 1), both, 0);
    let late = solo.append(2, position(1, 1), vec![empty_entry(2, 2)], 0);
    assert_eq!((late.append.len(), solo.raft.last()), (0, position(2, 3)));
    assert_eq!(outcome(&late), Some(AppendOutcome::Matched(Index(2))));
}

#[test]
fn an_append_with_a_gap_is_ignored() {
    let mut solo = Solo::new();
    let effects = solo.append(2, position(1, 1), vec![empty_entry(2, 2), empty_entry(2, 4)], 4);
    assert_eq!((effects.append.len(), solo.raft.last()), (0, position(1, 1)));
}

#[test]
fn a_leader_of_an_earlier_term_is_rejected() {
    let mut solo = Solo::new();
    solo.heartbeat(5);
    let effects = solo.append(3, position(1, 1), vec![empty_entry(3, 2)], 2);
    assert_eq!((effects.append.len(), solo.raft.committed()), (0, Index(0)));
    assert_eq!(effects.send[0].1.term, Term(5));
}

/// Figure 7 of the Raft paper: missing entries are added and extra entries removed, whatever their terms.
#[test]
fn diverged_logs_are_repaired() {
    for terms in
        [&[2, 2, 5][..], &[2, 2, 5, 5, 6, 7, 7, 7, 7], &[2, 2, 2, 2, 2, 2, 2, 2, 2, 2], &[3, 3, 3, 3], &[]]
    {
        let mut cluster = Cluster::of(3);
        for (ordinal, log) in [(0, &[2, 2, 5, 5, 6, 6, 8][..]), (1, &[2, 2, 5, 5, 6, 6, 8]), (2, terms)] {
            cluster.crash(ordinal);
            let disk = &mut cluster.node(ordinal).disk;
            disk.entries.extend((2..).zip(log).map(|(index, term)| empty_entry(*term, index)));
            disk.hard_state.term = Term(8);
            cluster.restart(ordinal);
        }
        let mut cluster = cluster.led_by(0);
        cluster.commit(0, "a");
        assert_eq!(cluster.disk(2).entries, cluster.disk(0).entries, "{terms:?}");
        assert_eq!(cluster.commands(2), ["a"]);
    }
}

#[test]
fn repair_takes_one_round_trip_per_term() {
    let mut cluster = Cluster::of(3);
    for (ordinal, term, length) in [(0, 3, 400), (1, 3, 400), (2, 2, 300)] {
        cluster.crash(ordinal);
        let disk = &mut cluster.node(ordinal).disk;
        disk.entries.extend((2..length).map(|index| empty_entry(term, index)));
        disk.hard_state.term = Term(3);
        cluster.restart(ordinal);
    }
    cluster.cut(0, 2);
    cluster.elect(0);
    cluster.heal();
    cluster.wire.clear();
    let mut rejections = 0;
    while cluster.raft(2).last() != cluster.raft(0).last() {
        if cluster.wire.is_empty() {
            cluster.input(0, Input::Tick).unwrap();
        }
        let rejected = |envelope: &super::cluster::Envelope| {
            matches!(envelope.message.body, Body::AppendReply { outcome: AppendOutcome::Rejected { .. }, .. })
        };
        rejections += usize::from(cluster.wire.front().is_some_and(rejected));
        cluster.deliver_at(0);
    }
    assert!((1..=3).contains(&rejections), "{rejections}");
}

#[test]
fn appends_in_flight_are_limited_in_number_and_size() {
    let settings = Settings { append_bytes_max: 1000, appends_in_flight_max: 3, ..Settings::default() };
    let configuration = super::cluster::voters(&[0, 1, 2]);
    let mut cluster = Cluster::founded_by(&configuration, settings).led_by(0);
    let large = "x".repeat(200);
    cluster.input(0, Input::Propose((0..100).map(|_| proposal(&large)).collect())).unwrap();
    let sizes: Vec<usize> = cluster
        .wire
        .iter()
        .filter(|envelope| envelope.to == m(1))
        .map(|envelope| match &envelope.message.body {
            Body::Append { entries, .. } => entries.len(),
            _ => 0,
        })
        .collect();
    assert_eq!(sizes, [4, 4, 4]);
    cluster.deliver();
    cluster.settle();
    assert_eq!(cluster.commands(1).len(), 100);
}

#[test]
fn an_entry_larger_than_the_limit_is_sent_alone() {
    let settings = Settings { append_bytes_max: 10, ..Settings::default() };
    let mut cluster = Cluster::founded_by(&super::cluster::voters(&[0, 1, 2]), settings).led_by(0);
    cluster.commit(0, &"x".repeat(1000));
    assert_eq!(cluster.commands(2).len(), 1);
}

#[test]
fn uncommitted_entries_are_limited() {
    let settings = Settings { uncommitted_bytes_max: 100, ..Settings::default() };
    let mut cluster = Cluster::founded_by(&super::cluster::voters(&[0, 1, 2]), settings).led_by(0);
    cluster.propose(0, &"x".repeat(100)).unwrap();
    assert_eq!(cluster.propose(0, "y"), Err(Refusal::Full));
    cluster.deliver();
    cluster.propose(0, "y").unwrap();
}

#[test]
fn lost_appends_and_lost_replies_are_recovered() {
    for only_replies in [false, true] {
        let mut cluster = Cluster::of(3).led_by(0);
        for data in ["a", "b", "c", "d", "e", "f", "g"] {
            cluster.propose(0, data).unwrap();
            while only_replies && cluster.wire.iter().any(|envelope| envelope.from == m(0)) {
                cluster.deliver_at(0);
            }
            cluster.wire.clear();
        }
        cluster.settle();
        cluster.settle();
        assert_eq!(cluster.commands(2).len(), 7);
    }
}

#[test]
fn a_heartbeat_commits_only_entries_known_to_match() {
    let mut cluster = Cluster::of(3).led_by(0);
    cluster.cut(0, 2);
    for data in ["a", "b", "c"] {
        cluster.propose(0, data).unwrap();
        cluster.deliver();
    }
    let matched = cluster.raft(0).progress()[&m(2)].matched;
    assert!(matched < cluster.raft(0).committed());
    while cluster.wire.is_empty() {
        cluster.input(0, Input::Tick).unwrap();
    }
    let to_slow = cluster.wire.iter().find(|envelope| envelope.to == m(2)).unwrap();
    assert!(matches!(to_slow.message.body, Body::Append { commit, .. } if commit == matched));
}
