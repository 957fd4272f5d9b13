//! `storage`: a member of a StorageCluster.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use quartet_storage::{COPIES_MAX, Settings};

use crate::member::Member;
use crate::process::stops;
use crate::values::{duration, size};

/// Default port for file transfers between pods.
const BLOCKS_PORT: u16 = 8102;

#[derive(Debug, Args)]
pub(crate) struct Storage {
    #[command(flatten)]
    member: Member,
    /// Address for clients
    #[arg(long, env = "QUARTET_HTTP", default_value = "0.0.0.0:8080")]
    http: SocketAddr,
    /// Address for file transfers between members [default: port 8102 with --admin, else a free port]
    #[arg(long, env = "QUARTET_BLOCKS")]
    blocks: Option<SocketAddr>,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Debug, Args)]
struct Cluster {
    /// Name of the cluster
    #[arg(long = "cluster", env = "QUARTET_CLUSTER", default_value = "files")]
    name: String,
    /// Copies of each new file, 1 to 7 [default: 3, or 1 for a single member]
    #[arg(long, env = "QUARTET_COPIES", value_parser = clap::value_parser!(u32).range(1..=i64::from(COPIES_MAX)))]
    copies: Option<u32>,
    /// How often to search for missing copies
    #[arg(long, env = "QUARTET_RECOVERY_INTERVAL", value_parser = positive, default_value = "30s")]
    recovery_interval: Duration,
    /// Timeout of health checks
    #[arg(long, env = "QUARTET_HEALTH_TIMEOUT", value_parser = positive, default_value = "2s")]
    health_timeout: Duration,
    /// Timeout of a copy that makes no progress
    #[arg(long, env = "QUARTET_REPLICATION_TIMEOUT", value_parser = positive, default_value = "30s")]
    replication_timeout: Duration,
    /// Memory of the member, which limits the number of files and transfers [default: 2Gi]
    #[arg(long, env = "QUARTET_MEMORY_LIMIT", value_parser = size)]
    memory_limit: Option<u64>,
}

pub(crate) async fn run(storage: Storage) -> anyhow::Result<()> {
    let Storage { member, http, blocks, cluster } = storage;
    let id = member.id;
    let member = member.settings(cluster.name.clone(), http, 1)?;
    let port = if member.admin.is_some() { BLOCKS_PORT } else { 0 };
    let blocks = blocks.unwrap_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    let settings = cluster.settings(member, blocks);
    let stops = stops()?;
    let member = quartet_storage::start(settings).await?;
    tracing::info!(id, %http, "serving");
    Ok(member.serve_until(stops).await?)
}

impl Cluster {
    fn settings(self, member: quartet_member::Settings, blocks: SocketAddr) -> Settings {
        let usual = Settings::new(member, blocks);
        Settings {
            copies: self.copies.unwrap_or(usual.copies),
            recovery_interval: self.recovery_interval,
            health_timeout: self.health_timeout,
            replication_timeout: self.replication_timeout,
            memory_bytes: self.memory_limit.unwrap_or(usual.memory_bytes),
            ..usual
        }
    }
}

fn positive(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err(format!("{text:?} must be more than zero")),
        time => Ok(time),
    }
}
