//! A ShardedDatabase with TLS and backups moves to more shards and a newer version, amid transfers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use super::life::step;
use super::sharded_database::{Transfers, client};
use super::{Bucket, NAME, SOON, Saved, spec, steps, with};
use crate::faults::{operator, process};
use crate::sharded_database::Cluster;
use crate::stage::Stage;
use crate::subject::is;
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(8);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let (bucket, server) = Bucket::beside(&stage, true).await?;
    bucket.publish(&stage).await?;
    let first = with(&spec::<Transfers>(3, 8), "version", json!("15"));
    let created =
        Cluster::create_within(&stage, NAME, with(&first, "backup", json!({"s3": bucket.s3()})), DEADLINE);
    let (cluster, mut saved) = (step("created", created).await?, Transfers::default());
    step("written", saved.write(&cluster, 8)).await?;
    let (backup, before) = (step("backed up", steps::back_up(&cluster)).await?, saved.clone());

    step("canceled", cancel(&cluster)).await?;
    let routers = router_pods(&cluster).await?;
    step("moved", with_operator_killed(&cluster, &mut saved)).await?;
    ensure!(router_pods(&cluster).await? == routers, "the move has restarted a router");
    saved.check(&cluster).await?;
    let third =
        async || cluster.client("demo-shard-2").await?.rows("SELECT version() FROM noise LIMIT 1").await;
    let version = until("the new shard's Service", SOON, third).await?.concat();
    ensure!(version.starts_with("PostgreSQL 17"), "shard 2 has {version:?}");
    step("old volumes deleted", until_removed(&cluster, "-shard-")).await?;
    let backups = cluster.status().await?.backup.backups;
    ensure!(
        backups.iter().any(|it| it.started_at > backup.started_at && it.verified.is_some()),
        "only {backups:?}"
    );

    steps::lose(&cluster).await?;
    bucket.publish(&stage).await?;
    let earlier = with(&first, "restore", json!({"s3": bucket.s3(), "backup": backup.name}));
    before
        .check(
            &step("earlier backup restored", Cluster::create_within(&stage, NAME, earlier, DEADLINE)).await?,
        )
        .await?;
    tokio::try_join!(stage.clear(), server.stage.clear()).map(drop)
}

/// An open transaction keeps the move in Preparing.
async fn cancel(cluster: &Cluster) -> Result<()> {
    let mut client = client(cluster).await?;
    client
        .rows(
            "CREATE UNLOGGED TABLE scratch WITH (fillfactor = 10) AS SELECT generate_series(1, 30000) AS id",
        )
        .await?;
    cluster.change(json!({"referenceTables": ["scratch"], "moves": {"enabled": true}})).await?;
    steps::refused(cluster, ("Ready", "MoveBlocked"), &["scratch", "SET LOGGED"]).await?;
    client.rows("ALTER TABLE scratch SET LOGGED; COMMIT; BEGIN").await?;
    let waits = cluster.wait_status("the wait for the transaction", DEADLINE, |status| {
        let message = is(status, "Moving", "True", "Moving")?.message;
        status
            .moves
            .r#move
            .as_ref()
            .filter(|it| it.phase == "Preparing" && message.contains("user app"))
            .map(drop)
            .context(message)
    });
    waits.await?;
    cluster.change(json!({"referenceTables": null, "moves": null})).await?;
    cluster.ready(SOON).await?;
    client.rows("COMMIT; DROP TABLE scratch").await?;
    until_removed(cluster, "-g1-").await
}

/// It is killed in each phase in which it has work to do. It is down in all others, which are too short to aim at.
async fn with_operator_killed(cluster: &Cluster, saved: &mut Transfers) -> Result<()> {
    let api = &cluster.stage.client;
    let kill = async || {
        let now = Timestamp::now();
        process::kill(&until("a leader", SOON, async || operator::leader_since(api, now).await).await?).await
    };
    let phase = async |wanted: &[&str]| {
        cluster
            .wait_status(wanted[0], DEADLINE, |status| {
                let moving = status.moves.r#move.as_ref().context("no move")?;
                ensure!(wanted.contains(&&moving.phase[..]), "{}", moving.summary);
                Ok(())
            })
            .await
    };
    // This transaction keeps the move in Preparing.
    let mut open = client(cluster).await?;
    open.rows("BEGIN; SELECT count(*) FROM noise").await?;
    cluster.change(json!({"shards": 3, "version": "17", "moves": {"enabled": true}})).await?;
    kill().await?;
    phase(&["Creating", "Preparing"]).await?;
    kill().await?;
    phase(&["Preparing"]).await?;
    operator::scale(api, 0, SOON).await?;
    open.rows("COMMIT").await?;
    until("the new shards to serve", DEADLINE, async || {
        saved.write(cluster, 0).await?;
        let version = client(cluster).await?.rows("SELECT version()").await?.concat();
        ensure!(version.starts_with("PostgreSQL 17"), "the old shards serve");
        Ok(())
    })
    .await?;
    operator::scale(api, 2, SOON).await?;
    kill().await?;
    cluster
        .wait_status("the old shards to retire", DEADLINE, |status| {
            ensure!(status.shards.len() == 3, "the status has the old shards");
            Ok(())
        })
        .await?;
    kill().await?;
    cluster.ready(DEADLINE).await.map(drop)
}

async fn router_pods(cluster: &Cluster) -> Result<Vec<Option<String>>> {
    let pods = cluster.pods().await?.into_iter().map(|pod| pod.metadata);
    Ok(pods
        .filter(|it| it.name.as_ref().is_some_and(|name| name.contains("router")))
        .map(|it| it.uid)
        .collect())
}

/// `part`: of the names of the claims.
async fn until_removed(cluster: &Cluster, part: &str) -> Result<()> {
    until("the retired shards to be removed", DEADLINE, async || {
        let (claims, retired) = (cluster.claims().await?, cluster.status().await?.moves.retired);
        ensure!(
            retired.is_empty() && !claims.keys().any(|name| name.contains(part)),
            "{retired:?} and {claims:?} are left"
        );
        Ok(())
    })
    .await
}
