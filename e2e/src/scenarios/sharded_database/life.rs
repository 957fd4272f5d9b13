//! The life of a ShardedDatabase, and lost primaries, which must not lose confirmed rows.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::faults::{hosts, process};
use crate::scenarios::monitoring;
use crate::sharded_database::{Client, Cluster};
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

const RECOVERY_DEADLINE: Duration = Duration::from_mins(4);
const DELETION_DEADLINE: Duration = Duration::from_secs(90);
/// A router queues a statement for 10 s before it refuses it.
const WRITABLE: Duration = Duration::from_mins(1);

/// `sharding` is the rule for the table `data`.
fn spec(shards: u16, sharding: &Value, replicas: u16, replication: &Value) -> Value {
    json!({
        "shards": shards, "replicasPerShard": replicas, "replication": replication,
        "storage": {"size": "512Mi"},
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigint PRIMARY KEY, value text)"}],
        "sharding": [sharding],
        "reads": {"from": "replica"},
        "users": [{"name": "app", "database": "app"}],
    })
}

fn sample(delay: &str) -> Value {
    let range = json!([{"shard": 0, "from": 1, "to": 6}, {"shard": 1, "from": 6}]);
    spec(2, &json!({"table": "data", "column": "id", "range": range}), 1, &json!({"applyDelay": delay}))
}

/// Like the sample: rows are written through the router and read from replicas after the delay. Then a primary's pod is
/// killed, replicas are added and removed, a table is listed late, and the resource is deleted and recreated.
pub(super) async fn whole_life(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "store", sample("2s")).await?;
    let mut client = cluster.client("store").await?;
    let rows: Vec<String> = (1..=10).map(|id| format!("({id}, 'v{id}')")).collect();
    client.rows(&format!("INSERT INTO data VALUES {}", rows.join(", "))).await?;
    for (service, ids) in [("store-shard-0", "1,2,3,4,5"), ("store-shard-1", "6,7,8,9,10")] {
        let all_ids = "SELECT string_agg(id::text, ',' ORDER BY id) FROM data";
        let found = cluster.client(service).await?.rows(all_ids).await?;
        ensure!(found == [ids], "{service} has {found:?}");
    }
    all_rows(&mut client, 10).await?;
    // The metric of errors exists after the first one.
    ensure!(client.rows("SELECT 1 / 0").await.is_err(), "a division by zero succeeded");
    monitoring::exported(&stage, "shardeddatabase").await?;

    let before = cluster.primary(0).await?;
    let killed = Instant::now();
    process::kill(&before).await?;
    // Shard 0 has the rows 1 to 5.
    let took = until("a write to the shard whose primary was killed", WRITABLE, async || {
        client.rows("UPDATE data SET value = 'changed' WHERE id = 1").await?;
        Ok(killed.elapsed())
    })
    .await?;
    println!("    primary's pod killed: the next write was confirmed after {took:.1?}");
    cluster.ready(RECOVERY_DEADLINE).await.context("after a primary was killed")?;

    cluster.change(json!({"replicasPerShard": 2})).await?;
    cluster.ready(RECOVERY_DEADLINE).await.context("with two replicas")?;
    cluster.change(json!({"replicasPerShard": 1})).await?;
    cluster.ready(RECOVERY_DEADLINE).await.context("with one replica")?;
    all_rows(&mut client, 10).await?;

    late_rule(&cluster, &mut client).await?;

    cluster.delete(DELETION_DEADLINE).await?;
    let again = Cluster::create_within(&stage, "store", sample("0s"), RECOVERY_DEADLINE).await;
    let cluster = again.context("recreated on its volumes")?;
    all_rows(&mut cluster.client("store").await?, 10).await.context("after the resource was recreated")
}

/// A table that has rows when it is listed is refused in the status, until it is empty.
async fn late_rule(cluster: &Cluster, client: &mut Client) -> Result<()> {
    client.rows("CREATE TABLE late (id int); INSERT INTO late SELECT generate_series(1, 20)").await?;
    let rules = [sample("0s")["sharding"][0].take(), json!({"table": "late", "column": "id", "hash": {}})];
    cluster.change(json!({"sharding": rules})).await?;
    cluster.condition("Ready", "False", "SchemaRefused", RECOVERY_DEADLINE).await?;
    for id in 1..=20 {
        let deleted = client.rows(&format!("DELETE FROM late WHERE id = {id} RETURNING id")).await?;
        ensure!(deleted.len() == 1, "row {id} was not found by its key");
    }
    cluster.ready(RECOVERY_DEADLINE).await.context("after the table was emptied").map(drop)
}

/// Waits, because replicas apply writes after the delay.
async fn all_rows(client: &mut Client, count: usize) -> Result<()> {
    until("all rows to be read from the replicas", WRITABLE, async || {
        let rows = client.rows("SELECT id FROM data ORDER BY id").await?;
        let wanted: Vec<String> = (1..=count).map(|id| id.to_string()).collect();
        ensure!(rows == wanted, "{rows:?}");
        Ok(())
    })
    .await
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    Server,
    Pod,
    Host,
}

pub(super) async fn primary_killed(stage: Stage) -> Result<()> {
    lose_primaries(stage, &[Loss::Pod]).await
}

pub(super) async fn primaries_lost(stage: Stage) -> Result<()> {
    lose_primaries(stage, &[Loss::Server, Loss::Pod, Loss::Host]).await
}

/// Kills one primary after the other while a client writes. All confirmed rows must exist at the end.
async fn lose_primaries(stage: Stage, losses: &[Loss]) -> Result<()> {
    let hash = json!({"table": "data", "column": "id", "hash": {}});
    let cluster = Cluster::create(&stage, "store", spec(1, &hash, 2, &json!({}))).await?;
    let mut client = cluster.client("store").await?;
    let (mut confirmed, mut next) = (Vec::new(), 1);
    client.write_on(&mut confirmed, &mut next, Instant::now(), WRITABLE).await?;
    for loss in losses {
        let primary = cluster.primary(0).await?;
        let began = Instant::now();
        let lost_host = match loss {
            Loss::Server => {
                process::kill_named(&primary, "postgres").await?;
                None
            }
            Loss::Pod => {
                process::kill(&primary).await?;
                None
            }
            Loss::Host => Some(hosts::power_off(&primary.host).await?),
        };
        let failed = Instant::now();
        let took = client.write_on(&mut confirmed, &mut next, failed, WRITABLE).await?;
        println!("    {loss:?} lost: the next write was confirmed after {took:.1?}");
        for _ in 0..50 {
            client.write_on(&mut confirmed, &mut next, began, WRITABLE).await?;
        }
        if let Some(fault) = lost_host {
            cluster.tells(Told::Ready, &[&primary.pod, &primary.host]).await?;
            fault.heal().await?;
        }
        cluster.ready(RECOVERY_DEADLINE).await.with_context(|| format!("{loss:?} lost"))?;
        if !matches!(loss, Loss::Host) {
            cluster.tells(Told::Event("ServerCrashed"), &[&primary.pod]).await?;
        }
        // The same pod may have become the primary again.
        let successor = cluster.primary(0).await?.pod;
        if successor != primary.pod {
            let change = format!("{successor} replaced {}", primary.pod);
            // The earlier crashes of this pod are not the cause.
            let blamed = if matches!(loss, Loss::Host) { &primary.host } else { &primary.pod };
            cluster.tells(Told::Event("Failover"), &[&change, blamed]).await?;
        }
    }
    // Retry, because the Service may still use the router on the restarted host before that is ready.
    let rows = until("the shard's rows to be read", WRITABLE, async || {
        cluster.client("store-shard-0").await?.rows("SELECT id FROM data").await
    })
    .await?;
    let lost: Vec<_> = confirmed.iter().filter(|id| !rows.contains(&id.to_string())).collect();
    ensure!(lost.is_empty(), "{} of {} confirmed rows are lost: {lost:?}", lost.len(), confirmed.len());
    println!("    all {} confirmed rows exist", confirmed.len());
    Ok(())
}
