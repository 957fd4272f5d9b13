//! Deletes blocks without a file. A member that crashes before it registers a file leaves them behind.
//!
//! A block from before a recovery is set aside instead: its file may have been registered in the part of the log that is lost.

use std::sync::Arc;
use std::time::Duration;

use quartet_client::recovery::is_recovered;
use uuid::Uuid;

use crate::blocks::{BlockError, blocking};
use crate::naming::message::{Strays, answer, query};
use crate::storage::Storage;

/// Keys per request to the naming service.
const BATCH_SIZE: usize = 1000;

/// Keeps blocks that are younger than `sweep_after`, because their files may not be registered yet. The query is
/// linearizable, so a file that is unknown by then will never be registered.
pub(crate) async fn keep_sweeping(storage: &Arc<Storage>) {
    let age = storage.settings.sweep_after;
    loop {
        tokio::time::sleep(age.max(Duration::from_millis(100))).await;
        if storage.identity.borrow().is_none() {
            continue;
        }
        match sweep(storage, age).await {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "deleted blocks that belong to no file"),
            Err(error) => tracing::debug!(error, "cannot delete blocks that belong to no file yet"),
        }
    }
}

async fn sweep(storage: &Storage, age: Duration) -> Result<usize, String> {
    let store = storage.store.clone();
    let listed = blocking(move || {
        store.older_than(age).map_err(|source| BlockError::Io { operation: "list", source })
    });
    let keys = listed.await.map_err(|error| error.to_string())?;
    let mut removed = 0;
    for page in keys.chunks(BATCH_SIZE) {
        // Otherwise the repair could confirm a block as a copy after the query has called it a stray.
        let _paused = storage.repair.pause().await;
        let keys = page.iter().map(|key| key.as_bytes().to_vec()).collect();
        let strays = query::Kind::Strays(Strays { node: storage.view.node.into(), keys });
        let answer = storage.names.query(strays).await.map_err(|error| error.to_string())?;
        let answer::Kind::Keys(strays) = answer else { return Err("unexpected answer".into()) };
        let (current, claimed) = (storage.shell.report().await.cluster, *storage.identity.borrow());
        let own =
            claimed.filter(|own| Some(own.cluster.as_u128()) == current).ok_or("the cluster has changed")?;
        for key in strays.keys.iter().filter_map(|key| Uuid::from_slice(key).ok()) {
            if is_recovered(own.cluster)
                && set_aside(storage, key).await.map_err(|error| error.to_string())?
            {
                tracing::warn!(block = %key, "moved a block from before the recovery to blocks/unlisted");
                continue;
            }
            let store = storage.store.clone();
            blocking(move || store.remove(key)).await.map_err(|error| error.to_string())?;
            removed += 1;
        }
    }
    Ok(removed)
}

async fn set_aside(storage: &Storage, key: Uuid) -> Result<bool, BlockError> {
    let store = storage.store.clone();
    let failed = |source| BlockError::Io { operation: "set aside", source };
    blocking(move || store.set_aside_if_inherited(key).map_err(failed)).await
}
