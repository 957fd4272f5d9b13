//! Requests that wait for a long transaction of member 2. The home is member 0.

use super::cluster::{Cluster, TIMEOUT};
use super::states::found;
use crate::{Failure, Found, LOCK_TIMEOUT, Outcome};

/// The transaction `holder` has locked `a` and `b`.
fn locked() -> Cluster {
    let mut cluster = Cluster::with_home(3);
    let holder = cluster.transact(2, "holder", &["a", "b"], None, false);
    assert!(matches!(cluster.outcome(2, holder), Outcome::Updated(_)));
    cluster
}

fn renew_for(cluster: &mut Cluster, seconds: u64, transactions: &[(u16, &str)]) {
    for _ in 0..2 * seconds {
        cluster.run_for(500_000);
        for (at, id) in transactions {
            cluster.renew_locks(*at, id);
        }
    }
}

fn write_and_unlock(cluster: &mut Cluster) {
    let update = cluster.transact(2, "holder", &["a", "b"], Some(1), true);
    assert!(matches!(cluster.outcome(2, update), Outcome::Updated(_)));
    cluster.unlock(2, "holder");
}

#[test]
fn reads_writes_and_transactions_wait_as_long_as_the_holder_renews_its_locks() {
    for (at, successor) in [(0, None), (1, None), (1, Some(1)), (0, Some(2))] {
        let mut cluster = locked();
        let read = cluster.get(at, "a");
        let write = cluster.put(at, "b", "2");
        let update = cluster.transact(at, "update", &["b", "c"], Some(3), false);
        cluster.run_for(1000);
        // It shares no key with the holder.
        let lock = cluster.transact(at, "lock", &["c", "d"], None, false);

        renew_for(&mut cluster, 30, &[(2, "holder"), (at, "lock")]);
        if let Some(member) = successor {
            cluster.elect(member);
        }
        renew_for(&mut cluster, 30, &[(2, "holder"), (at, "lock")]);
        assert!([read, write, update].iter().all(|id| !cluster.answers.contains_key(&(at, *id))));

        write_and_unlock(&mut cluster);
        assert!(matches!(cluster.outcome(at, lock), Outcome::Updated(_)));
        cluster.unlock(at, "lock");
        assert!(matches!(cluster.outcome(at, read), Outcome::Found(Found { value, .. }) if value == "1"));
        assert!(matches!(cluster.outcome(at, write), Outcome::Written { .. }));
        assert!(matches!(cluster.outcome(at, update), Outcome::Updated(_)));
    }
}

#[test]
fn waiting_transactions_keep_their_order() {
    let mut cluster = locked();
    let mut updates = Vec::new();
    for value in 2..6 {
        updates.push(cluster.transact(1, &value.to_string(), &["a"], Some(value), false));
        renew_for(&mut cluster, 5, &[(2, "holder")]);
    }

    write_and_unlock(&mut cluster);
    for (before, update) in (1..).zip(updates) {
        let Outcome::Updated(answer) = cluster.outcome(1, update) else { panic!("update after {before}") };
        assert!(answer.ends_with(format!(" {before}").as_bytes()), "{answer:?}");
    }
}

#[test]
fn a_waiter_is_answered_soon_after_the_holder_or_the_home_has_stopped() {
    for (stopped, expected, limit) in
        [(2, Outcome::Missing, LOCK_TIMEOUT), (0, Outcome::Failed(Failure::Unavailable), TIMEOUT)]
    {
        let mut cluster = locked();
        let read = cluster.get(1, "a");
        renew_for(&mut cluster, 20, &[(2, "holder")]);
        cluster.run_for(1000);

        let stopped_us = cluster.now_us;
        cluster.suspend(stopped, 60_000_000);
        assert_eq!(cluster.outcome(1, read), expected);
        assert!(u128::from(cluster.now_us - stopped_us) < limit.as_micros() + 10_000);
    }
}

/// A member of an older version does not answer the home's reports either.
#[test]
fn a_write_is_not_applied_long_after_its_member_has_given_up() {
    let mut cluster = locked();
    let write = cluster.put(1, "a", "2");
    let update = cluster.transact(1, "update", &["b"], Some(3), false);
    renew_for(&mut cluster, 10, &[(2, "holder")]);

    cluster.cut.insert((0, 1));
    renew_for(&mut cluster, 10, &[(2, "holder")]);
    for id in [write, update] {
        assert_eq!(cluster.answers.get(&(1, id)), Some(&Outcome::Failed(Failure::Unknown)));
    }

    write_and_unlock(&mut cluster);
    for key in ["a", "b"] {
        assert_eq!(found(&mut cluster, 2, key).unwrap().0, "1");
    }
}
