use std::time::Duration;

use super::cluster::Cluster;
use crate::{Failure, Found, Outcome, State};

pub(super) fn found(cluster: &mut Cluster, at: u16, key: &str) -> Option<(String, State, bool)> {
    let id = cluster.get(at, key);
    match cluster.outcome(at, id) {
        Outcome::Found(Found { value, state, held, .. }) => {
            Some((String::from_utf8(value.to_vec()).unwrap(), state, held))
        }
        Outcome::Missing => None,
        other => panic!("{other:?}"),
    }
}

pub(super) fn write(cluster: &mut Cluster, at: u16, key: &str, value: Option<&str>) -> (u64, bool) {
    let id = cluster.write(at, key, value, None);
    match cluster.outcome(at, id) {
        Outcome::Written { version, existed } => (version, existed),
        other => panic!("{other:?}"),
    }
}

fn line(value: &str, state: State, held: bool) -> (String, State, bool) {
    (value.to_owned(), state, held)
}

#[test]
fn lines_go_through_the_states_of_mesi() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "k", Some("a"));
    assert_eq!(found(&mut cluster, 1, "k"), Some(line("a", State::Modified, true)));
    assert_eq!(found(&mut cluster, 2, "k"), Some(line("a", State::Shared, false)));
    assert_eq!(found(&mut cluster, 1, "k"), Some(line("a", State::Shared, true)));
    write(&mut cluster, 2, "k", Some("b"));
    assert_eq!(found(&mut cluster, 2, "k"), Some(line("b", State::Modified, true)));
    assert_eq!(found(&mut cluster, 1, "k"), Some(line("b", State::Shared, false)));
    // When no member holds the line any more, the next reader gets it exclusively.
    cluster.run_for(5_000_000);
    assert_eq!(found(&mut cluster, 0, "k"), Some(line("b", State::Exclusive, false)));
    assert_eq!(found(&mut cluster, 0, "k"), Some(line("b", State::Exclusive, true)));
}

#[test]
fn versions_increase_and_a_deletion_has_one_too() {
    let mut cluster = Cluster::with_home(3);
    let (first, existed) = write(&mut cluster, 0, "k", Some("a"));
    assert!(!existed);
    let (second, existed) = write(&mut cluster, 1, "k", None);
    assert!(existed && second > first);
    assert_eq!(found(&mut cluster, 0, "k"), None);
    assert!(write(&mut cluster, 2, "k", Some("c")).0 > second);
    cluster.elect(1);
    cluster.run_for(3_000_000);
    assert_eq!(found(&mut cluster, 0, "k"), Some(line("c", State::Exclusive, false)));
    assert!(write(&mut cluster, 2, "k", Some("d")).0 > second);
}

#[test]
fn a_value_expires_on_all_members_after_its_ttl() {
    let mut cluster = Cluster::with_home(3);
    let id = cluster.write(1, "k", Some("a"), Some(500));
    assert!(matches!(cluster.outcome(1, id), Outcome::Written { .. }));
    assert!(found(&mut cluster, 2, "k").is_some());
    cluster.run_for(500_000);
    assert_eq!([0, 1, 2].map(|at| found(&mut cluster, at, "k")), [None, None, None]);
}

#[test]
fn a_line_in_use_is_renewed_before_its_lease_ends() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 0, "k", Some("a"));
    found(&mut cluster, 1, "k");
    for _ in 0..100 {
        cluster.run_for(100_000);
        assert_eq!(found(&mut cluster, 1, "k").map(|(_, _, held)| held), Some(true));
    }
}

#[test]
fn a_write_waits_until_the_lease_of_a_suspended_member_expires() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 0, "k", Some("a"));
    found(&mut cluster, 2, "k");
    cluster.suspend(2, 60_000_000);
    let began = cluster.now_us;
    write(&mut cluster, 1, "k", Some("b"));
    let took = cluster.now_us - began;
    assert!((900_000..2_300_000).contains(&took), "{took}");
    let began = cluster.now_us;
    write(&mut cluster, 1, "k", Some("c"));
    assert!(cluster.now_us - began < 10_000, "no other member holds it");
}

#[test]
fn a_new_home_writes_after_earlier_leases_have_expired() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "k", Some("a"));
    cluster.suspend(0, 60_000_000);
    cluster.cut.insert((2, 1));
    cluster.elect(2);
    cluster.run_for(10_000);
    let began = cluster.now_us;
    assert_eq!(
        found(&mut cluster, 1, "k"),
        Some(line("a", State::Modified, true)),
        "its lease is still valid"
    );
    write(&mut cluster, 2, "k", Some("b"));
    let took = cluster.now_us - began;
    assert!((2_000_000..2_400_000).contains(&took), "{took}");
    cluster.cut.clear();
    assert_eq!(found(&mut cluster, 1, "k"), Some(line("b", State::Shared, false)));
}

#[test]
fn a_write_fails_without_a_home_and_is_unknown_after_a_lost_answer() {
    let mut cluster = Cluster::new(3);
    let id = cluster.put(0, "k", "a");
    assert_eq!(cluster.outcome(0, id), Outcome::Failed(Failure::Unavailable));
    let mut cluster = Cluster::with_home(3);
    cluster.cut.insert((0, 1));
    let id = cluster.put(1, "k", "a");
    assert_eq!(cluster.outcome(1, id), Outcome::Failed(Failure::Unknown));
    assert_eq!(found(&mut cluster, 2, "k").map(|(value, ..)| value), Some("a".to_owned()));
}

#[test]
fn evicted_values_stay_coherent() {
    let mut cluster = Cluster::with_home(3);
    let large = "x".repeat(100_000);
    write(&mut cluster, 1, "first", Some("a"));
    for key in 0..10 {
        write(&mut cluster, 2, &key.to_string(), Some(&large));
    }
    assert_eq!(found(&mut cluster, 2, "first"), None);
    assert_eq!(found(&mut cluster, 1, "first"), Some(line("a", State::Modified, true)));
    write(&mut cluster, 2, "first", Some("b"));
    assert_eq!(found(&mut cluster, 1, "first"), Some(line("b", State::Shared, false)));
}

#[test]
fn unused_keys_leave_no_state() {
    let mut cluster = Cluster::with_home(3);
    for key in 0..50 {
        let id = cluster.write(1, &key.to_string(), Some("a"), Some(1000));
        cluster.outcome(1, id);
        found(&mut cluster, 2, &key.to_string());
        found(&mut cluster, 2, "nothing");
    }
    cluster.run_for(10_000_000);
    assert_eq!(cluster.nodes[0].cache.items(), 0);
    let idle = cluster.nodes.iter().all(|node| node.cache.deadline().is_none());
    assert!(idle, "a timer is left");
    assert!(cluster.clock(0) > Duration::from_secs(10));
}

#[test]
fn a_write_with_the_same_idempotency_key_is_applied_once() {
    let mut cluster = Cluster::with_home(3);
    cluster.once = Some("once".to_owned());
    let first = write(&mut cluster, 1, "k", Some("a"));
    cluster.once = None;
    write(&mut cluster, 2, "k", Some("b"));
    cluster.once = Some("once".to_owned());
    assert_eq!(write(&mut cluster, 1, "k", Some("a")), first);
    assert_eq!(found(&mut cluster, 1, "k").map(|(value, ..)| value), Some("b".to_owned()));
}

#[test]
fn a_new_home_starts_immediately_when_all_members_respond() {
    let mut cluster = Cluster::with_home(3);
    cluster.clears = true;
    write(&mut cluster, 1, "k", Some("a"));
    cluster.elect(2);
    let began = cluster.now_us;
    write(&mut cluster, 0, "k", Some("b"));
    assert!(cluster.now_us - began < 100_000, "{}", cluster.now_us - began);
    assert_eq!(
        found(&mut cluster, 1, "k"),
        Some(line("b", State::Shared, false)),
        "its line was invalidated"
    );
}

/// Member 1 has a line of `rare`, whose own lease has ended while it was reading `busy`.
fn with_shared_lease() -> Cluster {
    let mut cluster = Cluster::with_home(3);
    for key in ["busy", "rare"] {
        write(&mut cluster, 0, key, Some("a"));
        found(&mut cluster, 1, key);
    }
    keep_reading(&mut cluster, 100);
    let now = cluster.clock(1);
    assert_eq!(cluster.nodes[1].cache.hit(now, "rare"), Some("a".into()));
    cluster
}

fn keep_reading(cluster: &mut Cluster, tenths_of_seconds: u32) {
    for _ in 0..tenths_of_seconds {
        cluster.run_for(99_000);
        cluster.get(1, "busy");
        cluster.run_for(1000);
    }
}

#[test]
fn a_member_that_misses_a_recall_loses_its_shared_lease() {
    let mut cluster = with_shared_lease();
    cluster.cut.insert((0, 1));
    let id = cluster.put(2, "rare", "b");
    keep_reading(&mut cluster, 24);
    assert!(matches!(cluster.answers[&(2, id)], Outcome::Written { .. }));
    cluster.cut.clear();
    keep_reading(&mut cluster, 5);
    assert_eq!(found(&mut cluster, 1, "rare").unwrap().0, "b");
}

#[test]
fn no_shared_lease_keeps_an_evicted_value() {
    let mut cluster = with_shared_lease();
    for key in ["x", "y"] {
        write(&mut cluster, 0, key, Some(&key.repeat(300_000)));
    }
    write(&mut cluster, 0, "busy", Some("a"));
    keep_reading(&mut cluster, 24);
    assert_eq!(found(&mut cluster, 1, "rare"), None);
}

#[test]
fn an_eviction_leaves_the_lines_of_other_keys() {
    for is_read_first in [false, true] {
        let mut cluster = with_shared_lease();
        for round in 0..10 {
            let key = format!("large {round}");
            write(&mut cluster, 0, &key, Some(&"v".repeat(300_000)));
            if is_read_first {
                found(&mut cluster, 1, &key);
            }
            // The home evicts what was not read for the longest time.
            keep_reading(&mut cluster, 10);
            let now = cluster.clock(1);
            assert_eq!(cluster.nodes[1].cache.hit(now, "rare"), Some("a".into()), "round {round}");
            keep_reading(&mut cluster, 1);
        }

        assert_eq!(cluster.nodes[0].cache.evictions(), 9);
        assert_eq!(found(&mut cluster, 1, "large 8"), None);
    }
}

#[test]
fn waiting_updates_of_a_durable_key_share_entries_of_the_log() {
    let mut cluster = Cluster::with_home(3);
    // At such times, the copies of the key do not expire.
    cluster.run_for(1);
    let ids: Vec<_> = (0..41).map(|_| cluster.increment(1)).collect();
    for (sum, id) in (1..).zip(ids) {
        assert_eq!(cluster.outcome(1, id), Outcome::Updated(format!("{sum}").into()));
    }
    assert_eq!(cluster.entries, 11);
}
