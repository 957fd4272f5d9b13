//! Options of all commands that run a member of a replicated cluster.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use quartet_backup::Backups;
use quartet_member::{AdminSettings, Settings};

use crate::security::{Tls, Tokens};
use crate::values::{duration, peers};

/// Default port for other members.
const LISTEN_PORT: u16 = 8101;
/// Time that a change of a Service's endpoints takes to reach all nodes.
const QUIET: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Member {
    /// Ordinal of this member
    #[arg(long, env = "QUARTET_ID")]
    pub(crate) id: u16,
    /// Addresses of all members, including this one: 0=HOST:PORT,1=HOST:PORT,…
    #[arg(long, env = "QUARTET_PEERS", value_parser = peers, required_unless_present = "admin")]
    peers: Option<BTreeMap<u16, String>>,
    /// Data directory
    #[arg(long, env = "QUARTET_DATA")]
    pub(crate) data: PathBuf,
    /// Address for other members [default: its entry in --peers, or 127.0.0.1:8101]
    #[arg(long, env = "QUARTET_LISTEN")]
    listen: Option<SocketAddr>,
    /// Address for the operator and for backups; without --peers, the member waits until the operator adds it to a cluster
    #[arg(long, env = "QUARTET_ADMIN", requires = "admin_token_file")]
    admin: Option<SocketAddr>,
    /// File with the token for the operator
    #[arg(long, env = "QUARTET_ADMIN_TOKEN_FILE")]
    admin_token_file: Option<PathBuf>,
    /// How long to wait for clients to disconnect on shutdown
    #[arg(long, env = "QUARTET_DRAIN_TIMEOUT", value_parser = duration, default_value = "30s")]
    drain_timeout: Duration,
    #[command(flatten)]
    tls: Tls,
}

#[derive(Debug, Args)]
pub(crate) struct BackupFiles {
    /// Folder with backup.json and restore.json; changes are applied [default: that of --tls]
    #[arg(long, env = "QUARTET_BACKUPS")]
    backups: Option<PathBuf>,
}

impl BackupFiles {
    pub(crate) fn follow(self, member: &Member) -> anyhow::Result<Option<Backups>> {
        self.follow_beside(&member.tls)
    }

    pub(crate) fn follow_beside(self, tls: &Tls) -> anyhow::Result<Option<Backups>> {
        if let Some(folder) = &self.backups {
            // A typing error must not turn a restore into an empty cluster.
            anyhow::ensure!(folder.is_dir(), "--backups: {} is not a folder", folder.display());
        }
        let folder = self.backups.as_deref().or(tls.folder.as_deref());
        folder.map(Backups::follow).transpose().context("--backups")
    }
}

impl Member {
    pub(crate) fn settings(
        self,
        cluster: String,
        http: SocketAddr,
        groups: u16,
        tokens: Option<Tokens>,
    ) -> anyhow::Result<Settings> {
        let Self { id, peers, data, listen, admin, admin_token_file, drain_timeout, tls } = self;
        let own = peers
            .as_ref()
            .map(|peers| peers.get(&id).with_context(|| format!("--peers does not list member {id}")));
        let listen = match (listen, own.transpose()?) {
            (Some(listen), _) => listen,
            (None, Some(own)) => resolve(own)?,
            (None, None) => SocketAddr::from((Ipv4Addr::LOCALHOST, LISTEN_PORT)),
        };
        let admin =
            admin.zip(admin_token_file).map(|(listen, token_file)| AdminSettings { listen, token_file });
        Ok(Settings {
            cluster,
            ordinal: id,
            data,
            http,
            listen,
            peers,
            admin,
            security: tls.follow(tokens)?,
            backups: None,
            groups,
            drain_timeout,
            quiet: QUIET,
        })
    }
}

/// The address of this member's entry in `--peers`. If its name has several, one of IPv4 is preferred.
fn resolve(own: &str) -> anyhow::Result<SocketAddr> {
    let not_found = || format!("--peers: cannot find the address of {own}; give it with --listen");
    let addresses = own.to_socket_addrs().with_context(not_found)?;
    addresses.min_by_key(SocketAddr::is_ipv6).with_context(not_found)
}
