//! A switchover of a shard waits for the replay of its replica.

use jiff::SignedDuration;
use quartet_client::database::Lsn;
use serde_json::json;

use super::{
    namespace::{CORE, Namespace, address},
    serving::INSTANCE,
};
use crate::{names, sharded_database::switchover::PROMOTE};

const PRIMARY: &str = "demo-shard-0-0";
const REPLICA: &str = "demo-shard-0-1";

#[derive(Clone, Copy, Debug)]
enum Cause {
    Update,
    Annotation,
}

async fn switching(cause: Cause, apply_delay: &str) -> Namespace {
    let namespace = Namespace::serving_sharded(&json!({"replication": {"applyDelay": apply_delay}})).await;
    namespace.answer("/v1/drain", &json!({}));
    report(&namespace, 1000, 1000);
    namespace.change(&json!({"spec": {"replicasPerShard": 1}}));
    namespace.round().await;
    namespace.run_pods();
    namespace.settle().await;

    let (pod, metadata) = match cause {
        Cause::Update => (PRIMARY, json!({"labels": {(names::REVISION): "old"}})),
        Cause::Annotation => (REPLICA, json!({"annotations": {(PROMOTE): "true"}})),
    };
    namespace
        .api
        .edit(&format!("{CORE}/pods/{pod}"), |pod| json_patch::merge(&mut pod["metadata"], &metadata));
    namespace
}

fn report(namespace: &Namespace, written_mib: u64, lag_mib: u64) {
    namespace.answer(INSTANCE, &json!({"received": Lsn(written_mib << 20)}));
    let replica = json!({"ordinal": 1, "state": "Standby", "replayed": Lsn((written_mib - lag_mib) << 20)});
    namespace.differences.lock().unwrap().insert((address(REPLICA), INSTANCE.to_owned()), replica);
}

/// Whether the primary is deleted or drained so many seconds later.
async fn begins(namespace: &mut Namespace, seconds: i64, written_mib: u64, lag_mib: u64) -> bool {
    namespace.ctx.fixed_time = Some(namespace.now() + SignedDuration::from_secs(seconds));
    report(namespace, written_mib, lag_mib);
    let pods = namespace.pod_uids();
    namespace.round().await;

    let begins = namespace.pod_uids() != pods || namespace.asked.lock().unwrap().contains("/v1/drain");
    let ready = namespace.condition("Ready");
    assert_ne!(begins, ready.contains(&format!("Waiting for {REPLICA} to replay")), "{ready}");
    begins
}

#[tokio::test]
async fn a_switchover_waits_while_the_lag_shrinks_until_it_is_small() {
    for cause in [Cause::Update, Cause::Annotation] {
        let mut namespace = switching(cause, "0s").await;
        for lag in (100..=1000).rev().step_by(100) {
            assert!(!begins(&mut namespace, 50, 1000, lag).await, "{cause:?} at {lag}");
            let resource = namespace.api.get(&namespace.path).unwrap();
            assert_eq!(resource["status"]["shards"][0]["instances"][1]["replayLagBytes"], lag << 20);
        }
        assert!(begins(&mut namespace, 1, 1000, 10).await, "{cause:?}");
    }
}

#[tokio::test]
async fn a_switchover_waits_a_minute_for_a_lag_that_does_not_shrink() {
    for cause in [Cause::Update, Cause::Annotation] {
        let mut namespace = switching(cause, "0s").await;
        assert!(!begins(&mut namespace, 0, 1000, 500).await);
        namespace.settle().await;
        assert!(!begins(&mut namespace, 59, 1100, 600).await);
        assert!(begins(&mut namespace, 1, 1100, 600).await, "{cause:?}");
    }
}

#[tokio::test]
async fn a_switchover_allows_for_the_delay() {
    let mut namespace = switching(Cause::Update, "100s").await;
    assert!(!begins(&mut namespace, 0, 1000, 500).await);
    assert!(begins(&mut namespace, 2, 1010, 500).await);
}

#[tokio::test]
async fn an_instance_has_ten_minutes_to_stop_unless_a_probe_has_failed() {
    let namespace = Namespace::serving_sharded(&json!({})).await;
    let pod = namespace.api.get(&format!("{CORE}/pods/{PRIMARY}")).unwrap();
    let container = &pod["spec"]["containers"][0];
    for (part, seconds) in
        [(&pod["spec"], 600), (&container["startupProbe"], 60), (&container["livenessProbe"], 60)]
    {
        assert_eq!(part["terminationGracePeriodSeconds"], seconds);
    }
}
