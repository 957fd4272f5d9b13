//! What a status tells people about long work and failures. No decision of the operator depends on it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActivityStatus {
    /// Long work that runs now. Its amounts are updated twice a minute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<WorkProgress>,
    /// What is out of service now. The events about its beginning and its end are made from this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkProgress {
    /// What the pod does.
    pub task: WorkKind,
    /// Name of the pod.
    pub pod: String,
    /// When this attempt began.
    pub started_at: Time,
    /// How much is done, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// An estimate of the whole, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<i64>,
    /// When this entry last changed.
    pub updated_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WorkKind {
    /// Writes a backup to the bucket.
    Backup,
    /// Reads a backup from the bucket.
    Restore,
    /// Applies the archived log to restored data.
    Replay,
    /// Receives all data from another member.
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outage {
    /// What is missing: the service for clients, a member, or a primary.
    pub of: OutageScope,
    /// The member, or the last primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// When the operator noticed it.
    pub since: Time,
    /// Absent in the first ten seconds. For a primary, absent if it has left as planned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OutageScope {
    Service,
    Member,
    Primary,
}

/// The member's last crash, failed start or outage. It stays when the member has recovered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastFailure {
    /// When it happened.
    pub at: Time,
    /// What happened.
    pub message: String,
}
