//! In which databases ordinary users have, or can place, code that runs with the privileges of whoever meets it.
//!
//! Only views and routines with `SQL SECURITY INVOKER` do that. All other code runs as its definer.

use std::collections::BTreeMap;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::accounts::{Account, OWN_PREFIX, is_superuser};
use crate::server::sql::{Sql, SqlError, disconnect, within};
use crate::server::table_names::TableNames;

/// The server opens the definitions of all tables.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
const SESSION: &str =
    "SET NAMES utf8mb4, sql_select_limit = 18446744073709551615, max_statement_time = 0, wsrep_sync_wait = 1";
/// A trigger has the name of the one that fires after it.
const CODE: &str = "SELECT BINARY TABLE_SCHEMA, 'VIEW', BINARY TABLE_NAME, BINARY DEFINER, SECURITY_TYPE = 'INVOKER', NULL \
    FROM information_schema.VIEWS WHERE TABLE_SCHEMA NOT LIKE BINARY 'sys' \
    UNION ALL SELECT BINARY EVENT_OBJECT_SCHEMA, 'TRIGGER', BINARY TRIGGER_NAME, BINARY DEFINER, FALSE, \
    LEAD(BINARY TRIGGER_NAME) OVER (PARTITION BY BINARY EVENT_OBJECT_SCHEMA, BINARY EVENT_OBJECT_TABLE, ACTION_TIMING, \
    EVENT_MANIPULATION ORDER BY ACTION_ORDER) FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA NOT LIKE BINARY 'sys' \
    UNION ALL SELECT BINARY db, BINARY type, BINARY name, BINARY definer, security_type = 'INVOKER', NULL \
    FROM mysql.proc WHERE type <> 'PACKAGE' \
    UNION ALL SELECT BINARY db, 'EVENT', BINARY name, BINARY definer, FALSE, NULL FROM mysql.event";
/// Each database, and whether an ordinary account may call its routines, and create code in it. An owner can drop its
/// database and create it again, so the names in grants count too.
///
/// The bits of `access` are 15 for `SUPER`, 18 for `EXECUTE`, 21 for `CREATE VIEW` and 23 for `CREATE ROUTINE`.
const DATABASES: &str = "WITH accounts AS (SELECT User, Host, CAST(JSON_VALUE(Priv, '$.access') AS UNSIGNED) AS access \
        FROM mysql.global_priv WHERE User NOT LIKE 'quartet %'), \
    grants AS (SELECT User, Host, Db AS pattern, Execute_priv = 'Y' AS calls, \
        'Y' IN (Create_view_priv, Create_routine_priv) AS creates FROM mysql.db \
        UNION SELECT User, Host, Db, FALSE, FIND_IN_SET('Create View', Table_priv) > 0 FROM mysql.tables_priv \
        UNION SELECT User, Host, '%', access >> 18 & 1, (access >> 21 | access >> 23) & 1 FROM accounts), \
    ordinary AS (SELECT DISTINCT pattern, calls, creates FROM grants JOIN accounts USING (User, Host) \
        WHERE IFNULL(access >> 15 & 1, 0) = 0), \
    known AS (SELECT SCHEMA_NAME COLLATE utf8mb3_bin AS name FROM information_schema.SCHEMATA \
        UNION SELECT REPLACE(Db, '\\\\', '') FROM mysql.db WHERE LOCATE('%', Db) = 0) \
    SELECT name, IFNULL(MAX(calls), 0) > 0, IFNULL(MAX(creates), 0) > 0 FROM known LEFT JOIN ordinary ON name LIKE pattern \
    GROUP BY name";
pub(super) const SYSTEM_DATABASES: [&str; 5] =
    ["mysql", "sys", "performance_schema", "information_schema", "quartet"];

/// What ordinary users can do with the code of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Control {
    Nothing,
    Call,
    /// They can replace each table and routine by code of their own, or have left such code.
    Replace,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Code {
    pub(super) database: String,
    /// The kind of object, as `SHOW CREATE` names it.
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) definer: String,
    pub(super) runs_as_invoker: bool,
    pub(super) next_trigger: Option<String>,
}

/// Has none of the system's databases.
#[derive(Debug)]
pub(super) struct Catalog {
    pub(super) databases: BTreeMap<String, Control>,
    pub(super) code: Vec<Code>,
    pub(super) names: TableNames,
}

impl Code {
    pub(super) fn is_routine(&self) -> bool {
        !["VIEW", "TRIGGER", "EVENT"].contains(&self.kind.as_str())
    }

    /// Whether its definer is the superuser or one of the manager's accounts.
    pub(super) fn has_our_definer(&self) -> bool {
        is_superuser(&self.definer) || self.definer.starts_with(OWN_PREFIX)
    }

    /// An owner can also run statements as [`Account::Owner`], so only the superuser's name proves the author.
    pub(super) fn is_users_invoker(&self) -> bool {
        self.runs_as_invoker && !is_superuser(&self.definer)
    }
}

impl std::fmt::Display for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the {} {}.{}",
            self.kind.to_lowercase(),
            self.database.escape_debug(),
            self.name.escape_debug()
        )
    }
}

/// The control of each database that the privileges of accounts give.
pub(super) async fn of_grants(connection: &mut Conn) -> Result<BTreeMap<String, Control>, SqlError> {
    let control = |(name, calls, creates): (String, bool, bool)| match (calls, creates) {
        (_, true) => (name, Control::Replace),
        (true, false) => (name, Control::Call),
        (false, false) => (name, Control::Nothing),
    };
    Ok(within(LIST_TIMEOUT, connection.query_map(DATABASES, control)).await?.into_iter().collect())
}

impl Catalog {
    pub(super) async fn read(sql: &Sql) -> Result<Self, SqlError> {
        let code = |(database, kind, name, definer, runs_as_invoker, next_trigger)| Code {
            database,
            kind,
            name,
            definer,
            runs_as_invoker,
            next_trigger,
        };

        let mut reader = Account::Reader.connect(sql).await?;
        within(LIST_TIMEOUT, reader.query_drop(SESSION)).await?;
        let databases = of_grants(&mut reader).await?;
        let names = within(LIST_TIMEOUT, reader.query_first("SELECT @@lower_case_table_names = 1")).await?;
        let names = TableNames::lower_case_if(names == Some(true));
        let mut catalog =
            Self { databases, names, code: within(LIST_TIMEOUT, reader.query_map(CODE, code)).await? };
        disconnect(reader).await;

        catalog.databases.retain(|name, _| !SYSTEM_DATABASES.contains(&name.as_str()));
        catalog.code.retain(|code| !SYSTEM_DATABASES.contains(&code.database.as_str()));
        for code in catalog.code.iter().filter(|code| code.is_users_invoker()) {
            catalog.databases.insert(code.database.clone(), Control::Replace);
        }
        Ok(catalog)
    }

    /// Of a database that is not listed, nothing is proven.
    pub(super) fn control(&self, database: &str) -> Control {
        self.databases.get(database).copied().unwrap_or(Control::Replace)
    }

    /// Such code can take its caller's privileges to any other database.
    pub(super) fn has_invokers(&self, database: &str) -> bool {
        self.code.iter().any(|code| code.runs_as_invoker && code.database == database)
    }
}
