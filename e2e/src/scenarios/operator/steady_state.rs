//! Idle clusters must not cause writes to the API server.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use jiff::Timestamp;
use serde_json::json;

use crate::audit::{self, Write};
use crate::cluster::OPERATOR_NAMESPACE;
use crate::faults::operator;
use crate::galera_cluster;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, small};
use crate::wait::until;

const CLUSTERS: usize = 20;
const READY: Duration = Duration::from_mins(4);
const OBSERVED: Duration = Duration::from_mins(2);
/// After this time without writes, all clusters are completely created.
const QUIET: Duration = Duration::from_secs(15);

pub(super) async fn writes_nothing(stage: Stage) -> Result<()> {
    let started = Instant::now();
    let spec = small(1);
    let names: Vec<_> = (0..CLUSTERS).map(|number| format!("idle-{number}")).collect();
    let all = try_join_all(names.iter().map(|name| Cluster::apply(&stage, name, spec.clone()))).await?;
    let galera = json!({"replicas": 1, "storage": {"size": "1Gi"}, "proxy": {"replicas": 1}});
    let galera = galera_cluster::Cluster::apply(&stage, "idle-galera", galera).await?;
    try_join_all(all.iter().map(|cluster| cluster.ready(READY))).await?;
    galera.ready(READY).await?;
    println!("    {CLUSTERS} SyncClusters and a GaleraCluster Ready after {:.1?}", started.elapsed());
    until("the operator to stop writing", READY, async || {
        let (_, written) = operator_writes(Timestamp::now().checked_sub(QUIET)?).await?;
        ensure!(written.is_empty(), "{written:?}");
        Ok(())
    })
    .await?;

    let since = Timestamp::now();
    // A fixed period, evaluated afterwards from the audit log.
    tokio::time::sleep(OBSERVED).await;
    let (leases, written) = operator_writes(since).await?;
    ensure!(written.is_empty(), "the operator wrote although nothing changed: {written:#?}");
    // Check that the log contains the operator's writes and that the operator was running.
    let renewed: usize = leases.iter().map(|(_, times)| times).sum();
    ensure!(renewed >= 10, "the Lease was renewed only {renewed} times: the operator was not running");
    Ok(())
}

type Writes = Vec<(Write, usize)>;

/// The operator's writes to its Lease, and all its other writes.
async fn operator_writes(since: Timestamp) -> Result<(Writes, Writes)> {
    let user = format!("system:serviceaccount:{OPERATOR_NAMESPACE}:");
    let writes = audit::writes_since(since).await?.into_iter();
    Ok(writes.filter(|(write, _)| write.user.starts_with(&user)).partition(|(write, _)| {
        write.resource == "leases" && write.namespace == OPERATOR_NAMESPACE && write.name == operator::LEASE
    }))
}
