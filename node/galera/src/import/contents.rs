//! Describes a connection's database for the comparison, and completes its stored code.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use crate::schema::statement::{NO_VIEW, identifier, pattern};

const TABLES: &str = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE <> 'VIEW'";
const COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE, IS_GENERATED = 'NEVER' FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION";
/// Names and definers.
const CODE: &str = "SELECT CONCAT('view ', TABLE_NAME), DEFINER FROM information_schema.VIEWS WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT('trigger ', TRIGGER_NAME), DEFINER FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = DATABASE()";
const ROUTINES: &str =
    "SELECT type, name FROM mysql.proc WHERE db = DATABASE() AND type IN ('FUNCTION', 'PROCEDURE')";
const DEFINERS: &str = "SELECT BINARY DEFINER FROM information_schema.VIEWS WHERE TABLE_SCHEMA = DATABASE() \
    UNION SELECT DEFINER FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = DATABASE() \
    UNION SELECT definer FROM mysql.proc WHERE db = DATABASE() UNION SELECT definer FROM mysql.event WHERE db = DATABASE()";
/// A definer with any host runs as `USER@%`. A further account of that user would take over some of its logins.
const IS_KNOWN: &str = "SELECT 1 FROM mysql.global_priv WHERE User = ? AND Host IN (?, '%') AND Host <> '' \
    AND NOT JSON_CONTAINS(Priv, JSON_OBJECT('account_locked', TRUE))";

/// A description of each table, view and trigger, by name. That of a table has a checksum of all rows.
pub(super) async fn read(connection: &mut Conn) -> Result<BTreeMap<String, String>, Error> {
    let mut found: BTreeMap<_, _> =
        connection.query::<(String, String), _>(CODE).await?.into_iter().collect();
    for table in connection.query::<String, _>(TABLES).await? {
        let columns: Vec<(String, String, bool)> = connection.exec(COLUMNS, (&table,)).await?;
        let checksum = |(name, kind, is_stored): &(String, String, bool)| match (is_stored, kind.as_str()) {
            (false, _) => "0".to_owned(),
            // As text, a FLOAT has only six digits.
            (_, "float") => format!("IFNULL(CRC32(CAST({} AS DOUBLE)), -1)", identifier(name)),
            _ => format!("IFNULL(CRC32({}), -1)", identifier(name)),
        };
        let query = format!(
            "SELECT CONCAT_WS(' ', COUNT(*), SUM(CAST(CONV(LEFT(MD5(CONCAT_WS(',', {})), 15), 16, 10) AS UNSIGNED))) \
             FROM {} {NO_VIEW}",
            columns.iter().map(checksum).collect::<Vec<_>>().join(", "),
            identifier(&table)
        );
        let rows: Option<String> = connection.query_first(query).await?;
        found.insert(format!("table {table}"), format!("{columns:?} {rows:?}"));
    }
    Ok(found)
}

/// The replica's filter can miss changes of routines, so they are copied again at the end.
pub(super) async fn drop_routines(own: &mut Conn) -> Result<(), Error> {
    for (kind, name) in own.query::<(String, String), _>(ROUTINES).await? {
        own.query_drop(format!("DROP {kind} {}", identifier(&name))).await?;
    }
    Ok(())
}

pub(super) async fn definers(copy: &mut Conn) -> Result<Vec<String>, Error> {
    copy.query(DEFINERS).await
}

/// A missing definer becomes an account that owns the database, and that nobody can use.
pub(super) async fn create_definers(
    own: &mut Conn,
    database: &str,
    definers: &[String],
) -> Result<(), Error> {
    for definer in definers {
        let (user, host) = definer.rsplit_once('@').unwrap_or((definer, ""));
        if own.exec_first::<u8, _, _>(IS_KNOWN, (user, host)).await?.is_some() {
            continue;
        }
        let account = if host.is_empty() {
            identifier(user)
        } else {
            format!("{}@{}", identifier(user), identifier(host))
        };
        let (kind, lock) = if host.is_empty() { ("ROLE", "") } else { ("USER", "ACCOUNT LOCK") };
        own.query_drop(format!("CREATE {kind} IF NOT EXISTS {account} {lock}")).await?;
        own.query_drop(format!("GRANT ALL ON {}.* TO {account}", pattern(database))).await?;
    }
    Ok(())
}
