//! SQL connections of the manager as the internal superuser, mostly over the Unix socket.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quartet_archive::superuser::{LOG_ONLY_DDL, UNDO_USERS_SETTINGS};
use quartet_client::database::INTERNAL_USER;
use quartet_security::{Security, resolver};
use quartet_topology::message::{Id, Role};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls, Row};

#[derive(Debug, thiserror::Error)]
pub(crate) enum SqlError {
    #[error(transparent)]
    Postgres(#[from] tokio_postgres::Error),
    #[error("locale {0:?} is unknown; use a language with an optional region, such as de or en-US, or C")]
    Locale(String),
    #[error(
        "this PostgreSQL does not have it; check its name, or add its package as in docs/sharded-database/extensions.md"
    )]
    UnknownExtension,
    #[error("an open transaction has altered {0}; the first user of an access level is added when it ends")]
    OpenDdl(String),
    #[error("{0}")]
    Connect(#[from] io::Error),
    #[error("PostgreSQL does not respond")]
    Timeout,
}

impl SqlError {
    /// The error with the message of PostgreSQL, which `Display` omits.
    pub(crate) fn text(&self) -> String {
        match self {
            // Expected at each start, so it is not quoted as FATAL.
            Self::Postgres(error) if error.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => {
                "PostgreSQL is starting or stopping".to_owned()
            }
            Self::Postgres(error) => match error.as_db_error() {
                Some(message) => format!("{}: {}", message.severity(), message.message()),
                None => {
                    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
                }
            },
            other => other.to_string(),
        }
    }
}

/// Address of the instance's own server.
#[derive(Clone, Debug)]
pub(crate) struct Local {
    pub(crate) run_dir: PathBuf,
    pub(crate) port: u16,
}

/// A connection. It is closed when this is dropped.
pub(crate) struct Session {
    client: Client,
    /// Woken by the notifications that it listens to.
    pub(crate) notification: Arc<Notify>,
    _task: JoinSet<()>,
}

impl std::ops::Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a login at the instance's own server, which may be overloaded.
pub(crate) const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes of managers need no synchronous standby, because the next primary repeats them. The other options undo
/// parameters that are meant for applications.
pub(crate) const OPTIONS: &str = "-c synchronous_commit=local -c statement_timeout=0 -c lock_timeout=0 \
    -c idle_in_transaction_session_timeout=0 -c default_transaction_isolation=read\\ committed \
    -c idle_session_timeout=0 -c default_transaction_read_only=off -c role=none";

/// More options for the manager's own sessions. They override what a database's owner has set, from the login on.
const OWN_OPTIONS: &str =
    "-c search_path=pg_catalog,pg_temp -c local_preload_libraries= -c plpgsql.extra_errors=none";

/// [`OPTIONS`] for a server whose version is known.
pub(crate) fn options(version: &str) -> String {
    let newer = if has_transaction_timeout(version) { " -c transaction_timeout=0" } else { "" };
    format!("{OPTIONS}{newer}")
}

/// Older servers refuse a connection with this option.
fn has_transaction_timeout(version: &str) -> bool {
    // All supported versions begin with two digits.
    version >= "17"
}

impl Local {
    pub(crate) async fn connect(&self, database: &str) -> Result<Session, SqlError> {
        connect(Config::new(), database, LOCAL_TIMEOUT, self.stream()).await
    }

    /// A session for initSql, which has the search path of an application.
    pub(crate) async fn connect_for_script(&self, user: &str, database: &str) -> Result<Session, SqlError> {
        let mut config = Config::new();
        config.user(user).dbname(database).options(OPTIONS);
        log_in(config, LOCAL_TIMEOUT, self.stream()).await
    }

    async fn stream(&self) -> io::Result<UnixStream> {
        UnixStream::connect(socket(&self.run_dir, self.port)).await
    }

    /// Connects unless the session is still open.
    pub(crate) async fn reuse(&self, session: Option<Session>, database: &str) -> Result<Session, SqlError> {
        match session.filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => self.connect(database).await,
        }
    }
}

/// Connects to the server of another instance.
pub(crate) async fn connect_to(
    address: &str,
    password: &str,
    security: &Security,
) -> Result<Session, SqlError> {
    let mut config = Config::new();
    config.password(password);
    let stream = async { Ok(security.connect_postgres(resolver::connect(address).await?).await?.io) };
    connect(config, "postgres", CONNECT_TIMEOUT, stream).await
}

/// All of the manager's own sessions begin here.
async fn connect<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut config: Config,
    database: &str,
    within: Duration,
    stream: impl Future<Output = io::Result<S>>,
) -> Result<Session, SqlError> {
    config.user(INTERNAL_USER).dbname(database).options(format!("{OPTIONS} {OWN_OPTIONS}"));
    let session = log_in(config, within, stream).await?;

    let settings = format!("{UNDO_USERS_SETTINGS}; {LOG_ONLY_DDL}");
    tokio::time::timeout(within, session.batch_execute(&settings)).await.map_err(|_| SqlError::Timeout)??;
    Ok(session)
}

async fn log_in<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut config: Config,
    within: Duration,
    stream: impl Future<Output = io::Result<S>>,
) -> Result<Session, SqlError> {
    config.application_name("quartet");
    let connecting = async { Ok::<_, SqlError>(config.connect_raw(stream.await?, NoTls).await?) };
    let connecting = tokio::time::timeout(within, connecting);
    let (client, mut connection) = connecting.await.map_err(|_| SqlError::Timeout)??;
    let has_timeout = connection.parameter("server_version").is_some_and(has_transaction_timeout);

    let notification = Arc::new(Notify::new());
    let waker = notification.clone();
    let mut task = JoinSet::new();
    task.spawn(async move {
        // The client returns an error to its user.
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if matches!(message, AsyncMessage::Notification(_)) {
                waker.notify_one();
            }
        }
    });

    if has_timeout {
        let set = tokio::time::timeout(within, client.batch_execute("SET transaction_timeout = 0"));
        set.await.map_err(|_| SqlError::Timeout)??;
    }
    Ok(Session { client, notification, _task: task })
}

/// State of a server.
#[expect(clippy::struct_excessive_bools, reason = "columns of a query")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) role: Role,
    pub(crate) timeline: u32,
    pub(crate) received: u64,
    pub(crate) replayed: u64,
    /// Standby only: `received` includes all its WAL. After a start this is known only when it was replayed.
    pub(crate) complete: bool,
    /// Standby only: it is connected to a primary.
    pub(crate) receiving: bool,
    /// Primary only: its control file contains its timeline, which `pg_rewind` needs.
    pub(crate) checkpointed: bool,
    /// Primary only: the standbys that stream, with the end of the WAL that they have acknowledged.
    pub(crate) streaming: BTreeMap<Id, u64>,
    /// The standbys that are catching up, without new connections: a standby that asks for removed WAL connects again and
    /// again.
    pub(crate) catching_up: Vec<Id>,
    /// A changed parameter needs a restart.
    pub(crate) pending_restart: bool,
    /// The ID of the process that makes checkpoints.
    pub(crate) checkpointer: Option<i32>,
    /// Its version has failover slots.
    pub(crate) has_failover_slots: bool,
    /// The ordinals for which it has a [feed](crate::streams::feeds).
    pub(crate) feeds: Vec<u32>,
    /// It has a valid and permanent failover slot, or such a copy.
    pub(crate) has_kept_slots: bool,
}

impl Probe {
    /// The standbys that have acknowledged nothing since an earlier probe, although they lacked WAL then.
    pub(crate) fn silent_since(&self, earlier: &Self) -> Vec<Id> {
        let is_silent =
            |id, flushed: u64| earlier.streaming.get(id) == Some(&flushed) && flushed < earlier.received;
        self.streaming.iter().filter(|(id, flushed)| is_silent(id, **flushed)).map(|(id, _)| *id).collect()
    }
}

/// A standby's timeline is that of its newest WAL file: the control file lags behind by a checkpoint, and a WAL receiver
/// exists only while there is a primary. The slots are read as JSON, because PostgreSQL 15 lacks some of their columns.
const PROBE_SQL: &str = "
    SELECT standby, ('x' || left(segment, 8))::bit(32)::int8, (received - '0/0'::pg_lsn)::int8,
           (coalesce(replayed, received) - '0/0'::pg_lsn)::int8, complete,
           (SELECT timeline_id::int8 FROM pg_control_checkpoint()), streaming, flushed, catching_up,
           EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
           EXISTS (SELECT FROM pg_settings WHERE pending_restart),
           (SELECT min(pid) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer'),
           current_setting('server_version_num')::int >= 170000, feeds, has_kept_slots
    FROM (SELECT true AS standby, segment,
                 greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) AS received,
                 pg_last_wal_replay_lsn() AS replayed, pg_last_wal_receive_lsn() IS NOT NULL AS complete
          FROM (SELECT max(name) AS segment FROM pg_ls_waldir() WHERE length(name) = 24) AS files
          WHERE pg_is_in_recovery()
          UNION ALL
          SELECT false, pg_walfile_name(pg_current_wal_lsn()), pg_current_wal_flush_lsn(), NULL, true
          WHERE NOT pg_is_in_recovery()) AS server,
         (SELECT coalesce(array_agg(application_name) FILTER (WHERE state = 'streaming'), '{}') AS streaming,
                 coalesce(array_agg(coalesce(flush_lsn - '0/0', 0)::int8) FILTER (WHERE state = 'streaming'), '{}')
                     AS flushed,
                 coalesce(array_agg(application_name)
                     FILTER (WHERE state = 'catchup' AND backend_start < now() - interval '1 s'), '{}') AS catching_up
          FROM pg_stat_replication) AS standbys,
         (SELECT coalesce(array_agg(substring(slot_name FROM '^quartet_feed_([0-9]{1,2})$')::oid)
                     FILTER (WHERE slot_name ~ '^quartet_feed_[0-9]{1,2}$'), '{}') AS feeds,
                 count(*) FILTER (WHERE slot_type = 'logical' AND NOT temporary
                     AND to_jsonb(slot) @> '{\"failover\": true, \"invalidation_reason\": null}') > 0 AS has_kept_slots
          FROM pg_get_replication_slots() AS slot) AS slots";

impl Session {
    pub(crate) async fn checkpoint(&self) -> Result<(), SqlError> {
        Ok(self.batch_execute("CHECKPOINT").await?)
    }

    pub(crate) async fn is_standby(&self) -> Result<bool, SqlError> {
        Ok(self.query_one("SELECT pg_is_in_recovery()", &[]).await?.try_get(0)?)
    }

    pub(crate) async fn probe(&self) -> Result<Probe, SqlError> {
        let row = self.query_one(PROBE_SQL, &[]).await?;
        let (standby, flushed): (bool, Vec<i64>) = (row.try_get(0)?, row.try_get(7)?);
        let mut streaming = BTreeMap::new();
        // A standby that has reconnected may be listed twice.
        for (id, at) in
            instances(&row, 6)?.zip(flushed).filter_map(|(id, at)| Some((id?, at.cast_unsigned())))
        {
            streaming.entry(id).and_modify(|known| *known = at.max(*known)).or_insert(at);
        }
        Ok(Probe {
            role: if standby { Role::Standby } else { Role::Primary },
            timeline: number(&row, 1)?.try_into().unwrap_or_default(),
            received: number(&row, 2)?,
            replayed: number(&row, 3)?,
            complete: row.try_get(4)?,
            checkpointed: !standby && number(&row, 5)? == number(&row, 1)?,
            streaming,
            catching_up: instances(&row, 8)?.flatten().collect(),
            receiving: row.try_get(9)?,
            pending_restart: row.try_get(10)?,
            checkpointer: row.try_get(11)?,
            has_failover_slots: row.try_get(12)?,
            feeds: row.try_get("feeds")?,
            has_kept_slots: row.try_get("has_kept_slots")?,
        })
    }
}

fn number(row: &Row, column: usize) -> Result<u64, SqlError> {
    let number: Option<i64> = row.try_get(column)?;
    Ok(number.and_then(|number| u64::try_from(number).ok()).unwrap_or_default())
}

/// None for other replication clients, such as backups.
fn instances(row: &Row, column: usize) -> Result<impl Iterator<Item = Option<Id>>, SqlError> {
    let names: Vec<String> = row.try_get(column)?;
    Ok(names.into_iter().map(|name| name.parse().ok()))
}

/// The path of the Unix socket. Its length is limited.
pub(crate) fn socket(run_dir: &Path, port: u16) -> PathBuf {
    run_dir.join(format!(".s.PGSQL.{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_silent_if_it_lacks_wal_and_makes_no_progress() {
        let id = Id { ordinal: 1, incarnation: 1 };
        let probe =
            |received, flushed| Probe { received, streaming: [(id, flushed)].into(), ..Probe::default() };
        assert_eq!(probe(20, 10).silent_since(&probe(20, 10)), [id]);
        assert_eq!(probe(30, 11).silent_since(&probe(20, 10)), []);
        assert_eq!(probe(20, 10).silent_since(&probe(10, 10)), [], "it has had no time yet");
        assert_eq!(probe(20, 10).silent_since(&Probe::default()), []);
    }
}
