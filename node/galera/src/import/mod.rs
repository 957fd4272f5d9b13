//! Fills a database from a running MariaDB: a dump, then the server's own replication, then a comparison.
//!
//! The first member does this. After any interruption of that member, it starts again with an empty database. The table
//! `quartet.imports` proves that the data is the import's, and records the end. Until then, the operator lets users
//! only read. Nothing is created on the source.
//!
//! The source's users have written its stored code. So the superuser's session only creates the database and controls
//! the replication. The dump is loaded, and the copy is read, with [limited accounts](crate::schema::accounts).

mod contents;
mod dump;
mod replica;
mod source;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::routing::get;
use axum::{Json, Router};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_client::galera::MemberState;
use quartet_client::import::{FILE, PATH, Phase, Progress, Request};
use quartet_supervise::files::{self, FileError};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Options;
use crate::inputs::optional_json;
use crate::schema::accounts::Account;
use crate::schema::definers::{self, Author};
use crate::schema::statement::identifier;
use crate::server::sql::{NO_SUCH_TABLE, within};
use crate::server::{Children, provider};
use crate::unreplicated::Unreplicated;

/// The file with the source's CA, beside the server's socket.
const CA: &str = "import-ca.crt";
const TICK: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A check is followed by a pause of at least this many times its duration.
const PAUSE: u32 = 5;
const SOURCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Each copy is a load on the source.
const COPIES_MAX: u32 = 5;

const RECORDS: &str = "CREATE TABLE IF NOT EXISTS quartet.imports (`database` VARBINARY(256) PRIMARY KEY, \
    id VARBINARY(256) NOT NULL, is_done BOOLEAN NOT NULL) ENGINE=InnoDB";
const IS_USED: &str = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() \
    UNION SELECT 1 FROM mysql.proc WHERE db = DATABASE() UNION SELECT 1 FROM mysql.event WHERE db = DATABASE()";
const IS_CHANGED: &str = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() \
    AND (UPDATE_TIME >= @quiet_since OR CREATE_TIME >= @quiet_since) LIMIT 1";

/// Why an attempt has ended.
enum Stop {
    /// The import starts again.
    Interrupted(String),
    Failed(String),
}

impl<E: std::error::Error> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Interrupted(error.to_string())
    }
}

pub(crate) fn is_requested(options: &Options) -> bool {
    options.passwords.join(FILE).exists()
}

/// Further arguments of a server. Only the import starts the replication, and its backlog must not fill the volume.
pub(crate) fn arguments(options: &Options) -> impl Iterator<Item = String> {
    let fixed = [
        "--skip-slave-start",
        "--log-slave-updates",
        "--relay-log-space-limit=64M",
        "--max-relay-log-size=16M",
    ];
    // The ID must differ from that of the source, and of its other replicas.
    let all = fixed
        .map(String::from)
        .into_iter()
        .chain([format!("--master-info-file={}", replica::SOURCE_FILE)])
        .chain([format!("--server-id={}", fastrand::u32(1 << 30..1 << 31))]);
    is_requested(options).then_some(all).into_iter().flatten()
}

pub(crate) struct Importer {
    members: Unreplicated,
    children: Children,
    request: watch::Receiver<Option<Request>>,
    progress: watch::Sender<Option<Progress>>,
}

impl Importer {
    pub(crate) fn new(members: Unreplicated, children: Children) -> Result<Self, FileError> {
        let path = members.options.passwords.join(FILE);
        // The file has `null` while the source's Secret is missing.
        let request = files::follow(move || optional_json::<Option<Request>>(&path).map(Option::flatten))?;
        Ok(Self { members, children, request, progress: watch::Sender::default() })
    }

    pub(crate) fn router(&self) -> Router {
        let progress = self.progress.subscribe();
        Router::new().route(PATH, get(|| async move { Json(progress.borrow().clone()) }))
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
        let (mut copies, mut published) = (0, self.members.published.clone());
        loop {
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
                Err(Stop::Interrupted(why)) if copies < COPIES_MAX => {
                    tracing::warn!(why, "the import cannot continue, retrying");
                    self.report(if copies == before { Phase::Blocked } else { Phase::Checking }, why);
                    sleep(if copies == before {
                        RETRY_AFTER.max(PAUSE * start.elapsed())
                    } else {
                        RETRY_AFTER
                    })
                    .await;
                    continue;
                }
                Err(Stop::Interrupted(why) | Stop::Failed(why)) => why,
            };
            if let Ok(mut own) = self.members.sql.connect().await {
                // If this fails, the next attempt does it.
                let _ = replica::stop(&mut own, &self.members).await;
            }
            let pod = published.borrow().member_name.clone();
            return self
                .report(Phase::Failed, format!("Delete the pod {pod} to start again. The cause: {why}"));
        }
    }

    async fn attempt(&self, request: Option<&Request>, copies: &mut u32) -> Result<(), Stop> {
        let own = &mut self.members.sql.connect().await?;
        own.query_drop(format!("{}, wsrep_sync_wait = 1", source::SESSION)).await?;
        let records: Vec<(String, String, bool)> = match own.query("SELECT * FROM quartet.imports").await {
            Err(Error::Server(error)) if error.code == NO_SUCH_TABLE => Vec::new(),
            read => read?,
        };
        if records.iter().any(|(.., is_done)| *is_done) {
            self.report(Phase::Done, "");
            return Ok(());
        }
        if !records.is_empty() {
            replica::stop(own, &self.members).await?;
        }
        let Some(request @ Request { database, id, .. }) = request else {
            self.progress.send_replace(None);
            return Ok(());
        };
        let name = identifier(database);
        own.query_drop(format!("CREATE DATABASE IF NOT EXISTS {name}; USE {name}")).await?;
        let is_ours = records.iter().any(|record| (&record.0, &record.1) == (database, id));
        if !is_ours && self.reader(database).await?.query_first::<u8, _>(IS_USED).await?.is_some() {
            return Err(Stop::Interrupted(format!(
                "The database {database} is not empty. Import into new volumes."
            )));
        }
        if request.source.password.contains(['\n', '\0']) {
            return Err(Stop::Interrupted(
                "The source's password must have no line break and no zero byte.".into(),
            ));
        }
        let (mut source, uses_tls) = source::connect(&request.source, database)
            .await
            .map_err(|error| Stop::Interrupted(format!("Cannot connect to the source: {error}")))?;
        let total_bytes = self.check(&mut source, is_ours).await?;
        let collation: Option<String> = source.query_first("SELECT @@collation_database").await?;
        source.disconnect().await?;

        *copies += 1;
        self.progress.send_replace(Some(Progress {
            phase: Phase::Copying,
            total_bytes,
            ..Progress::default()
        }));
        own.query_drop(RECORDS).await?;
        own.exec_drop("REPLACE INTO quartet.imports VALUES (?, ?, FALSE)", (database, id)).await?;
        let collation = identifier(&collation.unwrap_or_default());
        // `CREATE OR REPLACE` alone can fail on foreign keys.
        own.query_drop(format!("DROP DATABASE {name}")).await?;
        own.query_drop(format!("CREATE OR REPLACE DATABASE {name} COLLATE {collation}; USE {name}")).await?;
        let run = &self.members.options.run_dir;
        tokio::fs::write(run.join(CA), request.source.ca.clone().unwrap_or_default()).await?;
        let count = |bytes: u64| {
            self.update(|it| {
                it.copied_bytes += bytes;
                it.total_bytes = it.total_bytes.max(it.copied_bytes);
            });
        };
        let from = dump::load(&self.children, &self.members, request, dump::TABLES, count).await?;
        let from = from.ok_or_else(|| Stop::Failed("the dump has no position in the binary log".into()))?;
        self.update(|it| it.total_bytes = it.copied_bytes);
        self.complete_code(own, database).await?;
        replica::start(own, &self.members, request, uses_tls, &from).await?;
        self.report(Phase::Following, "");
        self.follow(own, request).await?;

        self.report(Phase::Finishing, "");
        replica::stop(own, &self.members).await?;
        contents::drop_routines(own).await?;
        dump::load(&self.children, &self.members, request, dump::EVENTS, drop).await?;
        self.complete_code(own, database).await?;
        own.exec_drop("UPDATE quartet.imports SET is_done = TRUE WHERE `database` = ?", (database,)).await?;
        self.report(Phase::Done, "");
        Ok(())
    }

    /// A session that reads the copy.
    async fn reader(&self, database: &str) -> Result<Conn, Stop> {
        let mut reader = Account::Reader.connect(&self.members.sql).await?;
        reader.query_drop(format!("{}, wsrep_sync_wait = 1", source::SESSION)).await?;
        reader.query_drop(format!("USE {}", identifier(database))).await?;
        Ok(reader)
    }

    /// Afterwards, each definer exists, and has no privileges outside of the database.
    async fn complete_code(&self, own: &mut Conn, database: &str) -> Result<(), Stop> {
        let names = contents::definers(&mut self.reader(database).await?).await?;
        contents::create_definers(own, database, &names).await?;
        Ok(definers::limit(&self.members.sql, database, Author::Source).await?)
    }

    /// Returns the estimated size of the dump. `is_repeated`: an earlier copy still takes room.
    async fn check(&self, source: &mut Conn, is_repeated: bool) -> Result<u64, Stop> {
        let (mut obstacles, (rows, indexes)) =
            (source::obstacles(source).await?, source::size(source).await?);
        if !is_repeated && self.members.volume.room()?.0 < (rows + indexes) / 4 * 5 {
            obstacles
                .push(format!("The source has {} MiB: increase spec.storage.size.", (rows + indexes) >> 20));
        }
        if provider::is_missing(&self.members.options) {
            obstacles.push(format!("The first member {}: use another image.", provider::MISSING));
        }
        if obstacles.is_empty() { Ok(rows) } else { Err(Stop::Interrupted(obstacles.join(" "))) }
    }

    /// Returns when `finish` is set, and both sides were equal while nobody wrote.
    async fn follow(&self, own: &mut Conn, request: &Request) -> Result<(), Stop> {
        let (mut source, mut reached) = (None, Instant::now());
        let copy = &mut self.reader(&request.database).await?;
        let owner = Account::Owner(&request.database).definer();
        loop {
            sleep(TICK).await;
            copy.query_drop("SET @quiet_since = NOW() - INTERVAL 1 SECOND").await?;
            let mut open = self.catch_up(own, request, source.take(), &mut reached).await?;
            let must_finish = self.request.borrow().as_ref().is_some_and(|request| request.finish);
            if !must_finish {
                self.report(Phase::Following, "Stop the source's writers, then set import.finish.");
            } else if copy.query_first::<u8, _>(IS_CHANGED).await?.is_some() {
                self.report(Phase::Following, "Waiting until nobody writes to the source's database.");
            } else {
                self.report(Phase::Comparing, "");
                let (theirs, ours) = tokio::join!(contents::read(&mut open), contents::read(copy));
                if matches!(theirs, Err(Error::Io(_))) {
                    continue;
                }
                open = self.catch_up(own, request, Some(open), &mut reached).await?;
                if copy.query_first::<u8, _>(IS_CHANGED).await?.is_none() {
                    let (theirs, ours) = (theirs?, ours?);
                    let differs = |name: &&String| match (theirs.get(*name), ours.get(*name)) {
                        // This code has got another definer here.
                        (Some(_), Some(definer)) if *definer == owner => false,
                        (theirs, ours) => theirs != ours,
                    };
                    let names: BTreeSet<_> =
                        theirs.keys().chain(ours.keys()).filter(differs).take(10).cloned().collect();
                    let names = Vec::from_iter(names).join(", ");
                    return if names.is_empty() {
                        Ok(())
                    } else {
                        Err(Stop::Failed(format!("the copy differs from the source in {names}")))
                    };
                }
            }
            source = Some(open);
        }
    }

    /// Waits until all that the source has now has arrived. Returns a connection to the source.
    async fn catch_up(
        &self,
        own: &mut Conn,
        request: &Request,
        mut source: Option<Conn>,
        reached: &mut Instant,
    ) -> Result<Conn, Stop> {
        let report_lag =
            |since: Instant| self.update(|it| it.lag_ms = u64::try_from(since.elapsed().as_millis()).ok());
        let (open, end, asked) = loop {
            let (asked, known) = (Instant::now(), source.take());
            let asking = async {
                let mut open = match known {
                    Some(open) => open,
                    None => source::connect(&request.source, &request.database).await?.0,
                };
                within(SOURCE_TIMEOUT, replica::end_of(&mut open)).await.map(|end| (open, end, asked))
            };
            match asking.await {
                Ok(answer) => break answer,
                Err(error) => self.report(Phase::Following, format!("Waiting for the source: {error}")),
            }
            report_lag(*reached);
            sleep(4 * TICK).await;
        };
        while !replica::has_reached(own, &end).await? {
            report_lag(*reached);
        }
        *reached = asked;
        report_lag(asked);
        Ok(open)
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
        self.progress.send_modify(|progress| change(progress.get_or_insert_default()));
    }
}
