//! Keeps the passwords in PostgreSQL equal to those of the Secrets.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use postgres_protocol::escape::escape_identifier;
use postgres_protocol::password::scram_sha_256;
use sha2::Sha256;
use tokio::sync::watch;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;

use crate::inputs::Inputs;
use crate::sql::{Local, Session, SqlError};

const INTERVAL: Duration = Duration::from_secs(1);

/// Creates the user if necessary.
pub(crate) async fn ensure_user(session: &Session, name: &str, password: &str) -> Result<(), SqlError> {
    if session.query_opt("SELECT FROM pg_roles WHERE rolname = $1", &[&name]).await?.is_none() {
        session.batch_execute(&format!("BEGIN; CREATE ROLE {} LOGIN", escape_identifier(name))).await?;
        set_password(session, name, Some(password)).await?;
        session.batch_execute("COMMIT").await?;
    }
    Ok(())
}

/// For restored data: no password of the old database may work.
pub(crate) async fn replace_all(
    session: &Session,
    passwords: &BTreeMap<String, String>,
) -> Result<(), SqlError> {
    for row in session.query("SELECT rolname::text FROM pg_authid WHERE rolpassword IS NOT NULL", &[]).await?
    {
        let name: &str = row.try_get(0)?;
        set_password(session, name, passwords.get(name).map(String::as_str)).await?;
    }
    Ok(())
}

/// Sets passwords that have changed in a Secret or in PostgreSQL. Runs on a primary until an error occurs.
pub(crate) async fn keep(local: Local, mut inputs: watch::Receiver<Inputs>) -> Result<(), SqlError> {
    let session = local.connect("postgres").await?;
    // Each user's password with a verifier that matches it. Checking them takes milliseconds.
    let mut checked = BTreeMap::new();
    loop {
        let passwords = inputs.borrow_and_update().passwords.clone();
        let names: Vec<&String> = passwords.keys().collect();
        let list =
            "SELECT rolname::text, coalesce(rolpassword, '') FROM pg_authid WHERE rolname::text = ANY ($1)";
        for row in session.query(list, &[&names]).await? {
            let (name, verifier): (String, String) = (row.try_get(0)?, row.try_get(1)?);
            let Some(password) = passwords.get(&name) else { continue };
            let pair = (password.clone(), verifier);
            if checked.get(&name) == Some(&pair) || verifies(&pair.1, password).is_some() {
                checked.insert(name, pair);
                continue;
            }
            set_password(&session, &name, Some(password)).await?;
            tracing::info!(user = name, "set the password from the Secret");
        }
        if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, inputs.changed()).await {
            return Ok(());
        }
    }
}

/// Sends only the hash, and as data of COPY: logs and statistics may keep the text and the parameters of any statement.
async fn set_password(session: &Session, user: &str, password: Option<&str>) -> Result<(), SqlError> {
    let verifier = password.map(|password| scram_sha_256(password.as_bytes()));
    session.batch_execute("CREATE TEMPORARY TABLE secret (name text, verifier text)").await?;

    let sink = session.copy_in("COPY pg_temp.secret FROM STDIN (FORMAT binary)").await?;
    let mut writer = pin!(BinaryCopyInWriter::new(sink, &[Type::TEXT, Type::TEXT]));
    writer.as_mut().write(&[&user, &verifier]).await?;
    writer.finish().await?;

    let store = "UPDATE pg_authid SET rolpassword = verifier FROM pg_temp.secret WHERE rolname = name; \
        DROP TABLE pg_temp.secret";
    Ok(session.batch_execute(store).await?)
}

/// Plays the server of a SCRAM exchange (RFC 5802, section 3). The client accepts only the key of its password.
fn verifies(verifier: &str, password: &str) -> Option<()> {
    // A user can choose any number of iterations, and so any duration of this check.
    let (salt, keys) = verifier.strip_prefix("SCRAM-SHA-256$4096:")?.split_once('$')?;
    let (stored_key, server_key) = keys.split_once(':')?;
    let sign = |key: &str, text: &str| {
        let mac = Hmac::<Sha256>::new_from_slice(&STANDARD.decode(key).ok()?).ok()?;
        Some(mac.chain_update(text).finalize().into_bytes())
    };
    let mut client = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
    let first = str::from_utf8(client.message()).ok()?.strip_prefix("n,,")?.to_owned();
    let challenge = format!("r={},s={salt},i=4096", first.split_once(",r=")?.1);
    client.update(challenge.as_bytes()).ok()?;
    let (last, proof) = str::from_utf8(client.message()).ok()?.rsplit_once(",p=")?;
    let exchange = format!("{first},{challenge},{last}");
    let client_key: Vec<u8> =
        STANDARD.decode(proof).ok()?.iter().zip(sign(stored_key, &exchange)?).map(|(a, b)| a ^ b).collect();
    (STANDARD.encode(<Sha256 as sha2::Digest>::digest(client_key)) == stored_key).then_some(())?;
    client.finish(format!("v={}", STANDARD.encode(sign(server_key, &exchange)?)).as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verifier_matches_only_its_password() {
        for password in ["secret", "with space ", "pä,ss=\u{a0}word"] {
            let verifier = scram_sha_256(password.as_bytes());
            assert!(verifies(&verifier, password).is_some(), "{password}");
            assert!(verifies(&verifier, "other").is_none());
            assert!(verifies(&verifier.replace("$4096:", "$2000000000:"), password).is_none());
        }
        for verifier in ["", "md5abc", "SCRAM-SHA-256$4096:", "SCRAM-SHA-256$4096:?$?:?"] {
            assert!(verifies(verifier, "secret").is_none(), "{verifier}");
        }
    }
}
