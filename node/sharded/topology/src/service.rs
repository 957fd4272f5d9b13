//! A member of the topology and its HTTP API.
//!
//! | request | | allowed for |
//! |---|---|---|
//! | `POST /topology/report` | `message::Report` → `message::Answer` | managers, with the token |
//! | `POST /topology/overview` | a query → `message::Overview` | routers and managers, with the token |
//! | `POST /topology/slot` | `slots::Entry` → `message::Answer` | routers, with the token |
//! | `POST /topology/move` | `moves::MoveCommand` → `message::Answer` | routers, with the token |
//! | `POST /topology/accept-loss` | `{"shard", "ordinal"}` | administrators, with the token |
//! | `GET /topology` | → `quartet_client::database::Topology` | everyone |

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use prometheus_client::registry::Registry;
use prost::Message;
use quartet_client::database::{Instance, Lsn, Role as InstanceRole, Shard, Topology as TopologyBody};
use quartet_member::{Role, Settings, Shell, StartError, refusal};
use quartet_replica::GroupId;
use quartet_security::{Port, Security};
use quartet_serve::access::{Audience, guard};
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, token};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::level;
use crate::machine::Topology;
use crate::message::{
    AcceptLoss, Answer, Command, InstanceOverview, Kind, Outcome, Overview, Report, Role as ServerRole,
    ShardOverview,
};
use crate::metrics::{MoreMetrics, ShardMetrics};
use crate::slots::Entry;

/// One Raft group contains all shards.
pub(crate) const GROUP: GroupId = GroupId(0);
/// Allows for an election. Clients retry.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(1500);
/// Short enough that a lease survives the loss of the leader: 0.6 to 1.2 s, at 50 ms per tick.
const ELECTION_TICKS: u32 = 12;

struct Service {
    shell: Shell,
    token_file: PathBuf,
    security: Security,
    metrics: Mutex<ShardMetrics>,
    more_metrics: MoreMetrics,
    admin_routes: Router,
}

const METRICS_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a member of the topology. `token_file` contains the resource's token, which managers and routers also use.
pub async fn start(settings: Settings, token_file: PathBuf) -> Result<quartet_member::Running, StartError> {
    start_with(settings, token_file, Arc::new(|_| {})).await
}

/// Like [`start`], with more metrics.
pub async fn start_with(
    settings: Settings,
    token_file: PathBuf,
    more_metrics: MoreMetrics,
) -> Result<quartet_member::Running, StartError> {
    start_with_routes(settings, token_file, more_metrics, Router::new()).await
}

/// Like [`start_with`], with more routes on the operator's port.
pub async fn start_with_routes(
    settings: Settings,
    token_file: PathBuf,
    more_metrics: MoreMetrics,
    admin_routes: Router,
) -> Result<quartet_member::Running, StartError> {
    let settings = Settings { groups: 1, ..settings };
    let tune =
        |engine: &mut quartet_replica::engine::EngineSettings| engine.raft.election_ticks = ELECTION_TICKS;
    let security = settings.security.clone();
    let role = |shell| {
        Arc::new(Service {
            shell,
            token_file,
            security,
            metrics: Mutex::default(),
            more_metrics,
            admin_routes,
        })
    };
    quartet_member::start_tuned(settings, tune, |_| Topology::default(), role).await
}

#[async_trait::async_trait]
impl Role for Service {
    fn routes(self: Arc<Self>) -> Router {
        let inside = Router::new()
            .route("/topology/report", post(report))
            // Remove after 0.8: without this route, managers of 0.7.0 return to the default lease.
            .route("/topology/lease-lengths", post(|| async { Json(json!({})) }))
            .route("/topology/overview", post(overview))
            .route("/topology/slot", post(write_slot))
            .route("/topology/move", post(drive))
            .route("/topology/accept-loss", post(accept_loss))
            .with_state(Arc::clone(&self));
        let inside =
            guard(token::required(inside, self.token_file.clone()), &self.security, Audience::Members);
        inside.merge(Router::new().route("/topology", get(describe)).with_state(self))
    }

    fn admin_routes(self: Arc<Self>) -> Router {
        self.admin_routes.clone()
    }

    fn port(&self) -> Port {
        Port::Members
    }

    /// A shutdown does not wait for reports, because they never end.
    fn operation(&self, _: &str) -> Option<&'static str> {
        None
    }

    fn register(&self, _: &quartet_replica::engine::Report, registry: &mut Registry) {
        self.metrics.lock().unwrap_or_else(PoisonError::into_inner).register(registry, Instant::now());
        (self.more_metrics)(registry);
    }

    async fn work(self: Arc<Self>) {
        tokio::join!(level::LEVELS.raise(&self.shell, |_| 0), self.update_metrics());
    }
}

async fn report(State(service): State<Arc<Service>>, body: Body) -> Result<Vec<u8>, Refusal> {
    let invalid = |error| Refusal::bad_request(format!("invalid report: {error}"));
    let mut report = Report::decode(body::received(body)?).map_err(invalid)?;
    report.nonce = ((RandomState::new().hash_one(report.sequence) >> 32) as u32).max(1);
    Ok(service.execute(Kind::Report(report)).await?.encode_to_vec())
}

async fn overview(State(service): State<Arc<Service>>, body: Body) -> Result<Bytes, Refusal> {
    service.query(body::received(body)?).await
}

async fn write_slot(State(service): State<Arc<Service>>, body: Body) -> Result<Vec<u8>, Refusal> {
    let invalid = |error| Refusal::bad_request(format!("invalid record of a slot: {error}"));
    let entry = Entry::decode(body::received(body)?).map_err(invalid)?;
    Ok(service.execute(Kind::Slot(entry)).await?.encode_to_vec())
}

async fn drive(State(service): State<Arc<Service>>, body: Body) -> Result<Vec<u8>, Refusal> {
    let command: crate::moves::MoveCommand = body::read(body)?;
    Ok(service.execute(Kind::Move(json!(command).to_string())).await?.encode_to_vec())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AcceptLossBody {
    shard: u32,
    ordinal: u32,
}

async fn accept_loss(State(service): State<Arc<Service>>, body: Body) -> Result<Json<Value>, Refusal> {
    let AcceptLossBody { shard, ordinal } = body::read(body)?;
    match service.execute(Kind::AcceptLoss(AcceptLoss { shard, ordinal })).await?.outcome {
        Some(Outcome::Refused(why)) => Err(Refusal::conflict("refused", why, false)),
        Some(Outcome::Done(true)) => Ok(Json(json!({}))),
        _ => Err(invalid_response()),
    }
}

async fn describe(State(service): State<Arc<Service>>) -> Result<Json<TopologyBody>, Refusal> {
    let overview = service.overview().await?;
    Ok(Json(TopologyBody {
        shards: overview.of(overview.serving).map(|(number, overview)| shard(number, overview)).collect(),
    }))
}

impl Service {
    async fn update_metrics(&self) {
        loop {
            let overview = if self.shell.leads(GROUP) { self.overview().await.ok() } else { None };
            self.metrics
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .update(overview.unwrap_or_default(), Instant::now());
            tokio::time::sleep(METRICS_INTERVAL).await;
        }
    }

    async fn execute(&self, kind: Kind) -> Result<Answer, Refusal> {
        let timeout = match &kind {
            Kind::Report(report) => TIMEOUT.max(Duration::from_millis(report.timeout_ms() / 3)),
            Kind::AcceptLoss(_) | Kind::Move(_) | Kind::Level(_) | Kind::Slot(_) => TIMEOUT,
        };
        let command = Command { kind: Some(kind) }.encode_to_vec().into();
        let answer = self.shell.execute(GROUP, command, None, timeout).await.map_err(refusal)?;
        Answer::decode(answer).map_err(|_| invalid_response())
    }

    async fn overview(&self) -> Result<Overview, Refusal> {
        Overview::decode(self.query(Bytes::new()).await?).map_err(|_| invalid_response())
    }

    async fn query(&self, query: Bytes) -> Result<Bytes, Refusal> {
        self.shell.query(GROUP, query, TIMEOUT).await.map_err(refusal)
    }
}

fn invalid_response() -> Refusal {
    Refusal::unavailable("unreadable", "the leader runs another version")
}

fn shard(number: u32, overview: &ShardOverview) -> Shard {
    Shard {
        shard: number,
        term: overview.term,
        primary: overview.primary,
        message: Some(overview.reason.clone()).filter(|reason| !reason.is_empty()),
        instances: overview
            .instances
            .iter()
            .map(|instance| self::instance(instance, overview.primary))
            .collect(),
    }
}

fn instance(overview: &InstanceOverview, primary: Option<u32>) -> Instance {
    let report = &overview.report;
    let gone = overview.heard_ms_ago > report.timeout_ms();
    Instance {
        ordinal: report.id.ordinal,
        address: report.address.clone(),
        role: match report.role() {
            _ if gone => InstanceRole::Stopped,
            // Its lease has expired, but it has not reported yet that its server was stopped.
            ServerRole::Primary if primary != Some(report.id.ordinal) => InstanceRole::Stopped,
            ServerRole::Stopped => InstanceRole::Stopped,
            ServerRole::Standby => InstanceRole::Standby,
            ServerRole::Primary => InstanceRole::Primary,
        },
        timeline: report.timeline,
        received: Lsn(report.received),
        replayed: Lsn(report.replayed),
        streaming: overview.streaming,
        lag_ms: overview.received_lag_ms,
        replayed_lag_ms: overview.replayed_lag_ms,
        heard_ms_ago: overview.heard_ms_ago,
    }
}
