//! Copies follow the members and their zones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use quartet_crds::storage_cluster::MemberState;
use serde_json::{Value, json};

use super::uploads::{DEADLINE, Uploads, all_files, spread};
use crate::cluster::hosts;
use crate::faults::{hosts::cordon, process};
use crate::scenarios::managed::zones::label;
use crate::stage::Stage;
use crate::storage_cluster::Cluster;
use crate::told::Told;
use crate::wait::until;

fn spec(replicas: usize, copies: usize) -> Value {
    json!({
        "replicas": replicas, "copies": copies, "recovery": {"interval": "2s"},
        "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
    })
}

pub(super) async fn come_and_go(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "files", spec(3, 3)).await?;
    let client = cluster.client().await?;
    let uploads = Uploads::start(&cluster, &client);
    // More files than arrive while the members change, so that a share of new files alone is too small.
    uploads.more(1000).await?;
    for members in [5, 3] {
        let started = Instant::now();
        cluster.change(json!({"replicas": members})).await?;
        cluster.ready(DEADLINE).await.with_context(|| format!("scale to {members} members"))?;
        spread(&cluster, &client, members, 3).await?;
        println!("    {members} members with their copies after {:.1?}", started.elapsed());
        uploads.more(20).await?;
    }
    let claims = cluster.claims().await?;
    ensure!(claims.len() == 3, "volumes are left: {claims:?}");
    uploads.read_back(&client).await?;
    spread(&cluster, &client, 3, 3).await
}

pub(super) async fn learners(stage: Stage) -> Result<()> {
    let cluster = Cluster::create_within(&stage, "files", spec(7, 3), DEADLINE).await?;
    let client = cluster.client().await?;
    let uploads = Uploads::start(&cluster, &client);
    uploads.more(200).await?;

    let target = cluster.target(5).await?;
    process::kill(&target).await?;
    uploads.more(20).await.context("without a learner")?;
    stage.wait_pod(&target.pod, Some(&target), DEADLINE).await?;
    cluster.tells_of_kill(&target.pod).await?;

    let old = cluster.ready(DEADLINE).await?.members[5].incarnation.clone();
    cluster.volume(5).await?.wipe_in_use(&cluster.target(5).await?).await?;
    let back = cluster.wait_status("the wiped learner to serve", DEADLINE, |status| {
        let member = status.members.get(5).context("no member 5")?;
        ensure!(
            member.state == MemberState::Serving && member.incarnation != old,
            "it is {:?}",
            member.state
        );
        Ok(())
    });
    back.await?;
    let voters: Vec<_> = cluster.ready(DEADLINE).await?.members.iter().map(|member| member.voter).collect();
    ensure!(voters == [true, true, true, true, true, false, false], "voters: {voters:?}");
    cluster.tells(Told::Event("FullCopy"), &[&target.pod]).await?;
    uploads.read_back(&client).await?;
    spread(&cluster, &client, 7, 3).await
}

pub(super) async fn replace_after(stage: Stage) -> Result<()> {
    let cluster = Cluster::create_within(&stage, "files", spec(5, 3), DEADLINE).await?;
    let client = cluster.client().await?;
    let uploads = Uploads::start(&cluster, &client);
    uploads.more(200).await?;
    uploads.read_back(&client).await?;
    spread(&cluster, &client, 5, 3).await?;

    // A pod cannot leave the host of its volume.
    let cordon = cordon(&stage.client, &cluster.target(4).await?.host).await?;
    stage.api::<Pod>().delete("files-4", &DeleteParams::default()).await?;
    cluster.condition("FullyReplicated", "False", "CopiesUnreachable", DEADLINE).await?;

    cluster.change(json!({"recovery": {"replaceAfter": "5s"}})).await?;
    until("three copies of each file on the other members", DEADLINE, async || {
        for file in all_files(&cluster.client().await?).await? {
            let others = file.nodes.iter().filter(|node| *node != "node-5").count();
            ensure!(others == 3, "{} is on {:?}", file.original_filename, file.nodes);
        }
        Ok(())
    })
    .await?;
    cluster.tells(Told::Ready, &["files-4: no node fits"]).await?;

    cordon.heal().await?;
    cluster.ready(DEADLINE).await?;
    spread(&cluster, &client, 5, 3).await
}

pub(super) async fn zones(stage: Stage) -> Result<()> {
    let workers: Vec<_> = hosts::workers().await?.into_iter().map(|host| host.name).collect();
    ensure!(workers.len() == 3, "needs three workers: {workers:?}");
    let cluster = Cluster::create_within(&stage, "files", spec(5, 2), DEADLINE).await?;
    let client = cluster.client().await?;
    let uploads = Uploads::start(&cluster, &client);
    uploads.more(100).await?;
    label(&stage, &workers, [Some("a"), Some("b"), Some("c")]).await?;
    let moved = async {
        let known = cluster.wait_status("the zones", DEADLINE, |status| {
            ensure!(status.members.iter().all(|member| member.zone.is_some()), "a member has no zone");
            Ok(())
        });
        let zones: BTreeMap<_, _> =
            known.await?.members.into_iter().map(|member| (member.node, member.zone)).collect();
        uploads.more(20).await?;
        uploads.read_back(&client).await?;
        until("the copies of every file in two zones", DEADLINE, async || {
            for node in client.nodes().await?.nodes {
                ensure!(zones.get(&node.id) == Some(&node.zone), "{} has the zone {:?}", node.id, node.zone);
            }
            for file in all_files(&client).await? {
                let different: BTreeSet<_> = file.nodes.iter().map(|node| zones.get(node)).collect();
                ensure!(
                    file.nodes.len() == 2 && different.len() == 2,
                    "a file is on {:?} of {zones:?}",
                    file.nodes
                );
            }
            Ok(())
        })
        .await
    };
    let moved = moved.await;
    label(&stage, &workers, [None; 3]).await.and(moved)
}
