//! StorageCluster. `raft` contains what it shares with other kinds that use Raft.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_crds::{
    common::{ResourceAmounts, Resources},
    conditions, quantity,
    storage_cluster::{
        CONDITIONS, MemberRole, MemberState, MemberStatus, StorageCluster, StorageClusterStatus,
    },
};

use crate::{
    children::Parent,
    failure::Failure,
    kube::Context,
    raft::{
        self, Call, ClusterView, Desired, Observed, Plan, Recorded,
        status::{Member, Members, Membership, observations},
    },
    reconcile::{Fault, Inputs, Kind, Verdict},
    spec::faults::{odd_replicas, of_members, of_service, valid_or_faults},
};

/// Value of `app.kubernetes.io/name` on every child.
pub const LABEL: &str = "storagecluster";
/// HTTP for clients.
pub const CLIENT_PORT: u16 = 8080;
/// The naming service's traffic between members.
pub const PEER_PORT: u16 = 8101;
/// Transfers of files between members.
pub const BLOCKS_PORT: u16 = 8102;
/// Default number of copies of each file.
const COPIES: u16 = 3;
/// Default request. Enough for about as many files as a volume of the default size has inodes.
const MEMORY: &str = "512Mi";
/// What a member without a limit may use. Enough for the largest number of files.
const UNLIMITED_MEMORY: &str = "2Gi";

/// The kind, for the generic driver.
#[derive(Clone, Copy, Debug)]
pub struct StorageClusters;

impl Kind for StorageClusters {
    type Resource = StorageCluster;
    type Observed = Observed;
    type Valid = Desired;
    type Call = Call;
    type Status = StorageClusterStatus;

    const LABEL: &'static str = LABEL;

    async fn observe(ctx: &Context, obj: &StorageCluster) -> Result<Observed, Failure> {
        let recorded = obj.status.as_ref().map_or(0, |status| status.members.len());
        raft::observe(ctx, &Parent::of(obj, LABEL).set(None), obj.spec.replicas, recorded).await
    }

    fn validate(obj: &StorageCluster, seen: &Observed, inputs: &Inputs) -> Result<Desired, Vec<Fault>> {
        let spec = &obj.spec;
        let (resources, image) = (&spec.resources, spec.image.as_deref());
        let mut found = of_members(obj, &spec.storage, spec.replicas, resources, image, &seen.members);
        found.extend(of_service("spec.service", spec.service.as_ref()));
        let allowed = "replicas must be 1, 3, 5 or 7, and copies at most as many";
        valid_or_faults(Self::restore(obj, inputs), found, "spec.replicas", allowed)
    }

    fn restore(obj: &StorageCluster, inputs: &Inputs) -> Option<Desired> {
        let (spec, recovery) = (&obj.spec, &obj.spec.recovery);
        let set = Parent::of(obj, LABEL).set(None);
        let members = odd_replicas(spec.replicas)?;
        let copies = match spec.copies {
            None => COPIES.min(members),
            Some(copies) => u16::try_from(copies).ok().filter(|copies| (1..=members).contains(copies))?,
        };
        Some(Desired {
            members,
            followers: 0,
            groups: 1,
            groups_word: "Raft groups",
            field: "spec.replicas",
            removal_blocked: Some("Members cannot be removed in this version: files would lose copies."),
            // Two members may have two of a file's copies.
            budget_keeps_quorum: false,
            subcommand: "storage",
            image: spec.image.clone().unwrap_or_else(|| inputs.settings.node_image.clone()),
            pull_policy: inputs.settings.pull_policy(spec.common.image_pull_policy),
            user_ids: inputs.settings.user_ids,
            common: spec.common.clone(),
            service: spec.service.clone(),
            storage: spec.storage.clone(),
            resources: spec.resources.clone(),
            requests: ("100m", MEMORY),
            client_ports: vec![("http".to_owned(), CLIENT_PORT)],
            peer_ports: vec![("peer".to_owned(), PEER_PORT), ("blocks".to_owned(), BLOCKS_PORT)],
            settings: [
                ("QUARTET_CLUSTER", set.name.clone()),
                ("QUARTET_BLOCKS", format!("0.0.0.0:{BLOCKS_PORT}")),
                ("QUARTET_COPIES", copies.to_string()),
                ("QUARTET_RECOVERY_INTERVAL", recovery.interval.to_string()),
                ("QUARTET_HEALTH_TIMEOUT", recovery.health_timeout.to_string()),
                ("QUARTET_REPLICATION_TIMEOUT", recovery.replication_timeout.to_string()),
                ("QUARTET_MEMORY_LIMIT", memory_bytes(&spec.resources).to_string()),
            ]
            .into(),
            files: Vec::new(),
            set,
        })
    }

    fn plan(obj: &StorageCluster, desired: &Desired, seen: &Observed, inputs: &Inputs) -> Plan {
        raft::plan(&ClusterView::new(desired, recorded(obj), seen, inputs))
    }

    async fn call(ctx: &Context, _: &StorageCluster, seen: &Observed, call: &Call) -> Result<(), Failure> {
        raft::call(ctx, seen, call).await
    }

    fn status(obj: &StorageCluster, seen: &Observed, verdict: &Verdict<'_, Self>) -> StorageClusterStatus {
        let before = obj.status.clone().unwrap_or_default();
        let view =
            verdict.valid.map(|desired| ClusterView::new(desired, recorded(obj), seen, verdict.inputs));
        let observed = observations(view.as_ref(), verdict, &CONDITIONS);
        let generation = obj.metadata.generation;
        let last: Vec<_> = before.members.into_iter().map(|last| (last.incarnation, last.version)).collect();
        let now = view.map(|view| Members::new(&view, &last, obj.spec.replicas)).unwrap_or_default();
        StorageClusterStatus {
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
            leader: now.leader.map(|(name, _)| name),
            version: now.version.or(before.version),
            cluster_id: before.cluster_id,
            operation: before.operation,
        }
    }

    fn is_disruptive(call: &Call) -> bool {
        raft::is_disruptive(call)
    }
}

/// What a member may use: its limit. Without a limit, its request, but at least [`UNLIMITED_MEMORY`].
fn memory_bytes(resources: &Resources) -> u128 {
    let of = |amounts: &Option<ResourceAmounts>| quantity::milli(&amounts.as_ref()?.memory.as_ref()?.0);
    of(&resources.limits).or(of(&resources.requests).max(quantity::milli(UNLIMITED_MEMORY))).unwrap_or(0)
        / 1000
}

/// What the status holds of the members.
fn recorded(obj: &StorageCluster) -> Recorded {
    let status = obj.status.clone().unwrap_or_default();
    let ordinals = status.members.iter().map(|member| member.ordinal);
    Recorded::new(&obj.metadata, status.cluster_id, status.operation, ordinals, status.conditions)
}

fn of_member(member: Member) -> MemberStatus {
    MemberStatus {
        name: member.name,
        ordinal: member.ordinal,
        node: format!("node-{}", member.ordinal + 1),
        role: match member.ordinal {
            0 => MemberRole::Main,
            1 => MemberRole::Replica,
            _ => MemberRole::Backup,
        },
        state: match member.membership {
            Membership::Voter => MemberState::Serving,
            Membership::Learner => MemberState::Joining,
            Membership::Empty => MemberState::Empty,
            Membership::Outside => MemberState::Outside,
            Membership::Blocked => MemberState::Blocked,
            Membership::Unreachable => MemberState::Unreachable,
        },
        incarnation: member.incarnation,
        host: member.host,
        version: member.version,
    }
}

#[cfg(test)]
pub(crate) mod tests;
