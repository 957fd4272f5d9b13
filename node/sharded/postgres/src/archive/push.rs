//! Copies a primary's complete segments of WAL to the bucket.
//!
//! PostgreSQL's `archive_command` is not used: it needs a restart, delays a switchover while the bucket is away, and can
//! keep WAL without a limit. A replication slot keeps the WAL instead, with the same limit as for a replica.

use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;
use quartet_archive::history::History;
use quartet_archive::point::read_optional;
use quartet_archive::store::Store;
use quartet_archive::{End, Stanza};
use quartet_backup::{Error, Folder};
use quartet_client::database::Lsn;

use super::{Archiver, Repository};
use crate::sql::{Session, SqlError};
use crate::wal::SEGMENT_BYTES;

const INTERVAL: Duration = Duration::from_millis(500);
const SEGMENTS_AT_ONCE: u64 = 4;

pub(super) const DROP_SLOT: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'quartet_archive'";
const CREATE_SLOT: &str = "
    SELECT pg_create_physical_replication_slot('quartet_archive', true)
    WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'quartet_archive')";
const ADVANCE_SLOT: &str = "
    SELECT pg_replication_slot_advance(slot_name, $1::text::pg_lsn) FROM pg_replication_slots
    WHERE slot_name = 'quartet_archive' AND restart_lsn < $1::text::pg_lsn";
const POSITION: &str = "
    SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int8,
           (pg_current_wal_flush_lsn() - '0/0')::int8";
/// Reads what [`Archiver::record_writer`] has written.
const WRITER: &str = "
    SELECT split_part(setting, '=', 2)
    FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase, unnest(setconfig) AS setting
    WHERE datname = 'template0' AND split_part(setting, '=', 1) = $1";

impl Archiver {
    /// Runs until an error occurs.
    pub(super) async fn push(&self, repository: &Repository, cluster: &Folder) -> Result<Infallible, Error> {
        let session = self.instance.local.connect("postgres").await.map_err(failed)?;
        // A slot that exceeded its limit has no position.
        let renew = format!("{DROP_SLOT} AND restart_lsn IS NULL; {CREATE_SLOT}");
        session.batch_execute(&renew).await.map_err(failed)?;
        let (history, mut end) = self.resume(&session, repository, cluster).await?;
        let mut is_working = false;
        loop {
            let (start, complete) = (end.position.0, position(&session).await?.1);
            // The server may have written this WAL without a lease, while the manager was hanging.
            self.fence.until_leased().await;
            let count = (complete.saturating_sub(start) / SEGMENT_BYTES).min(SEGMENTS_AT_ONCE);
            let files = (0..count).map(|number| self.wal(&history.segment(start + number * SEGMENT_BYTES)));
            let pushes = files.map(async |file| {
                repository.push(&end.stanza, &file).await?;
                // PostgreSQL renames a segment before it uses it again.
                file.exists()
                    .then_some(())
                    .ok_or_else(|| Error::new("WAL was removed before it was archived"))
            });
            futures::future::try_join_all(pushes).await?;
            if count > 0 {
                end.position.0 += count * SEGMENT_BYTES;
                self.store(cluster, &end).await?;
                self.counts.segments.inc_by(count);
            }
            if count > 0 || !is_working {
                is_working = true;
                self.report.send_modify(|report| (report.end, report.problem) = (Some(end.clone()), None));
                session.batch_execute(&renew).await.map_err(failed)?;
                session.execute(ADVANCE_SLOT, &[&end.position.to_string()]).await.map_err(failed)?;
            }
            if count == 0 {
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// Continues the shard's stanza if that leaves no gap, or else starts another one.
    async fn resume(
        &self,
        session: &Session,
        repository: &Repository,
        cluster: &Folder,
    ) -> Result<(History, End), Error> {
        let stored = read_optional::<End>(cluster, &self.key()).await?;
        let (timeline, complete) = position(session).await?;
        let file = self.wal(&format!("{timeline:08X}.history"));
        let unreadable = |error| Error::caused("cannot read pg_wal", &error);
        let text =
            if timeline > 1 { std::fs::read_to_string(&file).map_err(unreadable)? } else { String::new() };
        let history = History::parse(timeline, &text);
        let writer = match &stored {
            Some(end) => self.writer_of(session, end.timeline).await?,
            None => None,
        };
        let can_continue = |end: &End| {
            let next = self.wal(&history.segment(end.position.0));
            let has_next = end.position.0 == complete || next.try_exists().map_err(unreadable)?;
            Ok(history.continues(end, self.incarnation, writer) && end.position.0 <= complete && has_next)
        };
        let (stanza, position) = match stored {
            Some(end) if can_continue(&end)? && Store::new(cluster, &end.stanza).is_usable().await? => {
                (end.stanza, end.position)
            }
            stored => {
                let stanza =
                    Stanza::new(self.options.shard % quartet_client::moves::SHARD_IDS, Timestamp::now());
                repository.create(&stanza).await?;
                if stored.is_some() {
                    tracing::warn!(
                        stanza = stanza.as_str(),
                        "the archive of WAL has a gap and needs a new backup"
                    );
                }
                (stanza, Lsn(complete))
            }
        };
        let end = End { stanza, timeline, writer: self.incarnation, position };
        self.record_writer(session, timeline).await?;
        // First, so that no other primary with this timeline continues the stanza.
        self.store(cluster, &end).await?;
        if history.timeline > 1 {
            repository.push(&end.stanza, &file).await?;
        }
        Ok((history, end))
    }

    /// Notes in the catalog that this instance writes the timeline. The note is in the timeline's WAL, so exactly those
    /// instances have it whose data descends from this one, also after copies and rewinds. No dump has the settings of
    /// `template0`.
    async fn record_writer(&self, session: &Session, timeline: u32) -> Result<(), Error> {
        if recorded_writer(session, timeline).await? == Some(self.incarnation) {
            return Ok(());
        }
        let record =
            format!("ALTER DATABASE template0 SET {} = '{}'", writer_setting(timeline), self.incarnation);
        session.batch_execute(&record).await.map_err(failed)
    }

    /// The incarnation that has written this timeline of the instance's history. The previous primary is known even without
    /// a note: its version may write none, or it may have failed before it sent the note.
    async fn writer_of(&self, session: &Session, timeline: u32) -> Result<Option<u64>, Error> {
        let followed = self.facts.borrow().followed.filter(|(followed, _)| *followed == timeline);
        Ok(recorded_writer(session, timeline).await?.or(followed.map(|(_, writer)| writer)))
    }

    async fn store(&self, cluster: &Folder, end: &End) -> Result<(), Error> {
        self.fence.until_leased().await;
        cluster.put(&self.key(), serde_json::json!(end).to_string()).await
    }

    fn key(&self) -> String {
        format!("shards/{}.json", self.options.shard)
    }

    fn wal(&self, name: &str) -> std::path::PathBuf {
        self.instance.data.join("pg_wal").join(name)
    }
}

async fn recorded_writer(session: &Session, timeline: u32) -> Result<Option<u64>, Error> {
    let row = session.query_opt(WRITER, &[&writer_setting(timeline)]).await.map_err(failed)?;
    let Some(row) = row else { return Ok(None) };
    Ok(row.try_get::<_, &str>(0).map_err(failed)?.parse().ok())
}

fn writer_setting(timeline: u32) -> String {
    format!("quartet.writer_of_timeline_{timeline}")
}

/// The timeline, and the end of its last complete segment.
async fn position(session: &Session) -> Result<(u32, u64), Error> {
    let row = session.query_one(POSITION, &[]).await.map_err(failed)?;
    let number = |column| row.try_get::<_, i64>(column).map(i64::cast_unsigned).map_err(failed);
    Ok((number(0)?.try_into().unwrap_or_default(), number(1)? / SEGMENT_BYTES * SEGMENT_BYTES))
}

pub(crate) fn failed(error: impl Into<SqlError>) -> Error {
    Error::new(format!("PostgreSQL: {}", error.into().text()))
}
