//! Each volume records the generation, number and rules of all shards, because objects in Kubernetes get lost.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::routing::get;
use axum::{Json, Router};
use quartet_client::moves::{CONTENTS_PATH, Contents};
use quartet_serve::access::OperatorPort;
use quartet_serve::server::{Bounded, OPERATORS_CONNECTIONS_MAX, Server};
use quartet_serve::{Refusal, routes, token};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::run::{Options, RunError};
use crate::volume::{VolumeError, read_state, write_state};

const FILE: &str = "manager/shards.json";
const INTERVAL: Duration = Duration::from_secs(1);

/// Copies the operator's record from the file `source` to the volume, until the task is aborted.
pub async fn keep_record(source: PathBuf, volume: PathBuf) {
    let mut failing = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (source, target) = (source.clone(), volume.join(FILE));
        let error = spawn_blocking(move || copy(&source, &target)).await.ok().and_then(Result::err);
        if let Some(error) = error.as_ref().filter(|_| !failing) {
            tracing::warn!(%error, "cannot save the record of the shards");
        }
        failing = error.is_some();
    }
}

/// Only tells the operator what the volume contains, until the first stop signal. Writes nothing, and is never ready.
pub async fn examine(options: Options, mut stops: watch::Receiver<u32>) -> Result<(), RunError> {
    let probes = routes::only(Router::new().route("/healthz", get(|| async { "ok\n" })));
    let mut servers =
        vec![Server::start(Bounded::bind(options.http, OPERATORS_CONNECTIONS_MAX).await?, probes)];
    if let Some(admin) = options.admin {
        let port = OperatorPort::bind(admin.listen, admin.token_file.clone(), &options.security).await?;
        servers.push(port.serve(token::required(routes::only(route(options.data)), admin.token_file)));
    }
    stops.wait_for(|stops| *stops > 0).await.ok();
    futures::future::join_all(servers.into_iter().map(|server| server.stop(Duration::ZERO))).await;
    Ok(())
}

pub(crate) fn route(volume: PathBuf) -> Router {
    let answer = move || async move {
        let found = spawn_blocking(move || read(&volume).map_err(|error| error.to_string())).await;
        let found = found.unwrap_or_else(|error| Err(error.to_string()));
        found.map(Json).map_err(|why| {
            tracing::warn!("{why}");
            Refusal::unavailable("unreadable", why)
        })
    };
    Router::new().route(CONTENTS_PATH, get(answer))
}

fn copy(source: &Path, target: &Path) -> Result<(), VolumeError> {
    match read_state::<Option<Value>>(source)? {
        Some(record) if read_state::<Value>(target).ok().as_ref() != Some(&record) => {
            write_state(target, &record)
        }
        _ => Ok(()),
    }
}

fn read(volume: &Path) -> Result<Contents, VolumeError> {
    let path = volume.join("pgdata/PG_VERSION");
    let version = match std::fs::read_to_string(&path) {
        Ok(text) => Some(text.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(source) => return Err(VolumeError::Read { path, source }),
    };
    Ok(Contents { version, record: read_state(&volume.join(FILE))? })
}
