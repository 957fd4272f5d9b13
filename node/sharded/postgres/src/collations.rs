//! Another ICU or C library may order text differently, and an index in the old order gives wrong answers.
//!
//! Clients are let in only while a file in the data says that it was checked with this installation. The primary
//! rebuilds what does not fit, and standbys wait for that.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use postgres_protocol::escape::escape_literal;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_postgres::error::SqlState;

use crate::sql::{Local, Session, SqlError};
use crate::tools::Programs;

/// The one schema error of an instance that ends by itself.
pub const REBUILDING: &str = "this image orders text differently; clients wait until the indexes are rebuilt";
const FILE: &str = "quartet_collations";
/// Ends the file while only unused collations have other versions.
const UNUSED: &str = " unused";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a repair is announced to the standbys before it starts.
const NOTICE: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_mins(5);

/// Changes with each repair, and is replicated.
const STAMP: &str = "SELECT pg_is_in_recovery(), shobj_description(oid, 'pg_tablespace') FROM pg_tablespace \
    WHERE spcname = 'pg_global'";
const DATABASES: &str = "SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
const OLD_DATABASE: &str =
    "datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)";
const OLD_COLLATION: &str = "collversion <> pg_collation_actual_version(oid)";
/// 950 and 951 order by bytes. Text can also be inside of another type or an expression.
const INDEXES: &str = "SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE indexrelid >= 16384 AND relkind = 'i' AND relpersistence <> 't' AND indisvalid
      AND (indexprs IS NOT NULL OR indpred IS NOT NULL OR NOT indcollation::oid[] <@ '{0,950,951}' OR EXISTS (
        SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = indrelid AND attnum = ANY (indkey)
          AND (typcategory IN ('A', 'C', 'R') OR typtype = 'd' OR typname = 'jsonb')))";
const PARTITIONS: &str = "SELECT oid::regclass::text, relowner::regrole::text FROM pg_class c
    WHERE relispartition AND relkind = 'r' AND relpersistence <> 't' AND (
      SELECT bool_or(partstrat = 'r' AND NOT partcollation::oid[] <@ '{0,950,951}')
      FROM pg_partition_ancestors(c.oid) JOIN pg_partitioned_table ON partrelid = relid)";

/// Divides by zero at a misplaced row. Even reading the bounds may run a user's code, so it runs as the table's owner.
/// Unlike a query, an index sees the rows that a policy hides.
const CHECK_BOUNDS: &str =
    "CREATE FUNCTION pg_temp.check_bounds(name regclass) RETURNS void SECURITY DEFINER LANGUAGE plpgsql AS $$
    BEGIN EXECUTE format('CREATE INDEX ON %s ((1)) WHERE 1 / (%s)::int = 0', name,
        coalesce(pg_get_partition_constraintdef(name), 'true')); END $$";

/// Checks each server of the manager.
#[derive(Default)]
pub(crate) struct Collations {
    server: Option<u64>,
    task: JoinSet<()>,
    problem: watch::Sender<Option<String>>,
}

struct Check {
    local: Local,
    programs: Programs,
    data: PathBuf,
    problem: watch::Sender<Option<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Changed {
    Nothing,
    Unused,
    Used,
}

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("{}", .0.text())]
    Sql(#[from] SqlError),
    #[error("cannot write {FILE}: {0}")]
    Write(#[from] io::Error),
    #[error("{0}. To correct it, set spec.image to the earlier image for a while")]
    Data(String),
}

impl From<tokio_postgres::Error> for CheckError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Sql(error.into())
    }
}

impl Collations {
    /// `server`: the number of the running one.
    pub(crate) fn follow(&mut self, server: Option<u64>, local: &Local, programs: &Programs, data: PathBuf) {
        if self.server != server {
            *self = Self { server, ..Self::default() };
            if server.is_some() {
                let (local, programs, problem) = (local.clone(), programs.clone(), self.problem.clone());
                self.task.spawn(Check { local, programs, data, problem }.run());
            }
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone()
    }
}

/// `pg_hba.conf` for this data. Routers still finish prepared transactions, whose locks a repair needs.
pub(crate) fn restrict(access: String, programs: &Programs, data: &Path) -> String {
    if is_open(programs, data) {
        access
    } else {
        access.replace(" all all all ", " all quartet all ") + "host all all all reject\n"
    }
}

fn is_open(programs: &Programs, data: &Path) -> bool {
    fs::read_to_string(data.join(FILE)).is_ok_and(|text| text.starts_with(&installation(programs)))
}

/// Marks the collations of new data as checked.
pub(crate) fn trust(programs: &Programs, data: &Path) -> io::Result<()> {
    programs.write_private(&data.join(FILE), &installation(programs))
}

/// The server is linked to one ICU, and the C library belongs to the distribution.
fn installation(programs: &Programs) -> String {
    let server = fs::metadata(programs.path("postgres")).and_then(|it| Ok((it.len(), it.modified()?)));
    let distribution = fs::read_to_string("/etc/os-release");
    hex::encode(Sha256::digest(format!("{:?} {:?}", server.ok(), distribution.ok())))
}

impl Check {
    async fn run(self) {
        loop {
            let Ok(session) = self.connect("postgres").await else {
                sleep(POLL_INTERVAL / 2).await;
                continue;
            };
            let Err(error) = self.watch(&session).await else { return };
            if !session.is_closed() {
                tracing::warn!(%error, "cannot check or repair the order of text");
                let problem = format!("cannot adapt to this image's order of text: {error}");
                self.problem.send_replace((!is_open(&self.programs, &self.data)).then_some(problem));
            }
            sleep(if matches!(error, CheckError::Data(_)) { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Ends when the server is a primary with fitting data.
    async fn watch(&self, session: &Session) -> Result<(), CheckError> {
        let (own, file) = (installation(&self.programs), self.data.join(FILE));
        loop {
            let row = session.query_one(STAMP, &[]).await?;
            let (is_standby, stamp): (bool, Option<String>) = (row.try_get(0)?, row.try_get(1)?);
            let checked = format!("{own}{}", stamp.unwrap_or_default());
            if fs::read_to_string(&file).is_ok_and(|text| text == checked) {
                self.problem.send_replace(None);
                if !is_standby {
                    return Ok(());
                }
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let mut databases = Vec::new();
            for row in session.query(DATABASES, &[]).await? {
                let name: String = row.try_get(0)?;
                databases.push((changed(&self.connect(&name).await?).await?, name));
            }
            match databases.iter().map(|(changed, _)| *changed).max() {
                None | Some(Changed::Nothing) => {
                    self.programs.write_private(&file, &checked)?;
                    continue;
                }
                Some(Changed::Unused) => self.programs.write_private(&file, &(checked + UNUSED))?,
                Some(Changed::Used) => self.close(session).await?,
            }
            if is_standby {
                sleep(NOTICE).await;
            } else {
                self.repair(session, &databases).await?;
            }
        }
    }

    async fn close(&self, session: &Session) -> Result<(), CheckError> {
        self.programs.write_private(&self.data.join(FILE), "")?;
        self.problem.send_modify(|problem| _ = problem.get_or_insert_with(|| REBUILDING.into()));
        loop {
            let is_closed = "SELECT FROM pg_hba_file_rules WHERE auth_method = 'reject'";
            let is_closed = !session.query(is_closed, &[]).await?.is_empty();
            sleep(POLL_INTERVAL / 5).await;
            let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                       WHERE backend_type = 'client backend' AND usename <> current_user";
            if session.query(end, &[]).await?.is_empty() && is_closed {
                return Ok(());
            }
        }
    }

    async fn repair(&self, session: &Session, databases: &[(Changed, String)]) -> Result<(), CheckError> {
        let stamp = || format!("COMMENT ON TABLESPACE pg_global IS 'collations {}'", uuid::Uuid::new_v4());
        for (changed, name) in databases {
            if *changed == Changed::Used {
                // Half-rebuilt data fits no library.
                set_versions(&self.connect(name).await?, "'rebuilding'", "'rebuilding'").await?;
            }
        }
        session.batch_execute(&stamp()).await?;
        sleep(NOTICE).await;
        // New databases are copied from it.
        session.batch_execute("ALTER DATABASE template0 ALLOW_CONNECTIONS true").await?;
        let template = self.connect("template0").await;
        session.batch_execute("ALTER DATABASE template0 ALLOW_CONNECTIONS false").await?;
        refresh(&template?).await?;
        for (changed, name) in databases {
            let database = self.connect(name).await?;
            if *changed == Changed::Used {
                rebuild(&database, name).await?;
            }
            refresh(&database).await?;
        }
        Ok(session.batch_execute(&stamp()).await?)
    }

    async fn connect(&self, database: &str) -> Result<Session, SqlError> {
        let session = self.local.connect(database).await?;
        session.batch_execute("SET session_replication_role = replica").await?;
        Ok(session)
    }
}

async fn changed(database: &Session) -> Result<Changed, SqlError> {
    let query = format!(
        "WITH other AS (SELECT oid FROM pg_collation WHERE {OLD_COLLATION}) \
         SELECT EXISTS (SELECT FROM pg_database WHERE {OLD_DATABASE}) \
           OR EXISTS (SELECT FROM pg_depend JOIN other ON refclassid = 'pg_collation'::regclass AND refobjid = other.oid), \
           EXISTS (SELECT FROM other)"
    );
    let row = database.query_one(&query, &[]).await?;
    Ok(match (row.try_get(0)?, row.try_get(1)?) {
        (true, _) => Changed::Used,
        (false, true) => Changed::Unused,
        (false, false) => Changed::Nothing,
    })
}

async fn rebuild(database: &Session, name: &str) -> Result<(), CheckError> {
    for row in database.query(INDEXES, &[]).await? {
        let index: String = row.try_get(0)?;
        tracing::info!(database = name, index, "rebuilding an index for another order of text");
        // Its functions run as the owner of the table, and may expect this schema.
        let rebuilt =
            database.batch_execute(&format!("SET LOCAL search_path = public; REINDEX INDEX {index}")).await;
        let failed = |error| {
            CheckError::Data(format!("index {index} of database {name}: {}", SqlError::from(error).text()))
        };
        rebuilt.map_err(failed)?;
    }
    for row in database.query(PARTITIONS, &[]).await? {
        let (table, owner): (String, String) = (row.try_get(0)?, row.try_get(1)?);
        let check = format!(
            "BEGIN; {CHECK_BOUNDS}; ALTER FUNCTION pg_temp.check_bounds OWNER TO {owner}; \
             SELECT pg_temp.check_bounds({}); ROLLBACK",
            escape_literal(&table)
        );
        if let Err(error) = database.batch_execute(&check).await {
            let is_outside = error.code() == Some(&SqlState::DIVISION_BY_ZERO);
            let why = if is_outside {
                "it has rows outside of its bounds".into()
            } else {
                SqlError::from(error).text()
            };
            return Err(CheckError::Data(format!("partition {table} of database {name}: {why}")));
        }
    }
    Ok(())
}

async fn refresh(database: &Session) -> Result<(), SqlError> {
    set_versions(database, "pg_database_collation_actual_version(oid)", "pg_collation_actual_version(oid)")
        .await
}

async fn set_versions(database: &Session, own: &str, of_collations: &str) -> Result<(), SqlError> {
    let statements = format!(
        "UPDATE pg_database SET datcollversion = {own} WHERE {OLD_DATABASE}; \
         UPDATE pg_collation SET collversion = {of_collations} WHERE {OLD_COLLATION}"
    );
    Ok(database.batch_execute(&statements).await?)
}
