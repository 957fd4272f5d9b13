//! Reads and alters events (`CREATE EVENT`). `unreplicated/events.rs` decides which member runs them.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use serde::{Deserialize, Serialize};

use super::definers::{is_privileged, proves_author};
use super::statement::identifier;
use crate::server::config::UNLOGGED_DATABASE;
use crate::server::sql::{Sql, SqlError, WRITE_TIMEOUT, disconnect, within};

pub(crate) const EVENTS: &str = "SELECT db, name, UNIX_TIMESTAMP(created), UNIX_TIMESTAMP(modified), \
    IF(status = 'SLAVESIDE_DISABLED', NULL, status = 'ENABLED') FROM mysql.event ORDER BY 1, 2";
pub(crate) const RECORDS: &str = "SELECT db, name, created, modified, enabled FROM quartet.events";

/// An event on one member, or its record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScheduledEvent {
    pub(crate) database: String,
    pub(crate) name: String,
    /// Both times are equal on all members.
    pub(crate) created: u64,
    pub(crate) modified: u64,
    /// None: another member has the status.
    pub(crate) is_enabled: Option<bool>,
}

impl ScheduledEvent {
    pub(crate) fn is(&self, other: &Self) -> bool {
        (self.created, &self.name, &self.database) == (other.created, &other.name, &other.database)
    }
}

/// Gives an event to this definer, and to this member. Does nothing while the event's status is not known.
pub(super) async fn set_definer(
    sql: &Sql,
    database: &str,
    name: &str,
    definer: &str,
) -> Result<(), SqlError> {
    let mut connection = sql.connect().await?;
    let changing = async {
        let events = select(&mut connection, EVENTS).await?;
        let Some(event) = events.into_iter().find(|event| event.database == database && event.name == name)
        else {
            return Ok(());
        };
        let mut is_enabled = event.is_enabled;
        if is_enabled.is_none() {
            let records = select(&mut connection, RECORDS).await?;
            let record = records.iter().find(|record| record.is(&event) && record.modified == event.modified);
            is_enabled = record.and_then(|record| record.is_enabled);
        }
        let Some(is_enabled) = is_enabled else { return Ok(()) };
        alter(&mut connection, &event, Some(definer), is_enabled).await
    };
    let changed = within(WRITE_TIMEOUT, changing).await;
    disconnect(connection).await;
    changed
}

/// `ALTER EVENT` gives the event the session's account and character set, so the statement repeats the event's own.
pub(crate) async fn alter(
    connection: &mut Conn,
    event: &ScheduledEvent,
    new_definer: Option<&str>,
    is_enabled: bool,
) -> Result<(), Error> {
    let ScheduledEvent { database, name, modified, .. } = event;
    let query = "SELECT definer, IFNULL(character_set_client, 'utf8mb4'), IFNULL(collation_connection, 'utf8mb4_general_ci'), \
                 sql_mode, body FROM mysql.event WHERE db = ? AND name = ? AND UNIX_TIMESTAMP(modified) = ?";
    let found: Option<(String, String, String, String, Vec<u8>)> =
        connection.exec_first(query, (database, name, *modified)).await?;
    let Some((definer, charset, collation, sql_mode, body)) = found else { return Ok(()) };

    // The database's owner may have replaced the event since its new definer was chosen.
    if new_definer.is_some_and(is_privileged) && !proves_author(&definer) {
        return Ok(());
    }

    let definer = new_definer.unwrap_or(&definer);
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, ""));
    // A role has no host.
    let host = if host.is_empty() { String::new() } else { format!("@{}", identifier(host)) };
    let alter = format!(
        "ALTER DEFINER = {}{host} EVENT {}.{} {}",
        identifier(user),
        identifier(database),
        identifier(name),
        if is_enabled { "ENABLE" } else { "DISABLE" }
    );
    let convert = format!(
        "SELECT BINARY sent, CONVERT(sent USING utf8mb4) FROM (SELECT CONVERT(? USING {}) AS sent) AS statement",
        identifier(&charset)
    );
    let converted: Option<(Vec<u8>, Vec<u8>)> = connection.exec_first(convert, (&alter,)).await?;
    let Some((mut statement, _)) = converted.filter(|(_, back)| back == alter.as_bytes()) else {
        return Err(Error::Other(
            format!("the names of event {database}.{name} are not valid in {charset}").into(),
        ));
    };
    // The database's owner may just have replaced the body. That one must not get more privileges.
    if is_privileged(definer) {
        statement.extend(b" DO ");
        statement.extend(body);
    }

    tracing::info!(database, name, "this member takes over an event");
    connection.query_drop(format!("USE {UNLOGGED_DATABASE}")).await?;
    let settings = "SET character_set_client = ?, collation_connection = ?, sql_mode = ?";
    connection.exec_drop(settings, (charset, collation, sql_mode)).await?;
    connection.query_drop(statement).await
}

pub(crate) async fn select(connection: &mut Conn, query: &str) -> Result<Vec<ScheduledEvent>, Error> {
    let event = |(database, name, created, modified, is_enabled): (_, _, Option<u64>, Option<u64>, _)| {
        ScheduledEvent {
            database,
            name,
            created: created.unwrap_or(0),
            modified: modified.unwrap_or(0),
            is_enabled,
        }
    };
    connection.query_drop("SET NAMES utf8mb4, sql_select_limit = 18446744073709551615").await?;
    connection.query_map(query, event).await
}
