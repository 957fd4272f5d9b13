//! The routers lose their volumes, and rebuild the topology from the instances.

use quartet_topology::message::ShardOverview;
use serde_json::json;

use super::cluster::{Cluster, Layout};
use super::elections::{insert, switch_over};
use super::nothing_is_lost;

/// Restarts the router with another volume, which is empty at its first use. `from` names the one that it has now.
fn change_volume(cluster: &mut Cluster, from: &str, to: &str) {
    cluster.routers[0].process.kill();
    let path = |name| cluster.folder.path().join(name);
    std::fs::create_dir_all(path(to)).unwrap();
    std::fs::rename(path("router-0"), path(from)).unwrap();
    std::fs::rename(path(to), path("router-0")).unwrap();
    cluster.routers[0].process.start();
}

async fn waits(cluster: &Cluster, why: &str) {
    let says = |shard: &ShardOverview| {
        assert_eq!(shard.primary, None);
        shard.reason.contains(why).then_some(())
    };
    cluster.until(0, why, says).await;
}

async fn primary_after(cluster: &Cluster, term: u64) -> usize {
    cluster.until(0, "no higher term", |shard| shard.primary.filter(|_| shard.term > term)).await as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn running_instances_continue_with_an_empty_router_and_when_its_old_volume_returns() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let (writer, first, term) = (cluster.writer().await, cluster.primary(0).await, cluster.term(0).await);
    change_volume(&mut cluster, "old", "new");
    assert_eq!(primary_after(&cluster, term).await, first);
    cluster.streaming().await;
    let (second, term) = (switch_over(&cluster).await, cluster.term(0).await);
    writer.goes_on().await;
    change_volume(&mut cluster, "new", "old");
    assert_eq!(primary_after(&cluster, term).await, second);
    writer.goes_on().await;
    nothing_is_lost(&writer.stop().await, &cluster.rows(0, second).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_primary_does_not_win_while_the_last_one_is_away_or_empty() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let (old, term) = (cluster.primary(0).await, cluster.term(0).await);
    cluster.shards[0][old].kill();
    let (last, term) = (primary_after(&cluster, term).await, cluster.term(0).await);
    let confirmed = insert(&cluster.session().await, 0..20).await;
    cluster.shards[0][last].kill();
    change_volume(&mut cluster, "old", "new");
    cluster.shards[0][old].start();
    waits(&cluster, &format!("waiting for instance {last},")).await;

    let (data, detached) = (cluster.shards[0][last].data(), cluster.folder.path().join("detached"));
    std::fs::rename(&data, &detached).unwrap();
    cluster.shards[0][last].start();
    waits(&cluster, &format!("the volume of instance {last} is empty")).await;
    let http = quartet_client::http().build().unwrap();
    let accept = http.post(format!("http://{}/topology/accept-loss", cluster.routers[0].http));
    let answer = accept.bearer_auth("token").json(&json!({"shard": 0, "ordinal": last})).send().await;
    assert_eq!(answer.unwrap().status(), 409);

    cluster.wipe(0, last).await;
    std::fs::rename(&detached, &data).unwrap();
    cluster.shards[0][last].start();
    assert_eq!(primary_after(&cluster, term).await, last);
    nothing_is_lost(&confirmed, &cluster.rows(0, old).await);
}
