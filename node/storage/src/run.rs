//! Settings and start of a member.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quartet_client::additions::Additions;
use quartet_client::storage::s3::{S3Hosts, S3Public, S3Settings};
use quartet_member::{Running, StartError};
use quartet_replica::GroupId;
use quartet_replica::engine::EngineSettings;
use quartet_security::Port;
use quartet_serve::server::{Bounded, ListenError};
use tokio::sync::watch;

use crate::blocks::{BlockStore, Journal};
use crate::exchange::Peers;
use crate::naming::{self, Naming, View};
use crate::s3::Exposure;
use crate::storage::{Opened, Storage};

pub const COPIES_MAX: u32 = 7;

#[derive(Clone, Debug)]
pub struct Settings {
    /// Common settings of all roles. There is always one Raft group.
    pub member: quartet_member::Settings,
    /// Listen address for other members' requests for blocks. The port may be 0.
    pub blocks: SocketAddr,
    /// Copies of each file, 1 to [`COPIES_MAX`]. The largest number among the members applies.
    pub copies: u32,
    /// Interval of the search for missing copies, in addition to the search after each change.
    pub recovery_interval: Duration,
    /// A member is down if it does not respond to a health check within this time.
    pub health_timeout: Duration,
    /// Longest time without progress of one copy of an upload.
    pub replication_timeout: Duration,
    /// If a member is down for so long, others get further copies of its files.
    pub replace_after: Option<Duration>,
    /// A member takes such copies until its volume is so full.
    pub replace_fill_percent: u64,
    /// Blocks without a file are deleted after this time.
    pub sweep_after: Duration,
    /// Bytes of the volume that files may not use. By default, it depends on the size of the volume.
    pub reserve_bytes: Option<u64>,
    /// The member refuses files and transfers before it needs more memory than this.
    pub memory_bytes: u64,
    /// Each copy is read and checked once within this time.
    pub scrub_interval: Duration,
    /// None keeps the zone that the operator has set.
    pub zone: Option<String>,
    pub s3: Option<S3>,
    /// A file with the URL of a MySQL database that gets a copy of the metadata.
    pub mysql_url_file: Option<PathBuf>,
    /// Settings that can change while the member runs. They override those above.
    pub additions: watch::Receiver<Additions>,
}

#[derive(Clone, Debug)]
pub struct S3 {
    pub listen: SocketAddr,
    pub settings: watch::Receiver<S3Settings>,
    /// Multipart uploads are aborted so long after they began.
    pub upload_expiry: Duration,
}

impl S3 {
    pub fn new(listen: SocketAddr, settings: watch::Receiver<S3Settings>) -> Self {
        Self { listen, settings, upload_expiry: WEEK }
    }
}

const WEEK: Duration = Duration::from_hours(7 * 24);

impl Settings {
    /// Default settings: three copies, or one if there are fewer than three members.
    pub fn new(member: quartet_member::Settings, blocks: SocketAddr) -> Self {
        let members = member.peers.as_ref().map_or(usize::MAX, std::collections::BTreeMap::len);
        Self {
            member,
            blocks,
            copies: if members < 3 { 1 } else { 3 },
            recovery_interval: Duration::from_secs(30),
            health_timeout: Duration::from_secs(2),
            replication_timeout: Duration::from_secs(30),
            replace_after: None,
            // Below the warning that a volume is nearly full.
            replace_fill_percent: 80,
            // Much longer than the seconds between writing the copies of a file and registering it.
            sweep_after: Duration::from_hours(1),
            reserve_bytes: None,
            memory_bytes: 2 << 30,
            scrub_interval: WEEK,
            zone: None,
            s3: None,
            mysql_url_file: None,
            additions: watch::channel(Additions::default()).1,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Start(StartError),
    #[error("cannot open the blocks directory")]
    Blocks(#[source] std::io::Error),
    #[error("cannot create the HTTP client for other members")]
    Client(#[source] reqwest::Error),
}

/// Each transfer of a client needs at most two connections between members, so this limit is far above normal use.
const MEMBERS_CONNECTIONS_MAX: usize = 4096;
const S3_CONNECTIONS_MAX: usize = 8192;

/// Starts a member. It accepts requests when this returns.
pub async fn start(settings: Settings) -> Result<Running, RunError> {
    start_with_hosts(settings, watch::channel(S3Hosts::default()).1).await
}

/// The same, with the host names that clients of S3 use.
pub async fn start_with_hosts(
    settings: Settings,
    hosts: watch::Receiver<S3Hosts>,
) -> Result<Running, RunError> {
    start_with_public(settings, hosts, watch::channel(S3Public::default()).1).await
}

/// The same, with what may be read without a key.
pub async fn start_with_public(
    mut settings: Settings,
    hosts: watch::Receiver<S3Hosts>,
    public: watch::Receiver<S3Public>,
) -> Result<Running, RunError> {
    let budget = crate::backup::budget(settings.memory_bytes);
    settings.member.backups = settings.member.backups.take().map(|backups| backups.with_budget(budget));

    let security = &settings.member.security;
    let members_port =
        Bounded::bind(settings.blocks, MEMBERS_CONNECTIONS_MAX).await?.with_tls(security, Port::Members);
    let s3_port = match &settings.s3 {
        Some(s3) => {
            let port = Bounded::bind(s3.listen, S3_CONNECTIONS_MAX).await?;
            Some((port.with_tls(security, Port::Clients), Exposure { hosts, public }))
        }
        None => None,
    };
    let store = BlockStore::open(&settings.member.data, settings.reserve_bytes).map_err(RunError::Blocks)?;
    let journal = Journal::open(store.clone()).map_err(RunError::Blocks)?;
    let view = Arc::new(View::new(settings.member.ordinal));
    let peers =
        Peers::new(Arc::clone(&view), settings.health_timeout, security.clone()).map_err(RunError::Client)?;
    let shown = Arc::clone(&view);
    let machine = move |_: GroupId| Naming::new(naming::Limits::DEFAULT, Arc::clone(&shown));
    let member = quartet_member::Settings { groups: 1, ..settings.member.clone() };
    let role =
        |shell| Storage::new(settings, shell, Opened { view, store, journal, peers, members_port, s3_port });
    // Taking a snapshot copies no records, and the log is in memory.
    let tune = |engine: &mut EngineSettings| engine.log_percent = 15;
    quartet_member::start_tuned(member, tune, machine, role).await.map_err(|error| match error {
        StartError::Listen(error) => error.into(),
        other @ StartError::Replica(_) => RunError::Start(other),
    })
}
