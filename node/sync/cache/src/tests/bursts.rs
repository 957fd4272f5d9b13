//! The locks of bursts in one partition, whose home is member 0.

use std::time::Duration;

use bytes::Bytes;

use super::cluster::{Cluster, PARTITION, SUM, TIMEOUT};
use super::states::{found, write};
use crate::Outcome;
use crate::message::{BurstStep, Transaction};

impl Cluster {
    pub(super) fn lock_burst(&mut self, at: u16, id: &str, keys: &[&str]) -> u64 {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        let burst = Transaction { keys, burst: BurstStep::Lock.into(), ..Transaction::default() };
        let now = self.clock(at);
        let cache = &mut self.nodes[usize::from(at)].cache;
        let response = cache.transact(now, PARTITION, id, &burst, Duration::from_millis(100));
        self.answer_id(at, response)
    }

    pub(super) fn cancel_burst(&mut self, at: u16, id: &str) {
        let now = self.clock(at);
        self.nodes[usize::from(at)].cache.cancel_burst(now, PARTITION, id);
        self.run_effects(at);
    }

    fn gets_locks(&mut self, id: &str, keys: &[&str]) -> bool {
        let request = self.lock_burst(2, id, keys);
        is_granted(&self.outcome(2, request))
    }
}

pub(super) fn is_granted(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Updated(answer) if !answer.is_empty())
}

fn value(cluster: &mut Cluster, key: &str) -> Option<String> {
    found(cluster, 1, key).map(|(value, ..)| value)
}

/// Member 2 has locked `a`, of which member 1 had a line.
fn with_burst() -> Cluster {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "a", Some("old"));
    assert!(cluster.gets_locks("burst", &["a", "b"]));
    cluster
}

#[test]
fn a_value_is_dropped_only_if_the_locks_end_while_its_write_may_be_missing() {
    type Ending = fn(&mut Cluster);
    let cancel: Ending = |cluster| cluster.cancel_burst(2, "burst");
    let unlock: Ending = |cluster| cluster.unlock(2, "burst");
    let crash: Ending = |cluster| cluster.restart(2);

    for (is_written, end, expected) in [
        (false, cancel, Some("old")),
        (false, unlock, None),
        (false, crash, None),
        (true, unlock, Some("7")),
        (true, crash, Some("7")),
    ] {
        for (home_before, home_after) in [(None, None), (Some(1), None), (None, Some(1)), (Some(1), Some(0))]
        {
            let mut cluster = with_burst();
            let hand_over = |cluster: &mut Cluster, home: Option<u16>| {
                if let Some(home) = home {
                    cluster.elect(home);
                    cluster.run_for(2_500_000);
                }
            };

            hand_over(&mut cluster, home_before);
            if is_written {
                let request = cluster.transact(2, "burst", &["a", "b"], Some(7), true);
                assert!(matches!(cluster.outcome(2, request), Outcome::Updated(_)));
            }
            hand_over(&mut cluster, home_after);
            end(&mut cluster);

            assert_eq!(value(&mut cluster, "a").as_deref(), expected, "{home_before:?} {home_after:?}");
        }
    }
}

#[test]
fn a_value_is_dropped_if_its_lock_is_too_much_for_a_handover() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "z", Some("old"));
    let long_keys: Vec<_> = (0..2000).map(|at| format!("{at:0600}")).collect();
    let keys: Vec<_> = long_keys.iter().map(String::as_str).chain(["z"]).collect();
    assert!(cluster.gets_locks("burst", &keys));

    cluster.elect(1);
    assert_eq!(value(&mut cluster, "z"), None);
}

#[test]
fn a_burst_gets_no_key_that_is_claimed_or_durable() {
    let mut cluster = with_burst();
    write(&mut cluster, 1, "c", Some("old"));
    let began_us = cluster.now_us;

    assert!(!cluster.gets_locks("second", &["c", "b"]));
    assert!(!cluster.gets_locks("third", &["c", SUM]));
    assert_eq!(value(&mut cluster, "c").as_deref(), Some("old"));
    assert!(cluster.gets_locks("fourth", &["c"]));
    assert!(cluster.now_us - began_us < 50_000, "nobody has waited for a lock");
}

#[test]
fn a_burst_that_waits_in_vain_for_a_recall_drops_nothing() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "a", Some("old"));
    write(&mut cluster, 0, "b", Some("old"));
    cluster.cut.insert((0, 1));
    assert!(!cluster.gets_locks("burst", &["a", "b"]));
    cluster.cancel_burst(2, "burst");
    cluster.run_for(10_000_000);

    cluster.cut.clear();
    assert_eq!(["a", "b"].map(|key| value(&mut cluster, key).unwrap()), ["old", "old"]);
}

#[test]
fn a_listing_waits_for_the_writes_and_no_later_burst_passes_it() {
    let mut cluster = with_burst();
    let now = cluster.clock(1);
    let response = cluster.nodes[1].cache.update(now, PARTITION, "", Bytes::new(), TIMEOUT);
    let listing = cluster.answer_id(1, response);
    cluster.run_for(1_000_000);
    assert!(!cluster.answers.contains_key(&(1, listing)));
    assert!(!cluster.gets_locks("later", &["c"]));

    cluster.transact(2, "burst", &["a", "b"], Some(7), true);
    cluster.run_for(10_000);
    assert!(matches!(cluster.answers[&(1, listing)], Outcome::Updated(_)));
}
