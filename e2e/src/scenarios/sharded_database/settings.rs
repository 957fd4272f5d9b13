//! A ShardedDatabase with a newer PostgreSQL, parameters, extensions and a locale; and a switchover on request.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::faults::process;
use crate::sharded_database::{Client, Cluster};
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(4);
const PROMOTE: &str = "quartet.dev/promote";

pub(super) async fn run(stage: Stage) -> Result<()> {
    let version = stage.server.context("the scenario has no server")?.version;
    let spec = json!({
        "router": {"replicas": 1}, "storage": {"size": "512Mi"},
        "parameters": {"jit": false, "random_page_cost": 1.5},
        "databases": [{
            "name": "app", "locale": "de_DE.UTF-8", "extensions": ["pg_trgm", "pg_stat_statements"],
            "initSql": "CREATE TABLE data (id bigint PRIMARY KEY, value text); \
                        CREATE INDEX ON data USING gin (value gin_trgm_ops)",
        }],
        "sharding": [{"table": "data", "column": "id", "hash": {}}],
        "users": [{"name": "app", "database": "app"}],
    });
    let cluster = Cluster::create(&stage, "store", spec).await?;
    let mut client = cluster.client("store").await?;
    client.rows("INSERT INTO data VALUES (-1, 'Zebra'), (-2, 'äpfel'), (-3, 'Birne'), (-4, 'apfel')").await?;
    shows(&mut client, "SELECT value FROM data ORDER BY value", &["apfel", "äpfel", "Birne", "Zebra"])
        .await?;
    shows(&mut client, "SELECT current_setting('server_version_num')::int / 10000", &[version]).await?;
    shows(&mut client, "SHOW random_page_cost", &["1.5"]).await?;
    shows(&mut client, "SELECT count(*) > 0 FROM pg_stat_statements", &["t"]).await?;

    let (mut confirmed, mut next) = (Vec::new(), 1);
    let mut writer = cluster.client("store").await?;
    let load = async {
        loop {
            writer.write_on(&mut confirmed, &mut next, Instant::now(), DEADLINE).await?;
        }
    };
    tokio::select! {
        failed = load => return failed,
        changed = Box::pin(changes(&stage, &cluster, &mut client)) => changed?,
    }
    let rows = cluster.client("store").await?.rows("SELECT id FROM data").await?;
    let lost: Vec<_> = confirmed.iter().filter(|id| !rows.contains(&id.to_string())).collect();
    ensure!(lost.is_empty(), "confirmed rows are lost: {lost:?}");
    println!("    all {} confirmed rows exist", confirmed.len());
    Ok(())
}

async fn changes(stage: &Stage, cluster: &Cluster, client: &mut Client) -> Result<()> {
    // Twice, so that each pod's annotation is used and removed.
    for _ in 0..2 {
        switch_over(stage, cluster).await?;
    }
    for connections in ["400", "200"] {
        cluster.change(json!({"parameters": {"max_connections": connections}})).await?;
        for service in ["store-shard-0", "store-shard-1"] {
            shows(&mut cluster.client(service).await?, "SHOW max_connections", &[connections]).await?;
        }
        cluster.ready(DEADLINE).await.with_context(|| format!("with {connections} connections"))?;
    }
    cluster.change(json!({"parameters": {"fsync": false}})).await?;
    cluster.condition("Accepted", "False", "SpecInvalid", DEADLINE).await?;
    cluster.change(json!({"parameters": {"fsync": null, "work_mem": "much"}})).await?;
    cluster.condition("Ready", "False", "SchemaRefused", DEADLINE).await?;
    cluster.tells(Told::Ready, &["spec.parameters.work_mem"]).await?;
    cluster.change(json!({"parameters": {"work_mem": "5MB"}})).await?;
    shows(client, "SHOW work_mem", &["5MB"]).await?;
    cluster.ready(DEADLINE).await?;
    let primary = cluster.primary(1).await?;
    process::kill(&primary).await?;
    shows(client, "SELECT count(*) FROM data WHERE id < 0", &["4"]).await?;
    cluster.ready(DEADLINE).await.context("after a primary was killed")?;
    cluster.tells_of_kill(&primary.pod).await
}

async fn switch_over(stage: &Stage, cluster: &Cluster) -> Result<()> {
    let primary = async || anyhow::Ok(cluster.status().await?.shards.remove(0).primary);
    let is_first = primary().await?.as_deref() == Some("store-shard-0-0");
    let (pods, chosen) = (stage.api::<Pod>(), if is_first { "store-shard-0-1" } else { "store-shard-0-0" });
    let request = Patch::Merge(json!({"metadata": {"annotations": {PROMOTE: "true"}}}));
    let (before, began) = (pods.patch(chosen, &PatchParams::default(), &request).await?, Instant::now());
    until("the switchover to be complete", DEADLINE, async || {
        let pod = pods.get(chosen).await?;
        ensure!(primary().await?.as_deref() == Some(chosen), "{chosen} is not the primary");
        ensure!(pod.uid() == before.uid() && !pod.annotations().contains_key(PROMOTE), "{:?}", pod.metadata);
        Ok(())
    })
    .await?;
    println!("    switchover: {:.1?}", began.elapsed());
    cluster.ready(DEADLINE).await.context("after a switchover")?;
    cluster.tells(Told::Event("Switchover"), &[&format!("{chosen} replaced")]).await
}

async fn shows(client: &mut Client, query: &str, wanted: &[&str]) -> Result<()> {
    until(query, DEADLINE, async || {
        let rows = client.rows(query).await?;
        ensure!(rows == wanted, "{rows:?}");
        Ok(())
    })
    .await
}
