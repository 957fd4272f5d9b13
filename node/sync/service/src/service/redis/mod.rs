//! The port for Redis clients. `quartet-redis` has the protocol and the meaning of commands.
//!
//! A `connection` reads requests and writes replies. Its `session` checks them and keeps what the client has chosen. A
//! `batch` sends commands to the `cache`, by key. A `pipeline` does that for small commands that arrived together,
//! in one `run` for each partition, and a `transaction` for those that must be isolated.

mod batch;
mod cache;
mod connection;
mod database;
mod memory;
mod multi_key;
mod pipeline;
mod run;
mod scripts;
mod session;
mod transaction;

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use quartet_redis::purpose::FilledFamilies;
use quartet_security::Security;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::Service;
pub(super) use cache::unavailable;
pub(super) use session::unknown_subcommand;

const CONNECTIONS_MAX: u64 = 10_000;
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Settings {
    pub listener: Arc<TcpListener>,
    pub security: Security,
}

/// What all connections share.
#[derive(Default)]
pub(super) struct Clients {
    connected: AtomicUsize,
    filled: Mutex<FilledFamilies>,
    sources: Mutex<scripts::Sources>,
    large: Mutex<cache::LargeKeys>,
}

impl Clients {
    fn filled(&self) -> MutexGuard<'_, FilledFamilies> {
        self.filled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sources(&self) -> MutexGuard<'_, scripts::Sources> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn large(&self) -> MutexGuard<'_, cache::LargeKeys> {
        self.large.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self) -> usize {
        self.connected.load(Ordering::Relaxed)
    }
}

impl Service {
    /// If dropped, it closes all connections.
    pub(super) async fn serve_redis(self: &Arc<Self>) {
        let Some(Settings { listener, security }) = &self.settings.redis else { return };
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections_max = usize::try_from(CONNECTIONS_MAX.min(files / 4)).unwrap_or(0);
        let (mut connections, mut id) = (JoinSet::new(), 0);
        loop {
            self.redis.connected.store(connections.len(), Ordering::Relaxed);
            let accepted = tokio::select! {
                biased;
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) if connections.len() >= connections_max => connection::refuse(stream),
                Ok((stream, _)) => {
                    id += 1;
                    connections.spawn(connection::serve(Arc::clone(self), security.clone(), stream, id));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections of Redis clients");
                    tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
                }
            }
        }
    }

    pub(super) fn register_redis(&self, registry: &mut Registry) {
        let connections = ConstGauge::new(i64::try_from(self.redis.count()).unwrap_or(i64::MAX));
        registry.register("redis_connections", "Connections of Redis clients to this member", connections);
        let (full, pattern) = (Family::<[(&str, String); 1], Gauge>::default(), self.cache.filling_pattern());
        let is_full = pattern.is_some();
        full.get_or_create(&[("pattern", pattern.unwrap_or_default())]).set(is_full.into());
        let help = "1 if the room for durable keys is full or almost full, with the keys that use the most";
        registry.register("cache_durable_full", help, full);
        let bytes: u64 = self.gauges.iter().map(|gauges| gauges.durable_bytes.load(Ordering::Relaxed)).sum();
        let help = "Size of the durable keys of all partitions, as counted towards their limit";
        registry.register(
            "cache_durable_bytes",
            help,
            ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX)),
        );
    }
}

/// The wall clock, only for times that clients give as dates.
pub(super) fn unix_ms() -> i64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
