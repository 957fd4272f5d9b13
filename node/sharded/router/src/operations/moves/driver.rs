//! The order of a move's steps. Before the switch, the answer to a failure is to continue or to start again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quartet_client::moves::Phase;
use tokio::time::sleep;

use super::Mover;
use super::check::{Purpose, check};
use super::progress::Clock;
use super::run::{Run, Stop};

const INTERVAL: Duration = Duration::from_millis(500);
const CHECK_PAUSE: Duration = Duration::from_secs(3);

impl Mover {
    /// Runs as long as the router.
    pub(super) async fn drive(self: Arc<Self>) {
        let clock = Clock::new();
        let mut epoch = 0;
        // The generation and the epoch that would continue this router's last one.
        let mut expected = None;
        loop {
            if let Some(run) = Run::claim(&self, &clock, std::mem::take(&mut epoch)).await {
                epoch = run.found.epoch;
                if expected == Some((run.found.generation, epoch)) {
                    clock.note_interruption();
                } else {
                    clock.note_gain();
                }
                expected = Some((run.found.generation, epoch + 1));

                tracing::info!(epoch, "driving the move");
                let ended = tokio::select! {
                    () = run.keep() => Ok(()),
                    ended = Box::pin(run.steps()) => ended,
                };
                if let Err(Stop::Interrupted(why) | Stop::Blocked(why, _) | Stop::Failed(why)) = ended {
                    tracing::warn!(why, "the move was interrupted");
                    if !matches!(run.phase(), Phase::Canceled | Phase::Failed) {
                        run.set_message(why);
                    }
                    run.renew().await.ok();
                }
            }
            sleep(if self.moves().held { INTERVAL / 5 } else { INTERVAL }).await;
        }
    }
}

impl Run<'_> {
    async fn steps(&self) -> Result<(), Stop> {
        if self.phase() < Phase::Switched {
            self.reopen().await?;
        }

        let can_continue = self.phase() >= Phase::Copying && !self.found.broken && !self.wanted.canceled;
        if (Phase::Preparing..Phase::Switched).contains(&self.phase()) && !can_continue {
            self.enter(Phase::Checking, String::new()).await?;
        }

        let mut pause = Duration::ZERO;
        while self.phase() < Phase::Switched {
            if self.phase() < Phase::Copying {
                self.release_old().await?;
            }
            if self.wanted.canceled {
                return self.enter(Phase::Canceled, String::new()).await;
            }
            if self.phase() == Phase::Failed {
                return std::future::pending().await;
            }

            sleep(pause).await;
            let (phase, why) = match Box::pin(self.attempt_with_progress()).await {
                Ok(()) => break,
                Err(Stop::Blocked(why, wait)) => {
                    pause = wait;
                    (Phase::Blocked, why)
                }
                Err(Stop::Failed(why)) => (Phase::Failed, why),
                interrupted => return interrupted,
            };
            self.reopen().await?;

            // A failover explains any failure.
            if self.renew().await?.broken {
                return Err(Stop::Interrupted("A shard has another primary. Starting again.".into()));
            }
            self.enter(phase, why).await?;
        }

        self.finish().await
    }

    /// Ends the attempt if a phase stalls. After the decision to switch, nothing may end it.
    async fn attempt_with_progress(&self) -> Result<(), Stop> {
        let sides = [&*self.old.shards, &*self.new.shards];
        let is_due = || (Phase::Checking..Phase::Switched).contains(&self.phase());
        tokio::select! {
            biased;
            () = self.mover.until_stalled(self.clock, &sides, is_due) => {
                Err(Stop::Failed(self.mover.gave_up(self.phase(), &self.message())))
            }
            ended = Box::pin(self.attempt()) => ended,
        }
    }

    /// Runs the steps from the current phase to the switch.
    async fn attempt(&self) -> Result<(), Stop> {
        if self.phase() < Phase::Copying {
            self.check_all().await?;
            self.enter(Phase::Creating, "Waiting for the new instances.".into()).await?;
            self.until_created().await;

            self.enter(Phase::Preparing, "Copying the schema.".into()).await?;
            self.freeze().await?;
            // The schema may have changed while the instances were created.
            self.check_all().await?;
            self.copy_schema().await?;
            self.define_sources().await?;
            self.subscribe(&mut self.databases().await?).await?;
            self.enter(Phase::Copying, String::new()).await?;
        }

        let databases = &mut self.databases().await?;
        self.define_sources().await?;

        if self.phase() == Phase::Copying {
            self.catch_up(databases).await?;
            self.set_message("Building indexes, statistics and materialized views.".into());
            self.analyze(databases).await?;
            self.enter(Phase::Comparing, String::new()).await?;
        }

        if self.phase() == Phase::Comparing {
            self.compare(databases).await?;
            self.enter(Phase::Switching, String::new()).await?;
        }

        self.switch(databases).await
    }

    async fn check_all(&self) -> Result<(), Stop> {
        let began = Instant::now();
        let obstacles = match self.obstacles().await {
            // For example, a table was dropped meanwhile.
            Err(Stop::Blocked(why, _)) => vec![why],
            found => found?,
        };

        // A check that reads large tables is repeated less often.
        let pause = CHECK_PAUSE.max(10 * began.elapsed().saturating_sub(CHECK_PAUSE));
        if obstacles.is_empty() { Ok(()) } else { Err(Stop::Blocked(obstacles.join(" "), pause)) }
    }

    async fn obstacles(&self) -> Result<Vec<String>, Stop> {
        let new = self.new.settings.borrow().clone();
        let volume_bytes = self.mover.inputs.borrow().generations.volume_bytes;
        let mut found = check(&self.old.shards, &new, volume_bytes, Purpose::Move).await?;
        if !found.refused_code.is_empty() && !self.mover.requests.borrow().moves.allow_refused_code {
            found.obstacles.push(
                "The new shards would refuse stored code. Change it, or set spec.moves.allowRefusedCode:"
                    .into(),
            );
            found.obstacles.append(&mut found.refused_code);
        }
        Ok(found.obstacles)
    }

    async fn until_created(&self) {
        let shards = &self.new.shards;
        let running_instances = |shard| {
            shards
                .topology
                .shard(shard, |known| known.primary.as_ref().map_or(0, |_| 1 + known.replicas.len()))
        };

        let mut most_running = 0;
        while (0..shards.count()).any(|shard| running_instances(shard) <= self.replicas(shard)) {
            let running = (0..shards.count()).map(running_instances).sum();
            if running > most_running {
                most_running = running;
                self.clock.note_work();
            }
            sleep(INTERVAL / 5).await;
        }
    }
}
