//! State transfers that fail: the member must catch up anyway.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use quartet_client::galera::ROTATED_PORTS;
use serde_json::json;

use super::bad_volumes::pause_during_sst;
use super::stand::{
    LoadedCluster, MEMBERS, RECOVERY_DEADLINE, ROLLOUT_DEADLINE, SERVER, SOON, Victims, all_except,
};
use crate::faults::Fault;
use crate::faults::network::{self, Stream};
use crate::faults::process;
use crate::galera_cluster::StateTransfer;
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::until;

/// Galera's port for IST.
const PORT: &str = "4568";
/// Transactions that a member misses: more than fit into [`PARTIAL_BYTES`].
const MISSED: i64 = 500;
const PARTIAL_BYTES: u64 = 20_000;
const WAIT_MAX: Duration = Duration::from_secs(2);
const WRITABLE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
enum Failure {
    Refused,
    BrokenOff,
    DonorKilled,
}

pub(super) async fn incremental_transfer_fails(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for failure in [Failure::Refused, Failure::BrokenOff, Failure::DonorKilled] {
        for joiner in 0..MEMBERS {
            let what = format!("IST to member {joiner}: {failure:?}");
            catches_up(&test, joiner, failure).await.with_context(|| what)?;
        }
    }
    test.finish().await.map(drop)
}

/// The fault lasts until the member has caught up from another donor.
async fn catches_up(test: &LoadedCluster, joiner: u16, failure: Failure) -> Result<()> {
    let cluster = &test.cluster;
    let paused = miss_transactions(test, joiner).await?;
    let donor = until("another member to be the writer", SOON, async || {
        let writer = cluster.status().await?.primary.context("the status has no writer")?;
        ensure!(writer != cluster.pod(joiner), "it is still {writer}");
        all_except(joiner).find(|member| cluster.pod(*member) != writer).context("no donor")
    })
    .await?;
    let (from, to) = (cluster.target(donor).await?, cluster.target(joiner).await?);
    let (stream, since) = (Stream { from: &from, to: &to, ports: PORT }, Timestamp::now());
    let fault = match failure {
        Failure::Refused => stream.refuse().await?,
        Failure::BrokenOff => stream.break_after(PARTIAL_BYTES).await?,
        Failure::DonorKilled => stream.hold_after(PARTIAL_BYTES).await?,
    };
    let began = Instant::now();
    paused.heal().await?;
    if let Failure::DonorKilled = failure {
        until("the transfer to be held", SOON, async || {
            ensure!(stream.has_matched().await?, "no packet was dropped yet");
            Ok(())
        })
        .await?;
        let dead = test.kill(Victims::Servers, [donor]).await?;
        test.writable("donor killed", dead, WRITABLE_WITHIN).await?;
    }
    cluster.synced(0..MEMBERS, RECOVERY_DEADLINE).await?;
    let (took, transfer) = (began.elapsed(), cluster.state_transfer(joiner, since).await?);
    println!("    {failure:?}: member {joiner} caught up after {took:.1?} by {transfer:?}");
    ensure!(transfer == StateTransfer::Ist, "it caught up by {transfer:?}");
    let log = cluster.stage.log_since(&cluster.pod(joiner), since).await?;
    ensure!(log.matches("starting the server").count() > 1, "the first transfer did not fail");
    fault.heal().await?;
    test.wait_recovered().await?;
    if let Failure::DonorKilled = failure {
        cluster.tells(Told::Event("ServerCrashed"), &[&from.pod, "MariaDB exited"]).await?;
    }
    Ok(())
}

/// The donor does not notice immediately that the joiner was killed, and the joiner's next server starts at once.
pub(super) async fn joiner_killed(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create_balanced(&stage).await?;
    for joiner in 0..MEMBERS {
        pause_during_sst(&test, joiner).await?;
        let target = test.cluster.target(joiner).await?;
        // Everything is paused already. This second pause provides the fault that resumes the manager.
        let paused = process::pause(&target).await?;
        process::kill_named(&target, SERVER).await?;
        paused.heal().await?;
        let killed = Instant::now();
        test.wait_recovered().await.with_context(|| format!("member {joiner} killed during an SST"))?;
        let (took, now) = (killed.elapsed(), Instant::now());
        let waited = test.load.with_report(|report| report.longest_wait(killed, now));
        println!(
            "    member {joiner} killed during an SST: Synced after {took:.1?}, a client waited at most {waited:.1?}"
        );
        ensure!(waited <= stage.speed_limit(WAIT_MAX), "a client waited for {waited:?}");
        test.cluster.tells_of_kill(&target.pod).await?;
    }
    test.finish().await.map(drop)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    Joiner,
    Donor,
}

/// The joiner or the donor disappears during an SST without closing its connections, like a host that loses power.
pub(super) async fn joiner_or_donor_lost(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for lost in [Lost::Joiner, Lost::Donor] {
        // Before and after the first data has arrived.
        for bytes in [0, PARTIAL_BYTES] {
            lose(&test, lost, bytes).await.with_context(|| format!("{lost:?} lost after {bytes} bytes"))?;
        }
    }
    println!("    with rsync:");
    test.cluster.change(json!({"tls": {"enabled": false}})).await?;
    test.cluster.ready(ROLLOUT_DEADLINE).await?;
    test.cluster.change(json!({"sst": "rsync"})).await?;
    test.wait_recovered().await?;
    lose(&test, Lost::Joiner, PARTIAL_BYTES).await.context("joiner lost during an SST with rsync")?;
    test.finish().await.map(drop)
}

/// The fault lasts until all other members are Synced.
async fn lose(test: &LoadedCluster, lost: Lost, bytes: u64) -> Result<()> {
    let (cluster, joiner) = (&test.cluster, MEMBERS - 1);
    let to = cluster.target(joiner).await?;
    let donors = [cluster.target(0).await?, cluster.target(1).await?];
    let ports = format!("{}:{}", ROTATED_PORTS.start(), ROTATED_PORTS.end());
    let streams = donors.each_ref().map(|from| Stream { from, to: &to, ports: &ports });
    let held = [streams[0].hold_after(bytes).await?, streams[1].hold_after(bytes).await?];
    test.cluster.volume(joiner).await?.wipe_in_use(&to).await?;
    // This may take long, because the kubelet delays the start of a container that was killed repeatedly. Until then,
    // dropped packets may belong to an earlier transfer, so also wait until a member is a donor.
    let donor = until("the transfer to be held", RECOVERY_DEADLINE, async || {
        ensure!(streams[0].has_matched().await?, "no packet was dropped yet");
        for donor in 0..joiner {
            if !cluster.server(donor).await?.is_synced() {
                return Ok(donor);
            }
        }
        bail!("no member is a donor yet")
    })
    .await?;
    let gone = if lost == Lost::Joiner { joiner } else { donor };
    let (cut, since) = (network::isolate(&cluster.target(gone).await?).await?, Instant::now());
    for held in held {
        held.heal().await?;
    }
    for member in all_except(gone) {
        synced(test, member).await?;
    }
    let (took, now) = (since.elapsed(), Instant::now());
    let waited = test.load.with_report(|report| report.longest_wait(since, now));
    println!(
        "    {lost:?} lost after {bytes} bytes: all others Synced after {took:.1?}, a client waited at most {waited:.1?}"
    );
    cut.heal().await?;
    test.wait_recovered().await?;
    cluster.tells_of_kill(&to.pod).await
}

async fn synced(test: &LoadedCluster, member: u16) -> Result<()> {
    until(&format!("member {member} to be Synced"), RECOVERY_DEADLINE, async || {
        let server = test.cluster.server(member).await?;
        ensure!(server.is_synced(), "it is {}", server.value("wsrep_local_state_comment"));
        Ok(())
    })
    .await
}

/// Kills the server and pauses its manager until the others have committed [`MISSED`] transactions.
async fn miss_transactions(test: &LoadedCluster, joiner: u16) -> Result<Fault> {
    let other = (joiner + 1) % MEMBERS;
    let target = test.cluster.target(joiner).await?;
    let paused = process::pause(&target).await?;
    process::kill_named(&target, SERVER).await?;
    let committed = async || -> Result<i64> {
        Ok(test.cluster.server(other).await?.value("wsrep_last_committed").parse()?)
    };
    let goal = committed().await? + MISSED;
    until("the others to commit transactions", SOON, async || {
        let committed = committed().await?;
        ensure!(committed >= goal, "{committed} of {goal}");
        Ok(())
    })
    .await?;
    Ok(paused)
}
