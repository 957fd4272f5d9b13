//! The port for Redis clients. `quartet-redis` has the protocol and the meaning of commands.
//!
//! # The path of a command
//!
//! This is the full way, which an `MSET` or an `EVAL` takes. The other ways below leave out or replace parts of it.
//!
//! 1. [`connection`] reads bytes, parses a request, and reserves memory for it in its share.
//! 2. [`session`] checks that the client may run the command now. Inside of a MULTI, it only queues the command.
//! 3. [`batch`] splits the command into steps, and groups them by key.
//! 4. [`cache`] turns each group into one request: a read, a plain write, or a program.
//! 5. `Runtime::request_all`, in `service/cache/runtime`, passes the request to the protocol in `quartet-cache`, and
//!    waits. A line on this member answers a read at once. Any other request goes to the home, which can be this member.
//! 6. The home answers reads and plain writes of evictable keys from its memory. For a program or a durable key, its
//!    runtime runs a job. A write takes effect only after the other members have lost their lines, and a write of a
//!    durable key only when it is in the partition's log.
//! 7. The outcome returns the same way. [`cache`] turns it into a reply for each step, and [`batch`] combines these into
//!    the command's reply. [`connection`] sends it, together with the replies to the requests that arrived with it.
//!
//! # The other ways
//!
//! The connection tries the first two before stage 2, so most small commands for one key take one of them. A `GET` that
//! misses and a `SET NX` take the full way if they arrive alone, because they may be part of a fill.
//!
//! | way | for | replaces stages | what happens |
//! |---|---|---|---|
//! | hit | a `GET` of a small value that this member has | 2 to 7 | the value goes straight into the output: `connection/hits.rs` |
//! | pipeline | small commands for one key each, and `PUBLISH` | 2 and 3 | they are checked and collected while more arrive, even if there is only one: [`pipeline`]. Then each group goes to stage 4: `connection/pipelined.rs` |
//! | run | neighboring groups of a pipeline for one partition | 4 | they travel as one request: [`run`] |
//! | transaction | a MULTI with keys, `RENAME`, `MSETNX`, `LMOVE`, `BLPOP`, a script with several keys | 3, and 4 if it has several keys | the commands are isolated from other clients: [`transaction`] |
//! | blocking | `BLPOP` and its like outside of a MULTI | | the connection repeats the transaction until it finds an element: `connection/blocking.rs` |
//!
//! So an `INCR` usually takes the pipeline, and continues at stage 4 as a program. Several `GET`s are answered as hits up
//! to the first one that is no hit. That one and the rest join the pipeline, which fetches the missing lines together and
//! then tries them as hits again. Only a `GET` that is still no hit goes to stage 4 or into a run.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | step | the part of a command for one key: `MGET a b` has two |
//! | group | steps for one key that travel and take effect together |
//! | plain write | a group of one simple `SET` or `DEL`, which travels as the new value instead of a program |
//! | program | a group, encoded so that the home can execute it |
//! | run | steps for several keys of one partition, which the home executes in order |
//! | job | a request that the protocol hands to the home's runtime: a program, a run, or access to a durable key |
//! | home | the member that leads a key's partition, and stores the key |
//! | line | a key's value on another member, valid until its lease ends or the home takes it back |
//! | fill | a `GET` that misses, a `SET NX`, and another `GET`: the client caches a value, and takes no lock |
//! | share | a connection's part of the member's memory for requests and replies |
//! | interruption | the cluster has failed to run a command, or its outcome is unknown; the commands sent behind it are skipped |
//!
//! # The other modules
//!
//! [`scripts`] finds the script for `EVAL` and its relatives. [`database`] has the commands for a whole database, such as
//! `SCAN`. [`memory`] counts a command's replies towards the share. [`closing`] lets a shutdown wait for the commands that are
//! running.

mod batch;
mod burst;
mod cache;
mod closing;
mod connection;
mod database;
mod memory;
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
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::Service;
pub(super) use cache::unavailable;
pub(super) use session::unknown_subcommand;

const CONNECTIONS_MAX: u64 = 10_000;
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Settings {
    pub listener: Arc<TcpListener>,
    pub security: Security,
}

/// What all connections share.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) closing: closing::Closing,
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
    /// Accepts clients. Dropping the future closes all connections.
    pub(super) async fn serve_redis(self: &Arc<Self>) {
        let Some(Settings { listener, security }) = &self.settings.redis else { return };
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections_max = usize::try_from(CONNECTIONS_MAX.min(files / 4)).unwrap_or(0);

        let limits = self.replicated.shell.limits();
        let cause =
            format!("it has reached its limit of {connections_max} Redis clients, and refuses further ones");
        let remedy = "Close the connections that clients do not need. The limit cannot be set in the spec.";

        let mut connections = JoinSet::new();
        let mut id = 0;
        loop {
            self.redis.connected.store(connections.len(), Ordering::Relaxed);
            let is_full = connections.len() >= connections_max;
            if is_full {
                limits.reached("Redis clients", &cause, remedy);
            }

            let accepted = tokio::select! {
                biased;
                Some(_) = connections.join_next() => continue,
                () = tokio::time::sleep(CHECK_INTERVAL), if is_full => continue,
                accepted = listener.accept() => accepted,
            };

            match accepted {
                Ok(_) if self.redis.closing.is_closed() => {}
                Ok((stream, _)) if is_full => connection::refuse(stream),
                Ok((stream, _)) => {
                    id += 1;
                    connections.spawn(connection::serve(Arc::clone(self), security.clone(), stream, id));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections of Redis clients");
                    if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) {
                        limits.out_of_files();
                    }
                    tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
                }
            }
        }
    }

    pub(super) fn register_redis(&self, registry: &mut Registry) {
        let connections = ConstGauge::new(i64::try_from(self.redis.count()).unwrap_or(i64::MAX));
        registry.register("redis_connections", "Connections of Redis clients to this member", connections);

        let full = Family::<[(&str, String); 1], Gauge>::default();
        let pattern = self.cache.filling_pattern();
        let is_full = pattern.is_some();
        full.get_or_create(&[("pattern", pattern.unwrap_or_default())]).set(is_full.into());
        let help = "1 if the room for durable keys is full or almost full, with the keys that use the most";
        registry.register("cache_durable_full", help, full);

        let help = "Size of the durable keys of all partitions, as counted towards their limit";
        registry.register(
            "cache_durable_bytes",
            help,
            ConstGauge::new(i64::try_from(self.durable_bytes()).unwrap_or(i64::MAX)),
        );
    }

    fn durable_bytes(&self) -> u64 {
        self.gauges.iter().map(|gauges| gauges.durable_bytes.load(Ordering::Relaxed)).sum()
    }
}

/// The wall clock, only for times that clients give as dates.
pub(super) fn unix_ms() -> i64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
