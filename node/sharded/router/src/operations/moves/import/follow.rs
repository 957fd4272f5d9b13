//! Watches the copy and the source's later writes, and reports the progress.
//!
//! Each round, about once a second:
//!
//! 1. reads the source's state, and starts again if the copy cannot become equal to it;
//! 2. reviews the catalogs if they have changed;
//! 3. checks the subscriptions, and measures their lag;
//! 4. compares rows, once all tables are copied;
//! 5. reports, and tries to finish if the user has asked for that.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quartet_client::import::{Phase, Progress};
use tokio::time::sleep;

use super::compare::Comparisons;
use super::finish::QUIET;
use super::prepare::TIMELINE;
use super::review::{Reviews, Schema};
use super::source::SourceState;
use super::{INTERVAL, Import};
use crate::operations::moves::catch_up::BYTES;
use crate::operations::moves::database::owners_of;
use crate::operations::moves::roles::Job;
use crate::operations::moves::run::{Stop, number};
use crate::operations::moves::supervisor::{LOST_SLOT, Supervisor, Verdict, end_abandoned};
use crate::operations::moves::{user_code, views};

pub(super) const SCHEMA_CHANGED: &str = "the source's schema has changed";
/// With a longer lag, rows that are compared would rarely be equal.
const COMPARED_LAG_MAX: Duration = Duration::from_secs(3);
const POSITIONS_MAX: usize = 100_000;
/// All subscriptions have applied the commits before this position of the source.
pub(super) const RECEIVED: &str = "SELECT coalesce(min(coalesce(received_lsn - '0/0', 0)), 0) FROM pg_stat_subscription WHERE relid IS NULL";
/// Takes back the change of `lenient.sql` for the keys whose tables a subscription truncates together, once both are copied.
const SHOW_FOREIGN_KEYS: &str = "UPDATE pg_constraint SET contype = 'f' WHERE contype = 't' AND conparentid = 0 AND (conrelid, confrelid) IN ( \
    SELECT child.srrelid, parent.srrelid FROM pg_subscription_rel AS child JOIN pg_subscription_rel AS parent USING (srsubid))";
/// Notes for the status. A restart of the source ends the watchdog, but keeps the slots. For the second, see `unpublish.sql`.
const ADVICE: &str = "SELECT 'Set max_slot_wal_keep_size on the source, in case it restarts while this database is down. ' \
    FROM pg_settings WHERE name = 'max_slot_wal_keep_size' AND setting = '-1' \
    UNION ALL SELECT 'Postpone migrations that drop a primary key or use SET UNLOGGED: they can fail on the source during the \
    import, unless its user is a superuser. ' \
    WHERE current_setting('is_superuser') = 'off' AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '{NAME}')";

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

/// What the driver keeps from one round to the next.
struct Rounds<'a> {
    supervisor: Supervisor<'a>,
    lag: Lag,
    reviews: Reviews,
    comparisons: Comparisons,
    /// The oldest position that the source keeps for the import. It stays when the watchdog has dropped the slots.
    kept_from: Option<u64>,
    is_analyzed: bool,
    /// What the end of the import waits for, and when it is tried next.
    waiting: String,
    next_attempt: Instant,
}

impl Import<'_> {
    /// Returns when the record has left the phases `Copying` and `Following`.
    pub(super) async fn follow(&mut self) -> Result<(), Stop> {
        // Version 0.3.0 gave all objects to one owner, so its views may show more than on the source.
        if self.record.owners.is_empty() {
            return self
                .start_again("an earlier version of Quartet has not kept owners and privileges")
                .await;
        }
        // The source may have discarded changes that only the former primary had.
        if self.admin.value(TIMELINE).await? != self.record.timeline {
            return self.start_again("the shard has another primary").await;
        }

        self.update_advice().await?;
        let waiting = if self.request.finish {
            "Checking that the source is no longer written."
        } else {
            "Stop the source's writers, and set spec.import.finish."
        };

        let mut rounds = Rounds {
            supervisor: Supervisor::new(self.clock),
            lag: Lag { received: number(&self.admin.value(RECEIVED).await?)?, ..Lag::default() },
            reviews: self.reviews().await?,
            comparisons: self.comparisons().await?,
            kept_from: None,
            is_analyzed: self.record.phase == Phase::Following,
            waiting: waiting.to_owned(),
            next_attempt: Instant::now(),
        };
        while matches!(self.record.phase, Phase::Copying | Phase::Following) {
            Box::pin(self.round(&mut rounds)).await?;
        }
        Ok(())
    }

    pub(super) async fn update_advice(&mut self) -> Result<(), Stop> {
        self.advice = self.list(&self.sql(ADVICE)).await?.concat();
        Ok(())
    }

    async fn round(&mut self, rounds: &mut Rounds<'_>) -> Result<(), Stop> {
        let asked = Instant::now();
        let source = self.source_state().await?;
        // The first round replaces the watchdog, because the limit may have changed.
        let needs_watchdog = !source.is_watched || rounds.kept_from.is_none();
        rounds.kept_from = source.kept_from.or(rounds.kept_from);
        let wal_bytes = rounds.kept_from.map(|from| source.position.saturating_sub(from));

        if let Some(why) = self.cause_to_start_again(&source, wal_bytes).await? {
            return self.start_again(why).await;
        }
        if needs_watchdog {
            self.start_watchdog("").await?;
        }

        if Box::pin(self.review_if_due(&mut rounds.reviews)).await? == Schema::Changed {
            return self.start_again(SCHEMA_CHANGED).await;
        }

        let finding = rounds.supervisor.check(&mut self.admin, &self.database, &source.slots).await?;
        if let Some(statement) = end_abandoned(&source.connected, &finding.used_slots) {
            self.list(&statement).await?;
        }

        let is_copied = finding.tables.is_empty();
        let missing = if is_copied { String::new() } else { format!("Not copied yet: {}.", finding.tables) };
        match finding.verdict {
            Verdict::LostSlot => return self.start_again(LOST_SLOT).await,
            Verdict::Failed => return Box::pin(self.handle_failure(&missing)).await,
            Verdict::Copying | Verdict::Joining | Verdict::Ready => {}
        }

        let received = number(&self.admin.value(RECEIVED).await?)?;
        if rounds.lag.update(source.position, asked, received) && finding.verdict != Verdict::Copying {
            self.clock.note_gain();
        }

        let lag = is_copied.then(|| rounds.lag.duration());
        let unfinished = if is_copied { self.compare_copy(rounds, &source).await? } else { Some(missing) };

        let held = self.holds_finish();
        let state = unfinished.as_ref().or(held.as_ref()).unwrap_or(&rounds.waiting);
        let message = format!("{state} {}{}", self.record.cause, self.advice);
        self.report(message, &source, wal_bytes, lag).await?;

        let may_finish = self.record.phase == Phase::Following && is_copied && held.is_none();
        if self.request.finish && may_finish && Instant::now() >= rounds.next_attempt {
            let began = Instant::now();
            rounds.waiting = Box::pin(self.try_to_finish(&mut rounds.comparisons)).await?.unwrap_or_default();
            // A comparison in vain was a load on the source.
            rounds.next_attempt = Instant::now() + began.elapsed().saturating_sub(QUIET);
        } else {
            sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the phase `Copying` when the large tables are compared. Returns a message while one is not.
    async fn compare_copy(
        &mut self,
        rounds: &mut Rounds<'_>,
        source: &SourceState,
    ) -> Result<Option<String>, Stop> {
        let is_close = rounds.lag.duration() < COMPARED_LAG_MAX;
        if !rounds.is_analyzed {
            self.change(SHOW_FOREIGN_KEYS).await?;
            self.analyze().await?;
            rounds.is_analyzed = true;
        }

        let uncompared =
            Box::pin(self.compare_some(&mut rounds.comparisons, &source.senders, is_close)).await?;
        if self.record.phase == Phase::Copying && uncompared.as_ref().is_none_or(|table| !table.is_awaited) {
            self.record.complete_copy = self.record.copies;
            self.save(Phase::Following).await?;
        }
        Ok(uncompared.map(|table| format!("Not compared yet: {}.", table.path)))
    }

    /// `lag`: None until all tables are copied.
    async fn report(
        &mut self,
        message: String,
        source: &SourceState,
        source_wal_bytes: Option<u64>,
        lag: Option<Duration>,
    ) -> Result<(), Stop> {
        let is_copied = lag.is_some();
        let copied_bytes = number(&self.admin.value(BYTES).await?)?;
        self.record.bytes = if is_copied { copied_bytes } else { 0 };

        self.mover.import.send_replace(Some(Progress {
            phase: self.record.phase,
            message,
            copied_bytes,
            total_bytes: if is_copied { copied_bytes } else { source.bytes.max(copied_bytes) },
            lag_ms: lag.and_then(|lag| u64::try_from(lag.as_millis()).ok()),
            source_wal_bytes,
            differences: None,
        }));
        Ok(())
    }

    /// Computes what follows from the copied rows.
    async fn analyze(&mut self) -> Result<(), Stop> {
        // The first read of a new page writes it to the WAL again. Otherwise the comparison would do that.
        let tables = self.tables().await?;
        for owner in owners_of(&tables) {
            let own: Vec<_> =
                tables.iter().filter(|table| table.owner == owner).map(|table| table.path.as_str()).collect();
            let vacuum = format!("VACUUM (INDEX_CLEANUP off, TRUNCATE off) {}", own.join(", "));
            self.log_in(Job::Refresher, owner).await?.query(&vacuum).await?;
        }

        user_code::analyze(&self.mover.router.shards(), &mut self.admin).await?;
        self.refresh_views().await
    }

    pub(super) async fn refresh_views(&mut self) -> Result<(), Stop> {
        let filled = self.list(views::FILLED).await?;
        let version = self.source_version().await?;
        let shards = self.mover.router.shards();
        self.record.changed_views = views::refresh(&shards, &mut self.admin, &filled, version).await?;
        Ok(())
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

        let shards = self.mover.router.shards();
        let is_full =
            shards.topology.shard(0, |shard| shard.primary.as_ref().is_some_and(|primary| primary.full));
        if is_full {
            return Err(Stop::Failed("The volume is nearly full. Increase spec.storage.size.".into()));
        }

        if self.has_other_tables(source).await? {
            return Ok(Some(SCHEMA_CHANGED));
        }
        let is_published =
            (0..self.record.owners.len()).all(|stream| source.published.contains(&self.stream(stream)));
        Ok((!is_published).then_some("the source no longer has the slot"))
    }
}
