//! ShardedDatabase.
//!
//! It has one StatefulSet of routers and one StatefulSet of PostgreSQL instances for each shard. The first three
//! routers are the members of the topology's Raft group, which decides which instance is the primary of a shard.

pub mod call;
mod hibernation;
pub mod import;
pub mod instances;
pub mod moves;
pub mod observe;
pub mod plan;
mod replay;
pub mod routers;
pub mod secrets;
pub mod settings;
mod standby;
pub mod status;
pub mod streams;
pub mod survey;
pub mod switchover;
mod users;
pub mod validate;
mod volumes;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quartet_client::database::InstanceState;
use quartet_client::moves::{shard_id, shard_name};
use quartet_console::fleet;
use quartet_crds::sharded_database::{ShardedDatabase, ShardedDatabaseStatus};

pub use call::Call;
pub use observe::{Observed, Shard};
pub use validate::Valid;

use crate::{
    children::{Parent, Set},
    failure::Failure,
    health::{Answer, PodHealth, Redundancy, Standing},
    kube::Context,
    members::{Members, expansion::DataVolumes, pods::is_ready},
    names,
    progress::Steps,
    raft::{self, Recorded},
    reconcile::{Fault, Inputs, Kind, Quorum, Verdict},
    security::Secured,
};

pub type Plan = crate::plan::Plan<Call>;

/// Value of `app.kubernetes.io/name` on every child.
pub const LABEL: &str = "shardeddatabase";
/// PostgreSQL's port on routers and instances.
pub const POSTGRES_PORT: u16 = 5432;
/// On a router, this port plus the number of a shard leads to the shard's primary.
pub const SHARD_PORTS: u16 = 5500;
/// On a router, the port for the reports of instances and for probes.
pub const TOPOLOGY_PORT: u16 = 8300;
/// On a router, the port for the Raft traffic of the topology.
pub const PEER_PORT: u16 = 8301;
/// Component label of the routers.
pub const ROUTER: &str = "router";

const SETTINGS: &str = "/etc/quartet/settings";
const PASSWORDS: &str = "/etc/quartet/passwords";

/// The StatefulSet of a shard's instances.
pub fn shard(parent: &Parent, generation: u32, number: u16) -> Set {
    parent.part(&shard_name(shard_id(generation, number)))
}

/// The kind, for the generic driver.
#[derive(Clone, Copy, Debug)]
pub struct ShardedDatabases;

impl Kind for ShardedDatabases {
    type Resource = ShardedDatabase;
    type Observed = Observed;
    type Valid = Valid;
    type Call = Call;
    type Status = ShardedDatabaseStatus;

    const LABEL: &'static str = LABEL;
    const RESTORES_TO_TIME: bool = true;

    async fn observe(ctx: &Context, obj: &ShardedDatabase) -> Result<Observed, Failure> {
        observe::observe(ctx, obj).await
    }

    fn validate(obj: &ShardedDatabase, seen: &Observed, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
        validate::validate(obj, seen, inputs)
    }

    fn restore(accepted: &ShardedDatabase, inputs: &Inputs) -> Option<Valid> {
        validate::restore(accepted, inputs)
    }

    fn effective_spec(present: &ShardedDatabase, accepted: ShardedDatabase) -> ShardedDatabase {
        standby::keep_promotion(present, accepted)
    }

    fn plan(obj: &ShardedDatabase, valid: &Valid, seen: &Observed, inputs: &Inputs) -> Plan {
        plan::next(obj, valid, seen, inputs)
    }

    fn secured<'a>(obj: &'a ShardedDatabase, seen: &'a Observed) -> Option<Secured<'a>> {
        let (parent, spec) = (Parent::of(obj, LABEL), &obj.spec);
        Some(Secured {
            members: [&seen.routers.members]
                .into_iter()
                .chain(seen.running().map(|shard| &shard.members))
                .collect(),
            tls: &spec.common.tls,
            auth: None,
            console: fleet::Kind::Sharded,
            dns_names: Vec::new(),
            connection_secrets: spec
                .users
                .iter()
                .map(|user| names::database_user(&parent.name, &user.name))
                .collect(),
            parent,
        })
    }

    fn quorums<'a>(_: &'a ShardedDatabase, seen: &'a Observed) -> Vec<Quorum<'a>> {
        let shards = seen.shards.iter().map(|shard| Quorum::one(&shard.members));
        [Quorum::majority(&seen.routers.members, routers::VOTERS)].into_iter().chain(shards).collect()
    }

    /// A member of the topology asks the primaries for their parts.
    fn backup_members<'a>(_: &'a ShardedDatabase, seen: &'a Observed) -> Option<(&'a Members, Option<u16>)> {
        let routers = &seen.routers;
        let serves = |ordinal: &u16| routers.members.pods.get(ordinal).is_some_and(is_ready);
        let taker = routers.reports.keys().copied().find(serves);
        Some((&routers.members, taker.filter(|_| seen.shards.iter().all(|shard| shard.primary().is_some()))))
    }

    fn volumes<'a>(valid: &Valid, seen: &'a Observed) -> Vec<DataVolumes<'a>> {
        volumes::all(valid, seen)
    }

    fn progress(obj: &ShardedDatabase, seen: &Observed, steps: &mut Steps) {
        let instances =
            || seen.running().flat_map(|shard| shard.reports.iter().map(move |report| (shard, report)));
        for (shard, (ordinal, report)) in instances() {
            let instance = format!("{}-{ordinal}", report.shard);
            match report.state {
                InstanceState::Initialising | InstanceState::Cloning | InstanceState::Rewinding => {
                    steps.add_volume(&instance, report.volume.size_bytes, report.volume.free_bytes);
                }
                _ if !shard.is_ready(*ordinal) || replay::recorded(shard).is_some() => {
                    steps.add_done(format!("WAL of {instance}"), report.replayed.0);
                }
                _ => {}
            }
        }
        let restarts = instances().filter(|(_, (_, report))| report.pending_restart).count();
        steps.add_left("restarts for parameters", restarts as u64);

        if let Some(progress) = seen.moves.progress() {
            steps.add_move(progress);
        } else if let Some((progress, import)) =
            seen.moves.import.progress.as_ref().zip(obj.spec.import.as_ref())
        {
            steps.add_import(progress, import.finish);
        }
    }

    fn health<'a>(obj: &'a ShardedDatabase, seen: &'a Observed) -> Vec<PodHealth<'a>> {
        let operation = obj.status.as_ref().and_then(|status| status.operation.as_ref());
        let mut all = seen.routers.health("spec.router", routers::VOTERS, operation, Redundancy::Topology);
        for router in &mut all {
            router.has_journal = false;
        }

        let follows = standby::status(obj)
            .is_some_and(|status| status.is_following() && status.replayed_until.is_some());
        for (position, shard) in seen.running().enumerate() {
            let redundancy = |_| Redundancy::Shard { serves: position < seen.shards.len() };
            all.extend(PodHealth::of_members(&shard.members, "spec", redundancy, |ordinal| {
                let report = shard.report(ordinal)?;
                let standing = match report.state {
                    InstanceState::Primary => Standing::Primary,
                    InstanceState::Standby => Standing::Working,
                    InstanceState::Initialising | InstanceState::Empty if follows => Standing::Working,
                    _ => Standing::Waiting,
                };
                Some(Answer { standing, message: report.message.as_deref(), is_draining: report.draining })
            }));
        }
        all
    }

    async fn call(ctx: &Context, _: &ShardedDatabase, seen: &Observed, call: &Call) -> Result<(), Failure> {
        call::call(ctx, seen, call).await
    }

    fn status(obj: &ShardedDatabase, seen: &Observed, verdict: &Verdict<'_, Self>) -> ShardedDatabaseStatus {
        status::status(obj, seen, verdict)
    }

    fn take_conditions(status: &mut ShardedDatabaseStatus) -> Vec<Condition> {
        std::mem::take(&mut status.conditions)
    }

    fn is_disruptive(call: &Call) -> bool {
        matches!(call, Call::Router(call) if raft::is_disruptive(call))
    }
}

/// What the status has recorded of the topology's members.
fn recorded(obj: &ShardedDatabase) -> Recorded {
    let status = obj.status.clone().unwrap_or_default();
    let ordinals = 0..status.topology_members;
    Recorded::new(&obj.metadata, status.cluster_id, status.operation, ordinals, status.conditions)
}

#[cfg(test)]
pub(crate) mod tests;
