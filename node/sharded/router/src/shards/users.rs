//! Authenticates users with passwords from files and SCRAM-SHA-256 (RFC 5802 and 7677).

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use quartet_client::additions::{Additions, Entry};
use quartet_client::rights::UserAccess;
use quartet_pgwire::{SqlError, SqlState};
use quartet_supervise::files;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The part of a password that a server needs to check it.
#[derive(Clone)]
struct Verifier {
    salt: String,
    iterations: String,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

pub(crate) struct Users {
    /// Directory with one file per user.
    folder: PathBuf,
    /// Cached, because creating a verifier needs thousands of hashes.
    verifiers: Mutex<HashMap<String, Verifier>>,
}

impl Users {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { folder, verifiers: Mutex::default() }
    }

    /// `None` if the user has no file, or it is empty or unreadable.
    pub(crate) fn password(&self, user: &str) -> Option<String> {
        files::password(&self.folder, user).ok().flatten()
    }

    pub(crate) fn additions(&self) -> Result<Additions, SqlError> {
        Additions::read(&self.folder)
            .map_err(|error| SqlError::new(SqlState::CONFIG_FILE_ERROR, error.to_string()))
    }

    /// The users who are no plain owners.
    pub(crate) fn special(&self) -> Result<BTreeMap<String, Entry<UserAccess>>, SqlError> {
        Ok(self.additions()?.users)
    }

    /// None for a plain owner or an unknown name. Fails for a user whose settings this version does not understand.
    pub(crate) fn access(&self, user: &str) -> Result<Option<UserAccess>, SqlError> {
        Self::access_in(self.special()?.remove(user), user)
    }

    /// Like [`Self::access`], for the user's entry in [`Self::special`].
    pub(crate) fn access_in(
        entry: Option<Entry<UserAccess>>,
        user: &str,
    ) -> Result<Option<UserAccess>, SqlError> {
        match entry {
            None => Ok(None),
            Some(Entry::Known(access)) => Ok(Some(access)),
            Some(Entry::Refused(_)) => {
                let why = format!("user \"{user}\" has settings that this version of Quartet does not know");
                Err(SqlError::fatal(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, why)
                    .hint("Update the image of the ShardedDatabase."))
            }
        }
    }

    fn verifier(&self, password: &str) -> Option<Verifier> {
        let mut known = self.verifiers.lock().ok()?;
        if let Some(verifier) = known.get(password) {
            return Some(verifier.clone());
        }
        let verifier = Verifier::read(&postgres_protocol::password::scram_sha_256(password.as_bytes()))?;
        // Removes old passwords.
        if known.len() > 1000 {
            known.clear();
        }
        known.insert(password.to_owned(), verifier.clone());
        Some(verifier)
    }
}

impl Verifier {
    /// `SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>`
    fn read(text: &str) -> Option<Self> {
        let (head, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored, server)) = (head.split_once(':')?, keys.split_once(':')?);
        Some(Self {
            salt: salt.to_owned(),
            iterations: iterations.to_owned(),
            stored_key: BASE64.decode(stored).ok()?,
            server_key: BASE64.decode(server).ok()?,
        })
    }
}

/// One login attempt. As in PostgreSQL, unknown users are rejected only at the end, so that they cannot be detected.
pub(crate) struct Login {
    verifier: Verifier,
    exists: bool,
    user: String,
    first: String,
    challenge: String,
}

impl Login {
    /// Responds to the client's first message. `password`: `None` if the user does not exist.
    pub(crate) fn start(
        users: &Users,
        user: &str,
        password: Option<&str>,
        message: &str,
    ) -> Result<(Self, String), SqlError> {
        let malformed = || SqlError::fatal(SqlState::PROTOCOL_VIOLATION, "malformed SCRAM message");
        // "n" or "y" (no channel binding), then an optional identity.
        let mut parts = message.splitn(3, ',');
        let (Some("n" | "y"), Some(_), Some(first)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(malformed());
        };
        let nonce = first.split(',').find_map(|part| part.strip_prefix("r=")).ok_or_else(malformed)?;
        let verifier = users.verifier(password.unwrap_or_default()).ok_or_else(malformed)?;
        let ours = uuid::Uuid::new_v4().simple();
        let challenge = format!("r={nonce}{ours},s={},i={}", verifier.salt, verifier.iterations);
        let login = Self {
            verifier,
            exists: password.is_some(),
            user: user.to_owned(),
            first: first.to_owned(),
            challenge: challenge.clone(),
        };
        Ok((login, challenge))
    }

    /// Checks the client's proof. The returned message proves that the server knows the password, too.
    pub(crate) fn finish(&self, message: &str) -> Result<String, SqlError> {
        let failed = || {
            SqlError::fatal(
                SqlState::INVALID_PASSWORD,
                format!("password authentication failed for user \"{}\"", self.user),
            )
        };
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or_else(failed)?;
        let nonce = self.challenge.split(',').next().unwrap_or_default();
        if !without_proof.split(',').any(|part| part == nonce) {
            return Err(failed());
        }
        let signed = format!("{},{},{without_proof}", self.first, self.challenge);
        let signature = hmac(&self.verifier.stored_key, signed.as_bytes());
        let proof = BASE64.decode(proof).map_err(|_| failed())?;
        if proof.len() != signature.len() {
            return Err(failed());
        }
        let key: Vec<u8> = proof.iter().zip(&signature).map(|(one, other)| one ^ other).collect();
        let right: bool = Sha256::digest(&key)[..].ct_eq(&self.verifier.stored_key).into();
        if !(right && self.exists) {
            return Err(failed());
        }
        Ok(format!("v={}", BASE64.encode(hmac(&self.verifier.server_key, signed.as_bytes()))))
    }
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    // HMAC accepts keys of any length.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return Vec::new() };
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    use super::*;

    fn login(users: &Users, user: &str, password: &str) -> Result<(), String> {
        let mut client = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        let first = std::str::from_utf8(client.message()).unwrap().to_owned();
        let (login, challenge) = Login::start(users, user, users.password(user).as_deref(), &first)
            .map_err(|error| error.to_string())?;
        client.update(challenge.as_bytes()).unwrap();
        let last = std::str::from_utf8(client.message()).unwrap().to_owned();
        let answer = login.finish(&last).map_err(|error| error.to_string())?;
        client.finish(answer.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_right_password_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("app"), "päss wörd\r\n").unwrap();
        std::fs::write(folder.path().join("empty"), "\n").unwrap();
        let users = Users::new(folder.path().to_owned());
        assert_eq!(login(&users, "app", "päss wörd"), Ok(()));
        for (user, password) in [
            ("app", "pass word"),
            ("app", ""),
            ("nobody", ""),
            ("empty", ""),
            ("../app", "päss wörd"),
            ("", ""),
        ] {
            let refused = login(&users, user, password).unwrap_err();
            assert!(refused.contains("password authentication failed"), "{refused}");
        }
    }

    #[test]
    fn a_changed_password_takes_effect_immediately() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("app");
        let users = Users::new(folder.path().to_owned());
        std::fs::write(&file, "old").unwrap();
        assert_eq!(login(&users, "app", "old"), Ok(()));
        std::fs::write(&file, "new").unwrap();
        assert!(login(&users, "app", "old").is_err());
        assert_eq!(login(&users, "app", "new"), Ok(()));
    }
}
