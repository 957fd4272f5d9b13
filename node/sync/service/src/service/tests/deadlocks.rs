//! Deadlocks across partitions end quickly, by cancelling one wait.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::{Bench, acquire, acquire_waiting, in_another_partition};

/// Holds for every time at which the cycle closes between two checks, and with the latency of leaders on another
/// continent.
#[tokio::test(start_paused = true)]
async fn a_deadlock_ends_within_two_seconds() {
    let bench = Bench::new();
    bench.member.answer_after(Duration::from_millis(150));
    bench.work();
    let (one, other) = ("r".to_owned(), in_another_partition(&["r"]));
    for since_the_first_wait in (0..1500).step_by(125).map(Duration::from_millis) {
        for (lock, owner) in [(&one, "a"), (&other, "b")] {
            assert_eq!(bench.post("/lock/acquire", acquire(lock, owner)).await.0, 200);
        }
        let first = bench.poll("/lock/acquire", acquire_waiting(&other, "a")).await;
        tokio::time::sleep(since_the_first_wait).await;
        let closed = Instant::now();
        let (status, body) = bench.post("/lock/acquire", acquire_waiting(&one, "b")).await;
        assert_eq!((status, &body["error"]["code"]), (409, &json!("deadlock")));
        assert!(
            closed.elapsed() < Duration::from_secs(2),
            "{since_the_first_wait:?}: {:?}",
            closed.elapsed()
        );
        bench.ask("DELETE", "/lock/owner/b", "").await;
        assert_eq!(first.await.unwrap().0, 200);
        bench.ask("DELETE", "/lock/owner/a", "").await;
    }
}

/// Each owner holds a lock and waits for the lock of the next.
#[tokio::test]
async fn the_youngest_wait_is_cancelled_and_the_others_continue() {
    let bench = Bench::new();
    bench.work();
    let locks = ["r".to_owned(), in_another_partition(&["r"]), "s".to_owned()];
    let owners = ["a", "b", "c"];
    for (lock, owner) in locks.iter().zip(owners) {
        assert_eq!(bench.post("/lock/acquire", acquire(lock, owner)).await.0, 200);
    }
    let mut waiting = Vec::new();
    for (at, owner) in owners.into_iter().enumerate() {
        let next = &locks[(at + 1) % locks.len()];
        waiting.push(bench.poll("/lock/acquire", acquire_waiting(next, owner)).await);
    }
    let (status, body) = waiting.pop().unwrap().await.unwrap();
    assert_eq!((status, &body["error"]["code"]), (409, &json!("deadlock")));
    assert_eq!(body["cycle"], json!(["c", "a", "b"]));
    assert_eq!(bench.member.waiting(), 2);
    bench.ask("DELETE", "/lock/owner/c", "").await;
    assert_eq!(waiting.pop().unwrap().await.unwrap().0, 200);
}
