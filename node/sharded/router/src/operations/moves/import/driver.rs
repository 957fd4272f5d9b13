//! The order of an import's steps, and what follows a failure.

use std::time::{Duration, Instant};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::{Phase, Progress, Request};
use tokio::time::{sleep, timeout};

use super::{APPLICATION, CHECK_PAUSE, Import, Record, has_stopped, read_record, target};
use crate::operations::moves::progress::Clock;
use crate::operations::moves::run::{SETTINGS, Stop, number, shortened, until_none};
use crate::operations::moves::{Mover, switch};
use crate::shards::connection::{QueryError, ServerConnection};

/// The import fails after this many incomplete copies in a row, because each is a load on the source.
const COPIES_MAX: u32 = 10;
const CANCELED: &str = "spec.import was removed before the import was done. The data may be incomplete, and stays read-only. \
    Create the resource again.";

impl<'a> Import<'a> {
    pub(super) async fn new(
        mover: &'a Mover,
        clock: &'a Clock,
        mut admin: ServerConnection,
        database: String,
        request: Request,
    ) -> Result<Self, Stop> {
        let end_earlier = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{APPLICATION}' AND usename ~ '^quartet( |$)'"
        );
        until_none(&mut admin, &end_earlier).await?;
        admin.query(&format!("SET application_name = '{APPLICATION}'; {SETTINGS}")).await?;

        let system = number::<i64>(&admin.value("SELECT system_identifier FROM pg_control_system()").await?)?;
        let system = system.cast_unsigned().to_string();
        let record = Record { id: request.id.clone(), ..Record::default() };
        let mut import =
            Self { mover, clock, request, database, admin, system, record, advice: String::new() };

        match read_record(&mut import.admin).await? {
            Some((_, record)) => {
                if record.phase < Phase::Finishing {
                    import.admin.query(target::READ_ONLY).await?;
                }
                import.record = record;
            }
            None => import.make_read_only().await?,
        }
        Ok(import)
    }

    /// Fails the import if a phase stalls. In `Blocked`, it waits for the user.
    pub(super) async fn steps_with_progress(&mut self) -> Result<(), Stop> {
        let mover = self.mover;
        let clock = self.clock;
        let shards = mover.router.shards();
        let sides = [&*shards];
        let is_due = || mover.import().is_some_and(|shown| is_undecided(shown.phase));
        loop {
            tokio::select! {
                biased;
                () = mover.until_stalled(clock, &sides, is_due) => {}
                ended = Box::pin(self.steps()) => return ended,
            }

            // The connection has the lock, so it must stay open. The canceled statement ends with an error.
            self.admin.cancel_statement().await;
            self.admin.skip_responses().await.ok();
            self.roll_back().await?;

            clock.note_gain();
            if is_undecided(self.record.phase) {
                let Progress { phase, message, .. } = mover.import().unwrap_or_default();
                self.fail(mover.gave_up(phase, &message)).await?;
            }
        }
    }

    async fn steps(&mut self) -> Result<(), Stop> {
        let is_other = self.record.id != self.request.id
            || (has_stopped(self.record.phase) && self.record.failed_request != self.request_text());
        if is_other && self.record.phase < Phase::Finishing {
            // The subscription of a copied volume must never connect.
            self.unsubscribe().await?;
            self.record = Record { id: self.request.id.clone(), ..Record::default() };
            self.enter(Phase::Checking).await?;
        }

        if self.record.phase == Phase::Finishing {
            self.mover.import_differences.send_replace(self.record.differences.clone());
            self.unsubscribe().await?;
        }
        if self.mover.import().is_none() {
            self.show(self.record.phase, self.record.failure.clone());
        }

        self.define_source().await?;
        while is_undecided(self.record.phase) {
            let is_copying = self.record.phase >= Phase::Copying;
            let began = Instant::now();
            let accepted = self.mover.import_accepted();

            let outcome =
                if is_copying { Box::pin(self.follow()).await } else { Box::pin(self.prepare()).await };
            match outcome {
                Ok(()) => {}
                Err(Stop::Failed(why)) => self.fail(why).await?,
                Err(Stop::Interrupted(why)) => {
                    // An error here means that our own server has failed.
                    self.admin.query("SELECT").await?;
                    self.show(if is_copying { self.record.phase } else { Phase::Blocked }, why);
                    sleep(CHECK_PAUSE).await;
                }
                Err(Stop::Blocked(why, pause)) => {
                    self.show(Phase::Blocked, why);
                    self.roll_back().await?;
                    let pause = pause.max(began.elapsed().min(Duration::from_mins(5)));
                    timeout(pause, self.mover.until_accepted_changes(&accepted)).await.ok();
                }
            }
        }

        if self.record.phase == Phase::Finishing {
            self.open().await?;
        }
        self.unsubscribe().await?;
        if self.record.id == self.request.id {
            self.clean_source().await?;
        }
        self.end().await
    }

    /// The request as text, without its password.
    fn request_text(&self) -> String {
        format!("{:?}", self.request)
    }

    async fn fail(&mut self, why: String) -> Result<(), Stop> {
        self.record.failure = shortened(why);
        self.record.failed_request = self.request_text();
        self.enter(Phase::Failed).await
    }

    /// Ends an import that the spec no longer asks for.
    pub(super) async fn cancel(&mut self) -> Result<(), Stop> {
        self.unsubscribe().await?;
        match self.record.phase {
            Phase::Done => {}
            Phase::Finishing => self.open().await?,
            _ => {
                self.record.failure = CANCELED.into();
                self.record.failed_request = String::new();
                self.enter(Phase::Canceled).await?;
            }
        }

        // After a restart of its pod, our server no longer knows the source. The watchdog then does this.
        self.clean_source().await.ok();
        self.end().await
    }

    async fn end(&mut self) -> Result<(), Stop> {
        if self.record.phase == Phase::Finishing {
            self.enter(Phase::Done).await?;
        }
        self.on_source("cat; rm -f import.pass move.dump", "").await?;
        if self.record.phase == Phase::Done {
            self.show(Phase::Done, self.record.notes.clone());
        }
        Ok(())
    }

    /// The copy cannot become equal to the source any more. Its data stays until the source passes the checks again.
    pub(super) async fn start_again(&mut self, why: &str) -> Result<(), Stop> {
        if self.record.copies >= self.record.complete_copy + COPIES_MAX {
            return Err(Stop::Failed(format!(
                "The copy had to start {COPIES_MAX} times in a row. The last cause: {why}. To try again, change spec.import, \
                 for example its maxSourceWal."
            )));
        }

        tracing::warn!(why, "the import starts again");
        self.record.cause = format!("The copy has started again, because {why}. ");
        self.record.bytes = 0;
        self.enter(Phase::Checking).await
    }

    /// Stores the record with this phase, and waits for the replicas.
    pub(super) async fn enter(&mut self, phase: Phase) -> Result<(), Stop> {
        self.save(phase).await?;
        // The phases before the copy are repeated after each interruption.
        if phase >= Phase::Copying {
            self.clock.note_gain();
        }
        switch::replicated(&mut self.admin).await?;

        let message = match phase {
            Phase::Canceled | Phase::Failed => self.record.failure.clone(),
            Phase::Done => self.record.notes.clone(),
            _ => String::new(),
        };
        self.show(phase, message);
        Ok(())
    }

    pub(super) async fn save(&mut self, phase: Phase) -> Result<(), QueryError> {
        let text = escape_literal(&serde_json::json!(Record { phase, ..self.record.clone() }).to_string());
        self.admin
            .query(&format!(
                "ALTER DATABASE {} SET quartet.import = {text}",
                escape_identifier(&self.database)
            ))
            .await?;
        self.record.phase = phase;
        Ok(())
    }

    pub(super) fn show(&self, phase: Phase, message: String) {
        let advice =
            if (Phase::Preparing..=Phase::Following).contains(&phase) { &self.advice[..] } else { "" };
        let message = (message + " " + advice).trim().to_owned();
        self.mover.show_import(phase, message, self.record.bytes);
    }
}

/// Whether the import is under way, and can still fail or start again.
fn is_undecided(phase: Phase) -> bool {
    (Phase::Checking..Phase::Finishing).contains(&phase)
}
