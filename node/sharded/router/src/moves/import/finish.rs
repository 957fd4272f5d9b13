//! Compares both sides when the source is no longer written.
//!
//! The source's writers are never stopped. A comparison counts only if nothing was written from before it until after it.

use std::time::Duration;

use futures::future::join;
use postgres_protocol::escape::escape_literal;
use quartet_client::import::Phase;
use tokio::time::{sleep, timeout};

use super::Import;
use super::follow::{RECEIVED, SCHEMA_CHANGED};
use crate::guard;
use crate::moves::check::replication_obstacles;
use crate::moves::database::Table;
use crate::moves::roles::Job;
use crate::moves::run::{Stop, number, rows, until_none};
use crate::moves::unlogged;
use crate::moves::user_code::DATABASE_OWNER;

/// The source must be without writes for this long before the comparison begins.
pub(super) const QUIET: Duration = Duration::from_secs(2);
/// The source's stack limits the parts of a `UNION`.
const SEQUENCES_PER_QUERY: usize = 100;
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The source's position of the last commit that has changed rows.
const APPLIED: &str = "SELECT max(remote_lsn) FROM pg_replication_origin_status";
/// The commit makes the source flush its WAL beyond this position, and send it.
const END_OF_WAL: &str = "SELECT pg_current_wal_insert_lsn() - '0/0' WHERE txid_current() > 0";
/// Transactions that have changed rows or definitions, and are still open or prepared.
const WRITERS: &str = "SELECT DISTINCT coalesce('user ' || usename || ' (process ' || pid || ')', 'a prepared transaction') \
    FROM pg_locks LEFT JOIN pg_stat_activity USING (pid) WHERE mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
    AND (pid IS NULL OR usename IS NOT NULL) AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
    AND relation IN (SELECT oid FROM ({RELATIONS}) AS own) LIMIT 5";
const SEQUENCES: &str = "SELECT name FROM ({RELATIONS}) AS own WHERE relkind = 'S' AND relnamespace <> 'quartet'::regnamespace ORDER BY oid";

/// Two of these are equal if the source was not written between them.
#[derive(PartialEq)]
struct Writes {
    applied: String,
    /// The name, `last_value` and `is_called`.
    sequences: Vec<[String; 3]>,
    unlogged: Vec<[String; 2]>,
}

impl Import<'_> {
    /// Returns what it has to wait for. None if the record has another phase now.
    pub(super) async fn try_to_finish(&mut self) -> Result<Option<String>, Stop> {
        let owner = self.admin.value(DATABASE_OWNER).await?;
        let snapshot = guard::snapshot(&mut self.admin).await?;
        let tables: Vec<_> = snapshot
            .relations
            .iter()
            .filter(|it| it.table && !it.partitioned)
            .map(|it| Table::new(it, &owner, None))
            .collect();
        let names = self.admin.query(unlogged::TABLES).await?.concat();
        let small: Vec<_> = tables.iter().filter(|it| names.contains(&it.path)).collect();

        let before = match self.writes(&small).await? {
            Ok(writes) => writes,
            Err(why) => return Ok(Some(why)),
        };
        sleep(QUIET).await;
        let still_written = || Some("The source is still being written. Stop its writers.".to_owned());
        if self.writes(&small).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }

        // For example, there may be a large object by now.
        if let Some(why) = self.list(&replication_obstacles()).await?.pop() {
            return Ok(Some(why));
        }

        self.show(Phase::Comparing, String::new());
        let mut writer = self.log_in(Job::Writer).await?;
        for table in &small {
            let rows = self.ask_owners::<1>(&[unlogged::select(table, "")]).await?.into_flattened();
            unlogged::replace(&mut writer, table, &rows).await?;
        }
        let different = self.compare(&tables).await?;
        self.refresh_views().await?;

        if self.dump().await? != self.record.dump || self.source_state().await?.catalog != self.record.catalog
        {
            return self.start_again(SCHEMA_CHANGED).await.map(|()| None);
        }
        if self.writes(&small).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }
        if !different.is_empty() {
            return Err(Stop::Failed(format!(
                "These tables differ from the source: {}.",
                different.join(", ")
            )));
        }

        for values in before.sequences {
            let values = values.map(|it| escape_literal(&it)).join(", ");
            self.admin.query(&format!("SET LOCAL synchronous_commit = off; SELECT setval({values})")).await?;
        }
        self.enter(Phase::Finishing).await.map(|()| None)
    }

    /// Waits until the source's commits so far have arrived. The inner error says why more are to come.
    async fn writes(&mut self, unlogged: &[&Table]) -> Result<Result<Writes, String>, Stop> {
        let mut writers = self.list(&self.sql(&format!("{WRITERS}; {END_OF_WAL}"))).await?;
        let end: u64 = number(&writers.pop().unwrap_or_default())?;
        if !writers.is_empty() {
            return Ok(Err(format!(
                "The source is still being written by {}. Stop its writers.",
                writers.join(", ")
            )));
        }

        let behind = format!("SELECT WHERE ({RECEIVED}) <= {end}");
        if timeout(ARRIVAL_TIMEOUT, until_none(&mut self.admin, &behind)).await.ok().transpose()?.is_none() {
            return Ok(Err("Waiting for the source's last writes to arrive.".into()));
        }

        let read =
            |name: &String| format!("SELECT {}, last_value, is_called FROM {name}", escape_literal(name));
        let names = self.sql(SEQUENCES);
        let each: Vec<_> = self.admin.query(&names).await?.concat().iter().map(read).collect();
        let sequences: Vec<_> =
            each.chunks(SEQUENCES_PER_QUERY).map(|some| some.join(" UNION ALL ")).collect();
        let digests: Vec<_> = unlogged.iter().map(|it| it.digest()).collect();
        Ok(Ok(Writes {
            sequences: self.ask_owners(&sequences).await?,
            unlogged: self.ask_owners(&digests).await?,
            applied: self.admin.value(APPLIED).await?,
        }))
    }

    /// Describes the tables whose rows differ. Both sides read at the same time.
    async fn compare(&mut self, tables: &[Table]) -> Result<Vec<String>, Stop> {
        let is_utf8 = self.list("SHOW server_encoding").await? == ["UTF8"];
        let convert = |text| if is_utf8 { text } else { format!("md5(convert_to({text}, 'UTF8'))") };
        let queries: Vec<_> = tables.iter().map(|table| table.digest_of(convert)).collect();

        let mut reader = self.log_in(Job::Reader).await?;
        let ours = async {
            let mut digests = Vec::new();
            for query in &queries {
                digests
                    .extend(rows::<2>(&mut reader, &format!("SET LOCAL lc_monetary = 'C'; {query}")).await?);
            }
            Ok::<_, Stop>(digests)
        };
        let (theirs, ours) = join(self.ask_owners::<2>(&queries), ours).await;
        let (theirs, ours) = (theirs?, ours?);
        if [theirs.len(), ours.len()] != [tables.len(); 2] {
            return Err(Stop::Interrupted("Not all tables were compared.".into()));
        }

        let different =
            tables.iter().zip(theirs.iter().zip(&ours)).filter(|(_, (theirs, ours))| theirs != ours);
        Ok(different
            .map(|(table, (theirs, ours))| {
                format!("{} ({} rows there, {} here)", table.path, theirs[0], ours[0])
            })
            .collect())
    }
}
