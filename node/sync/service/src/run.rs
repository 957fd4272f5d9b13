//! Starts a member.

use std::sync::Arc;
use std::time::Duration;

use quartet_member::{Running, StartError};
use quartet_replica::GroupId;
use quartet_replica::engine::EngineSettings;
use tokio::net::TcpListener;

use crate::memory::{Budget, avoid_huge_pages, container_limit};
use crate::service::{self, Service};
use crate::{DeclaredKeys, Gauges, Partition};

pub const PARTITIONS_MAX: u16 = 64;

#[derive(Clone, Debug)]
pub struct Settings {
    /// Its groups are the partitions: 1 to [`PARTITIONS_MAX`].
    pub member: quartet_member::Settings,
    /// Lease of a lock if the request has no `ttl_ms`.
    pub lock_default_ttl: Duration,
    pub queue: service::QueueSettings,
    pub cache: quartet_cache::Limits,
    /// The memory that the member may use. None: the limit of its container, if there is one.
    pub memory_limit_bytes: Option<u64>,
    /// The port for Redis clients.
    pub redis: Option<Arc<TcpListener>>,
}

/// Starts a member. It serves requests when this returns, as soon as its partitions have a leader.
pub async fn start(settings: Settings) -> Result<Running, StartError> {
    start_with_keys(settings, DeclaredKeys::default()).await
}

/// Like [`start`], with keys of the cache that are declared durable or evictable.
pub async fn start_with_keys(settings: Settings, declared: DeclaredKeys) -> Result<Running, StartError> {
    let gauges: Vec<Arc<Gauges>> = (0..PARTITIONS_MAX).map(|_| Arc::default()).collect();
    let partition_gauges = gauges.clone();
    let partition = move |group: GroupId| {
        Partition::with_gauges(partition_gauges.get(usize::from(group.0)).cloned().unwrap_or_default())
    };
    let lock_default_ttl_ms = u64::try_from(settings.lock_default_ttl.as_millis()).unwrap_or(u64::MAX);
    let limit = settings.memory_limit_bytes.or_else(container_limit);
    let budget = Budget::new(limit, settings.cache.bytes_max as u64);
    avoid_huge_pages();
    if let Some(limit) = limit {
        tracing::info!(limit, state = budget.state, cache = budget.cache, "bytes of memory");
    }
    let bytes_max = usize::try_from(budget.cache).unwrap_or(usize::MAX);
    let security = settings.member.security.clone();
    let service = service::Settings {
        lock_default_ttl_ms,
        queue: settings.queue,
        cache: quartet_cache::Limits { bytes_max, ..settings.cache },
        upload_bytes_max: budget.requests,
        redis: settings.redis.map(|listener| service::RedisSettings { listener, security }),
    };
    let tune = |engine: &mut EngineSettings| engine.state_bytes_max = budget.state;
    quartet_member::start_tuned(settings.member, tune, partition, |shell| {
        Service::with_state_limit(service, budget.state, declared, shell, gauges)
    })
    .await
}
