//! Findings: the faults that a running member of any kind reports about itself.
//!
//! They only inform people. No restart, election, probe, backup or step of a plan may depend on them.

use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};

/// The path of the [`FindingsReport`] on the operator's port.
pub const PATH: &str = "/v1/findings";
/// The path on the operator's port that takes a [`DamageRepaired`].
pub const REPAIRED_PATH: &str = "/v1/findings/repaired";

/// The kinds of findings. Each is a reason of the condition `Degraded`, and the more telling ones come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FindingKind {
    VolumeFailing,
    DataDamaged,
    ConnectionsExhausted,
    ReplicationHeldUp,
    ReplicaStalled,
    SessionsBlocked,
    QueuesFull,
    /// Failures that fit no other kind. A kind that only a later version knows is read as this one.
    #[serde(other)]
    RequestsFailing,
}

impl FindingKind {
    pub const ALL: &'static [Self] = &[
        Self::VolumeFailing,
        Self::DataDamaged,
        Self::ConnectionsExhausted,
        Self::ReplicationHeldUp,
        Self::ReplicaStalled,
        Self::SessionsBlocked,
        Self::QueuesFull,
        Self::RequestsFailing,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::VolumeFailing => "VolumeFailing",
            Self::DataDamaged => "DataDamaged",
            Self::ConnectionsExhausted => "ConnectionsExhausted",
            Self::ReplicationHeldUp => "ReplicationHeldUp",
            Self::ReplicaStalled => "ReplicaStalled",
            Self::SessionsBlocked => "SessionsBlocked",
            Self::QueuesFull => "QueuesFull",
            Self::RequestsFailing => "RequestsFailing",
        }
    }
}

/// One fault. Its texts may name pods, databases, users and the class of an error. They hold no statements, values,
/// texts of SQL errors or changing numbers, because they go into the status of the resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Finding {
    pub kind: FindingKind,
    /// What is wrong, written to follow the pod's name and a colon, and without a full stop.
    pub cause: String,
    /// What to do, in whole sentences. Without it, the operator gives the advice, because it knows the other members.
    #[serde(default)]
    pub remedy: Option<String>,
}

impl Finding {
    pub fn new(kind: FindingKind, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), remedy: None }
    }

    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct FindingsReport {
    /// Sorted, so the most telling one comes first.
    pub findings: Vec<Finding>,
    /// The value of the last [`DamageRepaired`] that this member has stored, or an empty text before the first one.
    /// None if the member keeps no record of damage, and so takes no such command.
    pub repaired: Option<String>,
}

impl FindingsReport {
    pub fn new(findings: Vec<Finding>, repaired: Option<String>) -> Self {
        Self { findings, repaired }
    }

    pub fn find(&self, kind: FindingKind) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.kind == kind)
    }
}

/// Clears [`FindingKind::DataDamaged`], unless the member has already stored this value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DamageRepaired {
    /// The value of the annotation `quartet.dev/damage-repaired`.
    pub value: String,
}

impl DamageRepaired {
    pub fn new(value: impl Into<String>) -> Self {
        Self { value: value.into() }
    }
}

impl MemberClient {
    /// A pod that only examines its volume answers 404.
    pub async fn findings(&self) -> Result<FindingsReport, AdminError> {
        self.ask(PATH).await
    }

    pub async fn damage_repaired(&self, command: &DamageRepaired) -> Result<(), AdminError> {
        self.tell(REPAIRED_PATH, command).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_of_a_later_version_is_still_reported() {
        let answer = r#"{"findings": [{"kind": "ClockWrong", "cause": "its clock is wrong", "since": 1}]}"#;
        let report: FindingsReport = serde_json::from_str(answer).unwrap();

        assert_eq!(report.findings, [Finding::new(FindingKind::RequestsFailing, "its clock is wrong")]);
    }
}
