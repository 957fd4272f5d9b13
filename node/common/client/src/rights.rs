//! The users of a ShardedDatabase who have fewer or more rights than an owner.
//!
//! Older members take every user in their settings for an owner. So restricted users are only in a file of their own,
//! which those members do not read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The file with the [`UserRights`], in the folder of passwords. It may be missing. No user can have this name.
pub const FILE: &str = "rights.json";

/// The rights of each user, by name.
pub type UserRights = BTreeMap<String, Rights>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// The only database that the user can connect to.
    pub database: String,
    pub access: Level,
    /// The user may open logical replication connections.
    pub replication: bool,
}

impl Rights {
    /// Whether the user belongs into the file.
    pub fn are_special(&self) -> bool {
        self.access != Level::Owner || self.replication
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    #[default]
    Owner,
    ReadWrite,
    ReadOnly,
}

impl Level {
    /// The role that has this level's privileges in a database, such as `readOnly:app`.
    pub fn role(self, database: &str) -> String {
        let level = match self {
            Self::Owner => "owner",
            Self::ReadWrite => "readWrite",
            Self::ReadOnly => "readOnly",
        };
        // PostgreSQL's names have at most 63 bytes.
        if database.len() <= 53 {
            return format!("{level}:{database}");
        }
        format!("{level}:{:016x}", xxhash_rust::xxh3::xxh3_64(database.as_bytes()))
    }
}
