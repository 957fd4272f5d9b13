//! A transaction of member 2 locks a key whose home is member 0.

use super::cluster::{Cluster, SUM, TIMEOUT};
use super::states::found;
use crate::{Failure, Outcome};

fn locked() -> Cluster {
    let mut cluster = Cluster::with_home(3);
    found(&mut cluster, 1, SUM);
    let now = cluster.clock(2);
    let response = cluster.nodes[2].cache.lock(now, 0, SUM, "t", TIMEOUT);
    let id = cluster.answer_id(2, response);
    assert!(matches!(cluster.outcome(2, id), Outcome::Updated(answer) if !answer.is_empty()));
    cluster
}

fn increment_locked(cluster: &mut Cluster) -> Outcome {
    let now = cluster.clock(2);
    let response = cluster.nodes[2].cache.update_locked(now, 0, SUM, "t", "".into(), TIMEOUT);
    let id = cluster.answer_id(2, response);
    cluster.outcome(2, id)
}

#[test]
fn others_wait_for_a_renewed_lock_also_through_a_handover() {
    for successor in [None, Some(0), Some(1), Some(2)] {
        let mut cluster = locked();
        let (read, write) = (cluster.get(1, SUM), cluster.increment(0));
        if let Some(member) = successor {
            cluster.elect(member);
        }
        for _ in 0..7 {
            cluster.renew_locks(2, "t");
            cluster.run_for(1_000_000);
        }
        for sum in ["1", "2"] {
            assert_eq!(increment_locked(&mut cluster), Outcome::Updated(sum.into()));
        }
        assert!(!cluster.answers.contains_key(&(1, read)));
        cluster.unlock(2, "t");
        assert_eq!(cluster.outcome(0, write), Outcome::Updated("3".into()));
        assert!(matches!(cluster.outcome(1, read), Outcome::Found(_)));
    }
}

#[test]
fn a_transaction_that_has_lost_its_lock_changes_nothing() {
    for crashes in [false, true] {
        let mut cluster = locked();
        if crashes {
            cluster.restart(0);
            cluster.elect(1);
        }
        let write = cluster.increment(1);
        assert_eq!(cluster.outcome(1, write), Outcome::Updated("1".into()));
        assert_eq!(increment_locked(&mut cluster), Outcome::Failed(Failure::Unavailable));
    }
}
