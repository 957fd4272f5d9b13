//! Failures of the operator.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jiff::Timestamp;

use crate::faults::{operator, process};
use crate::stage::Stage;
use crate::wait::until;

/// Maximum time until another replica has the Lease.
const TAKEOVER: Duration = Duration::from_secs(20);
const BACK: Duration = Duration::from_mins(3);

/// A hanging leader is harder than a crashed one, because its pod stays and is not restarted immediately.
pub(super) async fn takeover(stage: Stage) -> Result<()> {
    let client = &stage.client;
    // New pods: after earlier restarts of a container, the kubelet delays the next one by 20 s or more.
    operator::scale(client, 0, BACK).await?;
    operator::scale(client, 2, BACK).await?;
    let hung = until("a leader", BACK, async || operator::leader(client).await).await?;
    let paused = process::pause(&hung).await?;
    let started = Instant::now();
    let successor = until("another replica to lead", stage.speed_limit(TAKEOVER), async || {
        let leader = operator::leader(client).await?;
        ensure!(leader.pod != hung.pod, "{} still leads", hung.pod);
        Ok(leader)
    })
    .await?;
    println!("    took over after {:.1?}", started.elapsed());
    paused.heal().await?;

    let killed = Timestamp::now();
    process::kill(&successor).await?;
    let leader = until("a leader after the kill", stage.speed_limit(TAKEOVER), async || {
        let leader = operator::leader_since(client, killed).await?;
        ensure!(leader.container_id != successor.container_id, "the Lease still names the killed replica");
        Ok(leader)
    })
    .await?;
    println!("    after SIGKILL: {} leads", leader.pod);
    operator::scale(client, 2, BACK).await
}
