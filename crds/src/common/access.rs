//! Access levels of the users of both databases.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the user may do in the database. Default: `owner`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// Everything, also changes of the schema.
    #[default]
    Owner,
    /// Read and write the rows of all tables.
    ReadWrite,
    /// Read all tables.
    ReadOnly,
}

impl Access {
    pub fn is_owner(&self) -> bool {
        *self == Self::Owner
    }
}
