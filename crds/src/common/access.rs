//! Access levels of the users of both databases.

use kube::core::Rule;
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

    /// Rule of a user. Quartet's own tasks run with the rights of owners.
    pub(crate) fn monitor_rule() -> Rule {
        Rule::new("!has(self.monitor) || !self.monitor || (has(self.access) && self.access.lowerAscii() != 'owner')")
        .message("users: monitor is not allowed for an owner; set access: readOnly, or add another user")
    }

    /// Rule of the spec.
    pub(crate) fn also_databases_rule() -> Rule {
        Rule::new(
            "!has(self.users) || self.users.all(u, !has(u.alsoDatabases) || \
         u.alsoDatabases.all(a, has(self.databases) && self.databases.exists(d, d.name == a)))",
        )
        .message("users: each of alsoDatabases must be one of databases")
    }
}
