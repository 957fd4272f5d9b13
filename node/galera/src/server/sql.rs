//! SQL from the manager to its server, over the socket. Both run as the same system user, so no password is needed.
//!
//! [`Sql::connect`] logs in as the superuser. That session must not read users' tables and views, also not through
//! `information_schema`: `schema/accounts.rs` says why, and has the accounts for it.

use std::future::Future;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use uuid::Uuid;

use super::component;
use super::config::SST_USER;
use super::first_group::FirstGroup;
use super::kept::KeptConnection;
use super::status::{QUERY, Status};

#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    #[error("the server did not respond within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error(transparent)]
    Server(#[from] mysql_async::Error),
}

impl SqlError {
    /// The number of the server's error.
    pub(crate) fn code(&self) -> Option<u16> {
        match self {
            Self::Server(mysql_async::Error::Server(error)) => Some(error.code),
            _ => None,
        }
    }

    /// Whether the server has rolled the statement back in favour of another one.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self.code(), Some(LOCK_DEADLOCK | ROW_CHANGED))
    }
}

/// How to connect to the server.
#[derive(Clone, Debug)]
pub struct Sql {
    opts: Opts,
}

/// Overrides what the user has configured for all sessions. `sql_mode` has MariaDB's defaults: some modes change the
/// meaning of `BEGIN`, or let GRANT create users without a password. The slow log is for clients' statements.
const SESSION: &str = "SET SESSION wsrep_sync_wait = 0, slow_query_log = OFF, sql_mode = 'STRICT_TRANS_TABLES,\
                       ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION'";
/// Turns off the general log of a session that sends the hash of a password. MariaDB accepts a hash only in a statement's text.
pub(crate) const UNLOGGED: &str = "SET SESSION sql_log_off = ON";
/// Precedes such a statement. The other members repeat it without the session, and no setting keeps it out of their slow logs.
/// Debezium reads only a number here, not `OFF`.
pub(crate) const UNLOGGED_EVERYWHERE: &str = "SET STATEMENT slow_query_log = 0 FOR";
/// A causal read: it waits until the server has applied all that any member had committed before.
pub(crate) const CATCH_UP: &str = "SET wsrep_sync_wait = 1; START TRANSACTION; COMMIT";
/// Timeout of steps that are better left out than done late.
pub const QUICK: Duration = Duration::from_millis(800);
/// Timeout of logins, and of statements that the server answers from memory. Only an overloaded server is that late, and
/// a new connection would add to its load. The callers of polls and pings notice late answers themselves.
pub(crate) const LATE: Duration = Duration::from_mins(1);
/// Timeout of writes, which DDL can hold up. After a timeout, the statement would still wait in the server.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_mins(30);
/// Timeout of statements that need a round trip to the other members.
const ROUND: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often to check whether a killed connection is gone. It rolls back first.
const KILLED_POLLS_MAX: u32 = 100;
const PACKET_BYTES_MAX: usize = 16 << 20;
/// How long members may take to agree on a new view. Then Galera starts again without the members that did not agree.
const INSTALL_TIMEOUT: &str = "evs.install_timeout";
/// A view change takes 0.2 to 0.5 s if all members respond.
const INSTALL_TIMEOUT_EVICTING: &str = "PT2S";
/// Galera's default.
const INSTALL_TIMEOUT_DEFAULT: &str = "PT7.5S";
/// The server's default.
const WAIT_TIMEOUT_S: usize = 28_800;

impl Sql {
    pub fn new(socket: &Path) -> Self {
        let opts = OptsBuilder::default()
            .user(Some(SST_USER))
            .socket(Some(socket.to_string_lossy()))
            .prefer_socket(false)
            // With these two set, the driver does not query them. A SELECT would fail outside of a Primary component.
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .wait_timeout(Some(WAIT_TIMEOUT_S))
            .init(vec![SESSION]);
        Self { opts: opts.into() }
    }

    pub async fn connect(&self) -> Result<Conn, SqlError> {
        within(LATE, Conn::new(self.opts.clone())).await
    }

    pub(crate) async fn connect_as(
        &self,
        user: &str,
        password: &str,
        database: &str,
    ) -> Result<Conn, SqlError> {
        let opts = OptsBuilder::from_opts(self.opts.clone());
        within(LATE, Conn::new(opts.user(Some(user)).pass(Some(password)).db_name(Some(database)))).await
    }

    /// Bootstraps a Primary component from the members that are connected now.
    pub async fn promote(&self) -> Result<(), SqlError> {
        self.set_provider_options("pc.bootstrap=YES").await
    }

    /// Waits until the server is part of a Primary component.
    pub async fn is_primary_within(&self, limit: Duration) -> Result<(), String> {
        let mut probe = Probe::new(self.clone());
        let primary = async {
            while !probe.ask().await.is_ok_and(|(status, _)| status.is_primary()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let late = |_| format!("it is not part of a Primary component after {} s", limit.as_secs());
        tokio::time::timeout(limit, primary).await.map_err(late)
    }

    /// Evicts a server, so that the other members stop waiting for it.
    ///
    /// While members agree on a view that includes the server, Galera ignores the eviction until all have agreed or
    /// [`INSTALL_TIMEOUT`] expires. Setting this option restarts its timer, with a short timeout.
    pub async fn evict(&self, node: Uuid) -> Result<(), SqlError> {
        let options = format!("evs.evict={node};{INSTALL_TIMEOUT}={INSTALL_TIMEOUT_EVICTING}");
        self.set_provider_options(&options).await
    }

    /// Revokes all evictions.
    pub async fn unevict(&self) -> Result<(), SqlError> {
        self.set_provider_options(&format!("evs.evict=;{INSTALL_TIMEOUT}={INSTALL_TIMEOUT_DEFAULT}")).await
    }

    /// The group may have changed while the login was late, so the caller must then decide again.
    async fn set_provider_options(&self, options: &str) -> Result<(), SqlError> {
        let asked = Instant::now();
        let mut connection = within(ROUND, Conn::new(self.opts.clone())).await?;
        if asked.elapsed() > QUICK {
            disconnect(connection).await;
            return Err(SqlError::Timeout(QUICK));
        }

        let statement = format!("SET GLOBAL wsrep_provider_options = '{options}'");
        let done = within(ROUND, connection.query_drop(statement)).await;
        disconnect(connection).await;
        done
    }

    /// Runs one statement in a new connection.
    pub(crate) async fn execute(&self, limit: Duration, statement: &str) -> Result<(), SqlError> {
        let mut connection = self.connect().await?;
        let done = within(limit, connection.query_drop(statement)).await;
        disconnect(connection).await;
        done
    }

    /// Closes client connections that have been idle for `idle` and have no open transaction. With `from`, only those
    /// from these addresses. Returns how many client connections there were, idle or not.
    ///
    /// MariaDB cannot kill a connection on condition that it is idle. Its list of transactions is a cached copy,
    /// refreshed only if it was not read for 100 ms, so it cannot be checked again before each kill. Instead, this uses
    /// the number that each statement gets: a connection that slept, then had no transaction, and still sleeps with the
    /// same number has no transaction now. The server compares the number and kills the connection in a single
    /// statement. If the copy lacks this connection's own transaction, it is outdated, and no connection is closed.
    ///
    /// This can still hit a request that is just arriving at the server, and a transaction that was started but has
    /// read and written nothing for `idle`.
    pub async fn disconnect_idle(&self, idle: Duration, from: Option<&[IpAddr]>) -> Result<usize, SqlError> {
        let mut connection = self.connect().await?;
        let clients = format!(
            "SELECT ID, QUERY_ID, HOST, {IS_IDLE} AND TIME_MS >= {} FROM information_schema.PROCESSLIST \
             WHERE {OF_CLIENTS}",
            idle.as_millis()
        );
        let mut clients: Vec<(u64, u64, String, bool)> = within(LATE, connection.query(clients)).await?;
        clients.retain(|(_, _, host, _)| {
            from.is_none_or(|from| address(host).is_some_and(|host| from.contains(&host)))
        });
        // After the list of clients: a transaction that starts in between changes its connection's statement number.
        within(LATE, connection.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT")).await?;
        let transactions: Vec<u64> = within(LATE, connection.query(TRANSACTIONS)).await?;
        within(LATE, connection.query_drop("COMMIT")).await?;
        if !transactions.contains(&u64::from(connection.id())) {
            disconnect(connection).await;
            return Ok(clients.len());
        }
        let is_idle = |(id, _, _, sleeps): &&(u64, u64, String, bool)| *sleeps && !transactions.contains(id);
        for (id, last, _, _) in clients.iter().filter(is_idle) {
            kill(&mut connection, &kill_if_idle(*id, *last)).await?;
        }
        disconnect(connection).await;
        Ok(clients.len())
    }

    /// Closes all client connections. Also works outside of a Primary component.
    pub async fn end_clients(&self) -> Result<(), SqlError> {
        let mut connection = self.connect().await?;
        // Outside of a Primary component the server rejects KILL without this.
        within(LATE, connection.query_drop("SET SESSION wsrep_dirty_reads = ON")).await?;
        within(LATE, connection.query_drop(kill_where(OF_CLIENTS))).await?;
        disconnect(connection).await;
        Ok(())
    }

    /// Cancels a statement of this user on the system tables, if both it and a replicated statement wait for a lock.
    /// Returns whether there was one.
    pub async fn cancel_deadlocked_upgrade(&self) -> Result<bool, SqlError> {
        let mut connection = self.connect().await?;
        let statement: Option<u64> = within(LATE, connection.query_first(DEADLOCKED)).await?;
        if let Some(statement) = statement {
            // It may have ended meanwhile.
            let _ = within(LATE, connection.query_drop(format!("KILL QUERY ID {statement}"))).await;
        }
        disconnect(connection).await;
        Ok(statement.is_some())
    }

    /// Turning it on waits for running writes, and blocks new ones meanwhile.
    pub async fn set_read_only(&self, read_only: bool) -> Result<(), SqlError> {
        let mut connection = self.connect().await?;
        // The server gives up first, so that no change takes effect after a later one.
        within(LATE, connection.query_drop("SET SESSION lock_wait_timeout = 4")).await?;
        let done = within(LATE, connection.query_drop(format!("SET GLOBAL read_only = {read_only}"))).await;
        disconnect(connection).await;
        done
    }

    /// Has MariaDB and Galera read their certificates again. Returns `wsrep_provider_options`.
    pub async fn reload_tls(&self, required: bool) -> Result<String, SqlError> {
        let mut connection = self.connect().await?;
        let done = async {
            let options: Option<(String, String)> =
                connection.query_first("SHOW GLOBAL VARIABLES LIKE 'wsrep_provider_options'").await?;
            let options = options.unwrap_or_default().1;
            if options.contains("socket.ssl_cert") {
                connection.query_drop("FLUSH LOCAL SSL").await?;
                connection.query_drop(format!("SET GLOBAL require_secure_transport = {required}")).await?;
            }
            Ok(options)
        };
        let done = within(LATE, done).await;
        disconnect(connection).await;
        done
    }

    /// Kills one of the manager's own connections and its running statement. Returns true once the connection is gone.
    pub async fn kill_connection(&self, id: u32) -> Result<bool, SqlError> {
        let mut connection = self.connect().await?;
        kill(&mut connection, &format!("KILL CONNECTION {id}")).await?;
        let there = format!("SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {id}");
        for _ in 0..KILLED_POLLS_MAX {
            let found: Option<u8> = within(LATE, connection.query_first(&there)).await?;
            if found.is_none() {
                disconnect(connection).await;
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        disconnect(connection).await;
        Ok(false)
    }
}

/// `ER_NO_SUCH_THREAD`: the connection to kill is already gone.
const NO_SUCH_THREAD: u16 = 1094;
pub(crate) const NO_SUCH_TABLE: u16 = 1146;
/// `ER_LOCK_DEADLOCK`: also a conflict with a write or with DDL of another member.
const LOCK_DEADLOCK: u16 = 1213;
/// `ER_CHECKREAD`: a row has changed since the transaction's snapshot.
const ROW_CHANGED: u16 = 1020;

async fn kill(connection: &mut Conn, statement: &str) -> Result<(), SqlError> {
    match within(LATE, connection.query_drop(statement)).await {
        Err(SqlError::Server(mysql_async::Error::Server(error))) if error.code == NO_SUCH_THREAD => Ok(()),
        done => done,
    }
}

/// Closes the connection properly, so that the server does not log it as aborted.
pub(crate) async fn disconnect(connection: Conn) {
    let _ = tokio::time::timeout(QUICK, connection.disconnect()).await;
}

/// Parses `HOST` of the server's process list, `ADDRESS:PORT`.
fn address(host: &str) -> Option<IpAddr> {
    host.rsplit_once(':')?.0.parse().ok()
}

/// Clients connect over TCP. Appliers and the manager do not.
const OF_CLIENTS: &str = "USER <> 'system user' AND HOST <> 'localhost' AND HOST <> ''";
/// A consumer of the binary log can continue from any point.
const IS_IDLE: &str = "COMMAND IN ('Sleep', 'Binlog Dump')";
const DEADLOCKED: &str = "WITH waiting AS (SELECT * FROM information_schema.PROCESSLIST \
     WHERE STATE LIKE 'Waiting for table%lock') \
     SELECT QUERY_ID FROM waiting WHERE HOST = 'localhost' AND DB = 'mysql' AND TIME_MS > 500 \
     AND EXISTS (SELECT 1 FROM waiting WHERE USER = 'system user')";
const TRANSACTIONS: &str = "SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX";

/// A single statement, because each one waits for its turn on a busy server.
pub(crate) fn kill_where(condition: &str) -> String {
    format!(
        "BEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR {NO_SUCH_THREAD} BEGIN END; \
         FOR client IN (SELECT ID FROM information_schema.PROCESSLIST WHERE {condition}) \
         DO KILL CONNECTION client.ID; END FOR; END"
    )
}

fn kill_if_idle(id: u64, last: u64) -> String {
    format!(
        "BEGIN NOT ATOMIC IF EXISTS (SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {id} \
         AND {IS_IDLE} AND QUERY_ID = {last}) THEN KILL CONNECTION {id}; END IF; END"
    )
}

/// Reads the status of one server over a persistent connection.
#[derive(Debug)]
pub struct Probe {
    connection: KeptConnection,
    first_group: Option<FirstGroup>,
}

impl Probe {
    pub fn new(sql: Sql) -> Self {
        Self { connection: KeptConnection::new(sql), first_group: None }
    }

    /// Returns the server's status and version.
    pub async fn ask(&mut self) -> Result<(Status, String), SqlError> {
        let mut connection = self.connection.take().await?;
        let asked = Instant::now();
        let rows: Vec<(String, String)> = within(LATE, connection.query(QUERY)).await?;
        let mut status = Status::new(rows);
        let (major, minor, patch) = connection.server_version();
        let version = format!("{major}.{minor}.{patch}");

        // A lock can block the next queries, and the status is valid without them. A slow server gets more time.
        let limit = QUICK + 4 * asked.elapsed();
        if !status.is_primary() {
            match within(limit, connection.query::<(String, String), _>(component::QUERY)).await {
                Ok(rows) => status.last_component = component::read(rows),
                Err(error) if error.code().is_some() => {}
                Err(_) => return Ok((status, version)),
            }
        } else if status.is_synced() && self.first_group.is_none() {
            match within(limit, FirstGroup::read(&mut connection, &status)).await {
                Ok(group) => self.first_group = group,
                Err(error) if error.code().is_some() => {}
                Err(_) => return Ok((status, version)),
            }
        }
        if let Some(group) = &self.first_group {
            group.correct(&mut status);
        }

        // After an error the connection is dropped, and the next call opens a new one.
        self.connection.put_back(connection);
        Ok((status, version))
    }
}

/// Checks with pings, over a separate connection, that a server is not hanging. A ping takes none of the server's
/// locks, and is answered quickly even by a busy server.
#[derive(Debug)]
pub struct Pulse {
    connection: KeptConnection,
}

impl Pulse {
    pub fn new(sql: Sql) -> Self {
        Self { connection: KeptConnection::new(sql) }
    }

    /// Pings the server, and waits for up to [`LATE`] on the same connection: a new one would show no more, and
    /// may fail because clients use all connections.
    pub async fn ping(&mut self) -> Result<(), SqlError> {
        let mut connection = self.connection.take().await?;
        within(LATE, connection.ping()).await?;
        self.connection.put_back(connection);
        Ok(())
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, mysql_async::Error>>,
) -> Result<T, SqlError> {
    match tokio::time::timeout(limit, request).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(SqlError::Timeout(limit)),
    }
}
