//! What a member of any kind reports about its program and its volume, and the files that it checks before it starts.

use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};

/// The path of this report on the operator's port.
pub const PATH: &str = "/v1/about";

/// In the members' Secret: the UIDs of the ServiceAccounts whose pods may use it, one per line.
pub const ACCOUNTS_FILE: &str = "quartet.accounts";
/// In the members' Secret and on their volumes: the ID of the restore that has filled the volumes, and details for the
/// operator, as a JSON array.
pub const RESTORED_FILE: &str = "restored.json";
/// In the members' Secret: the ID of a restore. A member starts only if that restore has filled its volume.
pub const EXPECTED_RESTORE_FILE: &str = "expected-restore";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct About {
    /// Increases with each release that applies more fields of the resources. Up to version 0.2.0, it is 0.
    pub level: u32,
    /// The volume's [`RESTORED_FILE`] when the member started.
    pub restored: Option<String>,
}

impl About {
    pub fn new(level: u32, restored: Option<String>) -> Self {
        Self { level, restored }
    }
}

/// A member's answer. It can also be read as an [`About`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Description {
    #[serde(flatten)]
    pub about: About,
    /// See [`Additions::unknown`](crate::additions::Additions::unknown).
    pub unknown_settings: Vec<String>,
}

impl Description {
    pub fn new(about: About, unknown_settings: Vec<String>) -> Self {
        Self { about, unknown_settings }
    }
}

impl MemberClient {
    pub async fn about(&self) -> Result<About, AdminError> {
        Ok(self.description().await?.about)
    }

    pub async fn description(&self) -> Result<Description, AdminError> {
        match self.ask(PATH).await {
            Err(AdminError::Refused { status: 404, .. }) => Ok(Description::default()),
            answer => answer,
        }
    }
}
