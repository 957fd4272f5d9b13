//! `sync`: a member of a SyncCluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use quartet_security::Port;
use tokio::net::TcpListener;

use crate::exposure::{Exposure, name_token_secret};
use crate::member::{BackupFiles, Member};
use crate::process::stops;
use crate::security::Tokens;
use crate::values::{between, millis, size};

#[derive(Debug, Args)]
pub(crate) struct Sync {
    #[command(flatten)]
    member: Member,
    /// Address for clients
    #[arg(long, env = "QUARTET_HTTP", default_value = "127.0.0.1:8100")]
    http: SocketAddr,
    /// Address for Redis clients [default: none]
    #[arg(long, env = "QUARTET_REDIS")]
    redis: Option<SocketAddr>,
    #[command(flatten)]
    cluster: Cluster,
    #[command(flatten)]
    tokens: Tokens,
    #[command(flatten)]
    exposure: Exposure,
    #[command(flatten)]
    backups: BackupFiles,
}

#[derive(Debug, Args)]
pub(crate) struct Cluster {
    /// Name of the cluster
    #[arg(long = "cluster", env = "QUARTET_CLUSTER", default_value = "sync")]
    pub(crate) name: String,
    /// Number of partitions, 1 to 64; cannot be changed later
    #[arg(long, env = "QUARTET_PARTITIONS", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) partitions: u16,
    /// Default TTL of locks
    #[arg(long, env = "QUARTET_LOCK_DEFAULT_TTL", value_parser = between("1ms", "24h"), default_value = "30s")]
    pub(crate) lock_default_ttl: Duration,
    /// Memory that a member may use; it refuses data beyond that [default: the limit of its container]
    #[arg(long, env = "QUARTET_MEMORY_LIMIT", value_parser = large)]
    pub(crate) memory_limit: Option<u64>,
    #[command(flatten)]
    pub(crate) queue: Queue,
    #[command(flatten)]
    pub(crate) cache: Cache,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Queue {
    /// Default visibility timeout of messages, 1s to 12h
    #[arg(long = "queue-visibility-timeout", env = "QUARTET_QUEUE_VISIBILITY_TIMEOUT", value_parser = between("1s", "12h"), default_value = "15s")]
    pub(crate) visibility_timeout: Duration,
    /// Deliveries after which a message goes to the dead-letter queue, 1 to 1000
    #[arg(long = "queue-max-deliveries", env = "QUARTET_QUEUE_MAX_DELIVERIES", value_parser = clap::value_parser!(u32).range(1..=1000), default_value = "16")]
    pub(crate) max_deliveries: u32,
    /// Maximum size of all queues, or with several partitions of those in each; at least 1Mi
    #[arg(id = "queue_max_bytes", long = "queue-max-bytes", env = "QUARTET_QUEUE_MAX_BYTES", value_parser = large, default_value = "256Mi")]
    pub(crate) max_bytes: u64,
}

impl Queue {
    fn settings(self) -> quartet_sync::service::QueueSettings {
        quartet_sync::service::QueueSettings {
            visibility_timeout_ms: millis(self.visibility_timeout),
            deliveries_max: self.max_deliveries,
            bytes_max: self.max_bytes,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Cache {
    /// Maximum size of the member's cache, at least 1Mi
    #[arg(id = "cache_max_bytes", long = "cache-max-bytes", env = "QUARTET_CACHE_MAX_BYTES", value_parser = large, default_value = "64Mi")]
    pub(crate) max_bytes: u64,
    /// How long a member can use its copy of a cached value without asking again, 100ms to 1m; at most 2s has an effect
    #[arg(long = "cache-lease", env = "QUARTET_CACHE_LEASE", value_parser = between("100ms", "1m"), default_value = "2s")]
    pub(crate) lease: Duration,
    /// Keys that survive a crash and are never evicted: patterns like 'session:*,cart:*', or a JSON list of them
    #[arg(long, env = "QUARTET_DURABLE_KEYS", value_name = "PATTERNS")]
    durable_keys: Vec<String>,
    /// Keys that are only kept in memory, even if they have no TTL or are set with NX; --durable-keys wins if both match
    #[arg(long, env = "QUARTET_EVICTABLE_KEYS", value_name = "PATTERNS")]
    evictable_keys: Vec<String>,
}

impl Cache {
    pub(crate) fn declared(&self) -> anyhow::Result<quartet_sync::DeclaredKeys> {
        Ok(quartet_sync::DeclaredKeys::new(
            patterns(&self.durable_keys).context("--durable-keys")?,
            patterns(&self.evictable_keys).context("--evictable-keys")?,
        ))
    }

    pub(crate) fn limits(&self) -> quartet_cache::Limits {
        let bytes_max = usize::try_from(self.max_bytes).unwrap_or(usize::MAX);
        quartet_cache::Limits { bytes_max, lease: self.lease }
    }
}

/// `namespace`: that of the member's pod, if it runs in one.
pub(crate) async fn run(sync: Sync, namespace: Option<&str>) -> anyhow::Result<()> {
    let Sync { member, http, redis, cluster, tokens, exposure, backups } = sync;
    let (id, backups) = (member.id, backups.follow(&member)?);
    let mut settings =
        cluster.settings(|name, partitions| member.settings(name, http, partitions, Some(tokens)))?;
    exposure.check(&settings.member, &[("--redis", redis, Port::Clients)], namespace)?;
    name_token_secret(&cluster.name, namespace);

    if let Some(address) = redis {
        settings.redis = Some(listen_for_redis(address).await.context("--redis")?);
    }
    settings.member.backups = backups;
    let listen = settings.member.listen;
    let stops = stops()?;
    let member = quartet_sync::start_with_keys(settings, cluster.cache.declared()?).await?;
    tracing::info!(id, %http, %listen, "serving");
    Ok(member.serve_until(stops).await?)
}

pub(crate) async fn listen_for_redis(address: SocketAddr) -> anyhow::Result<Arc<TcpListener>> {
    TcpListener::bind(address).await.map(Arc::new).with_context(|| format!("cannot listen on {address}"))
}

impl Cluster {
    /// `member` creates the settings of all roles, from the cluster's name and number of partitions.
    pub(crate) fn settings(
        &self,
        member: impl FnOnce(String, u16) -> anyhow::Result<quartet_member::Settings>,
    ) -> anyhow::Result<quartet_sync::Settings> {
        Ok(quartet_sync::Settings {
            member: member(self.name.clone(), self.partitions)?,
            lock_default_ttl: self.lock_default_ttl,
            queue: self.queue.settings(),
            cache: self.cache.limits(),
            memory_limit_bytes: self.memory_limit,
            redis: None,
        })
    }
}

/// Each value is a JSON list, or has patterns between commas or line breaks.
fn patterns(values: &[String]) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for value in values.iter().map(|value| quartet_input::text::unmarked(value).trim()) {
        if value.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['"', '\'', ']'])) {
            let list = serde_json::from_str::<Vec<String>>(value);
            all.extend(list.context(r#"a list must be JSON, like ["session:*", "cart:*"]"#)?);
        } else {
            all.extend(
                value.split([',', '\n']).map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned),
            );
        }
    }
    let fits = |pattern: &String| (1..=256).contains(&pattern.chars().count());
    anyhow::ensure!(
        all.len() <= 64 && all.iter().all(fits),
        "at most 64 patterns of 1 to 256 characters are allowed"
    );
    Ok(all)
}

fn large(text: &str) -> Result<u64, String> {
    match size(text)? {
        bytes if bytes >= 1 << 20 => Ok(bytes),
        _ => Err(format!("{text:?} must be at least 1Mi")),
    }
}

#[cfg(test)]
mod tests {
    use super::patterns;

    #[test]
    fn patterns_are_separated_by_commas_or_in_a_json_list() {
        let values = ["a:*, [bc]:*\r\n", "", "[]", r#"[ "d, e"]"#].map(String::from);
        assert_eq!(patterns(&values).unwrap(), ["a:*", "[bc]:*", "d, e"]);
        for invalid in ["['a']".to_owned(), r#"[""]"#.into(), "a".repeat(257), "a,".repeat(65)] {
            assert!(patterns(&[invalid]).is_err());
        }
    }
}
