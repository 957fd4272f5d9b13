//! The HTTP API. Every member accepts every request.
//!
//! A request is validated and turned into a command. The replica forwards the command to the leader of its partition,
//! and the answer is turned into JSON. No decisions and no state here, except metrics.

mod cache;
mod channels;
mod deadlocks;
mod findings;
mod level;
mod locks;
mod metrics;
mod queues;
mod redis;
mod replicated;
mod request;
mod sqs;
#[cfg(test)]
mod tests;
mod transit;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use async_trait::async_trait;
use axum::Router;
use axum::extract::State;
use prometheus_client::registry::Registry;
use quartet_client::admin::MemberReport;
use quartet_member::{Role, Shell};
use quartet_replica::engine::Report;
use quartet_security::Security;

use metrics::Metrics;
pub use queues::Settings as QueueSettings;
pub use redis::Settings as RedisSettings;
use replicated::Replicated;
use transit::Transit;

use crate::DeclaredKeys;
use crate::partition::Gauges;

const OPENAPI: &str = include_str!("../../../../../docs/clients/synccluster.openapi.json");

#[derive(Clone, Debug)]
pub struct Settings {
    /// Lease of a lock if the request has no `ttl_ms`.
    pub lock_default_ttl_ms: u64,
    pub queue: QueueSettings,
    pub cache: quartet_cache::Limits,
    /// Memory for the requests and answers of all protocols.
    pub upload_bytes_max: u64,
    pub redis: Option<RedisSettings>,
}

/// The HTTP API of one member.
pub struct Service {
    settings: Settings,
    replicated: Replicated,
    /// One for each partition.
    gauges: Vec<Arc<Gauges>>,
    metrics: Metrics,
    queue_metrics: queues::metrics::QueueMetrics,
    cache: cache::Runtime,
    channels: Arc<channels::Channels>,
    redis: redis::Clients,
    transit: Arc<Transit>,
    /// See [`Self::await_level`].
    awaits_level: AtomicBool,
}

/// How handlers receive the service.
type ServiceState = State<Arc<Service>>;

impl Service {
    /// `gauges` belong to the state machines of the partitions, in order.
    pub fn new(settings: Settings, shell: Shell, gauges: Vec<Arc<Gauges>>) -> Arc<Self> {
        Self::with_state_limit(settings, u64::MAX, DeclaredKeys::default(), shell, gauges)
    }

    /// `state_bytes_max`: memory for the state of all partitions.
    pub(crate) fn with_state_limit(
        settings: Settings,
        state_bytes_max: u64,
        declared: DeclaredKeys,
        shell: Shell,
        gauges: Vec<Arc<Gauges>>,
    ) -> Arc<Self> {
        let replicated = Replicated { shell: shell.clone() };
        let channels = channels::Channels::new(shell.clone(), settings.upload_bytes_max);
        let cache = cache::Runtime::new(shell, settings.cache, state_bytes_max, declared, gauges.clone());
        let redis = redis::Clients::default();
        let transit = Transit::new(settings.upload_bytes_max);
        let service = Arc::new(Self {
            settings,
            replicated,
            gauges,
            metrics: Metrics::new(),
            queue_metrics: queues::metrics::QueueMetrics::default(),
            cache,
            channels,
            redis,
            transit,
            awaits_level: AtomicBool::new(false),
        });
        let weak = Arc::downgrade(&service);
        service.replicated.shell.hear(Box::new(move |from, body| match (weak.upgrade(), &*body) {
            (Some(service), [channels::MARK, message @ ..]) => service.channels.receive(from, message),
            (Some(service), _) => service.cache.receive(from, body),
            (None, _) => {}
        }));
        service
    }
}

#[async_trait]
impl Role for Service {
    fn routes(self: Arc<Self>) -> Router {
        locks::routes()
            .merge(queues::routes(&self.transit))
            .merge(cache::routes(&self.transit))
            .with_state(self)
    }

    fn signed_routes(self: Arc<Self>, security: &Security) -> Option<Router> {
        Some(sqs::routes(security).with_state(self))
    }

    fn openapi(&self) -> Option<&'static str> {
        Some(OPENAPI)
    }

    fn operation(&self, path: &str) -> Option<&'static str> {
        Some(match path {
            "/lock/acquire" => "lock_acquire",
            "/lock/renew" => "lock_renew",
            "/lock/release" => "lock_release",
            "/lock/owner/{owner}" => "lock_release_owner",
            "/lock" => "lock_get",
            "/locks" => "lock_list",
            "/queue/publish" => "queue_publish",
            "/queue/consume" => "queue_consume",
            "/queue/ack" => "queue_ack",
            "/queue/nack" => "queue_nack",
            "/queue/extend" => "queue_extend",
            "/queue/peek" => "queue_peek",
            "/queue" => "queue_get",
            "/queues" => "queue_list",
            "/cache/put" => "cache_put",
            "/cache/get" => "cache_get",
            "/cache/delete" => "cache_delete",
            "/" | sqs::QUEUE_PATH => "sqs",
            _ => return None,
        })
    }

    fn group_word(&self) -> &'static str {
        "partition"
    }

    fn register(&self, report: &Report, registry: &mut Registry) {
        self.metrics.register(report, &self.gauges, self.cache.counted(), registry);
        self.register_redis(registry);
        self.transit.register(registry);
    }

    async fn register_queried(&self, may_read: bool, registry: &mut Registry) {
        self.register_queues(may_read, registry).await;
    }

    async fn complete_report(&self, report: &mut MemberReport) {
        report.message = report.message.take().or_else(|| self.cache.warning());
    }

    async fn ready(&self, shell: &Shell) -> Result<(), String> {
        shell.serves_and_votes(self.group_word()).await?;
        if self.is_awaiting_level() {
            return Err("the partitions do not accept all commands yet".into());
        }
        Ok(())
    }

    fn is_handing_over(&self) -> bool {
        // In this order, because a command that is still running may take locks.
        self.redis.closing.is_waiting() || self.cache.is_handing_over()
    }

    fn stop_accepting(&self) {
        self.redis.closing.close();
    }

    async fn work(self: Arc<Self>) {
        tokio::join!(
            self.cache.clone().work(),
            self.channels.work(),
            self.end_deadlocks(),
            self.raise_levels(),
            self.await_level(),
            self.cache.follow_capacity(),
            self.cache.apply_declarations(),
            self.cache.remind_waiters(),
            self.redrive(),
            self.serve_redis()
        );
    }
}
