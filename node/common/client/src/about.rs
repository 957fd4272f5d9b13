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

/// The oldest [`About::level`] that can run beside the members of this release. It is `wire::OLDEST` of `quartet-replica`.
pub const OLDEST_LEVEL: u16 = 10;
/// Remove after 0.8: members of 0.7.0 have the protocol version 10, but report this number.
const LEVEL_OF_0_7: u16 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct About {
    /// The member's protocol version, which is `wire::VERSION` of `quartet-replica` for all roles.
    pub level: u16,
    /// The volume's [`RESTORED_FILE`] when the member started.
    pub restored: Option<String>,
    /// See [`Additions::unknown`](crate::additions::Additions::unknown).
    pub unknown_settings: Vec<String>,
}

impl About {
    /// Whether the member is older than the last release.
    pub fn is_too_old(&self) -> bool {
        self.level < OLDEST_LEVEL && self.level != LEVEL_OF_0_7
    }
}

impl MemberClient {
    /// Members up to version 0.2.0 do not have the route, and get the level 0.
    pub async fn about(&self) -> Result<About, AdminError> {
        match self.ask(PATH).await {
            Err(AdminError::Refused { status: 404, .. }) => Ok(About::default()),
            answer => answer,
        }
    }
}
