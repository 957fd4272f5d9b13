//! One pod of any kind: what Kubernetes and its member say about it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use kube::ResourceExt;
use quartet_client::{findings::FindingsReport, journal::JournalReport};

use super::Redundancy;
use crate::{
    members::{Members, pods},
    names,
};

/// A pod that exists, or should exist.
pub struct PodHealth<'a> {
    pub(crate) name: String,
    pub(crate) pod: Option<&'a Pod>,
    /// The part of the spec that has its `resources`: `spec.router`.
    pub(super) spec: &'static str,
    /// None if the member is silent.
    pub(super) answer: Option<Answer<'a>>,
    /// Its StatefulSet and its ordinal. None for a pod without a member.
    pub(crate) member: Option<(&'a Members, u16)>,
    /// Whether to ask for the journal.
    pub(crate) has_journal: bool,
    pub(crate) journal: JournalReport,
    /// None if they are not known.
    pub(crate) findings: Option<FindingsReport>,
    /// The findings are from an earlier answer, so they do not show what has happened since.
    pub(super) are_findings_remembered: bool,
    pub(crate) redundancy: Redundancy,
    /// Since when the operator has been replacing the member's lost data.
    pub(crate) replaced_since: Option<Timestamp>,
}

#[derive(Clone, Copy)]
pub(crate) struct Answer<'a> {
    pub(crate) standing: Standing,
    pub(crate) message: Option<&'a str>,
    pub(crate) is_draining: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The primary of a shard, or Galera's writer.
    Primary,
    Working,
    /// Does not serve, in a way that is also part of a healthy start.
    Waiting,
    Failing(&'static str),
}

impl Answer<'_> {
    /// The answer of a pod that makes no reports, such as a proxy. Only its readiness counts.
    pub(crate) const NOT_ASKED: Self =
        Self { standing: Standing::Working, message: None, is_draining: false };
}

impl<'a> PodHealth<'a> {
    pub(crate) fn of_members(
        members: &'a Members,
        spec: &'static str,
        redundancy: impl Fn(u16) -> Redundancy,
        answer: impl Fn(u16) -> Option<Answer<'a>>,
    ) -> Vec<Self> {
        let wanted = 0..members.live_replicas().unwrap_or(0);
        let ordinals: BTreeSet<u16> = wanted.chain(members.pods.keys().copied()).collect();
        let of_member = |ordinal| {
            let answer = answer(ordinal);
            Self {
                name: names::member(members.set_name(), ordinal),
                pod: members.pods.get(&ordinal),
                spec,
                answer,
                member: Some((members, ordinal)),
                has_journal: answer.is_some(),
                journal: JournalReport::default(),
                findings: None,
                are_findings_remembered: false,
                redundancy: redundancy(ordinal),
                replaced_since: None,
            }
        };
        ordinals.into_iter().map(of_member).collect()
    }

    /// A pod without a member.
    pub(crate) fn of_pod(pod: &'a Pod, spec: &'static str) -> Self {
        Self {
            name: pod.name_any(),
            pod: Some(pod),
            spec,
            answer: Some(Answer::NOT_ASKED),
            member: None,
            has_journal: false,
            journal: JournalReport::default(),
            findings: None,
            are_findings_remembered: false,
            redundancy: Redundancy::None,
            replaced_since: None,
        }
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.answer.is_some()
    }

    pub(super) fn standing(&self) -> Option<Standing> {
        self.answer.map(|answer| answer.standing)
    }

    pub(super) fn is_working(&self) -> bool {
        matches!(self.standing(), Some(Standing::Primary | Standing::Working))
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.is_working() && self.pod.is_some_and(pods::is_ready)
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some())
    }

    pub(super) fn is_on_lost_host(&self) -> bool {
        let waits_for_gate = self
            .condition("Ready")
            .is_some_and(|ready| ready.reason.as_deref() == Some("ReadinessGatesNotReady"));
        self.pod.is_some_and(pods::is_cut_off) && !waits_for_gate
    }

    pub(super) fn unready_since(&self) -> Option<Timestamp> {
        let unready = self.condition("Ready").filter(|ready| ready.status != "True")?;
        Some(unready.last_transition_time.as_ref()?.0)
    }

    pub(super) fn condition(&self, name: &str) -> Option<&'a PodCondition> {
        self.pod?.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == name)
    }

    /// All containers run, and have passed their startup probes.
    pub(super) fn has_started(&self) -> bool {
        let all = self.pod.and_then(|pod| pod.status.as_ref()?.container_statuses.as_ref());
        all.is_some_and(|all| all.iter().all(|container| container.ready || container.started == Some(true)))
    }

    /// Including the init containers.
    pub(super) fn containers(&self) -> impl Iterator<Item = &'a ContainerStatus> {
        let status = self.pod.and_then(|pod| pod.status.as_ref());
        status.into_iter().flat_map(|status| {
            status.init_container_statuses.iter().chain(&status.container_statuses).flatten()
        })
    }
}
