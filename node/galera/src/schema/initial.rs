//! Runs the initial SQL of a database (`initSql`) once for the whole cluster.
//!
//! The cluster itself stores the progress: `quartet.initialised` has the state of each database and its claim, which is
//! the session that works on it, and `quartet.statements` the completed statements of unfinished texts.
//!
//! - A member claims a database before it starts. If the claim's owner seems to be dead, another member takes over.
//! - A statement that writes rows commits together with the record of its completion. This record also updates the row
//!   with the claim, and so does a takeover, so Galera lets only one of the two commit. Such a statement is therefore
//!   executed exactly once, even if the other member is still alive.
//! - MariaDB commits a DDL statement by itself. If its completion was not recorded, it is executed again. If this
//!   fails, it may be because the statement was already executed. Then a checksum of the definitions, recorded before
//!   the first execution, has changed.
//!
//! The database's owner can replace its objects between two statements. So the text runs as [`Account::Owner`], unless
//! it needs the superuser: see [`privileged`].

use std::collections::HashSet;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Params};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::accounts::Account;
use super::control::Catalog;
use super::reach::Reach;
use super::statement::{self, Kind, identifier};
use super::{Failure, Interrupted, LIMIT, definers, privileged, split};
use crate::server::sql::{Sql, SqlError, disconnect, within};

/// Timeout of the user's statements, which may fill tables.
const STATEMENT_LIMIT: Duration = Duration::from_mins(10);

/// Identifies a statement by its text. `nth`: how many equal statements come before it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    sha256: String,
    nth: u32,
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}#{}", self.sha256, self.nth)
    }
}

fn with_keys(text: &str) -> Vec<(Key, &str)> {
    let mut seen = std::collections::HashMap::new();
    let key = |statement| {
        let sha256 = sha256(statement);
        let nth = seen.entry(sha256.clone()).and_modify(|nth| *nth += 1).or_insert(0_u32);
        (Key { sha256, nth: *nth }, statement)
    };
    split::statements(text).into_iter().map(key).collect()
}

fn sha256(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// The session that works on a database, or did so last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claim {
    run: Uuid,
    connection: u32,
}

/// A row of `quartet.initialised`.
struct Progress {
    sha256: String,
    finished: bool,
    error: Option<String>,
    /// After an error: the key of the rejected statement. Otherwise the key of the DDL statement that was started, and
    /// the checksum of the definitions before it.
    begun: Option<String>,
    claim: Option<Claim>,
}

pub(super) enum Outcome {
    Done,
    Refused { statement: String, error: String },
}

struct InitialSql<'a> {
    connection: Conn,
    sql: &'a Sql,
    run: Uuid,
    database: &'a str,
    /// What comes before the names of the tables with the progress. An owner sees them through views.
    records: &'static str,
}

/// Uses a separate session, because the text can change session variables.
pub(super) async fn initialise(
    sql: &Sql,
    run: Uuid,
    database: &str,
    text: &str,
) -> Result<Outcome, Interrupted> {
    let mut initial =
        InitialSql { connection: sql.connect().await?, sql, run, database, records: "quartet." };
    let before = initial.progress().await?;
    if let Some(outcome) = before.as_ref().and_then(|before| before.outcome(text)) {
        disconnect(initial.connection).await;
        return Ok(outcome);
    }

    let runner = choose_runner(sql, database, text).await?;
    if let Runner::Nobody { error } = runner {
        disconnect(initial.connection).await;
        return Ok(Outcome::Refused { statement: String::new(), error });
    }
    if runner == Runner::Owner {
        // The hold would also stop this text.
        if privileged::is_held(sql).await? {
            definers::limit(sql, &Catalog::read(sql).await?).await?;
            privileged::release(sql).await?;
        }

        let owner = Account::Owner(database);
        owner.create(sql).await?;
        disconnect(std::mem::replace(&mut initial.connection, owner.connect(sql).await?)).await;
        initial.records = "quartet.own_";
    }

    let id = initial.connection.id();
    let outcome = initial.run(text, before).await;
    if matches!(outcome, Err(Interrupted::Sql(_))) {
        // After a timeout the statement still runs in the server. It must end before it is executed again.
        sql.kill_connection(id).await?;
    } else {
        disconnect(initial.connection).await;
    }
    outcome
}

#[derive(PartialEq, Eq)]
enum Runner {
    Owner,
    /// The hold has begun.
    Superuser,
    Nobody {
        error: String,
    },
}

async fn choose_runner(sql: &Sql, database: &str, text: &str) -> Result<Runner, SqlError> {
    let reach = Reach::of(text, database, &Catalog::read(sql).await?);
    // Code for invokers must have the superuser's name, or it would count as that of a user.
    if !(reach.leaves_database() || reach.meets_unnamed() || reach.creates_invokers) {
        return Ok(Runner::Owner);
    }

    privileged::hold(sql).await?;
    let catalog = Catalog::read(sql).await?;
    let reach = Reach::of(text, database, &catalog);
    Ok(match privileged::obstacle(&catalog, database, &reach) {
        None => Runner::Superuser,
        Some(_) if !reach.leaves_database() => Runner::Owner,
        Some(code) => Runner::Nobody {
            error: format!(
                "needs the superuser, but {code} belongs to a user and could get those privileges. \
                 Drop that object, create it with SQL SECURITY DEFINER, or keep initSql inside its database"
            ),
        },
    })
}

impl Progress {
    /// None if there is something to run.
    fn outcome(&self, text: &str) -> Option<Outcome> {
        if self.finished {
            return Some(Outcome::Done);
        }
        let error = self.error.clone().filter(|_| self.sha256 == sha256(text))?;
        let refused = with_keys(text).into_iter().find(|(key, _)| Some(key.to_string()) == self.begun);
        let statement = refused.map_or_default(|(_, statement)| statement.to_owned());
        Some(Outcome::Refused { statement, error })
    }
}

impl InitialSql<'_> {
    async fn run(&mut self, text: &str, before: Option<Progress>) -> Result<Outcome, Interrupted> {
        let text_sha256 = sha256(text);
        let statements = with_keys(text);
        self.claim(before.as_ref(), &text_sha256).await?;
        let interrupted = before.as_ref().filter(|before| before.error.is_none());
        let done = self.completed().await?;
        self.command("SET SESSION sql_mode = DEFAULT").await?;
        self.command(&format!("USE {}", identifier(self.database))).await?;
        for (key, statement) in &statements {
            let kind = statement::kind(statement);
            if kind == Kind::Lock || (kind != Kind::Session && done.contains(key)) {
                continue;
            }
            let begun = interrupted.and_then(|it| it.begun.as_deref()?.strip_prefix(&format!("{key} ")));
            match self.execute(key, statement, kind, begun).await {
                Ok(()) => {}
                Err(Failure::Interrupted(error)) => return Err(error),
                Err(Failure::Refused { code, message }) => {
                    let error = describe(statement, code, &message);
                    self.command("ROLLBACK").await?;
                    self.record(
                        "error = ?, begun = ?, run = NULL, connection = NULL",
                        vec![error.as_str().into(), key.to_string().into()],
                    )
                    .await?;
                    return Ok(Outcome::Refused { statement: (*statement).to_owned(), error });
                }
            }
        }
        self.finish().await?;
        Ok(Outcome::Done)
    }

    /// `begun`: if an earlier execution was interrupted, the checksum of the definitions before it.
    async fn execute(
        &mut self,
        key: &Key,
        statement: &str,
        kind: Kind,
        begun: Option<&str>,
    ) -> Result<(), Failure> {
        // Inside a transaction of the user, the record becomes part of that transaction.
        let wrapped = kind != Kind::Session && !self.in_transaction().await?;
        if wrapped && kind == Kind::Other && begun.is_none() {
            let begun = format!("{key} {}", self.checksum().await?);
            self.record("begun = ?", vec![begun.into()]).await?;
        }
        if wrapped {
            self.command("START TRANSACTION").await?;
        }
        // Not as a prepared statement, because not all statements support that.
        let sent = statement::with_unique_values(statement);
        let result = within(STATEMENT_LIMIT, self.connection.query_drop(sent)).await;
        match (result.map_err(Failure::from), begun.filter(|_| statement::is_atomic(statement))) {
            (Err(Failure::Refused { .. }), Some(before)) if self.checksum().await? != before => {}
            (result, _) => result?,
        }
        if kind == Kind::Session {
            return Ok(());
        }
        let open = self.in_transaction().await?;
        if !open {
            self.command("START TRANSACTION").await?;
        }
        let insert =
            format!("INSERT INTO {}statements (`database`, sha256, nth) VALUES (?, ?, ?)", self.records);
        within(LIMIT, self.connection.exec_drop(insert, (self.database, &key.sha256, key.nth)))
            .await
            .map_err(Interrupted::from)?;
        self.update("done = done + 1, begun = NULL", vec![]).await?;
        if wrapped || !open {
            // An error here is an error of the statement, for example more rows than Galera can replicate at once.
            within(STATEMENT_LIMIT, self.connection.query_drop("COMMIT")).await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), Interrupted> {
        // Commits a transaction that the text has left open.
        self.command("COMMIT").await?;
        self.command("START TRANSACTION").await?;
        let forget = format!("DELETE FROM {}statements WHERE `database` = ?", self.records);
        within(LIMIT, self.connection.exec_drop(forget, (self.database,))).await?;
        self.update("finished = TRUE, begun = NULL, run = NULL, connection = NULL", vec![]).await?;
        self.command("COMMIT").await
    }

    async fn progress(&mut self) -> Result<Option<Progress>, Interrupted> {
        type Row = (String, bool, Option<String>, Option<String>, Option<String>, Option<u32>);
        let look = "SELECT sha256, finished, error, begun, run, connection FROM quartet.initialised WHERE `database` = ?";
        let row: Option<Row> = within(LIMIT, self.connection.exec_first(look, (self.database,))).await?;
        Ok(row.map(|(sha256, finished, error, begun, run, connection)| {
            let run = run.and_then(|run| run.parse().ok());
            let claim = run.zip(connection).map(|(run, connection)| Claim { run, connection });
            Progress { sha256, finished, error, begun, claim }
        }))
    }

    /// Claims the database for this session. Fails if another session was faster.
    async fn claim(&mut self, before: Option<&Progress>, text_sha256: &str) -> Result<(), Interrupted> {
        let (run, connection) = (self.run.to_string(), self.connection.id());
        let Some(before) = before else {
            let first = format!(
                "INSERT IGNORE INTO {}initialised (`database`, sha256, run, connection) VALUES (?, ?, ?, ?)",
                self.records
            );
            let values = (self.database, text_sha256, run, connection);
            within(LIMIT, self.connection.exec_drop(first, values)).await?;
            return self.check_claim();
        };
        if let Some(old) = before.claim.filter(|old| old.run == self.run && old.connection != connection)
            && !self.sql.kill_connection(old.connection).await?
        {
            return Err(Interrupted::StillRuns(old.connection));
        }
        let update = format!(
            "UPDATE {}initialised SET sha256 = ?, error = NULL, run = ?, connection = ? \
             WHERE `database` = ? AND finished = FALSE AND run <=> ? AND connection <=> ?",
            self.records
        );
        let old = (before.claim.map(|old| old.run.to_string()), before.claim.map(|old| old.connection));
        let values = (text_sha256, run, connection, self.database, old.0, old.1);
        within(LIMIT, self.connection.exec_drop(update, values)).await?;
        self.check_claim()
    }

    async fn completed(&mut self) -> Result<HashSet<Key>, Interrupted> {
        let look = format!("SELECT sha256, nth FROM {}statements WHERE `database` = ?", self.records);
        let rows: Vec<(String, u32)> = within(LIMIT, self.connection.exec(look, (self.database,))).await?;
        Ok(rows.into_iter().map(|(sha256, nth)| Key { sha256, nth }).collect())
    }

    async fn checksum(&mut self) -> Result<String, Interrupted> {
        let current: Option<Option<String>> =
            within(LIMIT, self.connection.query_first("SELECT DATABASE()")).await?;
        Ok(checksum(self.sql, current.flatten()).await?)
    }

    async fn in_transaction(&mut self) -> Result<bool, Interrupted> {
        let open: Option<bool> =
            within(LIMIT, self.connection.query_first("SELECT @@in_transaction")).await?;
        Ok(open == Some(true))
    }

    async fn command(&mut self, statement: &str) -> Result<(), Interrupted> {
        Ok(within(LIMIT, self.connection.query_drop(statement)).await?)
    }

    /// Updates the row in a separate transaction, so that it commits even if the text has disabled autocommit.
    async fn record(&mut self, set: &str, values: Vec<mysql_async::Value>) -> Result<(), Interrupted> {
        self.command("START TRANSACTION").await?;
        self.update(set, values).await?;
        self.command("COMMIT").await
    }

    /// Updates the row as part of a transaction. If another member has taken over, the transaction cannot commit.
    async fn update(&mut self, set: &str, mut values: Vec<mysql_async::Value>) -> Result<(), Interrupted> {
        let update = format!(
            "UPDATE {}initialised SET {set}, notes = notes + 1 WHERE `database` = ? AND run = ? AND connection = ?",
            self.records
        );
        values.push(self.database.into());
        values.push(self.run.to_string().into());
        values.push(self.connection.id().into());
        within(LIMIT, self.connection.exec_drop(update, Params::Positional(values))).await?;
        self.check_claim()
    }

    /// Fails if the last statement did not change the row because another session has claimed it. The caller then drops
    /// the connection, which rolls back its transaction.
    fn check_claim(&self) -> Result<(), Interrupted> {
        if self.connection.affected_rows() == 1 { Ok(()) } else { Err(Interrupted::TakenOver) }
    }
}

/// `database`: the current one of the text's session.
async fn checksum(sql: &Sql, database: Option<String>) -> Result<String, SqlError> {
    let mut reader = Account::Reader.connect(sql).await?;
    if let Some(database) = database {
        within(LIMIT, reader.query_drop(format!("USE {}", identifier(&database)))).await?;
    }
    let checksum: Option<String> = within(LIMIT, reader.query_first(CHECKSUM)).await?;
    disconnect(reader).await;
    Ok(checksum.unwrap_or_default())
}

fn describe(statement: &str, code: u16, message: &str) -> String {
    let error = statement::redact_error(statement, message);
    let hint = if code == NOT_REPLICATED { " (only InnoDB and temporary tables are allowed)" } else { "" };
    format!("{code}: {error}{hint}")
}

/// ER_GALERA_REPLICATION_NOT_SUPPORTED
const NOT_REPLICATED: u16 = 4165;

/// Checksum of the names of everything in the current database, and of all databases and accounts, as 8 hex digits.
/// Every statement that fails only when it is repeated changes one of these names. Accounts of `spec.users` and
/// the manager's own are excluded because they can change at any time.
const CHECKSUM: &str = "SELECT LPAD(HEX(SUM(CRC32(name)) % 4294967296), 8, '0') FROM (\
    SELECT CONCAT_WS('/', 0, TABLE_NAME, TABLE_TYPE) AS name FROM information_schema.TABLES \
        WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 1, TABLE_NAME, COLUMN_NAME) FROM information_schema.COLUMNS \
        WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 2, TABLE_NAME, INDEX_NAME, COLUMN_NAME) FROM information_schema.STATISTICS \
        WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 3, TABLE_NAME, CONSTRAINT_NAME) FROM information_schema.TABLE_CONSTRAINTS \
        WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 4, TABLE_NAME, PARTITION_NAME) FROM information_schema.PARTITIONS \
        WHERE TABLE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 5, ROUTINE_TYPE, ROUTINE_NAME) FROM information_schema.ROUTINES \
        WHERE ROUTINE_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 6, TRIGGER_NAME) FROM information_schema.TRIGGERS \
        WHERE TRIGGER_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 7, EVENT_NAME) FROM information_schema.EVENTS WHERE EVENT_SCHEMA = DATABASE() \
    UNION ALL SELECT CONCAT_WS('/', 8, SCHEMA_NAME) FROM information_schema.SCHEMATA \
    UNION ALL SELECT CONCAT_WS('/', 9, User, Host) FROM mysql.global_priv \
        WHERE User NOT IN (SELECT name FROM quartet.users) AND User NOT LIKE 'quartet %') AS names";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_identified_by_text_and_not_by_position() {
        let keys = |text: &str| with_keys(text).into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        let before = keys("INSERT INTO a VALUES (1); INSERT INTO a VALUES (1); CREAT TABLE b (c INT)");
        let after = keys("CREATE TABLE z (y INT); INSERT INTO a VALUES (1); INSERT INTO a VALUES (1)");
        assert_eq!(before[..2], after[1..]);
        assert_ne!(before[0], before[1], "equal statements have different keys");
        assert!(!after.contains(&before[2]));
    }

    #[test]
    fn an_error_has_its_number() {
        let create = "CREATE TABLE a (b INT)";
        assert_eq!(describe(create, 1050, "Table 'a' already exists"), "1050: Table 'a' already exists");
        assert!(describe(create, NOT_REPLICATED, "Galera replication not supported").contains("InnoDB"));
    }
}
