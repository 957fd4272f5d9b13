//! Network partitions and paused members: never two Primary components, and the cluster recovers without help.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::primary_component::OneComponent;
use super::stand::{LoadedCluster, MEMBERS, SOON, all_except};
use crate::faults::network::{disconnect, isolate, isolate_pair};
use crate::faults::{Fault, process};
use crate::galera_cluster::Cluster;
use crate::load::bank::Options;
use crate::stage::Stage;
use crate::told::Told;
use crate::wait::{throughout, until};

/// Longer than the group needs to remove an unreachable member (15 s).
const PARTITION: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(20);
/// A resumed member still reports the old Primary component until it receives messages of the others.
const AFTER_PAUSE: Duration = Duration::from_secs(5);

const PAIRS: [(u16, u16); 3] = [(0, 1), (0, 2), (1, 2)];
const ALL: [u16; 3] = [0, 1, 2];

/// Isolates each member, then disconnects each pair. A majority always remains and serves clients.
pub(super) async fn partitioned(stage: Stage) -> Result<()> {
    let test = lightly_loaded(&stage).await?;
    for alone in 0..MEMBERS {
        let cut = isolate(&test.cluster.target(alone).await?).await?;
        let what = format!("member {alone} isolated");
        stays_one(&test, &ALL, PARTITION, &what).await?;
        refuses_writes(&test, alone).await?;
        cut.heal().await?;
        test.wait_recovered().await.with_context(|| what)?;
    }
    for (one, other) in PAIRS {
        let cut = disconnect(&test.cluster.target(one).await?, &test.cluster.target(other).await?).await?;
        let what = format!("members {one} and {other} disconnected");
        stays_one(&test, &ALL, PARTITION, &what).await?;
        cut.heal().await?;
        test.wait_recovered().await.with_context(|| what)?;
    }
    test.finish().await.map(drop)
}

/// Two members can reach only each other. They have the majority, so the third must not bootstrap.
pub(super) async fn majority_isolated(stage: Stage) -> Result<()> {
    let test = lightly_loaded(&stage).await?;
    for left in 0..MEMBERS {
        let pair: Vec<u16> = all_except(left).collect();
        let (one, other) = (test.cluster.target(pair[0]).await?, test.cluster.target(pair[1]).await?);
        let cuts = isolate_pair(&one, &other).await?;
        refuses_writes(&test, left).await?;
        one_component(&test, &ALL, PARTITION, "the isolated majority").await?;
        for member in pair {
            let server = test.cluster.server(member).await?;
            ensure!(server.is_primary(), "member {member} has left the majority");
        }
        let names = [&one.pod, &other.pod].map(String::as_str);
        test.cluster.condition_message("Recovering", "True", "WaitingForMembers", &names, SOON).await?;
        for cut in cuts {
            cut.heal().await?;
        }
        test.wait_recovered().await.with_context(|| format!("after all but member {left} were isolated"))?;
    }
    test.finish().await.map(drop)
}

/// Disconnects all members from each other. No member may accept writes until the network recovers.
pub(super) async fn no_majority(stage: Stage) -> Result<()> {
    let test = lightly_loaded(&stage).await?;
    let mut cuts: Vec<Fault> = Vec::new();
    for (one, other) in PAIRS {
        let (one, other) = (test.cluster.target(one).await?, test.cluster.target(other).await?);
        cuts.push(disconnect(&one, &other).await?);
    }
    for member in 0..MEMBERS {
        refuses_writes(&test, member).await?;
    }
    // The operator can reach all members, but permits no bootstrap because their servers are alive.
    throughout("no member is Primary", PARTITION, async || none_is_primary(&test).await).await?;
    test.cluster.condition_message("Recovering", "True", "Recovering", &["network"], SOON).await?;
    for cut in cuts {
        cut.heal().await?;
    }
    test.wait_recovered().await?;
    test.cluster.tells(Told::Event("Unavailable"), &["Primary component"]).await?;
    test.cluster.tells(Told::Event("Recovered"), &["The service"]).await?;
    test.finish().await.map(drop)
}

async fn none_is_primary(test: &LoadedCluster) -> Result<()> {
    for member in 0..MEMBERS {
        ensure!(!test.cluster.server(member).await?.is_primary(), "member {member} is Primary");
    }
    Ok(())
}

pub(super) async fn paused(stage: Stage) -> Result<()> {
    let test = lightly_loaded(&stage).await?;
    for member in 0..MEMBERS {
        let pause = process::pause(&test.cluster.target(member).await?).await?;
        let rest: Vec<u16> = all_except(member).collect();
        stays_one(&test, &rest, PAUSE, &format!("member {member} paused")).await?;
        pause.heal().await?;
        let what = format!("member {member} resumed");
        one_component(&test, &ALL, AFTER_PAUSE, &what).await?;
        test.wait_recovered().await.with_context(|| what)?;
    }
    test.finish().await.map(drop)
}

/// These scenarios mostly wait for timeouts, so their clients leave the processors to other scenarios. They write to all
/// members, so that both sides of a partition get writes.
async fn lightly_loaded(stage: &Stage) -> Result<LoadedCluster> {
    let pace = Duration::from_millis(200);
    LoadedCluster::balanced(stage, Cluster::spec(MEMBERS), Options { pace, rest: pace, ..Options::default() })
        .await
}

/// Checks for the period that there is at most one Primary component, then that clients are served.
async fn stays_one(test: &LoadedCluster, asked: &[u16], period: Duration, what: &str) -> Result<()> {
    one_component(test, asked, period, what).await?;
    test.load.wait_served(SOON).await.with_context(|| what.to_owned())
}

async fn one_component(test: &LoadedCluster, asked: &[u16], period: Duration, what: &str) -> Result<()> {
    let (what, mut component) = (format!("one component: {what}"), OneComponent::default());
    throughout(&what, period, async || component.check(test, asked).await).await
}

/// Waits until the member leaves the Primary component. Checks that it rejects a write without a proxy.
async fn refuses_writes(test: &LoadedCluster, member: u16) -> Result<()> {
    until(&format!("member {member} not to be Primary"), SOON, async || {
        let server = test.cluster.server(member).await?;
        ensure!(!server.is_primary(), "it still is");
        Ok(())
    })
    .await?;
    let write = "INSERT INTO beauty.entries (id) VALUES (18446744073709551615)";
    let refused = test.cluster.sql(member, write).await.err();
    let error = refused.with_context(|| format!("member {member} accepted a write without a majority"))?;
    ensure!(format!("{error:#}").contains("1047"), "unexpected error: {error:#}");
    Ok(())
}
