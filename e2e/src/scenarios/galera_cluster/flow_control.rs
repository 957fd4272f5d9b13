//! A member applies writes too slowly, so Galera's flow control blocks the writes of all members.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;

use super::stand::{LoadedCluster, RECOVERY_DEADLINE, SERVER, SOON, Victims, all_except};
use crate::faults::process;
use crate::galera_cluster::Cluster;
use crate::stage::Stage;
use crate::wait::{throughout, until};

const SLOW: u16 = 1;
/// While the tables are locked, the member cannot apply the writes of others.
const LOCK: &str = "FLUSH TABLES beauty.accounts, beauty.entries WITH READ LOCK; DO SLEEP(";
const WAITING_APPLIERS: &str = "SELECT ID FROM information_schema.PROCESSLIST \
    WHERE USER = 'system user' AND STATE = 'Waiting for table metadata lock'";
/// Replicated writes abort sessions that wait for a lock on the same tables.
const INTERRUPTED: &str = "ERROR 1317";
/// The condition is set after 15 s, and the operator checks every 10 s.
const REPORT_DEADLINE: Duration = Duration::from_secs(45);
/// Longer than any normal write.
const BLOCKED: Duration = Duration::from_secs(3);
/// The timeouts of the group and the managers take about 20 s.
const ALONE_WITHIN: Duration = Duration::from_mins(1);
/// The condition is cleared after a minute without flow control.
const OVER_WITHIN: Duration = Duration::from_secs(90);

/// Keeps tables of the member locked until dropped. Returns only on errors.
async fn locked(cluster: &Cluster, at_a_time: Duration) -> anyhow::Error {
    let lock = format!("{LOCK}{})", at_a_time.as_secs());
    loop {
        match cluster.sql(SLOW, &lock).await {
            Err(error) if !format!("{error:#}").contains(INTERRUPTED) => return error,
            _ => {}
        }
    }
}

pub(super) async fn blocks_writes(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create_balanced(&stage).await?;
    let cluster = &test.cluster;
    let name = cluster.pod(SLOW);
    let names = [name.as_str()];
    tokio::select! {
        reported = cluster.condition_message("Degraded", "True", "ReplicationHeldUp", &names, REPORT_DEADLINE) => reported?,
        error = locked(cluster, Duration::from_secs(10)) => {
            return Err(error.context("lock tables of a member"));
        }
    };
    let status = cluster.ready(SOON).await?;
    let paused = status.members.iter().filter_map(|member| member.flow_control_paused).fold(0.0, f64::max);
    ensure!(paused > 0.0, "no member reports flow control: {:?}", status.members);

    // A session that waits for its lock, the write that blocks it, and flow control can form a permanent deadlock.
    // Deleting the pod, as the condition's message advises, ends it.
    let since = Instant::now();
    stage.api::<Pod>().delete(&cluster.pod(SLOW), &DeleteParams::default()).await?;
    test.load.wait_served(RECOVERY_DEADLINE).await?;
    println!("    its pod deleted: all clients served after {:.1?}", since.elapsed());
    test.wait_recovered().await?;
    cluster.condition("Degraded", "False", "Healthy", OVER_WITHIN).await?;
    test.finish().await.map(drop)
}

/// A server that is blocked by a lock still reports itself as Primary after the others have died, because Galera
/// reports the lost majority only after all earlier writes.
pub(super) async fn blocked_and_alone(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create_balanced(&stage).await?;
    let cluster = &test.cluster;
    let held = async {
        let is_blocked = async || {
            let queued = cluster.server(SLOW).await?.value("wsrep_local_recv_queue").parse::<u64>()?;
            ensure!(queued > 0, "no write is waiting");
            Ok(())
        };
        // A slow member also has a short queue before the lock is taken.
        until("a full queue behind the lock", SOON, async || {
            ensure!(!cluster.sql(SLOW, WAITING_APPLIERS).await?.is_empty(), "no applier waits");
            let server = cluster.server(SLOW).await?;
            ensure!(server.value("wsrep_flow_control_requested") == "true", "the queue has room");
            Ok(())
        })
        .await?;
        throughout("writes wait for a lock", BLOCKED, is_blocked).await?;

        // The kills can be a second apart. A running server would form a group of two in that time.
        let paused = process::pause_named(&cluster.target(SLOW).await?, SERVER).await?;
        let since = test.kill(Victims::Servers, all_except(SLOW)).await?;
        paused.heal().await?;

        until("a server that reports Primary without a majority", SOON, async || {
            let server = cluster.server(SLOW).await?;
            let (primary, weight) = (server.is_primary(), server.value("wsrep_cluster_weight"));
            ensure!(primary && weight == "0", "Primary: {primary}, weight {weight}");
            Ok(())
        })
        .await?;
        test.writable("a member blocked by a lock, both others killed", since, ALONE_WITHIN).await
    };
    let lock = async {
        // Ends with the server.
        locked(cluster, 2 * ALONE_WITHIN).await;
        std::future::pending().await
    };
    tokio::select! {
        took = held => took?,
        never = lock => never,
    };
    test.wait_recovered().await.context("after the lock")?;
    test.finish().await.map(drop)
}
