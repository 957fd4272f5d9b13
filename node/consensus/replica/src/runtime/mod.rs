//! Runs the engine with real threads, disks, connections and clocks.
//!
//! The driver thread owns the engine and the connections to other members. The engine gets all input over one bounded
//! channel. The writer thread owns the store: it writes all queued batches and syncs once. A disk error ends the process,
//! because the content of the disk is unknown then.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use quartet_raft::MemberId;
use quartet_security::Security;
use rustix::fs::{FlockOperation, flock};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

mod backup;
mod counters;
mod driver;
mod founding;
mod handle;
mod share;
#[cfg(test)]
mod tests;
mod transport;
mod writer;

pub use counters::{Counted, FSYNC_BUCKETS_US, FsyncTimes};
pub use handle::Handle;
pub use transport::Hears;

use crate::disk::{Disk, RealDisk};
use crate::engine::EngineSettings;
use crate::store::{Batch, Identity, Opened, Store, StoreError, StoreSettings};
use crate::{GroupId, StateMachine};
use counters::Counters;
use driver::Driver;
use transport::{Listener, Peers};

/// Size of the driver's input channel. If it is full, connections are not read and callers wait.
const INPUTS_MAX: usize = 4096;
const LOCK: &str = "lock";

#[derive(Clone, Debug)]
pub struct RuntimeSettings {
    /// The name of the cluster, for logs.
    pub name: String,
    pub ordinal: u16,
    pub data: PathBuf,
    /// The address on which to accept connections of other members.
    pub listen: SocketAddr,
    /// The addresses of all members, including this one. The members create the cluster without an operator.
    pub peers: Option<BTreeMap<u16, String>>,
    pub security: Security,
    pub engine: EngineSettings,
    /// None: defaults for the size of the volume.
    pub store: Option<StoreSettings>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot open the data directory {path}")]
    Data { path: PathBuf, source: io::Error },
    #[error("the data directory {path} is in use by another process")]
    InUse { path: PathBuf },
    #[error("cannot open the member's data")]
    Store(#[from] StoreError),
    #[error("the data directory {path} belongs to member {found}, not to {wanted}")]
    OtherOrdinal { path: PathBuf, found: u16, wanted: u16 },
    #[error("cannot listen for other members on {address}")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("the list of peers does not contain this member's ordinal {ordinal}")]
    NotListed { ordinal: u16 },
    #[error("cannot read the cluster's ID from {path}")]
    ClusterId { path: PathBuf, source: io::Error },
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
}

/// Starts a member. `make` creates the empty state machine of each group.
pub async fn start<S: StateMachine>(
    settings: RuntimeSettings,
    make: impl Fn(GroupId) -> S + Send + 'static,
) -> Result<(Handle, Running), StartError> {
    start_fenced(settings, None, make).await
}

/// The same. A member of a cluster that `newest_cluster` has replaced takes no part: see
/// [`crate::engine::MemberCommand::Supersede`].
pub async fn start_fenced<S: StateMachine>(
    settings: RuntimeSettings,
    newest_cluster: Option<u128>,
    make: impl Fn(GroupId) -> S + Send + 'static,
) -> Result<(Handle, Running), StartError> {
    if settings.peers.as_ref().is_some_and(|peers| !peers.contains_key(&settings.ordinal)) {
        return Err(StartError::NotListed { ordinal: settings.ordinal });
    }
    let disk = RealDisk::open(&settings.data)
        .map_err(|source| StartError::Data { path: settings.data.clone(), source })?;
    let volume = Volume { newest_cluster, ..open(&settings, disk)? };
    let listener = TcpListener::bind(settings.listen)
        .await
        .map_err(|source| StartError::Listen { address: settings.listen, source })?;
    launch(settings, volume, listener, make)
}

fn launch<S: StateMachine, D: Disk>(
    mut settings: RuntimeSettings,
    volume: Volume<D>,
    listener: TcpListener,
    make: impl Fn(GroupId) -> S + Send + 'static,
) -> Result<(Handle, Running), StartError> {
    // Random, because members with equal timeouts would split their votes.
    settings.engine.raft.seed = uuid::Uuid::new_v4().as_u64_pair().0;
    let listener =
        listener.into_std().map_err(|source| StartError::Listen { address: settings.listen, source })?;
    let Volume { store, identity, opened, lock, newest_cluster } = volume;
    let (inputs, from_all) = mpsc::channel(INPUTS_MAX);
    let (known_identity, identity) = watch::channel(identity);
    let (known_standings, standings) = watch::channel(BTreeMap::new());
    let (synced, from_writer) = watch::channel(None);
    let (stop, ended) = (CancellationToken::new(), CancellationToken::new());
    let counters = Arc::new(Counters::default());
    let EngineSettings { groups, requests_max, .. } = settings.engine;
    let peers = Peers::new(inputs.clone(), identity.clone(), groups, requests_max, settings.security.clone());
    let queue = Arc::new(writer::Queue::default());
    let writer = writer::spawn(store, lock, Arc::clone(&queue), synced, Arc::clone(&counters))
        .map_err(StartError::Thread)?;
    // Shared, because the driver creates new state machines after a reset.
    let make = Arc::new(Mutex::new(make));
    let driver = Driver {
        settings: settings.clone(),
        newest_cluster,
        make: Arc::new(move |group| make.lock().unwrap_or_else(PoisonError::into_inner)(group)),
        inputs: from_all,
        synced: from_writer,
        queue: Arc::clone(&queue),
        identity: known_identity,
        standings: known_standings,
        peers: peers.clone(),
        counters: Arc::clone(&counters),
        stop: stop.clone(),
    };
    let serve = Listener {
        peers: peers.clone(),
        inputs: inputs.clone(),
        identity: identity.clone(),
        groups: settings.engine.groups,
        security: settings.security.clone(),
        founds_itself: settings.peers.is_some(),
    };
    let driver =
        driver.spawn(opened, serve.run(listener), ended.clone().drop_guard()).map_err(StartError::Thread)?;
    if let Some(listed) = &settings.peers {
        let founding = founding::Founding {
            ordinal: settings.ordinal,
            peers: listed.clone(),
            groups: settings.engine.groups,
            restores: settings.engine.restores,
            data: settings.data.clone(),
            security: settings.security.clone(),
            identity: identity.clone(),
            inputs: inputs.clone(),
        };
        tokio::spawn(stop.clone().run_until_cancelled_owned(founding.run()));
    }
    let (next_request, data) = (Arc::default(), settings.data);
    let handle = Handle { inputs, next_request, identity, standings, counters, peers: peers.clone(), data };
    Ok((handle, Running { stop, ended, queue, peers, driver: Some(driver), writer: Some(writer) }))
}

/// A running member. Dropping it stops the member as a crash would, after the current write. Nothing is written later.
pub struct Running {
    stop: CancellationToken,
    ended: CancellationToken,
    queue: Arc<writer::Queue>,
    peers: Peers,
    driver: Option<JoinHandle<()>>,
    writer: Option<JoinHandle<()>>,
}

impl Running {
    /// Waits until the member has stopped for any reason.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Stops accepting requests, completes all writes and stops.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.ended.cancelled().await;
        self.queue.stop_after_all();
        self.join().await;
    }

    /// Stops immediately, as in a crash.
    pub async fn kill(mut self) {
        self.queue.stop_now();
        self.stop.cancel();
        self.join().await;
    }

    async fn join(&mut self) {
        self.peers.clear();
        let threads = [self.driver.take(), self.writer.take()];
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads.into_iter().flatten() {
                if thread.join().is_err() {
                    tracing::error!("a thread of the member panicked");
                }
            }
        });
        // Fails only if the runtime is shutting down.
        let _ = joined.await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
        self.queue.stop_now();
        self.peers.clear();
        // Errors are already logged.
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

struct Volume<D: Disk> {
    store: Store<D>,
    identity: Identity,
    opened: Opened,
    lock: File,
    /// May have replaced the cluster of this volume.
    newest_cluster: Option<u128>,
}

fn open<D: Disk>(settings: &RuntimeSettings, disk: D) -> Result<Volume<D>, StartError> {
    let (ordinal, path) = (settings.ordinal, &settings.data);
    let lock = lock(path)?;
    let total = disk.total_bytes().map_err(|source| StartError::Data { path: path.clone(), source })?;
    let store = StoreSettings::for_volume(total).for_state(settings.engine.state_bytes_max);
    let store = settings.store.clone().unwrap_or(store);
    let (mut store, opened) = Store::open(disk, store)?;
    let identity = match &opened.identity {
        Some(Identity { id, .. }) if id.ordinal != ordinal => {
            return Err(StartError::OtherOrdinal { path: path.clone(), found: id.ordinal, wanted: ordinal });
        }
        Some(identity) => identity.clone(),
        None if opened.damage.is_some() => Identity::unknown(ordinal),
        // A new volume is a new member. Its incarnation must be on disk before other members learn of it.
        None => {
            let identity = new_identity(ordinal);
            persist(&mut store, &identity)?;
            identity
        }
    };
    Ok(Volume { store, identity, opened, lock, newest_cluster: None })
}

fn new_identity(ordinal: u16) -> Identity {
    let id = MemberId { ordinal, incarnation: uuid::Uuid::new_v4().as_u128() };
    Identity { id, cluster: None, groups: 0, boots: 0, recovery: None }
}

fn persist<D: Disk>(store: &mut Store<D>, identity: &Identity) -> Result<(), StoreError> {
    store.write(&Batch { identity: Some(identity.clone()), ..Batch::default() })?;
    store.sync()
}

/// Prevents two processes from using the same directory.
fn lock(data: &Path) -> Result<File, StartError> {
    let path = data.join(LOCK);
    let file = OpenOptions::new().create(true).write(true).truncate(false).open(&path);
    let file = file.map_err(|source| StartError::Data { path, source })?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(StartError::InUse { path: data.to_owned() }),
        Err(errno) => Err(StartError::Data { path: data.to_owned(), source: errno.into() }),
    }
}
