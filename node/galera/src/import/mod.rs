//! Fills a database from a running MariaDB.
//!
//! 1. It takes a snapshot of the source, and starts to receive the binary log from there ([`replica`]).
//! 2. It creates all objects ([`schema`]), and names what is not carried over ([`differences`]).
//! 3. It copies the snapshot's [`rows`].
//! 4. It applies the log, and compares both sides until `finish` ([`follow`]).
//!
//! The first member does this. After any interruption of that member, it starts again with an empty database. The table
//! `quartet.imports` proves that the data is the import's, and records the end. Until then, the operator lets users
//! only read. Nothing is created on the source.
//!
//! The source's users have written its stored code. So the superuser's session only creates the database and controls
//! the replication. The copy is written and read with [limited accounts](crate::schema::accounts).

mod catalog;
mod definers;
mod differences;
mod follow;
mod replica;
pub(crate) mod rows;
mod schema;
mod source;
mod text;

use std::time::{Duration, Instant};

use axum::routing::get;
use axum::{Json, Router};
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, Error};
use quartet_client::additions::Additions;
use quartet_client::galera::MemberState;
use quartet_client::import::{Accepted, Difference, FILE, PATH, Phase, Progress, Request};
use quartet_supervise::files::{self, FileError};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Options;
use crate::schema::accounts::Account;
use crate::schema::statement::identifier;
use crate::server::provider;
use crate::server::sql::{NO_SUCH_TABLE, disconnect};
use crate::unreplicated::Unreplicated;
use follow::Follower;
use replica::Replica;
use schema::Schema;

const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A check is followed by a pause of at least this many times its duration.
const PAUSE: u32 = 5;
/// Each copy is a load on the source.
const COPIES_MAX: u32 = 5;
const RELAY_BYTES_MIN: u64 = 64 << 20;

const RECORDS: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS quartet.imports (`database` VARBINARY(256) PRIMARY KEY, \
     id VARBINARY(256) NOT NULL, is_done BOOLEAN NOT NULL) ENGINE=InnoDB",
    // The final list as JSON. The member may restart before the operator has read it.
    "CREATE TABLE IF NOT EXISTS quartet.import_differences (id TINYINT PRIMARY KEY, list LONGBLOB NOT NULL) ENGINE=InnoDB",
];
const IS_USED: &str = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() \
    UNION SELECT 1 FROM mysql.proc WHERE db = DATABASE() UNION SELECT 1 FROM mysql.event WHERE db = DATABASE()";

/// Why a step or an attempt has ended.
enum Stop {
    /// A step has failed. While the import follows, it repeats the step. Before and after that, it starts again.
    Error(String),
    /// The import starts again.
    Interrupted(String),
    /// The rows differ. The import starts again, unless the last copy had the same result.
    Differs(String),
    Failed(String),
}

impl<E: std::error::Error> From<E> for Stop {
    fn from(error: E) -> Self {
        // The driver repeats this prefix for each layer.
        Self::Error(error.to_string().replace("Input/output error: ", ""))
    }
}

/// A row of `quartet.imports`.
struct Record {
    database: String,
    id: String,
    is_done: bool,
}

pub(crate) fn is_requested(options: &Options) -> bool {
    options.passwords.join(FILE).exists()
}

/// Further arguments of a server. Only the import starts the replication. Its backlog may take a quarter of the free space.
pub(crate) fn arguments(options: &Options) -> Vec<String> {
    if !is_requested(options) {
        return Vec::new();
    }
    let free_bytes = rustix::fs::statvfs(&options.data).map_or(0, |room| room.f_bavail * room.f_frsize);
    vec![
        "--skip-slave-start".into(),
        "--log-slave-updates".into(),
        "--max-relay-log-size=16M".into(),
        format!("--relay-log-space-limit={}", RELAY_BYTES_MIN.max(free_bytes / 4)),
        format!("--master-info-file={}", replica::SOURCE_FILE),
        // The ID must differ from that of the source, and of its other replicas.
        format!("--server-id={}", fastrand::u32(1 << 30..1 << 31)),
    ]
}

pub(crate) struct Importer {
    members: Unreplicated,
    request: watch::Receiver<Option<Request>>,
    report: watch::Sender<Option<Progress>>,
}

impl Importer {
    pub(crate) fn new(members: Unreplicated) -> Result<Self, FileError> {
        let path = members.options.passwords.join(FILE);
        // The file has `null` while the source's Secret is missing.
        let request = files::follow(move || {
            files::optional(files::json::<Option<Request>>(&path)).map(Option::flatten)
        })?;
        Ok(Self { members, request, report: watch::Sender::default() })
    }

    pub(crate) fn router(&self) -> Router {
        let report = self.report.subscribe();
        Router::new().route(PATH, get(|| async move { Json(report.borrow().clone()) }))
    }

    pub(crate) async fn run(self) {
        let without_finish =
            |request: Option<&Request>| request.cloned().map(|it| Request { finish: false, ..it });
        let mut requests = self.request.clone();
        let mut is_watched = self.members.options.ordinal == 0;
        while is_watched {
            let request = without_finish(requests.borrow_and_update().as_ref());
            let changed =
                async { requests.wait_for(|new| without_finish(new.as_ref()) != request).await.is_ok() };
            let importing = async {
                self.import(request.as_ref()).await;
                std::future::pending::<bool>().await
            };
            is_watched = tokio::select! { is_watched = changed => is_watched, never = importing => never };
        }
    }

    /// Repeats the import until it is done, has failed, or is canceled.
    async fn import(&self, request: Option<&Request>) {
        let mut published = self.members.published.clone();
        let mut copies = 0;
        let mut last_mismatch = None;
        let cause = loop {
            // This member reports the schema when databases and users exist.
            drop(
                published
                    .wait_for(|it| it.member.state == MemberState::Synced && it.member.schema.is_some())
                    .await,
            );
            let (start, before) = (Instant::now(), copies);
            // `read_only` does not stop an import.
            let full =
                async { drop(published.wait_for(|it| request.is_some() && it.peer.volume_full).await) };
            let ended = tokio::select! {
                ended = Box::pin(self.attempt(request, &mut copies)) => ended,
                () = full => Err(Stop::Failed("the volume is full; increase spec.storage.size".into())),
            };

            let why = match ended {
                Ok(()) => return,
                Err(Stop::Failed(why)) => break why,
                Err(Stop::Differs(why)) if last_mismatch.as_ref() == Some(&why) => break why,
                Err(Stop::Differs(why)) => last_mismatch.insert(why).clone(),
                Err(Stop::Error(why) | Stop::Interrupted(why)) => why,
            };
            if copies >= COPIES_MAX {
                break why;
            }

            tracing::warn!(why, "the import cannot continue, retrying");
            if copies == before {
                self.report(Phase::Blocked, why);
                sleep(RETRY_AFTER.max(PAUSE * start.elapsed())).await;
            } else {
                self.report(Phase::Checking, why);
                sleep(RETRY_AFTER).await;
            }
        };

        // If this fails, the next attempt does it.
        let stored = request.and_then(|request| self.with_stored_name(request).ok());
        if let Some((mut own, request)) = self.members.sql.connect().await.ok().zip(stored) {
            let _ = self.clean_up(&mut own, &request.database).await;
        }
        let pod = published.borrow().member_name.clone();
        self.report(Phase::Failed, format!("Delete the pod {pod} to start again. The cause: {cause}"));
    }

    async fn attempt(&self, request: Option<&Request>, copies: &mut u32) -> Result<(), Stop> {
        let mut own = self.members.sql.connect().await?;
        let result = self.attempt_with(&mut own, request, copies).await;
        disconnect(own).await;
        result
    }

    async fn attempt_with(
        &self,
        own: &mut Conn,
        request: Option<&Request>,
        copies: &mut u32,
    ) -> Result<(), Stop> {
        own.query_drop(format!("{}, wsrep_sync_wait = 1", source::SESSION)).await?;
        let rows = recorded(own, "SELECT * FROM quartet.imports").await?.into_iter();
        let records: Vec<_> = rows.map(|(database, id, is_done)| Record { database, id, is_done }).collect();
        if records.iter().any(|record| record.is_done) {
            return self.report_done(own).await;
        }
        for record in &records {
            self.clean_up(own, &record.database).await?;
        }
        let Some(written) = request else {
            self.report.send_replace(None);
            return Ok(());
        };
        let request = &self.with_stored_name(written)?;
        let Request { database, id, .. } = request;

        let is_ours = records.iter().any(|record| (&record.database, &record.id) == (database, id));
        self.check_target(own, request, is_ours).await?;
        let mut follower = Box::pin(self.copy(own, request, &written.database, is_ours, copies)).await?;
        self.report(Phase::Following, "");
        let counters = Box::pin(follower.follow()).await?;

        self.report(Phase::Finishing, "");
        replica::stop(own, &self.members).await?;
        let list = serde_json::to_string(&self.accepted()?.listed(&follower.complete(&counters).await?))?;
        // The next server has another ID, and enables only the events that are recorded. The writer also records them.
        if let Err(error) = self.members.assign_events(false).await {
            tracing::warn!(%error, "cannot record the imported events");
        }
        own.exec_drop("REPLACE INTO quartet.import_differences VALUES (1, ?)", (list,)).await?;
        own.exec_drop("UPDATE quartet.imports SET is_done = TRUE WHERE `database` = ?", (database,)).await?;
        self.report_done(own).await
    }

    fn with_stored_name(&self, request: &Request) -> Result<Request, Stop> {
        Ok(Request {
            database: self.members.volume.table_names()?.stored(&request.database),
            ..request.clone()
        })
    }

    /// `is_ours`: the database has an earlier copy of this import.
    async fn check_target(&self, own: &mut Conn, request: &Request, is_ours: bool) -> Result<(), Stop> {
        let database = &request.database;
        own.query_drop(format!("CREATE DATABASE IF NOT EXISTS {}", identifier(database))).await?;
        let mut reader = rows::reader(&self.members.sql, database).await?;

        let why = if !is_ours && reader.query_first::<u8, _>(IS_USED).await?.is_some() {
            format!("The database {database} is not empty. Import into new volumes.")
        } else if request.source.password.contains(['\n', '\0']) {
            "The source's password must have no line break and no zero byte.".into()
        } else {
            return Ok(());
        };
        Err(Stop::Interrupted(why))
    }

    /// Replaces the database by a snapshot of the source. `written`: its name in the spec, which any source knows.
    async fn copy<'a>(
        &'a self,
        own: &mut Conn,
        request: &'a Request,
        written: &str,
        is_repeated: bool,
        copies: &mut u32,
    ) -> Result<Follower<'a>, Stop> {
        let Request { database, id, .. } = request;
        let (mut source, uses_tls) = source::connect(&request.source, written).await.map_err(|error| {
            let (host, port) = (&request.source.host, request.source.port);
            Stop::Interrupted(format!("Cannot connect to the source at {host}, port {port}: {error}"))
        })?;
        let total_bytes = self.check_source(&mut source, is_repeated).await?;
        let of_servers = self.compare_servers(&mut source, request).await?;

        for table in RECORDS {
            own.query_drop(table).await?;
        }
        own.exec_drop("REPLACE INTO quartet.imports VALUES (?, ?, FALSE)", (database, id)).await?;
        let collation: Option<String> = source.query_first("SELECT @@collation_database").await?;
        let (position, catalog) = source::snapshot(&mut source).await?;
        let mut replica = Replica::start(&self.members, request, uses_tls, &position).await?;

        *copies += 1;
        self.update(|progress| {
            let differences = progress.differences.take();
            *progress = Progress { phase: Phase::Preparing, total_bytes, differences, ..Progress::default() };
        });
        let (name, collation) = (identifier(database), identifier(&collation.unwrap_or_default()));
        // `CREATE OR REPLACE` alone can fail on foreign keys.
        own.query_drop(format!("DROP DATABASE {name}")).await?;
        own.query_drop(format!("CREATE OR REPLACE DATABASE {name} COLLATE {collation}")).await?;
        let mut schema = Schema::rehearse(&self.members, database, &catalog).await?;
        self.publish(&[of_servers, differences::of_objects(&schema)].concat())?;

        self.report(Phase::Copying, "");
        let count = |bytes: u64| {
            self.update(|progress| {
                progress.copied_bytes += bytes;
                progress.total_bytes = progress.total_bytes.max(progress.copied_bytes);
            });
        };
        schema.fill(&mut source, count).await?;
        self.update(|progress| progress.total_bytes = progress.copied_bytes);

        replica.filter(database, &schema.untracked).await?;
        Ok(Follower::new(self, request, schema, replica))
    }

    /// Fails if the replication must not start.
    async fn compare_servers(&self, source: &mut Conn, request: &Request) -> Result<Vec<Difference>, Stop> {
        let reader = &mut rows::reader(&self.members.sql, &request.database).await?;
        let catalog = catalog::read(source).await?;
        let found = differences::of_servers(source, reader, &request.source.user, &catalog).await?;

        let xa = differences::xa();
        if found.contains(&xa) && !self.accepted()?.pending(std::slice::from_ref(&xa)).is_empty() {
            self.publish(&found)?;
            return Err(Stop::Interrupted(xa.message));
        }
        Ok(found)
    }

    /// Returns the estimated size of the rows. `is_repeated`: an earlier copy still takes room.
    async fn check_source(&self, source: &mut Conn, is_repeated: bool) -> Result<u64, Stop> {
        let names = self.members.volume.table_names()?;
        let (mut obstacles, (rows, indexes)) =
            (source::obstacles(source, names).await?, source::size(source).await?);
        if !is_repeated && self.members.volume.room()?.0 < (rows + indexes) / 4 * 5 {
            obstacles
                .push(format!("The source has {} MiB: increase spec.storage.size.", (rows + indexes) >> 20));
        }
        if provider::is_missing(&self.members.options) {
            obstacles.push(format!("The first member {}: use another image.", provider::MISSING));
        }
        if obstacles.is_empty() { Ok(rows) } else { Err(Stop::Interrupted(obstacles.join(" "))) }
    }

    async fn clean_up(&self, own: &mut Conn, database: &str) -> Result<(), Stop> {
        replica::stop(own, &self.members).await?;
        Ok(Account::Loader(database).remove(&self.members.sql).await?)
    }

    fn must_finish(&self) -> bool {
        self.request.borrow().as_ref().is_some_and(|request| request.finish)
    }

    fn accepted(&self) -> Result<Accepted, Stop> {
        Ok(Additions::read(&self.members.options.passwords)?.import_accept.iter().collect())
    }

    /// Returns whether one of the differences holds `finish`.
    fn publish(&self, differences: &[Difference]) -> Result<bool, Stop> {
        let accepted = self.accepted()?;
        let listed = accepted.listed(differences);
        self.report.send_modify(|report| report.get_or_insert_default().differences = Some(listed));
        Ok(!accepted.pending(differences).is_empty())
    }

    async fn report_done(&self, own: &mut Conn) -> Result<(), Stop> {
        let lists: Vec<String> = recorded(own, "SELECT list FROM quartet.import_differences").await?;
        let differences = lists.first().map(|list| serde_json::from_str(list)).transpose()?;
        self.report.send_modify(|report| report.get_or_insert_default().differences = differences);
        self.report(Phase::Done, "");
        Ok(())
    }

    fn report(&self, phase: Phase, message: impl Into<String>) {
        // Names from the source can have characters that control a terminal.
        let message = message.into().replace(char::is_control, " ");
        self.update(|it| {
            (it.phase, it.message) = (phase, message);
            it.lag_ms = it.lag_ms.filter(|_| matches!(phase, Phase::Following | Phase::Comparing));
        });
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.report.send_modify(|report| change(report.get_or_insert_default()));
    }
}

/// The rows of a table that exists only after an import has begun.
async fn recorded<Row: FromRow + Send + 'static>(own: &mut Conn, query: &str) -> Result<Vec<Row>, Error> {
    match own.query(query).await {
        Err(Error::Server(error)) if error.code == NO_SUCH_TABLE => Ok(Vec::new()),
        read => read,
    }
}
