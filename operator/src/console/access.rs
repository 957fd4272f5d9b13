//! The console's database user. Its password is derived from a key, so that the console does not have to read Secrets.

use std::{convert::Infallible, fmt, str::FromStr};

use sha2::{Digest, Sha256};

/// Name of the user in MariaDB and PostgreSQL, and ID of the key for S3.
pub const USER: &str = "quartet-console";
/// Database in a GaleraCluster in which the console may create its own table.
pub const DATABASE: &str = "quartet_console";

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Key(String);

impl FromStr for Key {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "set" })
    }
}

impl Key {
    /// None without a key. Then the console has no database user.
    pub fn password(&self, kind: &str, namespace: &str, name: &str) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let mut hash = Sha256::new();
        // The length of each part is included, so that no two resources have the same input.
        for part in [self.0.as_str(), kind, namespace, name, self.0.as_str()] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        Some(hex::encode(hash.finalize()))
    }
}

/// The console's user in the databases of one resource.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub password: String,
    pub write: bool,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User {{ write: {} }}", self.write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resource_has_its_own_password() {
        let key: Key = " abc\n".parse().unwrap();
        let password = |kind, namespace, name| key.password(kind, namespace, name).unwrap();
        let all = [password("g", "a", "bc"), password("g", "ab", "c"), password("s", "a", "bc")];
        assert!(all[0] != all[1] && all[0] != all[2] && all[0].len() == 64);
        assert_eq!(all[0], password("g", "a", "bc"));
        assert_eq!(Key::default().password("g", "a", "b"), None);
        assert_eq!(format!("{key:?}"), "set");
    }
}
