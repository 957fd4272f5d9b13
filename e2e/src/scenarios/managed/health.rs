//! Faults in which every process keeps running, with the remedies of the manual, and slow work that is no fault.
//!
//! A client writes throughout, so the [witness](crate::witness) compares the status with it too.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::try_join;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::clients::{Client, Files, GaleraRows, ShardedRows};
use super::writes::Writes;
use crate::galera_cluster;
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::subject::{Kind, Subject, is};
use crate::wait::{throughout, until};

const NAME: &str = "app";
const DEADLINE: Duration = Duration::from_mins(6);
const REPORTED_WITHIN: Duration = Duration::from_mins(1);
const CLEARED_WITHIN: Duration = Duration::from_mins(2);
/// Longer than a member may make no progress before it reports that, and than the operator then needs.
const SLOW_WORK: Duration = Duration::from_secs(150);

pub(super) async fn read_only_volumes(stage: Stage) -> Result<()> {
    under_writes::<Files>(&stage, Files::spec(), async |cluster| {
        let mut faults = Vec::new();
        for member in [1, 2] {
            faults.push(cluster.volume(member).await?.make_read_only().await?);
        }
        reports(cluster, "VolumeFailing", &["app-1", "app-2", "Permission denied"]).await?;
        cluster.condition("Available", "False", "VolumeFailing", REPORTED_WITHIN).await?;

        for fault in faults {
            fault.heal().await?;
        }
        clears(cluster).await
    })
    .await
}

pub(super) async fn damaged_page(stage: Stage) -> Result<()> {
    // VACUUM FULL writes the new file directly, so the next query reads it from the disk.
    const TABLE: [&str; 3] = [
        "CREATE TABLE pages (id int)",
        "INSERT INTO pages SELECT generate_series(1, 10)",
        "VACUUM FULL pages",
    ];
    const READ: &str = "SELECT count(*) FROM pages";
    let kubectl = Kubectl::for_stage(&Paths::find()?, &stage).await?;

    under_writes::<ShardedRows>(&stage, ShardedRows::spec(), async |cluster| {
        let mut client = cluster.client(NAME).await?;
        for statement in TABLE {
            client.rows(statement).await?;
        }
        let file = cluster.client("app-shard-0").await?.rows("SELECT pg_relation_filepath('pages')").await?;
        let primary = cluster.primary(0).await?.pod;
        let replica = format!("app-shard-0-{}", u8::from(primary.ends_with("-0")));

        cluster.volume_of(&primary).await?.overwrite_bytes(&file.concat()).await?;
        let error = client.rows(READ).await.err().context("the damaged page was read")?;
        ensure!(format!("{error:#}").contains("invalid page"), "{error:#}");
        reports(cluster, "DataDamaged", &[&primary, "database app", &format!("promote {replica}")]).await?;

        kubectl.shell(&format!("kubectl quartet promote {replica} --yes")).await?;
        let rows = until("the table to be read", DEADLINE, async || client.rows(READ).await).await?;
        ensure!(rows == ["10"], "the new primary has {rows:?} rows");

        kubectl.shell(&format!("kubectl quartet replace-volume {primary} --yes")).await?;
        clears(cluster).await
    })
    .await
}

pub(super) async fn galera_sessions(stage: Stage) -> Result<()> {
    under_writes::<GaleraRows>(&stage, GaleraRows::spec(), async |cluster| {
        Box::pin(forgotten_lock(cluster)).await?;
        Box::pin(leaked_connections(cluster)).await
    })
    .await
}

async fn forgotten_lock(cluster: &galera_cluster::Cluster) -> Result<()> {
    let mut holder = cluster.direct_account(1).await?.connect().await?;
    let mut migration = cluster.direct_account(1).await?.connect().await?;
    let mut writer = cluster.direct_account(0).await?.connect().await?;
    holder.query_drop("CREATE TABLE t (id INT PRIMARY KEY); CREATE TABLE u (id INT PRIMARY KEY)").await?;

    holder.query_drop("LOCK TABLES t READ").await?;
    writer.query_drop("INSERT INTO t VALUES (1)").await?;
    let altered = async { anyhow::Ok(migration.query_drop("ALTER TABLE u ADD COLUMN note TEXT").await?) };
    let ended = async {
        reports(cluster, "ReplicationHeldUp", &["app-1"]).await?;
        cluster.sql(1, &format!("KILL {}", holder.id())).await
    };
    try_join!(Box::pin(altered), Box::pin(ended))?;
    clears(cluster).await
}

async fn leaked_connections(cluster: &galera_cluster::Cluster) -> Result<()> {
    const TOO_MANY_CONNECTIONS: u16 = 1040;
    const LEAKED_MAX: usize = 5000;
    let account = cluster.account().await?;

    // At the first refusals, the client that writes may hold the last connection.
    let (mut leaked, mut refusals) = (Vec::new(), 0);
    while refusals < 200 {
        match account.connect().await {
            Err(mysql_async::Error::Server(error)) if error.code == TOO_MANY_CONNECTIONS => refusals += 1,
            connected => leaked.push(connected?),
        }
        ensure!(leaked.len() < LEAKED_MAX, "the server has no limit on connections");
    }
    reports(cluster, "ConnectionsExhausted", &["max_connections"]).await?;

    drop(leaked);
    clears(cluster).await
}

pub(super) async fn delayed_replicas(stage: Stage) -> Result<()> {
    let mut spec = ShardedRows::spec();
    spec["replication"] = json!({"applyDelay": "10m"});

    under_writes::<ShardedRows>(&stage, spec, async |cluster| {
        let is_healthy = async || is(&cluster.status().await?, "Degraded", "False", "Healthy").map(drop);
        throughout("the resource is healthy", SLOW_WORK, is_healthy).await
    })
    .await
}

/// Doubles a table until checking its rows takes long enough, whatever the speed of the machine.
pub(super) async fn long_alter(stage: Stage) -> Result<()> {
    const LONG: Duration = Duration::from_secs(40);
    const COSTLY: &str = "LENGTH(SHA2(REPEAT(id, 1000000), 512)) > 0";

    under_writes::<GaleraRows>(&stage, GaleraRows::spec(), async |cluster| {
        let mut migration = cluster.account().await?.connect().await?;
        migration.query_drop("CREATE TABLE large (id INT PRIMARY KEY); INSERT INTO large VALUES (0)").await?;

        for rows in (0..20).map(|round| 1 << round) {
            migration.query_drop(format!("INSERT INTO large SELECT id + {rows} FROM large")).await?;
            let began = Instant::now();
            migration.query_drop(format!("ALTER TABLE large ADD CONSTRAINT costly CHECK ({COSTLY})")).await?;
            let took = began.elapsed();
            migration.query_drop("ALTER TABLE large DROP CONSTRAINT costly").await?;

            if took >= LONG {
                println!("    the last ALTER TABLE took {took:.0?}");
                return Ok(());
            }
        }
        anyhow::bail!("no ALTER TABLE took {LONG:?}")
    })
    .await
}

/// Creates the resource, writes while `work` runs, and checks that no acknowledged write is lost.
async fn under_writes<C: Client>(
    stage: &Stage,
    spec: Value,
    work: impl AsyncFnOnce(&Subject<C::Kind>) -> Result<()>,
) -> Result<()> {
    let cluster = Subject::<C::Kind>::create_within(stage, NAME, spec, DEADLINE).await?;
    let client = C::new(&cluster).await?;
    let mut writes = Writes::new(&cluster).with_outage_max(DEADLINE);
    writes.fill(1, async |number| client.write(number).await).await?;

    let ending = Cell::new(false);
    let worked = async { work(&cluster).await.map(|()| ending.set(true)) };
    let written = writes.run(&ending, async |number| client.write(number).await);
    try_join!(Box::pin(worked), Box::pin(written))?;

    client.check(&cluster, &writes).await
}

async fn reports(cluster: &Subject<impl Kind>, reason: &str, parts: &[&str]) -> Result<()> {
    let began = Instant::now();
    let deadline = cluster.stage.speed_limit(REPORTED_WITHIN);
    let status = cluster.wait_status(reason, deadline, |status| {
        let message = is(status, "Degraded", "True", reason)?.message;
        ensure!(parts.iter().all(|part| message.contains(part)), "{parts:?} are not all in: {message}");
        println!("    {reason} after {:.0?}: {message}", began.elapsed());
        Ok(())
    });
    status.await.map(drop)
}

async fn clears(cluster: &Subject<impl Kind>) -> Result<()> {
    let began = Instant::now();
    cluster.condition("Degraded", "False", "Healthy", CLEARED_WITHIN).await?;
    println!("    healthy after {:.0?}", began.elapsed());
    cluster.ready(DEADLINE).await.map(drop)
}
