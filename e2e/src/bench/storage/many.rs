//! What many files cost. Each has one copy, which saves disk space; every member keeps all records anyway.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quartet_client::StorageClient;
use quartet_client::storage::LIST_LIMIT_MAX;
use serde_json::{Value, json};
use uuid::Uuid;

use super::super::http::Connection;
use super::super::processor::memory_mib;
use super::stores::Store;
use crate::paths::Paths;
use crate::progress::Progress;
use crate::wait::until;

const WRITERS: usize = 40;

pub(in crate::bench) async fn files(paths: &Paths, progress: &Progress) -> Result<Value> {
    let mut store =
        Store::open_quartet(&super::node(paths, progress).await?, &crate::bench::data(paths), 1).await?;
    let (client, mut table, mut files) = (StorageClient::new(&store.http[2].to_string())?, Vec::new(), 0);
    let empty_mib = memory_mib(&store.process_folders()?, "VmRSS:")?;
    for wanted in [100_000, 1_000_000] {
        let writers = (0..WRITERS).map(|writer| write(store.http[writer % 3], (wanted - files) / WRITERS));
        let longest = try_join_all(writers).await?.into_iter().max().unwrap_or_default();
        files = wanted;
        let folders = store.process_folders()?;
        let (resident_mib, peak_mib) = (memory_mib(&folders, "VmRSS:")?, memory_mib(&folders, "VmHWM:")?);
        let (began, mut listed, mut after) = (Instant::now(), 0, None);
        while listed == 0 || after.is_some() {
            let page = client.list("", after.as_deref(), LIST_LIMIT_MAX).await?;
            (listed, after) = (listed + page.files.len(), page.next);
        }
        ensure!(listed == files, "{listed} of {files} files are listed");
        let (listing, began) = (began.elapsed(), Instant::now());
        store.restart(2);
        let is_back = async || {
            let metrics = Connection::open(store.http[2]).await?.get("/metrics").await?.1;
            let has_all = String::from_utf8_lossy(&metrics).contains(&format!("storage_files {files}\n"));
            ensure!(has_all && client.is_ready().await?, "it is not ready");
            Ok(())
        };
        until("the restarted member", Duration::from_mins(2), is_back).await?;
        let row = json!({
            "files": files, "resident_mib": resident_mib, "peak_mib": peak_mib, "longest_upload_s": longest.as_secs_f64(),
            "listing_s": listing.as_secs_f64(), "restart_s": began.elapsed().as_secs_f64(),
        });
        progress.note(&row.to_string());
        table.push(row);
    }
    Ok(json!({
        "method": "three members; names of 50 bytes; memory of the largest member; the longest pause is the longest of all uploads",
        "empty_mib": empty_mib, "files": table,
    }))
}

/// Returns the longest time that an upload took.
async fn write(address: SocketAddr, files: usize) -> Result<Duration> {
    let (mut connection, mut longest) = (Connection::open(address).await?, Duration::ZERO);
    for _ in 0..files {
        let request = format!(
            "POST /files?filename=some/folder/a-{} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\na",
            Uuid::new_v4()
        );
        let began = Instant::now();
        let (status, answer) = connection.send(&[request.as_bytes()]).await?;
        ensure!(status == 201, "{status} {}", String::from_utf8_lossy(&answer));
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}
