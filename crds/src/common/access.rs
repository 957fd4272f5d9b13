//! Access levels of the users of both databases.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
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
    /// Only what SQL has granted to the user. Not in a GaleraCluster.
    Granted,
}

/// The schema of [`Access`] in a GaleraCluster.
pub(crate) fn galera_access(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "What the user may do in the database. Default: `owner`.",
        "type": "string",
        "enum": ["owner", "readWrite", "readOnly"],
    })
}

impl Access {
    pub fn is_owner(&self) -> bool {
        *self == Self::Owner
    }
}
