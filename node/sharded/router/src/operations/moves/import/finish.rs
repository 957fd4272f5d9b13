//! Copies and compares what is left when the source is no longer written.
//!
//! The source's writers are never stopped. A comparison counts only if nothing was written from before it until after it.
//!
//! 1. Wait until all commits have arrived, and note the [`Writes`] so far. They must stay the same for [`QUIET`].
//! 2. Copy the rows that no subscription brings, and compare those that are not compared yet.
//! 3. Review the catalogs, and check that the [`Writes`] are still the same.
//! 4. Set the sequences, and record the phase `Finishing`. That is the decision.

use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_client::import::Phase;
use tokio::time::sleep;

use super::Import;
use super::compare::{Comparisons, differing};
use super::follow::SCHEMA_CHANGED;
use super::review::Schema;
use crate::operations::moves::database::Table;
use crate::operations::moves::extensions::ExtensionTable;
use crate::operations::moves::run::Stop;

/// The source must be without writes for this long before the comparison begins.
pub(super) const QUIET: Duration = Duration::from_secs(2);
/// The source's stack limits the parts of a `UNION`.
const SEQUENCES_PER_QUERY: usize = 100;
/// The source's position of the last commit that has changed rows.
const APPLIED: &str = "SELECT max(remote_lsn) FROM pg_replication_origin_status";
/// Transactions that have changed rows or definitions, and are still open or prepared.
const WRITERS: &str = "SELECT DISTINCT coalesce('user ' || usename || ' (process ' || pid || ')', 'a prepared transaction') \
    FROM pg_locks LEFT JOIN pg_stat_activity USING (pid) WHERE mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
    AND (pid IS NULL OR usename IS NOT NULL) AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
    AND relation IN (SELECT oid FROM ({RELATIONS}) AS own) LIMIT 5";
const FOLLOWED: &str = "SELECT srrelid::regclass FROM pg_subscription_rel";
const SEQUENCES: &str = "SELECT name FROM ({RELATIONS}) AS own WHERE relkind = 'S' AND relnamespace <> 'quartet'::regnamespace ORDER BY oid";

/// Two of these are equal if the source was not written between them.
#[derive(PartialEq)]
struct Writes {
    applied: String,
    /// The name, `last_value` and `is_called`.
    sequences: Vec<[String; 3]>,
    /// The digests of the tables that no subscription follows.
    late: Vec<[String; 2]>,
    extensions: Vec<String>,
}

impl Import<'_> {
    /// Returns what it has to wait for. None if the record has another phase now.
    pub(super) async fn try_to_finish(
        &mut self,
        comparisons: &mut Comparisons,
    ) -> Result<Option<String>, Stop> {
        if let Some(why) = self.writing_event_triggers().await? {
            return Ok(Some(why));
        }

        let tables = self.tables().await?;
        let followed = self.admin.query(FOLLOWED).await?.concat();
        let late: Vec<_> = tables.iter().filter(|table| !followed.contains(&table.path)).collect();

        let before = match self.writes(&late).await? {
            Ok(writes) => writes,
            Err(why) => return Ok(Some(why)),
        };
        sleep(QUIET).await;
        let still_written = || Some("The source is still being written. Stop its writers.".to_owned());
        if self.writes(&late).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }

        self.show(Phase::Comparing, String::new());
        self.copy_extension_tables().await?;
        for table in &late {
            self.copy_table(table).await?.map_err(Stop::Interrupted)?;
        }
        let source = self.source_state().await?;
        let different = self.compare_rest(comparisons, &source.senders).await?;
        self.refresh_views().await?;

        let schema = Box::pin(self.review()).await?;
        let after = self.source_state().await?;
        if schema == Schema::Changed || self.has_other_tables(&after).await? {
            return self.start_again(SCHEMA_CHANGED).await.map(|()| None);
        }
        if schema == Schema::Followed {
            return Ok(Some("The source's schema has changed. Comparing again.".into()));
        }
        if let Some(why) = self.holds_finish() {
            return Ok(Some(why));
        }
        if self.writes(&late).await?.as_ref() != Ok(&before) {
            return Ok(still_written());
        }
        if after.senders != source.senders {
            return Ok(Some("A subscription has reconnected. Comparing again.".into()));
        }
        if !different.is_empty() {
            return Err(differing(&different));
        }

        for values in before.sequences {
            let values = values.map(|value| escape_literal(&value)).join(", ");
            self.admin.query(&format!("SET LOCAL synchronous_commit = off; SELECT setval({values})")).await?;
        }
        self.record.differences = self.mover.import_report().and_then(|report| report.differences);
        self.enter(Phase::Finishing).await.map(|()| None)
    }

    /// Waits until the source's commits so far have arrived. The inner error says why more are to come.
    async fn writes(&mut self, late: &[&Table]) -> Result<Result<Writes, String>, Stop> {
        let writers = self.list(&self.sql(WRITERS)).await?;
        if !writers.is_empty() {
            return Ok(Err(format!(
                "The source is still being written by {}. Stop its writers.",
                writers.join(", ")
            )));
        }

        if !self.have_commits_arrived().await? {
            return Ok(Err("Waiting for the source's last writes to arrive.".into()));
        }

        let read =
            |name: &String| format!("SELECT {}, last_value, is_called FROM {name}", escape_literal(name));
        let names = self.sql(SEQUENCES);
        let each: Vec<_> = self.admin.query(&names).await?.concat().iter().map(read).collect();
        let sequences: Vec<_> =
            each.chunks(SEQUENCES_PER_QUERY).map(|some| some.join(" UNION ALL ")).collect();

        let digests: Vec<_> = late.iter().map(|table| table.digest()).collect();
        let extensions: Vec<_> =
            self.extension_tables().await?.copied.iter().map(ExtensionTable::select).collect();
        let mut extensions = self.list(&extensions.join(";\n")).await?;
        extensions.sort();

        Ok(Ok(Writes {
            sequences: self.ask_owners(&sequences).await?,
            late: self.ask_owners(&digests).await?,
            extensions,
            applied: self.admin.value(APPLIED).await?,
        }))
    }
}
