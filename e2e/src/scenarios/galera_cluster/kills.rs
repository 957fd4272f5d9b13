//! One to all members are killed under load. The cluster recovers without help, and no acknowledged write is lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use jiff::Timestamp;

use super::open_transaction::Open;
use super::stand::{LoadedCluster, MEMBERS, SERVER, SOON, Victims, all_except};
use crate::faults::process;
use crate::galera_cluster::StateTransfer;
use crate::stage::Stage;
use crate::told::Told;

const GAP_MAX: Duration = Duration::from_secs(2);
/// Usually 1 to 7 s; 21 s if a member restarts before the survivor has noticed the crash.
const WRITABLE_WITHIN: Duration = Duration::from_secs(30);
const ALL_BACK_WITHIN: Duration = Duration::from_secs(30);
const ROUNDS: usize = 20;
/// The times between two kills: from before the first crash is detected until the first member is back.
const APART_MS: [u64; 6] = [100, 250, 500, 1000, 2000, 4000];
/// Long enough for messages of the other members to queue, too short for them to consider the member dead.
const HANG: Duration = Duration::from_millis(300);

pub(super) async fn writer(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    let pod = test.cluster.status().await?.primary.context("the status has no writer")?;
    let writer = (0..MEMBERS).find(|member| test.cluster.pod(*member) == pod).context(pod)?;

    let since = test.kill(Victims::Containers, [writer]).await?;
    test.writable("the writer killed", since, WRITABLE_WITHIN).await?;
    test.wait_recovered().await?;
    test.cluster.tells_of_kill(&test.cluster.pod(writer)).await?;
    test.finish().await.map(drop)
}

pub(super) async fn one_and_two(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create_balanced(&stage).await?;
    for victims in [Victims::Servers, Victims::Containers] {
        for member in 0..MEMBERS {
            let what = format!("{victims:?} of member {member} killed");
            one_killed(&test, member, victims, &what).await.with_context(|| what.clone())?;
        }
    }
    // The other members do not learn that a pod is dead until a new one has started with another address.
    for victims in [Victims::Servers, Victims::Pods] {
        for survivor in 0..MEMBERS {
            two_killed(&test, survivor, victims, Duration::ZERO).await?;
        }
    }
    test.finish().await.map(drop)
}

/// The first victim may be joining the survivors when the second one is killed.
pub(super) async fn one_after_the_other(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for victims in [Victims::Servers, Victims::Pods] {
        for (survivor, apart) in (0..MEMBERS).cycle().zip(APART_MS) {
            two_killed(&test, survivor, victims, Duration::from_millis(apart)).await?;
        }
    }
    test.finish().await.map(drop)
}

/// Messages to the hanging member queue, so many are in flight when both members are killed.
pub(super) async fn while_one_hangs(stage: Stage) -> Result<()> {
    let test = LoadedCluster::create(&stage).await?;
    for survivor in 0..MEMBERS {
        let what = format!("servers of all but member {survivor} killed while one of them hung");
        let hung = test.cluster.target((survivor + 1) % MEMBERS).await?;
        let paused = process::pause_named(&hung, SERVER).await?;
        tokio::time::sleep(HANG).await;
        let since = test.kill(Victims::Servers, all_except(survivor)).await?;
        test.writable(&what, since, WRITABLE_WITHIN).await?;
        paused.heal().await?;
        test.wait_recovered().await.with_context(|| what)?;
    }
    test.finish().await.map(drop)
}

pub(super) async fn all(stage: Stage) -> Result<()> {
    let mut test = LoadedCluster::create(&stage).await?;
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let victims = if round % 2 == 1 { Victims::Pods } else { Victims::Servers };
        let since = test.kill(victims, 0..MEMBERS).await?;
        let what = format!("round {}, all {victims:?}", round + 1);
        times.push(test.writable(&what, since, ALL_BACK_WITHIN).await?);
        test.wait_recovered().await.with_context(|| what.clone())?;
        test = test.check_and_continue().await.with_context(|| what)?;
    }
    times.sort_unstable();
    let (median, worst) = (times[ROUNDS / 2], times[ROUNDS - 1]);
    println!("    {ROUNDS} rounds: writable after {median:.1?} (median), {worst:.1?} (maximum)");
    test.finish().await.map(drop)
}

/// The member's manager reports the crash (`Servers`), or the others notice it by a timeout.
async fn one_killed(test: &LoadedCluster, victim: u16, victims: Victims, what: &str) -> Result<()> {
    let (since, log_since) = (Instant::now(), Timestamp::now());
    test.kill(victims, [victim]).await?;
    test.load.wait_served(SOON).await?;
    test.wait_recovered().await?;
    let slowest = test.load.with_report(|report| report.slowest(since, Instant::now()).cloned());
    let slowest = slowest.context("no operations")?;
    let waited = slowest.took();
    let transfer = test.cluster.state_transfer(victim, log_since).await?;
    println!("    {what}: a client waited at most {waited:.2?}; state transfer: {transfer:?}");
    ensure!(waited <= test.cluster.stage.speed_limit(GAP_MAX), "a client waited for {waited:?}: {slowest}");
    ensure!(transfer != StateTransfer::Sst, "the member got an SST instead of an IST");

    let what_ended = if matches!(victims, Victims::Servers) { "MariaDB" } else { "the container" };
    test.cluster.tells(Told::Event("ServerCrashed"), &[&test.cluster.pod(victim), what_ended]).await
}

async fn two_killed(test: &LoadedCluster, survivor: u16, victims: Victims, apart: Duration) -> Result<()> {
    let what = match apart {
        Duration::ZERO => format!("{victims:?} of all but member {survivor} killed"),
        apart => format!("{victims:?} of all but member {survivor} killed, {apart:?} apart"),
    };
    let open = Open::begin(test, survivor).await.context("begin a transaction on the surviving member")?;
    let kills = all_except(survivor).zip(0..).map(async |(member, before)| {
        tokio::time::sleep(apart * before).await;
        test.kill(victims, [member]).await
    });
    let since = try_join_all(kills).await?.into_iter().max().context("no member was killed")?;
    test.writable(&what, since, WRITABLE_WITHIN).await?;
    open.finish(test).await.with_context(|| what.clone())?;
    test.wait_recovered().await.with_context(|| what)
}
