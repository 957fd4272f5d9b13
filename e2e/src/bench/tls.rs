//! Certificates and a token for members that run as local processes.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use quartet_client::security::{CA, CERTIFICATE, KEY};
use quartet_security::{Mode, Security, State, certificate::Pair};
use serde_json::json;

pub(super) const TOKEN: &str = "token-of-the-benchmark";
/// The options of a member with the defaults of a resource: clients need a token, and members use TLS among themselves.
pub(super) const DEFAULTS: &str = "--tokens tokens.json --tls .";
/// Clients must use TLS too.
pub(super) const REQUIRED: &str = "--tokens tokens.json --tls . --tls-mode required";

/// Writes the files for these options, with a new CA. Returns the settings of a client that trusts only this CA.
pub(super) fn certificates(folder: &Path) -> Result<Security> {
    let tokens = json!({"tokens": [{"name": "app", "token": TOKEN}]});
    std::fs::write(folder.join("tokens.json"), tokens.to_string())?;

    let (now, day) = (Timestamp::now(), SignedDuration::from_hours(24));
    let authority = Pair::authority("bench", now, day)?;
    let own = authority.issue(&["127.0.0.1".to_owned()].into(), now, day)?;
    let files = BTreeMap::from([(CA, authority.certificate), (CERTIFICATE, own.certificate), (KEY, own.key)]);
    files.iter().try_for_each(|(name, text)| std::fs::write(folder.join(name), text))?;
    Ok(State::read(Mode::Required, |name| Ok(files.get(name).cloned())).map_err(anyhow::Error::msg)?.into())
}
