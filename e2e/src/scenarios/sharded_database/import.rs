//! An import from a plain PostgreSQL that accepts only TLS, through the NetworkPolicies, under writes.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use quartet_security::certificate::Pair;
use serde_json::json;

use crate::sharded_database::Cluster;
use crate::stage::Stage;
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(5);
/// The name of the source's pod, Service and Secret.
const OLD: &str = "old";
/// No other rule of a NetworkPolicy has this port.
const PORT: u16 = 6543;
/// Its arguments are the certificate and the key.
const START: &str = r#"
umask 077
initdb --username=postgres --encoding=UTF8 --no-sync
cd "$PGDATA"
echo "$1" >server.crt
echo "$2" >server.key
printf '%s\n' 'local all all trust' 'hostssl all shop all scram-sha-256' >pg_hba.conf
printf '%s\n' "CREATE ROLE shop LOGIN REPLICATION PASSWORD 'se/cret'" 'CREATE DATABASE shop OWNER shop' | postgres --single postgres
exec postgres -h '*' -k /tmp -c ssl=on -c wal_level=logical
"#;
const INSERT: &str = "INSERT INTO data (value) SELECT md5(random()::text) FROM generate_series(1, 1000)";
const DIGEST: &str = "SELECT count(*), md5(string_agg(id || value, '' ORDER BY id)) FROM data";

pub(super) async fn run(stage: Stage) -> Result<()> {
    let (now, day, host) =
        (Timestamp::now(), SignedDuration::from_hours(24), format!("{OLD}.{}.svc", stage.namespace));
    let authority = Pair::authority(OLD, now, day)?;
    let data = json!({"uri": format!("postgresql://shop:se%2Fcret@{host}:{PORT}/shop\n"), "ca.crt": authority.certificate});
    stage
        .apply(
            &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": OLD}, "stringData": data})
                .to_string(),
        )
        .await?;
    let spec = json!({
        "shards": 1, "router": {"replicas": 1}, "import": {"uriSecretRef": {"name": OLD}},
        "databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}],
    });
    let cluster = Cluster::apply(&stage, "store", spec).await?;
    cluster.condition("Importing", "False", "ImportBlocked", DEADLINE).await?;

    start_source(&stage, &authority.issue(&[host].into(), now, day)?).await?;
    until("the source to start", DEADLINE, async || on_source(&stage, "SELECT").await).await?;
    on_source(&stage, "CREATE TABLE data (id bigserial PRIMARY KEY, value text)").await?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": OLD},
        "spec": {"selector": {"app": OLD}, "ports": [{"port": PORT}]},
    });
    stage.apply(&service.to_string()).await?;
    until("the copy", DEADLINE, async || {
        on_source(&stage, INSERT).await?;
        let import = cluster.status().await?.import.unwrap_or_default();
        ensure!(import.phase == "Following" && import.lag_ms.is_some(), "{}", import.summary);
        Ok(())
    })
    .await?;
    let mut client = cluster.client("store").await?;
    until("a read", DEADLINE, async || client.rows(DIGEST).await).await?;
    ensure!(client.rows(INSERT).await.is_err(), "a client has written during the import");

    on_source(&stage, INSERT).await?;
    cluster.change(json!({"import": {"finish": true}})).await?;
    cluster.condition("Importing", "False", "Imported", DEADLINE).await?;
    cluster.ready(DEADLINE).await?;
    let (theirs, ours) = (on_source(&stage, DIGEST).await?, client.rows(DIGEST).await?.concat());
    ensure!(theirs == ours, "the source has {theirs}, and the database {ours}");
    client.rows(INSERT).await?;
    let left = on_source(
        &stage,
        "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication",
    )
    .await?;
    ensure!(left.is_empty(), "the source still has {left}");
    stage.clear().await
}

/// The pod has the image and the user of the instances.
async fn start_source(stage: &Stage, pair: &Pair) -> Result<()> {
    let like = serde_json::to_value(stage.api::<Pod>().get("store-shard-0-0").await?.spec)?;
    let server = &like["containers"][0];
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": OLD, "labels": {"app": OLD}},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "securityContext": like["securityContext"],
            "containers": [{
                "name": "postgres", "image": server["image"], "imagePullPolicy": server["imagePullPolicy"],
                "securityContext": server["securityContext"],
                "command": ["bash", "-euc", START, OLD, pair.certificate, pair.key],
                "env": [{"name": "PGDATA", "value": "/tmp/data"}, {"name": "PGPORT", "value": PORT.to_string()}],
                "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
            }],
            "volumes": [{"name": "tmp", "emptyDir": {}}],
        },
    });
    stage.apply(&pod.to_string()).await.map(drop)
}

async fn on_source(stage: &Stage, sql: &str) -> Result<String> {
    Ok(stage.exec(OLD, &["psql", "-XAt", "-h", "/tmp", "-U", "shop", "-c", sql]).await?.trim().to_owned())
}
