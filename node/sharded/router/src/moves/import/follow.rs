//! Watches the copy and the source's later writes, and reports the progress.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quartet_client::import::{Phase, Progress};
use tokio::time::sleep;

use super::finish::QUIET;
use super::prepare::TIMELINE;
use super::review::Schema;
use super::source::SourceState;
use super::{INTERVAL, Import};
use crate::moves::catch_up::BYTES;
use crate::moves::database::owners_of;
use crate::moves::roles::Job;
use crate::moves::run::{Stop, number};
use crate::moves::supervisor::{LOST_SLOT, Supervisor, Verdict};
use crate::moves::user_code;

pub(super) const SCHEMA_CHANGED: &str = "the source's schema has changed";
/// With a longer lag, rows that are compared would rarely be equal.
const COMPARED_LAG_MAX: Duration = Duration::from_secs(3);
const POSITIONS_MAX: usize = 100_000;
/// All subscriptions have applied the commits before this position of the source.
pub(super) const RECEIVED: &str = "SELECT coalesce(min(coalesce(received_lsn - '0/0', 0)), 0) FROM pg_stat_subscription WHERE relid IS NULL";
/// A note for the status. A restart of the source ends the watchdog, but keeps the slots.
const UNLIMITED_WAL: &str = "SELECT 'Set max_slot_wal_keep_size on the source, in case it restarts while this database is down. ' \
    FROM pg_settings WHERE name = 'max_slot_wal_keep_size' AND setting = '-1'";

/// How far the subscription is behind the source.
#[derive(Default)]
struct Lag {
    /// The source's positions that have not arrived, and when it had them.
    pending: VecDeque<(u64, Instant)>,
    received: u64,
}

impl Lag {
    /// Returns whether the subscription has advanced, or has all writes.
    fn update(&mut self, position: u64, at: Instant, received: u64) -> bool {
        if self.pending.len() < POSITIONS_MAX {
            self.pending.push_back((position, at));
        }
        self.pending.retain(|(position, _)| *position > received);

        let before = std::mem::replace(&mut self.received, received);
        received > before || self.pending.is_empty()
    }

    fn duration(&self) -> Duration {
        self.pending.front().map_or(Duration::ZERO, |(_, at)| at.elapsed())
    }
}

impl Import<'_> {
    /// Returns when the record has left the phases `Copying` and `Following`.
    pub(super) async fn follow(&mut self) -> Result<(), Stop> {
        // The source may have discarded changes that only the former primary had.
        if self.admin.value(TIMELINE).await? != self.record.timeline {
            return self.start_again("the shard has another primary").await;
        }

        let advice = self.list(UNLIMITED_WAL).await?.concat();
        let mut supervisor = Supervisor::new(self.clock);
        let mut lag = Lag { received: number(&self.admin.value(RECEIVED).await?)?, ..Lag::default() };
        let mut reviews = self.reviews().await?;
        let mut comparisons = self.comparisons().await?;
        let mut kept_from = None;
        let mut next_attempt = Instant::now();
        let mut waiting = String::from(if self.request.finish {
            "Checking that the source is no longer written."
        } else {
            "Stop the source's writers, and set spec.import.finish."
        });
        while (Phase::Copying..Phase::Finishing).contains(&self.record.phase) {
            let asked = Instant::now();
            let source = self.source_state().await?;
            // The first round replaces the watchdog, because the limit may have changed.
            let needs_watchdog = !source.is_watched || kept_from.is_none();
            kept_from = source.kept_from.or(kept_from);
            let source_wal_bytes = kept_from.map(|from| source.position.saturating_sub(from));
            if let Some(why) = self.cause_to_start_again(&source, source_wal_bytes).await? {
                return self.start_again(why).await;
            }
            if needs_watchdog {
                self.start_watchdog("").await?;
            }

            if Box::pin(self.review_if_due(&mut reviews)).await? == Schema::Changed {
                return self.start_again(SCHEMA_CHANGED).await;
            }
            let held = self.holds_finish();

            let finding = supervisor.check(&mut self.admin, &self.database, &source.slots).await?;
            let is_copied = finding.tables.is_empty();
            let missing =
                if is_copied { String::new() } else { format!("Not copied yet: {}.", finding.tables) };
            match finding.verdict {
                Verdict::LostSlot => return self.start_again(LOST_SLOT).await,
                Verdict::Failed => {
                    let unknown = "The rows cannot be received or stored. The log of the primary says why.";
                    let why = self.find_invalid_text().await?.unwrap_or_else(|| unknown.into());
                    return Err(Stop::Failed(format!("{why} {missing}")));
                }
                Verdict::Copying | Verdict::Joining | Verdict::Ready => {}
            }

            let received = number(&self.admin.value(RECEIVED).await?)?;
            if lag.update(source.position, asked, received) && finding.verdict != Verdict::Copying {
                self.clock.note_gain();
            }

            let mut uncompared = None;
            if is_copied {
                let is_close = lag.duration() < COMPARED_LAG_MAX;
                uncompared = Box::pin(self.compare_some(&mut comparisons, &source.senders, is_close)).await?;
                if uncompared.is_none() && self.record.phase == Phase::Copying {
                    self.end_copy().await?;
                }
            }
            let comparing = uncompared.map(|table| format!("Not compared yet: {table}."));

            let copied_bytes = number(&self.admin.value(BYTES).await?)?;
            self.record.bytes = if is_copied { copied_bytes } else { 0 };
            let state =
                if is_copied { comparing.as_ref().or(held.as_ref()).unwrap_or(&waiting) } else { &missing };
            self.mover.import.send_replace(Some(Progress {
                phase: self.record.phase,
                message: format!("{state} {}{advice}", self.record.cause),
                copied_bytes,
                total_bytes: if is_copied { copied_bytes } else { source.bytes.max(copied_bytes) },
                lag_ms: u64::try_from(lag.duration().as_millis()).ok().filter(|_| is_copied),
                source_wal_bytes,
            }));

            if self.record.phase == Phase::Following
                && is_copied
                && self.request.finish
                && held.is_none()
                && Instant::now() >= next_attempt
            {
                let began = Instant::now();
                waiting = Box::pin(self.try_to_finish(&mut comparisons)).await?.unwrap_or_default();
                // A comparison in vain was a load on the source.
                next_attempt = Instant::now() + began.elapsed().saturating_sub(QUIET);
            } else {
                sleep(INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Computes what follows from the copied rows.
    async fn end_copy(&mut self) -> Result<(), Stop> {
        // The first read of a new page writes it to the WAL again. Otherwise the comparison would do that.
        let tables = self.tables().await?;
        for owner in owners_of(&tables) {
            let own: Vec<_> =
                tables.iter().filter(|table| table.owner == owner).map(|table| table.path.as_str()).collect();
            let vacuum = format!("VACUUM (INDEX_CLEANUP off, TRUNCATE off) {}", own.join(", "));
            self.log_in(Job::Refresher, owner).await?.query(&vacuum).await?;
        }

        user_code::analyze(&self.mover.router.shards(), &mut self.admin).await?;
        self.refresh_views().await?;
        Ok(self.save(Phase::Following).await?)
    }

    pub(super) async fn refresh_views(&mut self) -> Result<(), Stop> {
        let views = self.list(user_code::FILLED_VIEWS).await?;
        Ok(user_code::refresh(&self.mover.router.shards(), &mut self.admin, &views).await?)
    }

    /// `ALTER TYPE` can change rows and leave the definition as it was. It gives a column a new version and its table a new
    /// file. One of the two alone is harmless, as after `GRANT` or `TRUNCATE`.
    pub(super) async fn has_other_tables(&mut self, source: &SourceState) -> Result<bool, Stop> {
        let has_other_columns = source.columns != self.record.columns;
        let has_other_files = source.files != self.record.files;
        if source.catalog != self.record.catalog || (has_other_columns && has_other_files) {
            return Ok(true);
        }

        if has_other_columns || has_other_files {
            self.record.columns.clone_from(&source.columns);
            self.record.files.clone_from(&source.files);
            self.save(self.record.phase).await?;
        }
        Ok(false)
    }

    /// Fails if another copy would end in the same way.
    async fn cause_to_start_again(
        &mut self,
        source: &SourceState,
        wal_bytes: Option<u64>,
    ) -> Result<Option<&'static str>, Stop> {
        let limit = self.request.max_source_wal_bytes;
        if wal_bytes > Some(limit) {
            return Err(Stop::Failed(format!(
                "The source had to keep more than {} MiB of WAL. Increase spec.import.maxSourceWal, or import when there are fewer writes.",
                limit >> 20
            )));
        }
        if self.mover.router.shards().topology.shard(0, |it| it.primary.as_ref().is_some_and(|it| it.full)) {
            return Err(Stop::Failed("The volume is nearly full. Increase spec.storage.size.".into()));
        }
        let changed = self.has_other_tables(source).await?.then_some(SCHEMA_CHANGED);
        let is_published =
            (0..self.record.owners.len()).all(|stream| source.published.contains(&self.stream(stream)));
        Ok(changed.or((!is_published).then_some("the source no longer has the slot")))
    }
}
