//! Members are killed during uploads, and a byte flips in one copy of a file.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::sync::Mutex;

use crate::cluster::hosts::shell;
use crate::faults::process;
use crate::load::Clients;
use crate::stage::Stage;
use crate::storage_cluster::{Cluster, Uploaded};
use crate::wait::until;

const MEMBERS: u16 = 3;
const SOON: Duration = Duration::from_mins(1);
const RECOVERY_DEADLINE: Duration = Duration::from_mins(3);
/// Concurrent writers, and the number of files to store before and after each kill.
const WRITERS: usize = 4;
const FILES: usize = 20;
/// One size that fits into one piece, and one that does not.
const SIZES: [usize; 2] = [1000, 600_000];
/// Flips the lowest bit of a byte of the block `$2` in the volume `$1`; prints the block's checksum from before.
const FLIP: &str = "block=$(find \"$1/blocks\" -name \"$2\")
sha256sum < \"$block\"
byte=$(dd if=\"$block\" bs=1 skip=$3 count=1 2>/dev/null | od -An -tu1 | tr -d ' ')
printf \"\\\\$(printf %03o $((byte ^ 1)))\" | dd of=\"$block\" bs=1 seek=$3 conv=notrunc 2>/dev/null
sync \"$block\"";
const CHECKSUM: &str = "sha256sum < \"$(find \"$1/blocks\" -name \"$2\")\"";

pub(super) async fn killed_and_flipped(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "files", json!({"replicas": MEMBERS})).await?;
    let files = killed(&cluster).await.context("members killed during uploads")?;
    for member in 0..MEMBERS {
        let client = cluster.member_endpoint(member).await?.storage_client()?;
        for file in &files {
            file.reads_back(&client).await.with_context(|| format!("through member {member}"))?;
        }
    }
    println!("    {} files uploaded during kills; each member returns all of them", files.len());
    let large =
        files.iter().find(|file| file.stored.size_bytes > 500_000).context("no large file was uploaded")?;
    flipped(&cluster, large).await.context("a flipped byte")
}

/// Kills each member during uploads. Returns the acknowledged files.
async fn killed(cluster: &Cluster) -> Result<Vec<Uploaded>> {
    let client = cluster.client().await?;
    let (uploaded, mut writers) = (Arc::new(Mutex::new(Vec::new())), Clients::default());
    for writer in 0..WRITERS {
        let (client, uploaded) = (client.clone(), Arc::clone(&uploaded));
        writers.add(async move |stop| {
            for number in (0..).take_while(|_| !stop.is_requested()) {
                let name = format!("{writer}-{number}");
                // Failed uploads were not acknowledged.
                if let Ok(file) = Uploaded::upload(&client, &name, SIZES[number % SIZES.len()]).await {
                    uploaded.lock().await.push(file);
                }
            }
            Ok(())
        });
    }
    let wait_uploads = async |what: &str| {
        let before = uploaded.lock().await.len();
        until(what, SOON, async || {
            let now = uploaded.lock().await.len() - before;
            ensure!(now >= FILES, "{now} files were uploaded");
            Ok(())
        })
        .await
    };
    for member in 0..MEMBERS {
        wait_uploads("uploads").await?;
        let target = cluster.target(member).await?;
        process::kill(&target).await?;
        wait_uploads("uploads without a member").await?;
        cluster.stage.wait_pod(&target.pod, Some(&target), SOON).await?;
        cluster.tells_of_kill(&target.pod).await?;
        cluster.ready(RECOVERY_DEADLINE).await?;
    }
    writers.stop(SOON).await?;
    Ok(std::mem::take(&mut *uploaded.lock().await))
}

/// Flips a byte in one copy. Clients must never read it, and the copy must be replaced.
async fn flipped(cluster: &Cluster, file: &Uploaded) -> Result<()> {
    let key = file.stored.file_key.to_string();
    let (client, volume) = (cluster.member_endpoint(1).await?.storage_client()?, cluster.volume(1).await?);
    let before = shell(&volume.host, FLIP, &[&volume.path, &key, "300000"]).await?;
    let damaged = shell(&volume.host, CHECKSUM, &[&volume.path, &key]).await?;
    ensure!(before != damaged, "no byte was flipped");
    file.reads_back(&client).await.context("from the damaged copy")?;
    until("the copy to be replaced", SOON, async || {
        file.reads_back(&client).await?;
        let now = shell(&volume.host, CHECKSUM, &[&volume.path, &key]).await?;
        ensure!(now == before, "it is still damaged");
        Ok(())
    })
    .await
}
