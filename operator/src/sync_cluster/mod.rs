//! SyncCluster. `raft` contains what it shares with other kinds that use Raft.

use k8s_openapi::apimachinery::pkg::{
    api::resource::Quantity,
    apis::meta::v1::{Condition, Time},
};
use quartet_client::admin::MemberReport;
use quartet_console::fleet;
use quartet_crds::{
    common::Resources,
    conditions::{self, Observation, Reason, Type},
    quantity::{self, Bytes},
    sync_cluster::{CONDITIONS, MemberRole, MemberStatus, SyncCluster, SyncClusterSpec, SyncClusterStatus},
};

use crate::{
    children::{
        Parent,
        pod::{refresh_mounts, with_certificates},
    },
    failure::Failure,
    health::{PodHealth, Redundancy},
    kube::Context,
    members, names,
    progress::Steps,
    raft::{
        self, Call, ClusterView, Desired, Observed, Plan, Recorded,
        status::{Member, Members, Membership, observations},
    },
    reconcile::{Fault, Inputs, Kind, Verdict},
    security::{self, ClientAuth, Secured},
    spec::faults::{odd_replicas, of_members, of_service, valid_or_faults},
};

/// Value of `app.kubernetes.io/name` on every child.
pub const LABEL: &str = "synccluster";
/// HTTP for clients.
pub const CLIENT_PORT: u16 = 8100;
/// The cache, for Redis clients.
pub const REDIS_PORT: u16 = 6379;
/// Traffic between members.
pub const PEER_PORT: u16 = 8101;

/// The kind, for the generic driver.
#[derive(Clone, Copy, Debug)]
pub struct SyncClusters;

impl Kind for SyncClusters {
    type Resource = SyncCluster;
    type Observed = Observed;
    type Valid = Desired;
    type Call = Call;
    type Status = SyncClusterStatus;

    const LABEL: &'static str = LABEL;

    async fn observe(ctx: &Context, obj: &SyncCluster) -> Result<Observed, Failure> {
        let recorded = obj.status.as_ref().map_or(0, |status| status.members.len());
        raft::observe(ctx, &Parent::of(obj, LABEL).set(None), obj.spec.replicas, recorded).await
    }

    fn validate(obj: &SyncCluster, seen: &Observed, inputs: &Inputs) -> Result<Desired, Vec<Fault>> {
        let spec = &obj.spec;
        let (resources, image) = (&spec.resources, spec.image.as_deref());
        let mut found = of_members(obj, &spec.storage, spec.replicas, resources, image, &seen.members);
        found.extend(of_service("spec.service", spec.service.as_ref()));
        let allowed = "replicas must be 1, 3, 5 or 7, and partitions between 1 and 64";
        valid_or_faults(Self::restore(obj, inputs), found, "spec.replicas", allowed)
    }

    fn restore(obj: &SyncCluster, inputs: &Inputs) -> Option<Desired> {
        let spec = &obj.spec;
        let set = Parent::of(obj, LABEL).set(None);
        let partitions = u16::try_from(spec.partitions).ok().filter(|count| (1..=64).contains(count))?;
        let members = odd_replicas(spec.replicas)?;
        Some(Desired {
            members,
            voters: members,
            followers: 0,
            groups: partitions,
            groups_word: "partitions",
            field: "spec.replicas",
            budget_keeps_quorum: true,
            subcommand: "sync",
            image: spec.image.clone().unwrap_or_else(|| inputs.settings.node_image.clone()),
            pull_policy: inputs.settings.pull_policy(spec.common.image_pull_policy),
            user_ids: inputs.settings.user_ids,
            common: spec.common.clone(),
            service: spec.service.clone(),
            storage: spec.storage.clone(),
            resources: with_memory_request(spec),
            requests: ("50m", "1Gi"),
            client_ports: vec![("http".to_owned(), CLIENT_PORT), ("redis".to_owned(), REDIS_PORT)],
            peer_ports: vec![("peer".to_owned(), PEER_PORT)],
            egress: Vec::new(),
            settings: [
                ("QUARTET_CLUSTER", set.name.clone()),
                ("QUARTET_REDIS", format!("0.0.0.0:{REDIS_PORT}")),
                ("QUARTET_PARTITIONS", partitions.to_string()),
                ("QUARTET_LOCK_DEFAULT_TTL", spec.lock.default_ttl.to_string()),
                ("QUARTET_QUEUE_VISIBILITY_TIMEOUT", spec.queue.visibility_timeout.to_string()),
                ("QUARTET_QUEUE_MAX_DELIVERIES", spec.queue.max_deliveries.to_string()),
                ("QUARTET_QUEUE_MAX_BYTES", spec.queue.max_bytes.to_string()),
                ("QUARTET_CACHE_MAX_BYTES", spec.cache.max_bytes.to_string()),
                ("QUARTET_CACHE_LEASE", spec.cache.lease_duration.to_string()),
            ]
            .into_iter()
            .chain(patterns("QUARTET_DURABLE_KEYS", &spec.cache.durable_keys))
            .chain(patterns("QUARTET_EVICTABLE_KEYS", &spec.cache.evictable_keys))
            .collect(),
            files: Vec::new(),
            set,
        })
    }

    fn plan(obj: &SyncCluster, desired: &Desired, seen: &Observed, inputs: &Inputs) -> Plan {
        let mut plan = raft::plan(&ClusterView::new(desired, recorded(obj), seen, inputs));
        if !with_certificates("", &seen.members).is_empty() {
            plan.apply.extend(refresh_mounts(&desired.set, &seen.members, ""));
        }
        plan
    }

    fn secured<'a>(obj: &'a SyncCluster, seen: &'a Observed) -> Option<Secured<'a>> {
        let (parent, spec) = (Parent::of(obj, LABEL), &obj.spec);
        Some(Secured {
            members: vec![&seen.members],
            tls: &spec.common.tls,
            auth: Some(ClientAuth {
                spec: spec.auth.as_ref(),
                was_open: obj.status.as_ref().is_some_and(|status| status.open),
                http_port: CLIENT_PORT,
                redis_port: Some(REDIS_PORT),
            }),
            console: fleet::Kind::Sync,
            dns_names: Vec::new(),
            connection_secrets: Vec::new(),
            parent,
        })
    }

    fn backup_members<'a>(
        _: &'a SyncCluster,
        seen: &'a Observed,
    ) -> Option<(&'a members::Members, Option<u16>)> {
        Some((&seen.members, seen.backup_taker()))
    }

    fn progress(_: &SyncCluster, seen: &Observed, steps: &mut Steps) {
        seen.add_progress(steps);
    }

    fn health<'a>(obj: &'a SyncCluster, seen: &'a Observed) -> Vec<PodHealth<'a>> {
        let operation = obj.status.as_ref().and_then(|status| status.operation.as_ref());
        seen.health("spec", u16::MAX, operation, Redundancy::Log)
    }

    async fn call(ctx: &Context, _: &SyncCluster, seen: &Observed, call: &Call) -> Result<(), Failure> {
        raft::call(ctx, seen, call).await
    }

    fn status(obj: &SyncCluster, seen: &Observed, verdict: &Verdict<'_, Self>) -> SyncClusterStatus {
        let before = obj.status.clone().unwrap_or_default();
        let view =
            verdict.valid.map(|desired| ClusterView::new(desired, recorded(obj), seen, verdict.inputs));
        let mut observed = observations(view.as_ref(), verdict, &CONDITIONS);
        warn_of_full_volumes(seen, &mut observed);
        warn_of_durable_keys(seen, &mut observed);
        let generation = obj.metadata.generation;
        let last: Vec<_> = before.members.into_iter().map(|last| (last.incarnation, last.version)).collect();
        let now = view.map_or_default(|view| Members::new(&view, &last, obj.spec.replicas));
        SyncClusterStatus {
            tls: security::status(&seen.members),
            open: Self::secured(obj, seen).is_some_and(|secured| secured.is_open()),
            backup: before.backup.clone(),
            activity: before.activity,
            observed_generation: generation,
            conditions: conditions::update(
                &before.conditions,
                &observed,
                generation,
                &Time(verdict.inputs.now),
            ),
            replicas: i32::try_from(seen.members.pods.len()).unwrap_or(i32::MAX),
            ready_replicas: now.ready,
            selector: Some(Parent::of(obj, LABEL).query(None)),
            members: now.all.into_iter().map(of_member).collect(),
            member_summary: now.summary,
            leader: now.leader.map(|(name, led)| format!("{name} ({led})")),
            version: now.version.or(before.version),
            cluster_id: before.cluster_id,
            operation: before.operation,
            recovery: before.recovery,
        }
    }

    fn take_conditions(status: &mut SyncClusterStatus) -> Vec<Condition> {
        std::mem::take(&mut status.conditions)
    }

    fn is_disruptive(call: &Call) -> bool {
        raft::is_disruptive(call)
    }
}

/// A setting with a JSON list. None for an empty list, because a new setting restarts the members.
fn patterns(name: &'static str, list: &[String]) -> Option<(&'static str, String)> {
    (!list.is_empty()).then(|| (name, serde_json::json!(list).to_string()))
}

/// Comes before members that are not ready, because it can be the cause. Ready does not change.
fn warn_of_full_volumes(seen: &Observed, observed: &mut [Observation]) {
    // This is about twice the reserve, below which a member refuses to add data.
    let is_full =
        |report: &&MemberReport| report.disk_free_bytes < (report.disk_total_bytes / 10).min(1 << 30);
    let full: Vec<u16> = seen.reports.values().filter(is_full).map(|report| report.ordinal).collect();
    let degraded = observed.iter_mut().find(|it| {
        it.r#type == Type::Degraded && matches!(it.reason, Reason::Healthy | Reason::MembersUnready)
    });

    if let Some(degraded) = degraded.filter(|_| !full.is_empty()) {
        let message = format!(
            "The volumes of {} are nearly full. A full member refuses new locks, messages and durable keys. Free \
             space on the disk, or increase spec.storage.size if the StorageClass allows it.",
            names::pods(seen.members.set_name(), &full)
        );
        *degraded = Observation::new(Type::Degraded, true, Reason::VolumeNearlyFull, message);
    }
}

/// Sets Degraded if there is no other problem. Ready stays True, because the cluster still matches its spec.
fn warn_of_durable_keys(seen: &Observed, observed: &mut [Observation]) {
    let warning = seen.reports.values().find_map(raft::durable_keys_warning);
    let healthy = observed.iter_mut().find(|it| it.r#type == Type::Degraded && it.reason == Reason::Healthy);
    if let (Some(warning), Some(healthy)) = (warning, healthy) {
        *healthy = Observation::new(Type::Degraded, true, Reason::DurableKeysFull, warning);
    }
}

/// Unless the spec has a request: the memory for the cache and for what the volume allows, up to the default volume.
/// Never above the limit.
fn with_memory_request(spec: &SyncClusterSpec) -> Resources {
    const BASE_MIB: u128 = 32;
    let mebibytes = |size: &Bytes| size.bytes().unwrap_or(0) >> 20;
    // Three times the state, which may take 30 % of the volume.
    let state = mebibytes(&spec.storage.size).min(1024) * 9 / 10;
    let needed = match (BASE_MIB + mebibytes(&spec.cache.max_bytes) + state).next_multiple_of(32) {
        whole if whole % 1024 == 0 => format!("{}Gi", whole / 1024),
        needed => format!("{needed}Mi"),
    };
    let mut resources = spec.resources.clone();
    let limit = resources.limits.as_ref().and_then(|limits| limits.memory.clone());
    let lower = limit.filter(|limit| quantity::milli(&limit.0) < quantity::milli(&needed));
    resources.requests.get_or_insert_default().memory.get_or_insert(lower.unwrap_or(Quantity(needed)));
    resources
}

/// What the status holds of the members.
fn recorded(obj: &SyncCluster) -> Recorded {
    let status = obj.status.clone().unwrap_or_default();
    let ordinals = status.members.iter().map(|member| member.ordinal);
    let asked = obj.spec.recovery.as_ref().and_then(|recovery| recovery.bootstrap_from.clone());
    let losses = "the newest messages and durable keys may be missing, acknowledged messages may come again, and all \
                  locks are released.";
    let recovery = Some(raft::Recovery { asked, last: status.recovery, losses });
    Recorded {
        recovery,
        ..Recorded::new(&obj.metadata, status.cluster_id, status.operation, ordinals, status.conditions)
    }
}

fn of_member(member: Member) -> MemberStatus {
    MemberStatus {
        name: member.name,
        ordinal: member.ordinal,
        incarnation: member.incarnation,
        role: match member.membership {
            Membership::Voter => MemberRole::Voter,
            Membership::Learner => MemberRole::Learner,
            Membership::Empty => MemberRole::Empty,
            Membership::Outside => MemberRole::Outside,
            Membership::Blocked => MemberRole::Blocked,
            Membership::Unreachable => MemberRole::Unreachable,
        },
        partitions_led: i32::try_from(member.leads).unwrap_or(i32::MAX),
        position: member.position,
        host: member.host,
        version: member.version,
        last_failure: None,
    }
}

#[cfg(test)]
mod tests;
