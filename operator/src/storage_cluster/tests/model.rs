//! Simulates where the members keep copies.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Condition};
use quartet_client::{
    admin::Peer,
    storage::admin::{self, StorageReport, VOTERS_MAX, Warnings},
};
use quartet_crds::{
    raft::Operation,
    storage_cluster::{StorageClusterSpec, StorageClusterStatus},
};

use super::{Cluster, files::Files};
use crate::{
    names,
    raft::{
        self, Desired,
        fixture::{OnRaft, common_fields},
    },
    storage_cluster::{Call, Observed, StorageClusters, Valid},
};

/// Copies of each member. A leaving member gives away one per second.
const COPIES: u64 = 6;

pub(crate) struct Storage;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct State {
    pub(super) report: StorageReport,
    /// The volumes are of a release in which all members voted.
    pub(super) all_voted: bool,
    pub(super) files: Files,
    /// Copies do not move.
    pub(super) stalled: bool,
    /// The leader's linearizable read fails.
    pub(super) unreported: bool,
    /// Zones of the pods' hosts.
    pub(super) zones: BTreeMap<u16, String>,
    pub(super) mysql_secrets: BTreeMap<String, Secret>,
    pub(super) galera_needs_ca: bool,
    pub(super) warnings: BTreeMap<u16, Warnings>,
}

impl OnRaft for Storage {
    type Spec = StorageClusterSpec;
    type Status = StorageClusterStatus;
    type Kind = StorageClusters;
    type State = State;

    const NAME: &'static str = "files";

    common_fields!();

    fn voters(members: u16) -> u16 {
        admin::voters(members)
    }

    fn serves_as_learner(ordinal: u16, voters: &[Peer]) -> bool {
        let is_spare = ordinal == 3 && voters.iter().all(|voter| voter.ordinal < 3);
        ordinal >= VOTERS_MAX || is_spare
    }

    fn seen(cluster: &Cluster, mut members: raft::Observed) -> Observed {
        let state = &cluster.own.state;
        let leader = leader(cluster).filter(|_| !state.unreported);
        if let Some(report) = leader.and_then(|leader| members.reports.get_mut(&leader)) {
            report.storage = Some(StorageReport {
                upgraded: true,
                under_replicated: state.report.under_replicated + state.files.queued(),
                ..state.files.counted(state.report.clone())
            });
        }

        let listed =
            cluster.resource.status.iter().flat_map(|status| &status.refill).flat_map(|it| &it.members);
        let refills = listed
            .filter_map(|pod| members.reports.get(&names::ordinal(Self::NAME, pod)?))
            .filter(|_| self::leader(cluster).is_some())
            .map(|it| (it.ordinal, state.files.refill(it)))
            .collect();

        let (own_secrets, mysql_secrets) = (cluster.secrets.clone(), state.mysql_secrets.clone());
        Observed {
            cluster: members,
            own_secrets,
            mysql_secrets,
            galera_needs_ca: state.galera_needs_ca,
            zones: state.zones.clone(),
            warnings: state.warnings.clone(),
            refills,
            reached_copies: leader.and(state.files.reached_copies()),
        }
    }

    fn desired(valid: &mut Valid) -> &mut Desired {
        &mut valid.members
    }

    fn call(cluster: &mut Cluster, call: &Call) {
        let (to, command) = match call {
            Call::Raft(call) => return cluster.call(call),
            Call::Arrange { leader, command } => (*leader, command),
        };
        if leader(cluster) == Some(to) && command.expected_layout == cluster.own.state.report.layout {
            let report = &mut cluster.own.state.report;
            (report.layout, report.members) = (report.layout + 1, Some(command.members));
            report.zones.extend(command.zones.clone());
            admit(cluster);
        }
    }

    fn advance(cluster: &mut Cluster) {
        if leader(cluster).is_none() {
            return;
        }
        admit(cluster);
        Files::advance(cluster);
        let State { report, stalled, .. } = &mut cluster.own.state;
        let members = report.members.unwrap_or(u16::MAX);
        report.holders.retain(|ordinal, copies| {
            *copies -= u64::from(*ordinal >= members && !*stalled);
            *copies > 0
        });
    }

    fn check(cluster: &Cluster) {
        Files::check(cluster);
        let members = members(cluster);
        for ordinal in cluster.own.state.report.holders.keys() {
            assert!(members.contains(ordinal), "member {ordinal} was removed while it holds copies");
            let claim = cluster
                .claims
                .get(ordinal)
                .filter(|claim| claim.object.metadata.deletion_timestamp.is_none());
            assert!(claim.is_some(), "the volume of member {ordinal} was deleted while it holds copies");
        }
        for group in cluster.own.clusters.values().flatten().filter(|_| !cluster.own.state.all_voted) {
            // A recovery can begin with a learner, which votes until the others do.
            let most = usize::from(VOTERS_MAX)
                + usize::from(cluster.resource.spec.recovery.bootstrap_from.is_some());
            assert!(group.configuration.voters.len() <= most, "too many voters: {group:?}");
        }
    }
}

fn leader(cluster: &Cluster) -> Option<u16> {
    Some(cluster.own.clusters.values().flatten().next()?.leader?.ordinal)
}

fn members(cluster: &Cluster) -> BTreeSet<u16> {
    let all = cluster.own.clusters.values().flatten().map(|group| &group.configuration);
    all.flat_map(|now| now.voters.iter().chain(&now.learners)).map(|peer| peer.ordinal).collect()
}

/// Members of the group take copies as soon as they may.
fn admit(cluster: &mut Cluster) {
    let members = members(cluster);
    let report = &mut cluster.own.state.report;
    let allowed = members.range(..report.members.unwrap_or(u16::MAX));
    report.holders.extend(allowed.map(|ordinal| (*ordinal, COPIES)));
}
