//! Inputs that may change at run time: the operator's settings, passwords of users, the token of the topology.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use quartet_client::additions::{Additions, Entry};
use quartet_client::database::{INTERNAL_USER, LEASE_PARAMETER, Settings};
use quartet_client::rights::{self, UserAccess};
use quartet_supervise::files::{self, FileError};
use quartet_topology::client::Access;
use quartet_topology::{LEASE_MS, lease};

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Inputs {
    pub settings: Settings,
    /// Passwords by user, including [`INTERNAL_USER`]. Users without a password are not created yet.
    pub passwords: BTreeMap<String, String>,
    /// Token of the topology.
    pub token: String,
    pub additions: Additions,
}

/// Omits the passwords.
impl fmt::Debug for Inputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inputs").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Inputs {
    pub(crate) fn access(&self) -> Access {
        Access { members: self.settings.topology.clone(), token: self.token.clone() }
    }

    /// `failover.leaseDuration`.
    pub(crate) fn lease_ms(&self) -> u64 {
        let given = self.settings.parameters.get(LEASE_PARAMETER).and_then(|it| it.parse().ok());
        given.unwrap_or(LEASE_MS).clamp(lease::MIN_MS, lease::MAX_MS)
    }

    /// The users who are no plain owners.
    pub(crate) fn special_users(&self) -> BTreeMap<String, Entry<UserAccess>> {
        self.additions.users.clone()
    }

    pub(crate) fn internal_password(&self) -> &str {
        self.passwords.get(INTERNAL_USER).map_or("", String::as_str)
    }
}

/// Files and directories that contain the inputs.
#[derive(Clone, Debug)]
pub struct Sources {
    pub settings: PathBuf,
    /// Directory with one file per user.
    pub passwords: PathBuf,
    pub token: PathBuf,
}

impl Sources {
    pub fn read(&self) -> Result<Inputs, FileError> {
        let mut settings: Settings = files::json(&self.settings)?;
        let additions =
            Additions::read(&self.passwords).map_err(|error| FileError::Wrong(error.to_string()))?;

        // The files do not change at the same moment.
        let special = &additions.users;
        let is_owner =
            |entry: &Entry<UserAccess>| entry.known().is_some_and(|it| it.access == rights::Access::Owner);
        settings.users.retain(|user| special.get(&user.name).is_none_or(is_owner));

        let mut passwords = BTreeMap::new();
        let users = settings.users.iter().map(|user| user.name.as_str());
        let known =
            special.iter().filter(|(_, entry)| entry.known().is_some()).map(|(name, _)| name.as_str());
        for user in users.chain(known).chain([INTERNAL_USER]) {
            if let Some(password) = files::password(&self.passwords, user)? {
                passwords.insert(user.to_owned(), password);
            }
        }
        if !passwords.contains_key(INTERNAL_USER) {
            let path = self.passwords.join(INTERNAL_USER);
            let why =
                format!("{} must contain the password of the superuser {INTERNAL_USER}", path.display());
            return Err(FileError::Wrong(why));
        }
        let token = files::text(&self.token)?.trim().to_owned();
        Ok(Inputs { settings, passwords, token, additions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_may_have_byte_order_marks_and_trailing_newlines() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let sources = Sources { settings: path("settings"), passwords: path(""), token: path("token") };
        assert!(matches!(sources.read(), Err(FileError::Read { .. })));
        std::fs::write(path("settings"), "\u{feff}{\"name\":\"store\",\"instances\":2,\"mode\":\"sync\",\r\n\"topology\":[\"a:1\"],\"users\":[{\"name\":\"app\"},{\"name\":\"../token\"}]}").unwrap();
        std::fs::write(path("token"), " abc\r\n").unwrap();
        std::fs::write(path("app"), "with space \r\n").unwrap();
        assert!(matches!(sources.read(), Err(FileError::Wrong(_))));
        std::fs::write(path("quartet"), "secret").unwrap();
        let inputs = sources.read().unwrap();
        assert_eq!((inputs.token.as_str(), inputs.internal_password()), ("abc", "secret"));
        assert_eq!((inputs.passwords["app"].as_str(), inputs.passwords.len()), ("with space ", 2));
        assert!(!format!("{inputs:?}").contains("secret"));
    }
}
