//! The dashboard of a SyncCluster under a known load.

use std::process::Command;

use quartet_test_support::Cluster;
use quartet_test_support::installed::run;
use serde_json::{Value, json};

use super::{Dashboard, lose_the_quorum};

const LONG_MS: u64 = 600_000;

#[tokio::test(flavor = "multi_thread")]
async fn it_shows_the_load() {
    let role = ["sync", "--partitions=2", "--queue-max-deliveries=1", "--queue-max-bytes=1Mi"];
    let mut cluster = Cluster::start(&role).await;
    let mut dashboard = Dashboard::of_cluster("synccluster", &cluster).await;
    dashboard.shows_no_load("Requests", "HTTP and SQS").await;
    dashboard.shows_no_load("Requests", "Redis").await;

    cluster.sync(1).cache_get("earlier").await.unwrap();
    dashboard.begin_load().await;
    use_queues(&cluster).await;
    use_the_cache(&cluster).await;
    post(
        &cluster,
        "lock/acquire",
        json!({"resource": "a", "owner": "a", "mode": "shared", "ttl_ms": LONG_MS}),
    )
    .await;
    run(Command::new("redis-cli").args(["-p", &cluster.redis[1].to_string(), "-r", "5", "ping"]));

    dashboard.counts("Requests", &[("HTTP and SQS", 20), ("Redis", 5)]).await;
    dashboard.counts("HTTP and SQS requests", &[("2xx", 18), ("4xx", 2), ("5xx", 0)]).await;
    dashboard.counts("Messages", &[("published", 9), ("delivered", 3), ("delivered again", 0)]).await;
    let states = [("ready", 6.0), ("in_flight", 2.0), ("delayed", 0.0), ("dead letters", 1.0)];
    dashboard.shows("Messages in all queues", &states).await;
    dashboard.shows("Longest queues", &[("jobs", 5.0), ("mail", 1.0)]).await;
    dashboard.shows("Dead letters", &[("all queues", 1.0), ("mail", 1.0)]).await;
    dashboard.counts("Cache", &[("found", 4), ("not found", 2), ("writes", 1)]).await;
    dashboard.shows("Keys found", &[("found", 4.0 / 6.0)]).await;
    dashboard.shows("Locks", &[("held", 1.0), ("waiting requests", 0.0)]).await;
    dashboard.shows("Members that lead, per partition", &[("partition 0", 1.0), ("partition 1", 1.0)]).await;
    dashboard.shows("Faults that members report", &[("none", 0.0)]).await;
    dashboard.is_plausible(&[]).await;

    // Only one of these messages fits.
    let large = json!({"queue": "jobs", "body": "a".repeat(600_000)});
    post(&cluster, "queue/publish", large.clone()).await;
    assert_eq!(request(&cluster, "queue/publish").json(&large).send().await.unwrap().status(), 429);

    let publish = request(&cluster, "queue/publish").json(&json!({"queue": "jobs", "body": "a"}));
    lose_the_quorum(&mut cluster, &dashboard, publish, 1).await;
}

/// 12 requests. `jobs` then has 5 ready messages and 2 in flight, and `mail` has 1 ready message and a dead letter.
async fn use_queues(cluster: &Cluster) {
    for queue in ["jobs"; 7].into_iter().chain(["mail"; 2]) {
        post(cluster, "queue/publish", json!({"queue": queue, "body": "a"})).await;
    }

    let consume =
        |queue: &str, max: u32| json!({"queue": queue, "max": max, "visibility_timeout_ms": LONG_MS});
    post(cluster, "queue/consume", consume("jobs", 2)).await;
    let consumed = post(cluster, "queue/consume", consume("mail", 1)).await;

    let message = &consumed["messages"][0];
    let nack = json!({"queue": "mail", "msg_id": message["msg_id"], "receipt": message["receipt"]});
    post(cluster, "queue/nack", nack).await;
}

/// One write, and six reads, of which four find their key.
async fn use_the_cache(cluster: &Cluster) {
    post(cluster, "cache/put", json!({"key": "present", "value": "a"})).await;

    for key in ["present"; 4].into_iter().chain(["absent"; 2]) {
        let found = cluster.sync(1).cache_get(key).await.unwrap();
        assert_eq!(found.is_some(), key == "present");
    }
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = request(cluster, path).json(&body).send().await.unwrap();
    answer.error_for_status().unwrap().json().await.unwrap()
}

fn request(cluster: &Cluster, path: &str) -> reqwest::RequestBuilder {
    quartet_client::http().build().unwrap().post(format!("{}/{path}", cluster.url(0)))
}
