//! The state of the whole cluster, from the status, the Kubernetes objects and the members' reports.

use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::Time};
use quartet_client::galera::{BegunFrom, Component, MemberReport, MemberState};
use quartet_crds::galera_cluster::{
    GaleraCluster, GaleraClusterStatus, Operation, OperationKind, SteppedOver,
};
use uuid::Uuid;

use super::{
    drain,
    recover::{
        decision::{Evidence, MemberEvidence, Reported},
        last_component::LastComponent,
    },
};
use crate::{
    galera_cluster::{LiveCluster, build::settings::HistoryStart, validate::Valid},
    members::{hibernate, pods, volumes},
    names,
    plan::{Record, open, open_operation},
    reconcile::Inputs,
};

pub struct ClusterView<'a> {
    pub valid: &'a Valid,
    pub seen: &'a LiveCluster,
    pub inputs: &'a Inputs,
    pub status: GaleraClusterStatus,
    /// Creation time of the resource.
    pub created: Option<Time>,
    /// UUID of the history that the status records.
    pub cluster: Option<Uuid>,
}

impl<'a> ClusterView<'a> {
    pub fn new(obj: &GaleraCluster, valid: &'a Valid, seen: &'a LiveCluster, inputs: &'a Inputs) -> Self {
        let status = obj.status.clone().unwrap_or_default();
        // An invalid record still shows that a cluster has existed, so no empty one is created.
        let recorded = status.cluster.as_deref().map(str::trim).filter(|cluster| !cluster.is_empty());
        let cluster = recorded.map(|cluster| cluster.parse().unwrap_or(Uuid::max()));
        Self { valid, seen, inputs, status, created: obj.metadata.creation_timestamp.clone(), cluster }
    }

    /// The open operation, with its ID.
    pub fn operation(&self) -> Option<(Uuid, &Operation)> {
        open_operation(self.status.operation.as_ref())
    }

    pub fn operation_of(&self, kind: OperationKind) -> Option<(Uuid, &Operation)> {
        self.operation().filter(|(_, operation)| operation.kind == kind)
    }

    /// The ID of this operation, and its record if it is not open yet.
    pub fn open(&self, wanted: Operation) -> (Uuid, Option<Record>) {
        open(self.status.operation.as_ref(), wanted, self.inputs.ids[0], self.inputs.now)
    }

    pub fn name(&self, ordinal: u16) -> String {
        names::member(&self.valid.parent.name, ordinal)
    }

    pub(crate) fn names(&self, ordinals: &[u16]) -> String {
        names::pods(&self.valid.parent.name, ordinals)
    }

    /// The messages that these members report, as sentences.
    pub fn messages(&self, ordinals: &[u16]) -> String {
        let messages = ordinals.iter().filter_map(|ordinal| {
            let message = self.seen.report(*ordinal)?.message.as_deref()?;
            Some(format!(" {} reports: {message}.", self.name(*ordinal)))
        });
        messages.collect()
    }

    /// Where the recorded history started, if a manual recovery or torn data started it.
    pub fn begun_from(&self) -> Option<BegunFrom> {
        let position = self.status.begun_from.as_ref()?.parse().ok()?;
        Some(BegunFrom { history: self.cluster?, position })
    }

    /// Where the history starts, for the managers. A member may join as soon as the status no longer lists it in
    /// `steppedOver`.
    pub fn history_start(&self) -> HistoryStart {
        let stepped_over = self.status.stepped_over.iter();
        HistoryStart {
            begun_from: self.begun_from(),
            stepped_over: stepped_over.filter_map(|one| u16::try_from(one.ordinal).ok()).collect(),
        }
    }

    /// Members with a claim that do not respond, except this one.
    pub fn unreachable_except(&self, bootstrapped: u16) -> Vec<SteppedOver> {
        let missing = |ordinal: &u16| *ordinal != bootstrapped && self.seen.report(*ordinal).is_none();
        let with_claim = |ordinal: u16| {
            Some(SteppedOver { ordinal: i32::from(ordinal), claim: self.claim_uid(ordinal)?.to_owned() })
        };
        (0..self.may_hold_data()).filter(missing).filter_map(with_claim).collect()
    }

    pub fn is_unreachable(&self, ordinal: i32) -> bool {
        u16::try_from(ordinal).is_ok_and(|ordinal| self.seen.report(ordinal).is_none())
    }

    /// The recorded history started without this member, and its claim is still the same.
    fn is_stepped_over(&self, ordinal: u16) -> bool {
        let is_it = |one: &SteppedOver| {
            one.ordinal == i32::from(ordinal) && self.claim_uid(ordinal) == Some(one.claim.as_str())
        };
        self.begun_from().is_some() && self.status.stepped_over.iter().any(is_it)
    }

    pub fn claim_uid(&self, ordinal: u16) -> Option<&'a str> {
        self.seen.members.claims.get(&ordinal)?.metadata.uid.as_deref()
    }

    /// The volume that it has now had data of the recorded history.
    fn had_data(&self, ordinal: u16) -> bool {
        let last = self.status.members.iter().find(|member| member.ordinal == i32::from(ordinal));
        let claim = last.and_then(|member| member.claim.as_deref());
        claim.is_some() && claim == self.claim_uid(ordinal)
    }

    /// It has data that the recorded history lacks. Data of the previous history, up to where the recorded one started,
    /// is not foreign: a member that has only this joins without manual action.
    pub fn is_foreign(&self, report: &MemberReport) -> bool {
        let Some(held) = report.position else { return false };
        let is_part =
            |begun: BegunFrom| held.cluster == begun.position.cluster && held.seqno <= begun.position.seqno;
        Some(held.cluster) != self.cluster && !self.begun_from().is_some_and(is_part)
    }

    pub fn pod(&self, ordinal: u16) -> Option<&'a Pod> {
        self.seen.members.pods.get(&ordinal)
    }

    /// UID of a member's or proxy's pod.
    pub fn uid_of_pod(&self, name: &str) -> Option<String> {
        let mut pods = self.seen.members.pods.values().chain(&self.seen.proxy_pods);
        pods.find(|pod| pod.metadata.name.as_deref() == Some(name))?.metadata.uid.clone()
    }

    /// The manager or its server reports that it is part of a Primary component.
    pub fn in_primary(report: &MemberReport) -> bool {
        report.state.is_primary()
            || report.server.as_ref().is_some_and(|server| server.cluster_status == "Primary")
    }

    pub fn is_quorate(&self) -> bool {
        self.seen.reports().any(Self::in_primary)
    }

    /// The member is Synced and its pod is ready.
    pub fn is_synced(&self, ordinal: u16) -> bool {
        let state = self.seen.report(ordinal).map(|report| report.state);
        state == Some(MemberState::Synced) && self.pod(ordinal).is_some_and(pods::is_ready)
    }

    /// Its server sees at most this many members in its component. Then it has written all earlier transactions, which
    /// the state Synced does not guarantee.
    pub fn component_size_at_most(&self, ordinal: u16, members: u16) -> bool {
        let server = self.seen.report(ordinal).and_then(|report| report.server.as_ref());
        server.is_some_and(|server| server.cluster_size <= u32::from(members))
    }

    /// Ordinals below `members` that are not Synced or not ready.
    pub fn unsynced(&self, members: u16) -> Vec<u16> {
        (0..members).filter(|ordinal| !self.is_synced(*ordinal)).collect()
    }

    /// One member may be evicted: all are Synced, or only one is not and its pod is not ready. Kubernetes already
    /// counts that pod as unavailable, so it does not evict another one. A cluster that is about to grow keeps its only
    /// member.
    pub fn can_lose_one(&self, members: u16) -> bool {
        match self.unsynced(members)[..] {
            [] => members != 1,
            [one] => !self.pod(one).is_some_and(pods::is_ready),
            _ => false,
        }
    }

    /// The member that the writer Service leads to, or any Synced member if none reports that.
    pub fn writer(&self) -> Option<u16> {
        let synced = || self.seen.members.pods.keys().copied().filter(|ordinal| self.is_synced(*ordinal));
        let writes = |ordinal: &u16| self.seen.report(*ordinal).is_some_and(|report| report.writes);
        synced().find(writes).or_else(|| synced().next())
    }

    /// Number of client connections to the member.
    pub fn connections(&self, ordinal: u16) -> u32 {
        let server = self.seen.report(ordinal).and_then(|report| report.server.as_ref());
        server.map_or(0, |server| server.connections)
    }

    /// Number of members that the status records. It changes by one at a time.
    pub fn recorded_members(&self) -> u16 {
        let recorded = u16::try_from(self.status.members.len()).ok().filter(|recorded| *recorded > 0);
        let recorded = recorded.or_else(|| self.seen.members.live_replicas().filter(|live| *live > 0));
        recorded.unwrap_or(self.valid.replicas)
    }

    /// Number of pods that the StatefulSet needs now.
    pub fn pods_wanted(&self) -> u16 {
        if self.valid.spec.common.hibernated {
            return hibernate::replicas(&self.seen.members);
        }
        if self.cluster.is_none() {
            return self.valid.replicas;
        }
        if let Some((_, shrink)) = self.operation_of(OperationKind::Shrink)
            && let Some(leaving) = self.leaving()
        {
            return if drain::may_stop(self, shrink, leaving) { leaving } else { leaving + 1 };
        }
        let recorded = self.recorded_members();
        let grows = recorded < self.valid.replicas && self.unsynced(recorded).is_empty();
        if grows { recorded + 1 } else { recorded }
    }

    /// Members with ordinals below this number may have a volume with data.
    pub fn may_hold_data(&self) -> u16 {
        if self.cluster.is_none() {
            return self.pods_wanted();
        }
        let with_volume = self.seen.members.claims.last_key_value().map_or(0, |(ordinal, _)| ordinal + 1);
        let leaving = self.leaving().map_or(0, |leaving| with_volume.min(leaving + 1));
        // A new member may have started before it was recorded.
        let asked_for = self.seen.members.live_replicas().unwrap_or(0);
        self.pods_wanted().max(self.recorded_members()).max(leaving).max(asked_for)
    }

    /// The member that the open Shrink operation removes.
    pub fn leaving(&self) -> Option<u16> {
        let (_, shrink) = self.operation_of(OperationKind::Shrink)?;
        shrink.to.and_then(|leaving| u16::try_from(leaving).ok())
    }

    pub(crate) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            name: &self.valid.parent.name,
            members: (0..self.may_hold_data()).map(|ordinal| self.member_evidence(ordinal)).collect(),
            recorded: self.cluster,
            highest: self.status.highest_seqno.and_then(|seqno| u64::try_from(seqno).ok()),
            bootstrap_from: self.valid.bootstrap_from,
            begun_from: self.begun_from().map(|begun| begun.position),
        }
    }

    fn member_evidence(&self, ordinal: u16) -> MemberEvidence {
        if let Some(report) = self.seen.report(ordinal) {
            return MemberEvidence::Reported(Reported {
                state: report.state,
                position: report.position,
                torn: report.torn,
                data_lost: (report.state == MemberState::Empty || report.gone || self.is_foreign(report))
                    && self.had_data(ordinal),
                in_primary: Self::in_primary(report),
                component_size: report.server.as_ref().map(|server| server.cluster_size),
                last_component: report.last_component.as_ref().map(|Component { since, members }| {
                    LastComponent { since: *since, members: members.iter().copied().collect() }
                }),
                message: report.message.clone(),
            });
        }
        let claim = self.seen.members.claims.get(&ordinal);
        if claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_none() && !volumes::is_bound(claim))
        {
            return MemberEvidence::NoVolume;
        }
        if self.is_stepped_over(ordinal) {
            return MemberEvidence::SteppedOver;
        }
        MemberEvidence::Unreachable
    }
}
