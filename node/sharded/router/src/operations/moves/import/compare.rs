//! Compares the rows of both sides. Large tables are compared while the source is written, so that `finish` is short.
//!
//! The two sides are never read at the same position. So a row counts as equal only if it did not change between the reads:
//!
//! 1. The source takes a snapshot. We wait until all commits in it have arrived, and take ours.
//! 2. Each row that differs between the snapshots by a later commit is in the log of [`super::changes`] by then. Both sides sum the
//!    hashes of all other rows.
//! 3. Each round compares the rows in the log one by one, and removes the entries of equal ones. If a row changes meanwhile,
//!    it gets a new entry. The log grows during step 2, which may take hours, so this works in batches.
//! 4. `finish` compares what is left in the log, and the tables without one.
//!
//! That trusts the subscriptions to bring each change. So all comparisons are void after one of them has reconnected, or its
//! publication was altered.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join;
use postgres_protocol::escape::escape_literal;
use tokio::time::timeout;

use super::Import;
use super::changes::{Backlog, Large};
use super::follow::RECEIVED;
use crate::operations::moves::database::Table;
use crate::operations::moves::roles::Job;
use crate::operations::moves::run::{Stop, number, rows, typed_rows, until_none};
use crate::shards::connection::ServerConnection;

const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The commit makes the source flush its WAL beyond this position, and send it.
const END_OF_WAL: &str = "SELECT pg_current_wal_insert_lsn() - '0/0' WHERE txid_current() > 0";
/// The import fails if a table differs in this many reads in a row.
const DIFFERENT_READS_MAX: u32 = 3;
/// The phase `Copying` waits for only this many attempts to read a table, because it may be truncated all the time.
const ATTEMPTS_AWAITED: u32 = 3;
const ENTRIES_PER_BATCH: usize = 10_000;
/// Keeps a snapshot until another session has taken it over.
const HOLD_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; DO $$ BEGIN \
    PERFORM set_config(name, '0', false) FROM pg_settings WHERE name = 'client_connection_check_interval'; \
    RAISE INFO 'snapshot % quartet waits', pg_export_snapshot(); PERFORM pg_sleep(60); END $$";
const END_HOLDER: &str = "DO $$ BEGIN PERFORM pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE application_name = 'quartet-import-snapshot' AND usename = session_user; END $$";
/// The source writes money in this form.
const MONEY: &str = "SET lc_monetary = 'C'";

/// What one driver knows about its comparisons.
pub(super) struct Comparisons {
    is_utf8: bool,
    tables: Vec<Table>,
    /// One connection for each owner of tables.
    readers: BTreeMap<String, ServerConnection>,
    /// The reads of each table, by its OID.
    reads: HashMap<u32, Reads>,
}

#[derive(Clone, Copy, Default)]
struct Reads {
    attempts: u32,
    different: u32,
}

/// A table that `finish` would have to read whole.
pub(super) struct Uncompared {
    pub(super) path: String,
    /// The phase `Copying` waits for it.
    pub(super) is_awaited: bool,
}

/// The count of rows, and the sum of their hashes.
type Digest = [String; 2];

impl Comparisons {
    fn table(&self, path: &str) -> Result<&Table, Stop> {
        let found = self.tables.iter().find(|table| table.path == path);
        found.ok_or_else(|| Stop::Interrupted(format!("Table {path} has changed.")))
    }

    /// The table whose turn it is to be read whole.
    fn next_to_read<'a>(&self, large: &'a [Large], backlogs: &HashMap<u32, Backlog>) -> Option<&'a Large> {
        let is_unread =
            |table: &&Large| backlogs.get(&table.oid).is_some_and(|backlog| backlog.whole.is_some());
        large.iter().filter(is_unread).min_by_key(|table| self.attempts(table))
    }

    fn attempts(&self, table: &Large) -> u32 {
        self.reads.get(&table.oid).map_or(0, |reads| reads.attempts)
    }

    fn hash(&self, table: &Table) -> String {
        table.row_hash(|text| if self.is_utf8 { text } else { format!("md5(convert_to({text}, 'UTF8'))") })
    }

    fn digest(&self, table: &Table, condition: &str) -> String {
        format!(
            "SELECT count(*), coalesce(sum({}), 0) FROM ONLY {} WHERE {condition}",
            self.hash(table),
            table.path
        )
    }
}

impl Import<'_> {
    pub(super) async fn comparisons(&mut self) -> Result<Comparisons, Stop> {
        let is_utf8 = self.list("SHOW server_encoding").await? == ["UTF8"];
        Ok(Comparisons {
            is_utf8,
            tables: self.tables().await?,
            readers: BTreeMap::new(),
            reads: HashMap::new(),
        })
    }

    /// Waits for the source's commits so far. False if they take too long.
    pub(super) async fn have_commits_arrived(&mut self) -> Result<bool, Stop> {
        let end: u64 = number(&self.list(END_OF_WAL).await?.concat())?;
        let behind = format!("SELECT WHERE ({RECEIVED}) <= {end}");
        Ok(timeout(ARRIVAL_TIMEOUT, until_none(&mut self.admin, &behind)).await.ok().transpose()?.is_some())
    }

    /// One round while following. `senders`: see [`super::source::SourceState`]. `is_close`: the lag is short.
    pub(super) async fn compare_some(
        &mut self,
        state: &mut Comparisons,
        senders: &str,
        is_close: bool,
    ) -> Result<Option<Uncompared>, Stop> {
        let large = self.large_tables(state, senders).await?;
        let mut backlogs = Backlog::all(&mut self.admin, &large).await?;
        if is_close && let Some(table) = state.next_to_read(&large, &backlogs) {
            self.compare_whole(state, table).await?;
            backlogs = Backlog::all(&mut self.admin, &large).await?;
        }

        for table in &large {
            let Some(backlog) = backlogs.get_mut(&table.oid) else { continue };
            if backlog.is_too_long(table) {
                backlog.whole = Some(table.void(&mut self.admin).await?);
            } else if is_close && backlog.whole.is_none() {
                self.compare_log(state, table, backlog.last).await?;
            }
        }

        Ok(state.next_to_read(&large, &backlogs).map(|table| Uncompared {
            path: table.path.clone(),
            is_awaited: state.attempts(table) < ATTEMPTS_AWAITED,
        }))
    }

    /// Compares all that is left, while the source is not written. Describes the tables that differ.
    pub(super) async fn compare_rest(
        &mut self,
        state: &mut Comparisons,
        senders: &str,
    ) -> Result<Vec<String>, Stop> {
        let large = self.large_tables(state, senders).await?;
        let backlogs = Backlog::all(&mut self.admin, &large).await?;

        let mut queries = Vec::new();
        let mut compared = Vec::new();
        for table in &state.tables {
            let mut condition = "true".to_owned();
            if let Some(logged) = large.iter().find(|logged| logged.path == table.path) {
                let Some(backlog) = backlogs.get(&logged.oid) else { continue };
                if backlog.whole.is_none()
                    && let Some(changed) = logged.all_changed_rows(&mut self.admin).await?
                {
                    condition = logged.has_key_in(&changed);
                }
            }
            queries.push(state.digest(table, &condition));
            compared.push((table.owner.clone(), table.path.clone()));
        }
        for (owner, _) in &compared {
            self.reader(state, owner).await?;
        }

        let ours = async {
            let mut digests: Vec<Digest> = Vec::new();
            for ((owner, _), query) in compared.iter().zip(&queries) {
                if let Some(reader) = state.readers.get_mut(owner) {
                    digests.extend(rows(reader, query).await?);
                }
            }
            Ok::<_, Stop>(digests)
        };
        let (theirs, ours) = join(self.ask_owners::<2>(&queries), ours).await;
        let theirs = theirs?;
        let ours = ours?;
        if [theirs.len(), ours.len()] != [queries.len(); 2] {
            return Err(Stop::Interrupted("Not all tables were compared.".into()));
        }

        let different =
            compared.iter().zip(theirs.iter().zip(&ours)).filter(|(_, (theirs, ours))| theirs != ours);
        Ok(different.map(|((_, path), (theirs, ours))| describe(path, theirs, ours)).collect())
    }

    /// First voids the comparisons that were made with other senders.
    async fn large_tables(&mut self, state: &mut Comparisons, senders: &str) -> Result<Vec<Large>, Stop> {
        let query = self.sql(include_str!("large.sql"));
        let large: Vec<Large> = typed_rows(&mut self.admin, &query).await?;
        for table in &large {
            table.keep_log(&mut self.admin).await?;
        }

        if self.record.senders != senders && !large.is_empty() {
            for table in &large {
                table.void(&mut self.admin).await?;
            }
            state.reads.clear();
            senders.clone_into(&mut self.record.senders);
            self.save(self.record.phase).await?;
        }
        Ok(large)
    }

    /// Compares the rows of the entries up to `last`. A row that differs keeps its latest entry.
    async fn compare_log(&mut self, state: &mut Comparisons, large: &Large, last: u64) -> Result<(), Stop> {
        let table = state.table(&large.path)?;
        let hash = state.hash(table);
        let owner = table.owner.clone();

        let mut reached = 0;
        while reached < last {
            let changed = large.changed_rows(&mut self.admin, reached, ENTRIES_PER_BATCH).await?;
            let Some(latest) = changed.iter().flat_map(|row| &row.entries).max() else { break };
            reached = *latest;

            let query = large.hash_of_each(&changed, &hash);
            let theirs = self.ask_owners::<1>(std::slice::from_ref(&query)).await?;
            let ours = rows::<1>(self.reader(state, &owner).await?, &query).await?;

            let mut settled: Vec<u64> = Vec::new();
            for (row, (theirs, ours)) in changed.iter().zip(theirs.iter().zip(&ours)) {
                let kept = usize::from(theirs != ours);
                settled.extend(row.entries.iter().skip(kept));
            }
            large.remove_entries(&mut self.admin, &settled).await?;
        }
        Ok(())
    }

    /// Removes the entry for the whole table if all rows outside of the log are equal.
    async fn compare_whole(&mut self, state: &mut Comparisons, large: &Large) -> Result<(), Stop> {
        // The read covers all earlier changes, however many they are.
        let entry = large.void(&mut self.admin).await?;
        let digests = self.read_unchanged_rows(state, large).await?;

        let reads = state.reads.entry(large.oid).or_default();
        reads.attempts += 1;
        let Some([theirs, ours]) = digests else { return Ok(()) };
        if theirs == ours {
            reads.different = 0;
            self.clock.note_gain();
            return Ok(large.remove_entries(&mut self.admin, &[entry]).await?);
        }

        // A truncation also empties the table for older snapshots.
        if self.have_commits_arrived().await? && !large.was_truncated(&mut self.admin, entry).await? {
            reads.different += 1;
        }
        if reads.different == DIFFERENT_READS_MAX {
            return Err(differing(&[describe(&large.path, &theirs, &ours)]));
        }
        Ok(())
    }

    /// The digests of the source and of our side. None if we are too far behind, or too much has changed.
    async fn read_unchanged_rows(
        &mut self,
        state: &mut Comparisons,
        large: &Large,
    ) -> Result<Option<[Digest; 2]>, Stop> {
        let owner = state.table(&large.path)?.owner.clone();
        // It is not returned after an error, so that no snapshot stays.
        let mut reader = self.log_in(Job::Reader, &owner).await?;

        let hold = format!("{END_HOLDER}; SET application_name = 'quartet-import-snapshot'; {HOLD_SNAPSHOT}");
        let printed = self.start_detached(&hold).await?;
        let snapshot = printed.split_whitespace().rev().nth(2).unwrap_or_default().to_owned();
        let is_current = self.have_commits_arrived().await?;
        reader.query(&format!("{MONEY}; BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT")).await?;

        let changed = large.all_changed_rows(&mut self.admin).await?;
        let Some(changed) = changed.filter(|_| is_current) else {
            return self.list(END_HOLDER).await.map(|_| None);
        };

        let query = state.digest(state.table(&large.path)?, &format!("NOT {}", large.has_key_in(&changed)));
        let as_owner = self.as_owners(std::slice::from_ref(&query), str::to_owned).await?;
        let script = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT {}; {END_HOLDER}; {as_owner}",
            escape_literal(&snapshot)
        );

        let clock = self.clock;
        let (theirs, ours) = clock.during(join(self.ask::<2>(&script), rows::<2>(&mut reader, &query))).await;
        Ok(theirs?.pop().zip(ours?.pop()).map(Into::into))
    }

    async fn reader<'s>(
        &mut self,
        state: &'s mut Comparisons,
        owner: &str,
    ) -> Result<&'s mut ServerConnection, Stop> {
        use std::collections::btree_map::Entry;
        Ok(match state.readers.entry(owner.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let mut reader = self.log_in(Job::Reader, owner).await?;
                reader.query(MONEY).await?;
                place.insert(reader)
            }
        })
    }
}

/// `tables`: results of [`describe`].
pub(super) fn differing(tables: &[String]) -> Stop {
    Stop::Failed(format!("These tables differ from the source: {}.", tables.join(", ")))
}

fn describe(path: &str, [theirs, _]: &Digest, [ours, _]: &Digest) -> String {
    format!("{path} ({theirs} rows there, {ours} here)")
}
