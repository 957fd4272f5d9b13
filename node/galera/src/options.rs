//! Command-line options of a member.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use quartet_backup::Backups;
use quartet_security::Security;

#[derive(Clone, Debug)]
pub struct Options {
    pub ordinal: u16,
    /// The address that this member announces to the others.
    pub address: IpAddr,
    /// Mount path of the volume.
    pub data: PathBuf,
    /// `settings.json`, as the operator writes it.
    pub settings: PathBuf,
    /// Contains one file per user.
    pub passwords: PathBuf,
    /// The folder for the server's socket and configuration. Lost when the pod is deleted.
    pub run_dir: PathBuf,
    /// Path of `quartet-node`, which the server runs as its notification script (`wsrep_notify_cmd`).
    pub program: Option<PathBuf>,
    /// For probes, proxies and other members.
    pub http: SocketAddr,
    /// The address for the operator's commands.
    pub admin: SocketAddr,
    pub admin_token_file: PathBuf,
    pub security: Security,
    pub backups: Backups,
    /// Turns the binary log and its archive on.
    pub restore_point_interval: Option<Duration>,
    /// After a stop request, clients are served for at most this time.
    pub drain_timeout: Duration,
    pub gcache_bytes: u64,
    pub buffer_pool_bytes: u64,
    pub snapshot_isolation: bool,
    /// The user's lines of `[mysqld]`. They override the generated ones.
    pub server_config: String,
}
