use std::future::pending;
use std::sync::Mutex;

use futures::FutureExt;
use futures::future::join_all;

use super::*;

const BUDGET: usize = 8 << 20;

#[tokio::test(start_paused = true)]
async fn shares_that_grow_in_steps_all_finish_and_only_one_exceeds_the_budget() {
    for seed in 0..50 {
        let (transit, held) = (&Transit::new(BUDGET as u64), &Mutex::new([0; 40]));
        join_all((0..40).map(|at| async move {
            let (mut random, mut share) = (fastrand::Rng::with_seed(seed * 100 + at as u64), transit.share());
            for _ in 0..8 {
                let most = (2 * BUDGET) >> random.u32(..8);
                share.hold(random.usize(..most)).await.unwrap();
                held.lock().unwrap()[at] = share.bytes().saturating_sub(FREE_BYTES);
                let all = *held.lock().unwrap();
                assert!(all.iter().sum::<usize>() - all.iter().max().unwrap() <= BUDGET, "seed {seed}");
                assert!(transit.share().try_hold(FREE_BYTES));
                sleep(Duration::from_millis(random.u64(..20))).await;
            }
            held.lock().unwrap()[at] = 0;
        }))
        .await;
        assert_eq!(transit.pools.iter().map(|pool| pool.available_permits()).sum::<usize>(), BUDGET);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_slow_client_gives_way_and_only_when_others_wait() {
    let transit = Transit::new(BUDGET as u64);
    let (mut first, mut second) = (transit.share(), transit.share());
    first.hold(2 * BUDGET).await.unwrap();
    assert!(first.with_client(sleep(10 * LAG_MAX)).await.is_some());
    let mut waits = std::pin::pin!(second.hold(2 * BUDGET));
    assert!((&mut waits).now_or_never().is_none());
    assert!(transit.share().try_hold(MEDIUM_BYTES), "a medium share passes");
    for _ in 0..10 {
        first.moved(2 * BYTES_PER_SECOND as usize);
        assert!(first.with_client(sleep(Duration::from_secs(1))).await.is_some());
    }
    assert!(first.with_client(pending::<()>()).await.is_none());
    drop(first);
    waits.await.unwrap();
}
