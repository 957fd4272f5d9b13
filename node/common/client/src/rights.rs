//! The users of a ShardedDatabase who have fewer or more rights than an owner.
//!
//! Older members take every user in their settings for an owner. So restricted users are only in a file of their own,
//! which those members do not read. For the same reason, users with a level that is newer than that file are only in the
//! [`Additions`]. [`split`] and [`merge`] convert between all users and the two files.
//!
//! [`ExtraRights`] are also for the users of a GaleraCluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::additions::{Additions, Entry};

/// The file with the [`UserRights`], in the folder of passwords. It may be missing. No user can have this name.
pub const FILE: &str = "rights.json";

/// The role whose members have [`ExtraRights::monitor`] in PostgreSQL.
pub const MONITOR_ROLE: &str = "quartet monitor";

/// The rights of each user, by name.
pub type UserRights = BTreeMap<String, Rights>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// The only database that the user can connect to, apart from [`ExtraRights::also_databases`].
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
    /// See [`Access::role`].
    pub fn role(self, database: &str) -> String {
        Access::from(self).role(database)
    }
}

/// Like [`Rights`], with all levels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserAccess {
    pub database: String,
    pub access: Access,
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

/// All levels. A [`Level`] is one of those that the [`FILE`] can have.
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
    /// The role that has this level's privileges in a database, such as `readOnly:app`.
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

impl From<Level> for Access {
    fn from(level: Level) -> Self {
        match level {
            Level::Owner => Self::Owner,
            Level::ReadWrite => Self::ReadWrite,
            Level::ReadOnly => Self::ReadOnly,
        }
    }
}

/// The contents of the two files for these users. Plain owners are in neither.
pub fn split(users: impl IntoIterator<Item = (String, UserAccess)>) -> (UserRights, Additions) {
    let mut released = UserRights::new();
    let mut additions = Additions::default();
    for (name, user) in users {
        let level = match user.access {
            Access::Owner => Level::Owner,
            Access::ReadWrite => Level::ReadWrite,
            Access::ReadOnly => Level::ReadOnly,
            Access::Granted => {
                additions.users.insert(name, Entry::Known(user));
                continue;
            }
        };
        released
            .insert(name, Rights { database: user.database, access: level, replication: user.replication });
    }

    released.retain(|_, rights| rights.are_special());
    (released, additions)
}

/// The users of both files.
pub fn merge(released: &UserRights, additions: &Additions) -> BTreeMap<String, Entry<UserAccess>> {
    let released = released.iter().map(|(name, rights)| {
        let user = UserAccess::new(&rights.database, rights.access.into(), rights.replication);
        (name.clone(), Entry::Known(user))
    });
    released.chain(additions.users.clone()).collect()
}
