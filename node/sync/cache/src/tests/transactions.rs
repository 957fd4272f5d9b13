//! Transactions over several keys whose home is member 0.

use super::cluster::Cluster;
use super::states::{found, write};
use crate::{Failure, LOCK_TIMEOUT, Outcome};

fn is_locked(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Updated(_))
}

#[test]
fn the_waiting_transactions_of_a_crashed_member_end_with_its_locks() {
    let mut cluster = Cluster::with_home(3);
    let holder = cluster.transact(2, "holder", &["a", "b"], None, false);
    assert!(is_locked(&cluster.outcome(2, holder)));
    for waiter in ["first", "second", "third"] {
        cluster.transact(2, waiter, &["b", "a"], None, false);
    }
    cluster.run_for(1000);
    cluster.restart(2);

    let crashed_us = cluster.now_us;
    let write = cluster.put(1, "a", "1");
    let update = cluster.transact(1, "other", &["a", "b"], Some(2), false);
    assert!(matches!(cluster.outcome(1, write), Outcome::Written { .. }));
    assert!(matches!(cluster.outcome(1, update), Outcome::Updated(_)));
    assert!(u128::from(cluster.now_us - crashed_us) < LOCK_TIMEOUT.as_micros() + 10_000);
}

#[test]
fn locks_are_handed_over_and_a_waiting_transaction_follows() {
    for successor in [0, 1, 2] {
        let mut cluster = Cluster::with_home(3);
        let holder = cluster.transact(2, "holder", &["a", "b"], None, false);
        assert!(is_locked(&cluster.outcome(2, holder)));
        let waiter = cluster.transact(1, "waiter", &["c", "b"], Some(2), false);
        cluster.run_for(1000);
        cluster.elect(successor);

        let update = cluster.transact(2, "holder", &["b"], Some(1), true);
        assert!(matches!(cluster.outcome(2, update), Outcome::Updated(_)));
        assert!(!cluster.answers.contains_key(&(1, waiter)));

        cluster.unlock(2, "holder");
        assert!(matches!(cluster.outcome(1, waiter), Outcome::Updated(_)));
        assert_eq!(found(&mut cluster, 0, "b").unwrap().0, "2");

        let late = cluster.transact(2, "holder", &["a"], Some(3), true);
        assert_eq!(cluster.outcome(2, late), Outcome::Failed(Failure::Unavailable));
    }
}

#[test]
fn a_transaction_that_only_reads_a_key_leaves_its_lines() {
    let mut cluster = Cluster::with_home(3);
    write(&mut cluster, 1, "a", Some("1"));
    let read = cluster.read_all(2, "reader", &["a", "b"]);
    assert!(matches!(cluster.outcome(2, read), Outcome::Updated(_)));
    assert!(matches!(found(&mut cluster, 1, "a"), Some((_, _, true))));

    write(&mut cluster, 2, "a", Some("2"));
    assert_eq!(found(&mut cluster, 1, "a").unwrap().0, "2");
}
