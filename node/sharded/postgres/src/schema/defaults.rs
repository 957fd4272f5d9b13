//! Gives new databases the defaults that `initdb` writes into `postgresql.conf`, which the manager replaces.
//!
//! They are settings of the database, so they stay with its data in a move and a restore, and databases of earlier versions
//! keep the built-in values. A database's setting overrides the server's, so each default gives way to `spec.parameters`.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_identifier;

use super::settings;
use crate::sql::{Session, SqlError};

/// A setting of new databases. It lists the defaults that are in effect.
pub(super) const IN_EFFECT: &str = "quartet.defaults";

/// The values that differ from the built-in ones, with the names that PostgreSQL stores.
const DEFAULTS: [(&str, &str); 2] =
    [("default_text_search_config", "pg_catalog.english"), ("TimeZone", "Etc/UTC")];

/// Sets the defaults that `parameters` lacks, and removes the others. What users have set stays.
pub(super) async fn apply(
    session: &Session,
    database: &str,
    parameters: &BTreeMap<String, String>,
) -> Result<(), SqlError> {
    let Some(before) = setting(session, database, IN_EFFECT).await? else { return Ok(()) };
    let mut in_effect = Vec::new();
    let mut changes = Vec::new();

    for (name, default) in DEFAULTS {
        let was_wanted = before.split(',').any(|listed| listed == name);
        let is_wanted = !parameters.keys().any(|parameter| parameter.eq_ignore_ascii_case(name));
        let value = setting(session, database, name).await?;
        if is_wanted && !was_wanted && value.is_none() {
            changes.push(format!("SET {name} = '{default}'"));
        } else if !is_wanted && was_wanted && value.as_deref() == Some(default) {
            changes.push(format!("RESET {name}"));
        }
        if is_wanted {
            in_effect.push(name);
        }
    }

    let after = in_effect.join(",");
    if after == before {
        return Ok(());
    }
    changes.push(format!("SET {IN_EFFECT} = '{after}'"));
    let database = escape_identifier(database);
    let statements: Vec<_> =
        changes.iter().map(|change| format!("ALTER DATABASE {database} {change}")).collect();
    Ok(session.batch_execute(&statements.join("; ")).await?)
}

async fn setting(session: &Session, database: &str, name: &str) -> Result<Option<String>, SqlError> {
    let all = settings(session, name).await?;
    Ok(all.into_iter().find(|(own, _)| own == database).map(|(_, value)| value))
}
