//! StorageCluster. `raft` contains what it shares with other kinds that use Raft.

mod call;
mod growth;
mod layout;
mod mysql;
mod observe;
mod plan;
mod refill;
mod s3;
mod status;
mod validate;
mod warnings;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quartet_client::storage::admin::VOTERS_MAX;
use quartet_console::fleet;
use quartet_crds::storage_cluster::{StorageCluster, StorageClusterStatus};

pub use call::Call;
pub use observe::Observed;
pub use validate::Valid;

use crate::{
    children::Parent,
    failure::Failure,
    health::{PodHealth, Redundancy},
    kube::Context,
    members::{
        Members,
        expansion::{DataVolumes, FileSystem},
        pods::is_ready,
    },
    names,
    plan::Plan,
    progress::Steps,
    raft::{self, Recorded},
    reconcile::{Fault, Inputs, Kind, Quorum, Verdict},
    security::{ClientAuth, Secured},
};

/// Value of `app.kubernetes.io/name` on every child.
pub const LABEL: &str = "storagecluster";
/// HTTP for clients.
pub const CLIENT_PORT: u16 = 8080;
/// The naming service's traffic between members.
pub const PEER_PORT: u16 = 8101;
/// Transfers of files between members.
pub const BLOCKS_PORT: u16 = 8102;

/// The kind, for the generic driver.
#[derive(Clone, Copy, Debug)]
pub struct StorageClusters;

impl Kind for StorageClusters {
    type Resource = StorageCluster;
    type Observed = Observed;
    type Valid = Valid;
    type Call = Call;
    type Status = StorageClusterStatus;

    const LABEL: &'static str = LABEL;

    async fn observe(ctx: &Context, obj: &StorageCluster) -> Result<Observed, Failure> {
        observe::observe(ctx, obj).await
    }

    fn validate(obj: &StorageCluster, seen: &Observed, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
        validate::validate(obj, seen, inputs)
    }

    fn restore(accepted: &StorageCluster, inputs: &Inputs) -> Option<Valid> {
        validate::restore(accepted, inputs)
    }

    fn plan(obj: &StorageCluster, valid: &Valid, seen: &Observed, inputs: &Inputs) -> Plan<Call> {
        plan::next(obj, valid, seen, inputs)
    }

    fn secured<'a>(obj: &'a StorageCluster, seen: &'a Observed) -> Option<Secured<'a>> {
        let (parent, spec) = (Parent::of(obj, LABEL), &obj.spec);
        Some(Secured {
            members: vec![&seen.cluster.members],
            tls: &spec.common.tls,
            auth: Some(ClientAuth {
                spec: spec.auth.as_ref(),
                was_open: obj.status.as_ref().is_some_and(|status| status.open),
                http_port: CLIENT_PORT,
                redis_port: None,
            }),
            console: fleet::Kind::Storage,
            dns_names: s3::dns_names(&spec.s3),
            connection_secrets: spec
                .s3
                .keys
                .iter()
                .map(|key| names::s3_key(&parent.name, &key.name))
                .collect(),
            parent,
        })
    }

    fn quorums<'a>(_: &'a StorageCluster, seen: &'a Observed) -> Vec<Quorum<'a>> {
        let groups = seen.cluster.reports.values().filter_map(|report| report.groups.first());
        let newest = groups.map(|group| &group.configuration).max_by_key(|configuration| configuration.index);
        let voters = newest.and_then(|now| now.voters.iter().map(|voter| voter.ordinal + 1).max());
        vec![Quorum::majority(&seen.cluster.members, voters.unwrap_or(VOTERS_MAX))]
    }

    fn backup_members<'a>(_: &'a StorageCluster, seen: &'a Observed) -> Option<(&'a Members, Option<u16>)> {
        Some((&seen.cluster.members, seen.cluster.backup_taker()))
    }

    fn volumes<'a>(valid: &Valid, seen: &'a Observed) -> Vec<DataVolumes<'a>> {
        let desired = &valid.members;
        vec![DataVolumes::new(desired.set.clone(), &desired.storage, &seen.cluster.members, |ordinal| {
            let report = seen.cluster.report(ordinal)?;
            Some(FileSystem { total_bytes: report.disk_total_bytes, free_bytes: report.disk_free_bytes })
        })]
    }

    fn progress(obj: &StorageCluster, seen: &Observed, steps: &mut Steps) {
        seen.cluster.add_progress(steps);

        // The repair after the loss of a member must not hide that it is down.
        let all_are_ready = seen.cluster.members.pods.values().all(is_ready);
        let report = seen.cluster.reports.values().find_map(|report| report.storage.as_ref());
        if let Some(report) = report.filter(|_| all_are_ready) {
            let leaving =
                report.holders.iter().filter(|(ordinal, _)| i32::from(**ordinal) >= obj.spec.replicas);
            steps.add_left("copies to move", leaving.map(|(_, copies)| copies).sum());
            steps.add_left("copies to make", report.under_replicated);
        }
    }

    fn health<'a>(obj: &'a StorageCluster, seen: &'a Observed) -> Vec<PodHealth<'a>> {
        let status = obj.status.as_ref();
        let copies = status.and_then(|status| usize::try_from(status.copies?).ok()).unwrap_or(1);
        let report = seen.cluster.reports.values().find_map(|report| report.storage.as_ref());
        // An upload stores a majority of the copies. A replaced volume has taken one of them away until it is refilled.
        let are_doubled = copies > 1
            && status.is_some_and(|status| status.refill.is_none())
            && report.is_some_and(|report| report.upgraded && report.lost == 0);

        let operation = status.and_then(|status| status.operation.as_ref());
        seen.cluster.health("spec", u16::MAX, operation, |vote| Redundancy::Files {
            vote,
            copies,
            are_doubled,
        })
    }

    async fn call(ctx: &Context, _: &StorageCluster, seen: &Observed, call: &Call) -> Result<(), Failure> {
        call::call(ctx, seen, call).await
    }

    fn status(obj: &StorageCluster, seen: &Observed, verdict: &Verdict<'_, Self>) -> StorageClusterStatus {
        status::status(obj, seen, verdict)
    }

    fn take_conditions(status: &mut StorageClusterStatus) -> Vec<Condition> {
        std::mem::take(&mut status.conditions)
    }

    fn is_disruptive(call: &Call) -> bool {
        matches!(call, Call::Raft(call) if raft::is_disruptive(call))
    }

    fn is_upkeep(call: &Call) -> bool {
        !matches!(call, Call::Raft(_))
    }
}

/// What the status holds of the members.
fn recorded(obj: &StorageCluster) -> Recorded {
    let status = obj.status.clone().unwrap_or_default();
    let ordinals = status.members.iter().map(|member| member.ordinal);
    let asked = obj.spec.recovery.bootstrap_from.clone();
    let losses = "the newest files and objects may be missing, and deleted or overwritten ones may come back. The \
                  condition FullyReplicated names files without a copy afterwards.";
    let recovery = Some(raft::Recovery { asked, last: status.recovery, losses });
    Recorded {
        recovery,
        ..Recorded::new(&obj.metadata, status.cluster_id, status.operation, ordinals, status.conditions)
    }
}

#[cfg(test)]
pub(crate) mod tests;
