//! The users of a ShardedDatabase who have fewer or more rights than an owner.
//!
//! They are in the [`Additions`](crate::additions::Additions). Restricted users must be in no other file of settings, because
//! a member takes every user there for an owner, and an old image may not read the additions.
//!
//! [`ExtraRights`] are also for the users of a GaleraCluster.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The role whose members have [`ExtraRights::monitor`] in PostgreSQL.
pub const MONITOR_ROLE: &str = "quartet monitor";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserAccess {
    /// The only database that the user can connect to, apart from [`ExtraRights::also_databases`].
    pub database: String,
    pub access: Access,
    /// The user may open logical replication connections.
    #[serde(default)]
    pub replication: bool,
}

impl UserAccess {
    pub fn new(database: &str, access: Access, replication: bool) -> Self {
        Self { database: database.to_owned(), access, replication }
    }
}

/// `users[].alsoDatabases` and `users[].monitor`. They only add rights, so an older member may ignore them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ExtraRights {
    /// The other databases in which the user has its level.
    pub also_databases: Vec<String>,
    /// The user sees the queries of all users. Members ignore it for an owner.
    pub monitor: bool,
}

impl ExtraRights {
    /// Leaves out the user's own `database` and repetitions.
    pub fn new(database: &str, also_databases: &[String], monitor: bool) -> Self {
        let others: BTreeSet<_> = also_databases.iter().filter(|other| *other != database).cloned().collect();
        Self { also_databases: others.into_iter().collect(), monitor }
    }

    /// The user's own `database`, and then the others.
    pub fn databases(&self, database: &str) -> Vec<String> {
        [&[database.to_owned()], &self.also_databases[..]].concat()
    }
}

/// Checks the owners of a ShardedDatabase. Each has its position in `spec.users`, its name and its
/// [databases](ExtraRights::databases). An error has the field and the message.
///
/// Later owners are members of the first, and a membership holds in all databases. With different lists, an owner would
/// get a database that it does not name, or take one from its present owner.
pub fn check_owners(owners: &[(usize, &str, Vec<String>)]) -> Result<(), (String, String)> {
    for (index, name, databases) in owners {
        let earlier = owners.iter().take_while(|(other, ..)| other < index);
        for (_, other, others) in earlier.filter(|(.., others)| others != databases) {
            if let Some(shared) = databases.iter().find(|database| others.contains(database)) {
                let message = format!(
                    "\"{other}\" and \"{name}\" are both owners of \"{shared}\", so they need the same database and the \
                     same alsoDatabases: in PostgreSQL, they share their rights in all databases"
                );
                return Err((format!("spec.users[{index}].alsoDatabases"), message));
            }
        }
    }
    Ok(())
}

/// A user's level of access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    #[default]
    Owner,
    ReadWrite,
    ReadOnly,
    /// Only what SQL has granted. Its role has no privileges.
    Granted,
}

impl Access {
    /// The role that has this level's privileges in a database, such as `readOnly:app`. PostgreSQL stores these names.
    pub fn role(self, database: &str) -> String {
        let level = match self {
            Self::Owner => "owner",
            Self::ReadWrite => "readWrite",
            Self::ReadOnly => "readOnly",
            Self::Granted => "granted",
        };
        // PostgreSQL's names have at most 63 bytes.
        if database.len() <= 53 {
            return format!("{level}:{database}");
        }
        format!("{level}:{:016x}", xxhash_rust::xxh3::xxh3_64(database.as_bytes()))
    }
}
