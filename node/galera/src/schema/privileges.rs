//! All privileges of users, except for those of an owner on its own database. `quartet.grants` records them.

use std::collections::BTreeSet;

use jiff::Timestamp;
use mysql_async::Error;
use mysql_async::prelude::Queryable;
use quartet_client::galera::{User, UserPrivileges};
use quartet_client::rights::ExtraRights;

use super::statement::{account, pattern};
use super::{Interrupted, LIMIT, Session};
use crate::server::sql::{NO_SUCH_TABLE, Sql, SqlError, disconnect, kill_where, within};

/// The privileges for reading, without `EXECUTE`: a routine can write with the privileges of its definer.
const READ: &str = "SELECT, SHOW VIEW";
const WRITE: &str =
    "SELECT, SHOW VIEW, INSERT, UPDATE, DELETE, EXECUTE, LOCK TABLES, CREATE TEMPORARY TABLES";
const OWN: &str = "ALL PRIVILEGES";
const REPLICATION: &str = "REPLICATION SLAVE, BINLOG MONITOR ON *.*";
/// The operator's user for the console, which shows running queries and sizes.
const CONSOLE: &str = "quartet-console";
const NO_SUCH_GRANT: u16 = 1141;

/// A session keeps the privileges that it has begun with. So each member disconnects the users in `quartet.revoked`.
pub(crate) struct Revocations {
    /// No session is older than this time, in microseconds.
    since: i64,
    /// Names of users in hexadecimal, each with the time of its last revocation.
    handled: BTreeSet<(String, i64)>,
}

impl Session {
    pub(super) async fn apply_privileges(
        &mut self,
        field: &str,
        user: &User,
        privileges: Option<&UserPrivileges>,
        extra: &ExtraRights,
    ) -> Result<(), Interrupted> {
        let mut wanted = self.wanted_grants(field, privileges, extra).await?;
        if user.database.is_some() {
            wanted.extend(extra.also_databases.iter().map(|name| on_database(OWN, name)));
        }
        if user.name == CONSOLE || (extra.monitor && user.database.is_none()) {
            wanted.push("PROCESS ON *.*".to_owned());
        }

        let read = "SELECT what, is_done FROM quartet.grants WHERE name = ?";
        let known: Vec<(String, bool)> = within(LIMIT, self.connection.exec(read, (&user.name,))).await?;
        if known.len() == wanted.len()
            && known.iter().all(|(what, is_done)| *is_done && wanted.contains(what))
        {
            return Ok(());
        }
        let name = account(&user.name);
        // The records come first, so that an interrupted change is repeated or revoked.
        let begin = "UPDATE quartet.grants SET is_done = FALSE WHERE name = ?";
        within(LIMIT, self.connection.exec_drop(begin, (&user.name,))).await?;
        let record = "REPLACE INTO quartet.grants VALUES (?, ?, ?)";
        for what in &wanted {
            within(LIMIT, self.connection.exec_drop(record, (&user.name, what, false))).await?;
        }
        for (what, _) in &known {
            if !wanted.contains(what) {
                match within(LIMIT, self.connection.query_drop(format!("REVOKE {what} FROM {name}"))).await {
                    Err(SqlError::Server(Error::Server(error))) if error.code == NO_SUCH_GRANT => {}
                    revoked => revoked?,
                }
            }
        }
        // What was revoked can be a part of any of these.
        let owned = user.database.as_deref().map(|database| on_database(OWN, database));
        for what in wanted.iter().chain(&owned) {
            if !self.execute(field, format!("GRANT {what} TO {name}")).await? {
                return Ok(());
            }
        }
        for what in &wanted {
            within(LIMIT, self.connection.exec_drop(record, (&user.name, what, true))).await?;
        }
        if known.iter().any(|(what, _)| !wanted.contains(what)) {
            self.note_revoked(&user.name).await?;
        }
        let finish = "DELETE FROM quartet.grants WHERE name = ? AND NOT is_done";
        Ok(within(LIMIT, self.connection.exec_drop(finish, (&user.name,))).await?)
    }

    pub(super) async fn note_revoked(&mut self, name: &str) -> Result<(), SqlError> {
        let note = "REPLACE INTO quartet.revoked VALUES (?, ?)";
        within(LIMIT, self.connection.exec_drop(note, (name, Timestamp::now().as_microsecond()))).await
    }

    async fn wanted_grants(
        &mut self,
        field: &str,
        user: Option<&UserPrivileges>,
        extra: &ExtraRights,
    ) -> Result<Vec<String>, Interrupted> {
        let Some(user) = user else { return Ok(Vec::new()) };
        let level = if user.writes { WRITE } else { READ };
        let databases = user.database.iter().flat_map(|name| extra.databases(name));
        let mut wanted: Vec<_> = databases.map(|name| on_database(level, &name)).collect();
        if user.replication {
            let log = "SELECT @@wsrep_gtid_mode, IFNULL(@@log_bin_index, '') LIKE '%/quartet-binlog.index'";
            match within(LIMIT, self.connection.query_first(log)).await? {
                Some((true, true)) => wanted.push(REPLICATION.to_owned()),
                Some((true, false)) => {
                    let why = "remove the settings from spec.config that turn the binary log on or off, filter it or encrypt it";
                    self.add_fault(format!("{field}.replication"), "", why.to_owned());
                }
                // The privileges are granted after this member's restart.
                _ => {}
            }
        }
        Ok(wanted)
    }
}

fn on_database(privileges: &str, database: &str) -> String {
    format!("{privileges} ON {}.*", pattern(database))
}

impl Revocations {
    pub(crate) fn from_now() -> Self {
        Self { since: Timestamp::now().as_microsecond(), handled: BTreeSet::new() }
    }

    pub(crate) async fn disconnect_users(&mut self, sql: &Sql) -> Result<(), SqlError> {
        let mut connection = sql.connect().await?;
        let read = format!(
            "SELECT HEX(name), microseconds FROM quartet.revoked WHERE microseconds > {}",
            self.since
        );
        let all: BTreeSet<_> = match within(LIMIT, connection.query::<(String, i64), _>(read)).await {
            Err(SqlError::Server(Error::Server(error))) if error.code == NO_SUCH_TABLE => BTreeSet::new(),
            rows => rows?.into_iter().collect(),
        };
        for (name, _) in all.difference(&self.handled) {
            within(LIMIT, connection.query_drop(kill_where(&format!("HEX(USER) = '{name}'")))).await?;
        }
        self.handled = all;
        disconnect(connection).await;
        Ok(())
    }
}
