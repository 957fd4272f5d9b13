//! The manual lists the metrics that members serve. One with labels appears only after its first use.
//! The modules check values.

mod counters;
mod exporter;
mod queues;

use quartet_test_support::metrics::differences;
use quartet_test_support::{Cluster, WAIT_TIMEOUT, loopback, until, within};
use serde_json::json;

use super::database::Store;

/// The answers of these members, as one text.
async fn scrape(cluster: &Cluster, members: &[usize]) -> String {
    let http = quartet_client::http().build().unwrap();
    let mut answers = String::new();
    for member in members {
        let answer = http.get(format!("{}/metrics", cluster.url(*member))).send().await.unwrap();
        answers += &answer.text().await.unwrap();
    }
    answers
}

/// `series`: a name with all its labels, or only a name.
fn values<'a>(metrics: &'a str, series: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = metrics.lines().filter_map(move |line| line.strip_prefix(series));
    rests.filter(|rest| rest.starts_with([' ', '{'])).filter_map(|rest| rest.rsplit(' ').next())
}

/// The series must exist.
fn sum(metrics: &str, series: &str) -> u64 {
    let counts = values(metrics, series).map(|value| value.parse::<u64>().unwrap());
    counts.reduce(|sum, count| sum + count).unwrap_or_else(|| panic!("{series} is not in\n{metrics}"))
}

async fn assert_documented(addresses: &[String], sections: &[&str]) {
    let http = quartet_client::http().build().unwrap();
    let compare = async || {
        let mut answers = String::new();
        for address in addresses {
            let answer = http.get(format!("http://{address}/metrics")).send().await.unwrap();
            answers += &answer.text().await.unwrap();
        }
        differences(sections, &answers)
    };

    // Some are collected in the background.
    let agrees = within(WAIT_TIMEOUT, async || compare().await.is_empty().then_some(())).await;
    assert!(agrees.is_some(), "{:#?}", compare().await);
}

#[tokio::test]
async fn those_of_a_sync_cluster() {
    let cluster = Cluster::start(&["sync"]).await;
    let http = quartet_client::http().build().unwrap();
    for (path, body) in [
        ("lock/acquire", json!({"resource": "a", "owner": "a", "mode": "shared"})),
        ("queue/consume", json!({"queue": "a"})),
        ("queue/publish", json!({"queue": "a", "body": "a"})),
        ("cache/put", json!({"key": "a", "value": "a"})),
    ] {
        let url = format!("{}/{path}", cluster.url(0));
        until(path, async || http.post(&url).json(&body).send().await.ok()?.error_for_status().ok()).await;
    }
    let url = format!("{}/cache/get?key=a", cluster.url(0));
    until(&url, async || http.get(&url).send().await.ok().filter(|it| !it.status().is_server_error())).await;

    assert_documented(&cluster.addresses(), &["Members with Raft", "SyncCluster"]).await;
}

#[tokio::test]
async fn those_of_a_storage_cluster() {
    let cluster = Cluster::start(&["storage"]).await;
    until("a file is stored", async || cluster.storage(0).put("a", vec![1]).await.ok()).await;
    let http = quartet_client::http().build().unwrap();
    http.get(format!("http://{}/", loopback(cluster.s3[0]))).send().await.unwrap();

    assert_documented(&cluster.addresses(), &["Members with Raft", "StorageCluster"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn those_of_a_sharded_database() {
    let mut store = Store::start().await;
    store.primary_with(2, None).await;
    store.write().await;

    let url = format!("http://{}:{}/metrics", store.routers[0].ip, store.network.http);
    let http = quartet_client::http().build().unwrap();
    let errors = async || {
        let metrics = http.get(&url).send().await.unwrap().text().await.unwrap();
        sum(&metrics, r#"router_errors_total{class="22"}"#)
    };
    assert_eq!(errors().await, 0);
    store.attempt(&store.routers[0], "SELECT 1 / 0").await.unwrap_err();
    assert_eq!(errors().await, 1);

    for (pods, sections) in
        [(&store.routers, &["Members with Raft", "Routers"][..]), (&store.instances, &["Instances"][..])]
    {
        let addresses: Vec<_> = pods.iter().map(|pod| format!("{}:{}", pod.ip, store.network.http)).collect();
        assert_documented(&addresses, sections).await;
    }
}
