//! Compares this member's rows with those of the member before it. Galera runs DDL on each member, and does not notice
//! if the results differ. The comparison only reads, and only reports: nothing proves whose rows are the right ones.

mod chunk;
mod progress;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use quartet_client::galera::{Consistency, MemberState};
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, token};
use tokio::sync::watch;
use uuid::Uuid;

pub use crate::member::Compared;

use crate::Options;
use crate::error::chain;
use crate::member::Published;
use crate::peers::requests::{Failure, PeerClient};
use crate::server::config::SOCKET;
use crate::server::sql::Sql;
use crate::volume::Volume;
use chunk::{Chunk, ChunkRequest};
use progress::{Progress, Saved};

const PATH: &str = "/checksums";
const COPY_PATH: &str = "/copy";
/// The file with the progress, on the volume.
const SAVED: &str = "compared.json";
const IDLE: Duration = Duration::from_secs(1);
/// A comparison is followed by a pause of this many times its duration.
const PAUSE: u32 = 9;
/// A slow comparison has often only waited, for DDL or a large transaction.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The same factor for a chunk that failed or differs. Other tables continue meanwhile.
const RETRY_PAUSE: u32 = 100;
const RETRY_PAUSE_MAX: Duration = Duration::from_mins(5);
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// Added to the interval, because the list opens each table.
const LIST_INTERVAL_PER_TABLE: Duration = Duration::from_millis(30);

/// The routes for the next member. Checksums tell about rows, so they need the cluster's token.
pub(crate) fn router(options: &Options, volume: Arc<Volume>) -> Router {
    let routes = Router::new()
        .route(PATH, post(checksums).with_state(Sql::new(&options.run_dir.join(SOCKET))))
        .route(COPY_PATH, get(last_copy).with_state(volume));
    token::required(routes, options.admin_token_file.clone())
}

async fn checksums(State(sql): State<Sql>, body: Body) -> Result<Json<Chunk>, Refusal> {
    let chunk = chunk::read(&sql, &body::read(body)?).await;
    chunk.map(Json).map_err(|error| Refusal::unavailable("unreadable", chain(&error)))
}

async fn last_copy(State(volume): State<Arc<Volume>>) -> Result<Json<Uuid>, Refusal> {
    volume.last_copy().map(Json).map_err(|error| Refusal::unavailable("unreadable", chain(&error)))
}

pub(crate) struct Comparison {
    pub(crate) sql: Sql,
    pub(crate) client: PeerClient,
    pub(crate) volume: Arc<Volume>,
    pub(crate) settings: watch::Receiver<Consistency>,
    pub(crate) published: watch::Receiver<Arc<Published>>,
}

impl Comparison {
    pub(crate) async fn run(self, compared: watch::Sender<Compared>) {
        // Without a readable file, all tables are compared again.
        let mut saved: Saved = self.volume.read(SAVED).ok().flatten().unwrap_or_default();
        let (mut progress, mut known_runs) = (Progress::resume(saved.clone()), None);
        let (mut list_at, mut pause, mut has_warned) = (Instant::now(), IDLE, false);
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, IDLE)).await;
            if self.settings.borrow().skip_comparison {
                (progress, known_runs) = (Progress::default(), None);
                compared.send_replace(Compared::default());
                self.save(&progress, &mut saved).await;
                continue;
            }
            let Some((address, runs)) = self.pair() else { continue };
            let start = Instant::now();
            let done = if known_runs != Some(runs) {
                let copies = self.copies(address).await.map_err(|error| chain(&*error));
                copies.map(|copies| {
                    progress.set_copies(copies);
                    (known_runs, list_at) = (Some(runs), start + LIST_INTERVAL);
                })
            } else if start >= list_at {
                self.save(&progress, &mut saved).await;
                let tables = chunk::tables(&self.sql).await;
                let count =
                    tables.as_ref().map_or(0, |tables| u32::try_from(tables.len()).unwrap_or(u32::MAX));
                list_at = Instant::now() + LIST_INTERVAL + LIST_INTERVAL_PER_TABLE * count;
                has_warned = false;
                tables.map(|tables| progress.listed(tables, start)).map_err(|error| chain(&error))
            } else if let Some(request) = progress.take_turn() {
                let chunks = self.read_both(address, &request).await;
                let (table, took) = (request.table, start.elapsed());
                pause = if progress.is_urgent(&table) { Duration::ZERO } else { PAUSE_MAX.min(PAUSE * took) };
                let error = chunks.as_ref().err().map(|error| format!("{table}: {}", chain(&**error)));
                progress.compared(table, chunks.ok(), start + RETRY_PAUSE_MAX.min(RETRY_PAUSE * took));
                error.map_or(Ok(()), Err)
            } else {
                continue;
            };
            match done {
                Ok(()) => publish(&compared, progress.result()),
                Err(error) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(error, "cannot compare rows with the previous member; retrying");
                }
                Err(_) => {}
            }
        }
    }

    /// The address of the previous member, and the runs of both, while both serve clients.
    fn pair(&self) -> Option<(IpAddr, [Uuid; 2])> {
        let previous = self.published.borrow().peer.ordinal.checked_sub(1)?;
        let peer = self.client.peers.now().into_iter().find(|peer| peer.ordinal == previous)?;
        let (own, other) = (Arc::clone(&self.published.borrow()), peer.report?);
        let both_serve = [&own.peer, &other].iter().all(|it| it.serves && it.state == MemberState::Synced);
        both_serve.then_some((peer.address?, [own.peer.run, other.run]))
    }

    async fn read_both(&self, address: IpAddr, request: &ChunkRequest) -> Result<[Chunk; 2], Failure> {
        let (own, other) =
            (chunk::read(&self.sql, request), self.client.post(address, PATH, request, chunk::TIMEOUT));
        if fastrand::bool() {
            return Ok([own.await?, other.await?]);
        }
        let other = other.await?;
        Ok([own.await?, other])
    }

    /// The last full copies of both members.
    async fn copies(&self, address: IpAddr) -> Result<[Uuid; 2], Failure> {
        let other = self.client.get(address, COPY_PATH).await?;
        Ok([self.volume.last_copy()?, other])
    }

    async fn save(&self, progress: &Progress, saved: &mut Saved) {
        let (new, volume) = (progress.to_saved(), Arc::clone(&self.volume));
        if new == *saved {
            return;
        }
        match tokio::task::spawn_blocking(move || volume.write(SAVED, &new).map(|()| new)).await {
            Ok(Ok(new)) => *saved = new,
            failed => tracing::warn!(?failed, "cannot save the progress of the comparison"),
        }
    }
}

fn publish(compared: &watch::Sender<Compared>, new: Compared) {
    let old = compared.send_replace(new);
    for table in compared.borrow().differing.iter().filter(|table| !old.differing.contains(table)) {
        tracing::error!(table, "the previous member has other rows");
    }
}
