//! What to do about a finding. A member cannot say whether its volume may be replaced, because that depends on the others.

use quartet_client::findings::{Finding, FindingKind};

use super::redundancy::{self, Redundancy, Replacement};
use crate::health::{DAMAGE_REPAIRED, PodHealth};

const REPAIR: &str = "Repair the disk, its mount or the permissions of its files";
const RESTART: &str = "Check its log, its disk and its network, and delete the pod to restart it.";
const KEEP: &str = "Keep the volume: it may have the only copy of some data.";

/// It does not name its pod, so that pods with the same advice can be named together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Advice {
    /// The member's own.
    Given(String),
    Volume(Replacement),
    Damage {
        replacement: Replacement,
        has_reindex: bool,
    },
    Stall(Replacement),
    ReadLog,
    /// A router only passes on the errors of PostgreSQL.
    ReadServersLog,
    /// The requests of a Galera member are its proxies' connections.
    CheckNetwork,
}

impl Advice {
    pub(super) fn of(finding: &Finding, pod: &PodHealth<'_>, pods: &[PodHealth<'_>]) -> Self {
        if let Some(remedy) = &finding.remedy {
            return Self::Given(remedy.clone());
        }

        let replacement = redundancy::replacement(pod, pods);
        match finding.kind {
            FindingKind::VolumeFailing => Self::Volume(replacement),
            FindingKind::DataDamaged => {
                Self::Damage { replacement, has_reindex: matches!(pod.redundancy, Redundancy::Shard { .. }) }
            }
            FindingKind::ReplicaStalled => Self::Stall(replacement),
            FindingKind::RequestsFailing if matches!(pod.redundancy, Redundancy::Rows { .. }) => {
                Self::CheckNetwork
            }
            _ if matches!(pod.redundancy, Redundancy::Topology(_)) => Self::ReadServersLog,
            _ => Self::ReadLog,
        }
    }

    /// The commands name only the first of several pods, because volumes are replaced one at a time.
    pub(super) fn text(&self, pod: &str) -> String {
        let replace = format!("`kubectl quartet replace-volume {pod}`");
        match self {
            Self::Given(remedy) => remedy.clone(),
            Self::Volume(Replacement::Safe) => {
                format!("{REPAIR}, or run {replace}: other members have all data.")
            }
            Self::Volume(Replacement::AfterPromoting(replica)) => {
                format!("Run `kubectl quartet promote {replica}`. {REPAIR}, or then run {replace}.")
            }
            Self::Volume(_) => format!("{REPAIR}. {KEEP}"),
            Self::Damage { replacement: Replacement::Safe, .. } => {
                format!("Run {replace}: it then gets a copy from a member that has found no damage.")
            }
            Self::Damage { replacement: Replacement::AfterPromoting(replica), .. } => format!(
                "Run `kubectl quartet promote {replica}`, and read the damaged table there. If that works, run {replace}."
            ),
            Self::Damage { replacement: Replacement::AfterThePrimary, .. } => {
                "Repair its primary first, because a new copy would come from there.".to_owned()
            }
            Self::Damage { replacement: Replacement::Unsafe, has_reindex } => {
                let repair = if *has_reindex {
                    "Rebuild a damaged index with REINDEX, or restore a backup."
                } else {
                    "Restore a backup."
                };
                format!("{KEEP} {repair} After a repair, give the annotation {DAMAGE_REPAIRED} a new value.")
            }
            Self::Stall(Replacement::Safe) => format!("{RESTART} If it stalls again, run {replace}."),
            Self::Stall(_) => format!("{RESTART} {KEEP}"),
            Self::CheckNetwork => {
                "Let the proxies reach that port in your NetworkPolicies and firewalls.".to_owned()
            }
            Self::ReadLog => format!("`kubectl logs {pod}` has the details."),
            Self::ReadServersLog => "The logs of the shard's instances have the details.".to_owned(),
        }
    }
}

/// The heading in docs/operations.md.
pub(super) fn section(kind: FindingKind) -> &'static str {
    match kind {
        FindingKind::VolumeFailing => "A volume fails",
        FindingKind::DataDamaged => "Data is damaged",
        FindingKind::ConnectionsExhausted => "Connections are exhausted",
        FindingKind::ReplicationHeldUp => "Replication is held up",
        FindingKind::ReplicaStalled => "A replica has stalled",
        FindingKind::SessionsBlocked => "Sessions are blocked",
        FindingKind::QueuesFull => "Queues are full",
        _ => "Requests keep failing",
    }
}
