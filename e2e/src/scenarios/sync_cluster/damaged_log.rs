//! A bit flips in the middle of a member's log. The member must not take it for an incomplete end, must not serve from
//! the log, and is replaced if others have the data.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_client::admin::MemberState;
use quartet_crds::sync_cluster::MemberRole;

use super::held_locks::HeldLocks;
use super::loaded::Loaded;
use super::partitioned;
use crate::cluster::hosts::shell;
use crate::faults::process;
use crate::faults::target::Target;
use crate::load::RETRY_DEADLINE;
use crate::stage::Stage;
use crate::sync_cluster::{Cluster, exclusive};
use crate::told::Told;
use crate::wait::{throughout, until};

const SOON: Duration = Duration::from_mins(1);
const RECOVERY_DEADLINE: Duration = Duration::from_mins(2);
const OBSERVED: Duration = Duration::from_secs(15);
/// Flips a bit in the middle of the newest log segment with enough records. `$1` is the data directory.
const FLIP: &str = "for f in $(ls -r \"$1\"/log-????????????????); do
  offsets=$(grep -abo qREC \"$f\" | cut -d: -f1)
  set -- \"$1\" $offsets
  [ $# -gt 21 ] || continue
  shift $(($# / 2))
  at=$(($1 + 28))
  byte=$(dd if=\"$f\" bs=1 skip=$at count=1 2>/dev/null | od -An -tu1 | tr -d ' ')
  printf \"\\\\$(printf %03o $((byte ^ 1)))\" | dd of=\"$f\" bs=1 seek=$at conv=notrunc 2>/dev/null
  sync \"$f\"
  echo \"$f at $at\"
  exit
done
echo 'no segment with enough records' >&2
exit 1";

pub(super) async fn one_of_three(stage: Stage) -> Result<()> {
    let loaded = Loaded::with(&stage, partitioned(3), RETRY_DEADLINE).await?;
    let cluster = &loaded.cluster;
    let (victim, _) = cluster.leader().await?;
    let (before, started) = (cluster.report(victim).await?, Instant::now());
    damage(cluster, victim).await?;
    let healed = until("the damaged member to be replaced", RECOVERY_DEADLINE, async || {
        let (incarnation, role) = cluster.incarnations().await?.remove(&victim).context("the member")?;
        ensure!(
            role == MemberRole::Voter && incarnation != Some(before.incarnation.to_string()),
            "its role is {role:?}, its incarnation {incarnation:?}"
        );
        Ok(())
    });
    healed.await?;
    cluster.ready(RECOVERY_DEADLINE).await?;
    println!("    replaced after {:.1?}", started.elapsed());
    let log = stage.log(&cluster.pod(victim)).await?;
    ensure!(log.contains("damaged"), "the member did not log the damage:\n{log}");
    cluster.tells(Told::Event("FullCopy"), &[&cluster.pod(victim), "damaged"]).await?;
    loaded.wait_recovered(SOON).await?;
    loaded.load.stop().await?.check()
}

pub(super) async fn single(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "alone", partitioned(1)).await?;
    // Each partition adds records to the log.
    HeldLocks::acquire(&cluster, Duration::from_mins(15)).await?;
    let before = cluster.report(0).await?;
    let restarted = damage(&cluster, 0).await?;
    let parts = ["log-", "offset", "no other copy"];
    cluster.condition_message("Ready", "False", "MemberBlocked", &parts, SOON).await?;
    cluster.tells(Told::Ready, &[&cluster.pod(0), "no other copy"]).await?;
    let client = cluster.member(0).await?;
    throughout("the member stays blocked and running", OBSERVED, async || {
        let report = cluster.report(0).await?;
        ensure!(
            report.state == MemberState::Blocked && report.incarnation == before.incarnation,
            "its state is {:?}, its incarnation {}",
            report.state,
            report.incarnation
        );
        let granted = client.acquire(&exclusive("anything", "anyone", SOON)).await;
        ensure!(granted.is_err(), "it granted {granted:?}");
        ensure!(!client.is_ready().await?, "it reports that it is ready");
        let pod = cluster.target(0).await?;
        ensure!(pod.container_id == restarted.container_id, "it was restarted again");
        Ok(())
    })
    .await
}

/// Flips a bit, then restarts the member, because it reads its log only at startup.
async fn damage(cluster: &Cluster, ordinal: u16) -> Result<Target> {
    let volume = cluster.volume(ordinal).await?;
    let target = cluster.target(ordinal).await?;
    let flipped = shell(&volume.host, FLIP, &[&volume.path]).await?;
    println!("    flipped a bit of {}", flipped.trim());
    process::kill(&target).await?;
    until("its container to restart", SOON, async || {
        let now = cluster.target(ordinal).await?;
        ensure!(now.container_id != target.container_id, "not yet");
        Ok(now)
    })
    .await
}
