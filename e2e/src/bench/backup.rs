//! Times to back up and to restore each kind on kind, with MinIO on this machine as the bucket.

use std::net::{IpAddr, UdpSocket};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::settings;
use super::storage::stores::{self, Store};
use crate::args::Up;
use crate::cluster::routes;
use crate::machine::tools::{self, Need};
use crate::paths::Paths;
use crate::progress::Progress;
use crate::scenarios::backup::{Bucket, KINDS, timed};
use crate::stage::Stage;
use crate::up;

pub(super) async fn run(paths: &Paths, progress: &Progress) -> Result<Value> {
    let kinds = settings::selected("QUARTET_BACKUP_KINDS", &KINDS)?;
    let mebibytes = std::env::var("QUARTET_BACKUP_MIB").map_or(Some(1024), |text| text.trim().parse().ok());
    let mebibytes =
        mebibytes.filter(|it| (1..=1024).contains(it)).context("QUARTET_BACKUP_MIB must be 1 to 1024")?;

    tools::ensure(paths, progress, Need::Only("minio")).await?;
    let cluster = up::bring_up(paths, progress, &Up::released()).await?;
    let (minio, address) = (tools::path(paths, "minio"), own_address(&cluster.client).await?);
    let mut rows = Vec::new();
    for kind in kinds {
        let measure = async {
            let stage = Stage::create(cluster.client.clone(), "bench-backup", cluster.images.clone()).await?;
            let store = Store::single_minio(&minio, &super::data(paths), address).await?;
            let bucket = Bucket::at("bench", store.s3[0].to_string(), stores::key());
            let row = timed(kind, &stage, &bucket, mebibytes).await?;
            stage.clear().await?;
            let summary = row.to_string();
            Ok((row, summary))
        };
        rows.push(progress.step(&format!("{kind}: {mebibytes} MiB"), Box::pin(measure)).await?);
    }
    Ok(json!({
        "method": "release images; one member, or two shards without replicas; one MinIO server on this machine; a backup from its start \
            to its manifest, in whole seconds; a restore from the creation of the resource until it is Ready",
        "mebibytes": mebibytes,
        "kinds": rows,
    }))
}

/// This machine's address in the network of the kind cluster's hosts.
async fn own_address(client: &Client) -> Result<IpAddr> {
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await?.items;
    let host = nodes.iter().find_map(routes::internal_address).context("no node has an address")?;
    // Connecting only selects a route, and sends nothing.
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect((host.as_str(), 1))?;
    Ok(socket.local_addr()?.ip())
}
