//! Certificates for members that run as local processes.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use quartet_client::security::{CA, CERTIFICATE, KEY};
use quartet_security::{Mode, Security, State, certificate::Pair};

/// Writes the files for `--tls` with a new CA. Returns the settings of a client that trusts only this CA.
pub(super) fn certificates(folder: &Path) -> Result<Security> {
    let (now, day) = (Timestamp::now(), SignedDuration::from_hours(24));
    let authority = Pair::authority("bench", now, day)?;
    let own = authority.issue(&["127.0.0.1".to_owned()].into(), now, day)?;
    let files = BTreeMap::from([(CA, authority.certificate), (CERTIFICATE, own.certificate), (KEY, own.key)]);
    files.iter().try_for_each(|(name, text)| std::fs::write(folder.join(name), text))?;
    Ok(State::read(Mode::Required, |name| Ok(files.get(name).cloned())).map_err(anyhow::Error::msg)?.into())
}
