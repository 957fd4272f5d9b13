//! All members are killed, and one volume has wrong, missing or incomplete data. The cluster must never bootstrap from
//! it, and must not give up data without the user's consent.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::DeleteParams;
use quartet_client::galera::MemberState;
use quartet_crds::galera_cluster::MemberStatus;
use serde_json::json;

use super::stand::{LoadedCluster, MEMBERS, RECOVERY_DEADLINE, SERVER, SOON, Victims};
use crate::cluster::hosts::shell;
use crate::faults::process;
use crate::faults::volume::VolumeDir;
use crate::galera_cluster::Cluster;
use crate::load::bank::{Options, TABLES};
use crate::stage::Stage;
use crate::subject::is;
use crate::told::Told;
use crate::wait::{throughout, until};

const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long to check that the cluster does not bootstrap.
const OBSERVED: Duration = Duration::from_secs(15);
const FOREIGN: &str = "deadbeef-dead-11f0-8000-000000000001";
/// Writes a grastate.dat in Galera's format to the volume `$1` with the UUID `$2` and the seqno `$3`.
const FORGE: &str = "printf '# GALERA saved state\\nversion: 2.1\\nuuid:    %s\\nseqno:   %s\\nsafe_to_bootstrap: 1\\n' \
    \"$2\" \"$3\" > \"$1/mysql/grastate.dat\"";

/// Waits for an SST to the volume `$1`, then pauses all processes of the pod with the UID `$2`. Repeats until none
/// runs, because the SST script starts new ones. `$3` is the UID with underscores, as some cgroup drivers write it.
const HOLD: &str = "for look in $(seq 6000); do
  if [ -d \"$1/mysql/.sst\" ]; then
    all=$(grep -lsE -- \"$2|$3\" /proc/[0-9]*/cgroup | cut -d/ -f3)
    runs=$(for pid in $all; do grep -ls '^State:[[:space:]]*[RSD]' /proc/$pid/status || true; done | cut -d/ -f3)
    [ -n \"$runs\" ] || exit 0
    kill -s STOP $runs 2>/dev/null || true
  fi
  sleep 0.01
done
echo 'no SST has started, or it cannot be paused' >&2; exit 1";

/// Copies the volume `$1` beside it.
const KEEP: &str = "rm -rf \"$1.lost\" && cp -a \"$1\" \"$1.lost\"";
const RESTORE: &str =
    "find \"$1\" -mindepth 1 -delete && cp -a \"$1.lost/.\" \"$1\" && rm -rf \"$1.lost\" && sync -f \"$1\"";

/// Forges the volume of another member in each round. Members get their SST by rsync; other scenarios use mariabackup.
pub(super) async fn forged(stage: Stage) -> Result<()> {
    let test = with_rsync(&stage).await?;
    let cluster = test.cluster.status().await?.cluster.context("the status has no UUID")?;
    for (forged, uuid, seqno) in
        [(0, cluster.as_str(), "99999999"), (1, FOREIGN, "99999999"), (2, FOREIGN, "-1")]
    {
        let since = all_killed_with(&test, forged, async |volume| {
            shell(&volume.host, FORGE, &[&volume.path, uuid, seqno]).await.map(drop)
        });
        recovered(&test, &format!("grastate.dat of member {forged} forged as {uuid}:{seqno}"), since.await?)
            .await?;
        let log = test.cluster.stage.log(&test.cluster.pod(forged)).await?;
        ensure!(log.contains("ignoring grastate.dat"), "member {forged} did not detect the forged file");
        let now = test.cluster.status().await?.cluster;
        ensure!(now.as_ref() == Some(&cluster), "the cluster has another UUID: {now:?}");
    }
    test.finish().await.map(drop)
}

pub(super) async fn emptied(stage: Stage) -> Result<()> {
    let test = with_rsync(&stage).await?;
    let cluster = test.cluster.status().await?.cluster;
    recovers_with(&test, 0, async || restore(&test, 0).await).await?;
    recovers_with(&test, 2, async || delete_volume(&test, 2).await).await?;
    let now = test.cluster.status().await?.cluster;
    ensure!(cluster.is_some() && now == cluster, "the cluster has another UUID: {now:?}");
    test.finish().await.map(drop)
}

async fn with_rsync(stage: &Stage) -> Result<LoadedCluster> {
    let mut spec = Cluster::spec(MEMBERS);
    spec["sst"] = json!("rsync");
    spec["tls"] = json!({"enabled": false});
    LoadedCluster::with(stage, spec, Options::default()).await
}

/// Kills all members and empties a volume. No member may bootstrap until the user follows the status message.
async fn recovers_with(
    test: &LoadedCluster,
    emptied: u16,
    repair: impl AsyncFnOnce() -> Result<()>,
) -> Result<()> {
    all_killed_with(test, emptied, async |volume| {
        shell(&volume.host, KEEP, &[&volume.path]).await?;
        volume.wipe().await
    })
    .await?;
    until("all members to report their data", RECOVERY_DEADLINE, async || {
        for member in 0..MEMBERS {
            let report = test.cluster.peer(member).await?;
            let wanted = if member == emptied { MemberState::Empty } else { MemberState::Waiting };
            ensure!(report.state == wanted, "member {member}: {report:?}");
        }
        Ok(())
    })
    .await?;
    refused(test, &[&test.cluster.claim(emptied), "mount the right one"]).await?;
    let since = Instant::now();
    repair().await?;
    recovered(test, &format!("volume of member {emptied} emptied, then repaired"), since).await?;
    test.cluster.tells(Told::Event("Recovered"), &["The service is back"]).await
}

async fn recovered(test: &LoadedCluster, what: &str, since: Instant) -> Result<()> {
    test.writable(what, since, RECOVERY_DEADLINE).await?;
    test.wait_recovered().await.with_context(|| what.to_owned())
}

/// Restores the volume from its copy.
async fn restore(test: &LoadedCluster, member: u16) -> Result<()> {
    let (target, volume) = (test.cluster.target(member).await?, test.cluster.volume(member).await?);
    let paused = process::pause(&target).await?;
    shell(&volume.host, RESTORE, &[&volume.path]).await?;
    process::kill(&target).await?;
    paused.heal().await
}

async fn delete_volume(test: &LoadedCluster, member: u16) -> Result<()> {
    let claims = test.cluster.stage.api::<PersistentVolumeClaim>();
    claims.delete(&test.cluster.claim(member), &DeleteParams::default()).await?;
    test.replace(&test.cluster.target(member).await?).await
}

/// All members are killed during an SST, when the joiner has only part of the data.
pub(super) async fn transfer_interrupted(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for joiner in 0..MEMBERS {
        pause_during_sst(&test, joiner).await?;
        let since = test.kill(Victims::Pods, 0..MEMBERS).await?;
        recovered(&test, &format!("SST to member {joiner} interrupted"), since).await?;
        let log = test.cluster.stage.log(&test.cluster.pod(joiner)).await?;
        ensure!(
            log.contains("a data transfer was interrupted"),
            "member {joiner} did not detect the interrupted SST"
        );
    }
    test.finish().await.map(drop)
}

/// Wipes the member's volume, and pauses the member when its SST has started.
pub(super) async fn pause_during_sst(test: &LoadedCluster, joiner: u16) -> Result<()> {
    let (target, volume) = (test.cluster.target(joiner).await?, test.cluster.volume(joiner).await?);
    volume.wipe_in_use(&target).await?;
    shell(&volume.host, HOLD, &[&volume.path, &target.uid, &target.uid.replace('-', "_")]).await.map(drop)
}

/// Both up-to-date members lose their volumes. The outdated member may bootstrap only with the user's consent, and then
/// with a new UUID. One lost volume reappears later. Its data must never be merged.
pub(super) async fn acknowledged_data_lost(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    let (behind, lost, found) = (2, [0, 1], 0);
    let paused = process::pause(&test.cluster.target(behind).await?).await?;
    // The paused member has at most this position.
    let position = test.cluster.server(0).await?.value("wsrep_last_committed").parse::<i64>()?;
    test.load.wait_served(RECOVERY_DEADLINE).await?;
    let known = test.cluster.wait_status("a newer position in the status", SOON, |status| {
        ensure!(status.highest_seqno.is_some_and(|highest| highest > position), "{:?}", status.highest_seqno);
        Ok(())
    });
    let old = known.await?.cluster.context("the status has no UUID")?;
    lose(&test, &lost, found).await?;
    paused.heal().await?;
    until("all members to report their data", RECOVERY_DEADLINE, async || {
        for member in lost {
            // Unusable if it started to join the remaining member before that left the Primary component.
            let nothing = [MemberState::Empty, MemberState::Unusable];
            let report = test.cluster.peer(member).await?;
            ensure!(
                nothing.contains(&report.state) && report.position.is_none(),
                "member {member}: {report:?}"
            );
        }
        let left = test.cluster.peer(behind).await?;
        ensure!(left.state == MemberState::NonPrimary, "member {behind} is {:?}", left.state);
        left.position.context("its position is not known yet")
    })
    .await?;
    refused(&test, &["bootstrapFrom", "missing", &test.cluster.pod(behind)]).await?;
    // The user accepts the loss, so the check of this load's data would fail.
    let LoadedCluster { cluster, load } = test;
    load.stop().await?;
    bootstrapped_by_user(&cluster, behind, &old).await?;
    let load = super::stand::load(&cluster, &cluster.account().await?, Options::default()).await?;
    volume_reappears(LoadedCluster { cluster, load }, found, &old).await
}

/// The status describes the problem and what to do, and no member bootstraps.
async fn refused(test: &LoadedCluster, parts: &[&str]) -> Result<()> {
    let since = Instant::now();
    test.cluster.condition_message("Recovering", "True", "DataLost", parts, RECOVERY_DEADLINE).await?;
    let delay = since.elapsed();
    ensure!(delay <= test.cluster.stage.speed_limit(REPORT_DELAY_MAX), "reported only after {delay:?}");
    test.cluster.tells(Told::Ready, parts).await?;
    throughout("no member bootstraps", OBSERVED, async || {
        let status = test.cluster.status().await?;
        is(&status, "Quorate", "False", "PrimaryMissing").map(drop)
    })
    .await
}

/// Bootstraps from the remaining member. The cluster gets a new UUID.
async fn bootstrapped_by_user(cluster: &Cluster, left: u16, old: &str) -> Result<()> {
    let report = member(cluster, left).await?;
    let position = report.position.context("the status has no position")?;
    let consent = json!({"recovery": {"bootstrapFrom": {"member": cluster.pod(left), "position": position}}});
    cluster.change(consent).await?;
    cluster.synced(0..MEMBERS, RECOVERY_DEADLINE).await?;
    let status = cluster.ready(RECOVERY_DEADLINE).await?;
    is(&status, "Quorate", "True", "PrimaryComponent")?;
    let new = status.cluster.context("the status has no UUID")?;
    ensure!(new != old, "the cluster kept the UUID {old}, for which lost volumes have newer data");
    cluster.equal_everywhere(MEMBERS, &TABLES, SOON).await
}

/// A lost volume with the old UUID and newer data reappears. Its member must neither join nor bootstrap, even if all
/// others crash. It joins after the user has deleted the claim.
async fn volume_reappears(test: LoadedCluster, ahead: u16, old: &str) -> Result<()> {
    restore(&test, ahead).await?;
    for crash in [false, true] {
        if crash {
            let since = test.kill(Victims::Pods, 0..MEMBERS).await?;
            test.writable(
                &format!("all killed while a volume has the old UUID {old}"),
                since,
                RECOVERY_DEADLINE,
            )
            .await?;
        }
        until("the old volume to be reported", RECOVERY_DEADLINE, async || {
            let report = member(&test.cluster, ahead).await?;
            ensure!(report.uuid.as_deref() == Some(old), "its UUID is {:?}", report.uuid);
            let message = report.message.context("the member has no message")?;
            ensure!(message.contains("claim"), "the message does not mention the claim: {message}");
            Ok(())
        })
        .await?;
        throughout("the member does not join", OBSERVED, async || {
            let status = test.cluster.status().await?;
            is(&status, "Quorate", "True", "PrimaryComponent")?;
            ensure!(
                status.cluster.as_deref().is_some_and(|cluster| cluster != old),
                "the cluster bootstrapped from {old}"
            );
            let report = member(&test.cluster, ahead).await?;
            ensure!(report.uuid.as_deref() == Some(old), "its UUID is now {:?}", report.uuid);
            Ok(())
        })
        .await?;
        test.load.wait_served(SOON).await?;
    }
    delete_volume(&test, ahead).await?;
    test.wait_recovered().await?;
    test.finish().await.map(drop)
}

async fn member(cluster: &Cluster, ordinal: u16) -> Result<MemberStatus> {
    let status = cluster.status().await?;
    let found = status.members.into_iter().find(|one| one.ordinal == i32::from(ordinal));
    found.with_context(|| format!("the status lacks member {ordinal}"))
}

/// Wipes these volumes at once, so that none can be copied from another. Keeps a copy of that of `found`.
async fn lose(test: &LoadedCluster, members: &[u16], found: u16) -> Result<()> {
    let (mut targets, mut pauses) = (Vec::new(), Vec::new());
    for member in members {
        let target = test.cluster.target(*member).await?;
        pauses.push(process::pause(&target).await?);
        targets.push(target);
    }
    for (member, target) in members.iter().zip(&targets) {
        let volume = test.cluster.volume(*member).await?;
        if *member == found {
            shell(&volume.host, KEEP, &[&volume.path]).await?;
        }
        volume.wipe().await?;
        process::kill(target).await?;
    }
    for pause in pauses {
        pause.heal().await?;
    }
    Ok(())
}

/// Pauses all members, kills their servers, changes one volume, then replaces all pods, so that no manager sees an
/// intermediate state. Returns the time when all new pods run.
async fn all_killed_with(
    test: &LoadedCluster,
    member: u16,
    change: impl AsyncFnOnce(&VolumeDir) -> Result<()>,
) -> Result<Instant> {
    let targets = test.cluster.targets(MEMBERS).await?;
    let mut pauses = Vec::new();
    for target in &targets {
        pauses.push(process::pause(target).await?);
    }
    for target in &targets {
        process::kill_named(target, SERVER).await?;
    }
    change(&test.cluster.volume(member).await?).await?;
    try_join_all(targets.iter().map(|target| test.replace(target))).await?;
    Ok(Instant::now())
}
