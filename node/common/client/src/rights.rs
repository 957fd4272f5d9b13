//! The users of a ShardedDatabase who have fewer or more rights than an owner.
//!
//! Older members take every user in their settings for an owner. So restricted users are only in a file of their own,
//! which those members do not read. For the same reason, users with a level that is newer than that file are only in the
//! [`Additions`]. [`split`] and [`merge`] convert between all users and the two files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::additions::{Additions, Entry};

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
