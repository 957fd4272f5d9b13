//! Runs PostgreSQL as a standby without a primary, and moves WAL from the spool into its `pg_wal`.
//!
//! The segment with the counted point stays in the spool, so the server cannot pass that point. When the goal is final,
//! the server is started again with the point as its target, and gets that segment.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use quartet_archive::standby::Goal;
use quartet_backup::Error;
use quartet_client::journal::LongTask;
use quartet_supervise::state::remove;

use super::state::Part;
use super::{Restorer, blocking, history_name, names, volume_error};
use crate::archive::{Instance, failed};
use crate::server::{Server, kill_all, replay_position};
use crate::sql::{Local, Session, socket};
use crate::wal::{self, SEGMENT_BYTES};
use crate::{config, passwords};

/// PostgreSQL deletes it at the end of the recovery.
const SIGNAL: &str = "standby.signal";
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A standby reads an invalid record again and again. That is reported after this time, and nothing is stopped.
const STUCK_AFTER: Duration = Duration::from_mins(5);

const SETTINGS: [(&str, &str); 13] = [
    ("listen_addresses", ""),
    ("primary_conninfo", ""),
    ("synchronous_standby_names", ""),
    ("recovery_target_action", "promote"),
    ("recovery_target_inclusive", "on"),
    // Otherwise the new spec could not have lower limits than the old one.
    ("hot_standby", "off"),
    ("log_min_messages", "warning"),
    // Each checkpoint of the source soon frees WAL, and shortens the next start.
    ("checkpoint_timeout", "30s"),
    ("wal_keep_size", "0"),
    // A recycled file would have the name of a segment that is still to be fetched.
    ("wal_recycle", "off"),
    ("wal_retrieve_retry_interval", "100ms"),
    // For `replay_position`.
    ("cluster_name", "restore"),
    ("update_process_title", "on"),
];

impl Restorer {
    /// Returns when the recovery has ended at the final goal.
    pub(super) async fn replay(&self) -> Result<(), Error> {
        let data = &self.instance.data;
        loop {
            // No server with an earlier goal may get the WAL of this one.
            kill_all(data);
            let goal = self.state.goal()?;
            let timeline = self.mark(&goal.counted)?.timeline;
            self.release(&goal)?;
            if history_name(timeline).is_some_and(|name| !self.pg_wal().join(name).exists()) {
                tokio::time::sleep(IDLE_INTERVAL).await;
                continue;
            }

            // The signal is gone before the new timeline has its checkpoint. Without it, PostgreSQL would ignore the target.
            let has_ended = goal.is_final && self.control().await?.timeline > timeline;
            let started = self.start(self.target(&goal)?, timeline, has_ended);
            let mut server = started.map_err(|error| Error::caused("cannot start PostgreSQL", &error))?;
            let session = self.feed(&server, &goal).await?;
            if let Some(session) = &session {
                let known = self.inputs.borrow().passwords.clone();
                passwords::replace_all(session, &known).await.map_err(failed)?;
                crate::moves::thaw(&self.local()).await.map_err(failed)?;
            }
            server.stop(data).await;
            if session.is_none() {
                continue;
            }

            // Only then are the new passwords certain to be on the volume.
            let is_clean = self.control().await?.shut_down;
            return is_clean.then_some(()).ok_or_else(|| Error::new("PostgreSQL did not stop cleanly"));
        }
    }

    /// The number of the first segment that PostgreSQL must not get.
    pub(super) fn replay_end(&self, goal: &Goal) -> Result<u64, Error> {
        let after_point = self.mark(&goal.counted)?.position.0.div_ceil(SEGMENT_BYTES);
        Ok(if goal.is_final { after_point } else { after_point.saturating_sub(1) })
    }

    /// Returns a session after the recovery, or None if the goal needs a server with other settings than `first`.
    async fn feed(&self, server: &Server, first: &Goal) -> Result<Option<Session>, Error> {
        let mark = self.mark(&first.counted)?;
        let start = self.replay_start().await?;
        let total_bytes = mark.position.0.saturating_sub(start);
        let mut task = Some(self.backups().journal().begin(LongTask::Replay, Some(total_bytes)));
        let last_attempt = self.replaying.send_replace(start / SEGMENT_BYTES);
        let mut advanced = Instant::now();

        loop {
            if let Some(how) = server.has_ended() {
                let why = server.start_error().unwrap_or(how);
                return Err(Error::new(format!("cannot replay the WAL: {}", why.trim())));
            }
            let goal = self.state.goal()?;
            if goal.is_final != first.is_final || self.mark(&goal.counted)?.timeline != mark.timeline {
                return Ok(None);
            }
            let is_ending = goal.is_final && !self.instance.data.join(SIGNAL).exists();
            if is_ending && let Ok(session) = self.local().connect("postgres").await {
                return Ok(Some(session));
            }
            self.release(&goal)?;

            let data = self.instance.data.clone();
            let position = blocking(move || Ok(replay_position(&data))).await?;
            let before = *self.replaying.borrow();
            let number = position.map_or(before, |position| position / SEGMENT_BYTES);
            self.replaying.send_replace(number);
            task.take_if(|_| !first.is_final && (number + 1) * SEGMENT_BYTES >= mark.position.0);
            if let Some(task) = &task {
                task.set_bytes((number * SEGMENT_BYTES).saturating_sub(start));
            }

            let is_idle = !goal.is_final && position.is_some() && number >= self.replay_end(&goal)?;
            if is_idle || number > before.max(last_attempt) {
                self.state.set_problem(Part::Replay, None);
            }
            if is_idle || is_ending || number != before {
                advanced = Instant::now();
            } else if advanced.elapsed() > STUCK_AFTER {
                self.report_if_stuck(number)?;
                advanced = Instant::now();
            }
            let pause = if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL };
            let _ = tokio::time::timeout(pause, self.state.until_goal_differs(Some(&goal))).await;
        }
    }

    /// A server that lacks the segment only waits for its download.
    fn report_if_stuck(&self, number: u64) -> Result<(), Error> {
        let present = names(&self.pg_wal()).map_err(volume_error)?;
        if let Some(name) = present.iter().find(|name| wal::segment(name) == Some(number)) {
            let why = format!("the replay does not get past the WAL file {name}; see the pod's log");
            self.state.set_problem(Part::Replay, Some(Error::new(why)));
        }
        Ok(())
    }

    /// Gives PostgreSQL the files of the spool that it may have. WAL after a final goal is deleted, to make room.
    fn release(&self, goal: &Goal) -> Result<(), Error> {
        let end = self.replay_end(goal)?;
        let history = history_name(self.mark(&goal.counted)?.timeline);
        for name in names(&self.spool()).map_err(volume_error)? {
            let file = self.spool().join(&name);
            let number = wal::segment(&name);
            if number.is_some_and(|number| number < end) || Some(&name) == history.as_ref() {
                self.instance.programs.set_owner(&file).map_err(volume_error)?;
                fs::rename(file, self.pg_wal().join(name)).map_err(volume_error)?;
            } else if goal.is_final && number.is_some() {
                remove(&file).map_err(volume_error)?;
            }
        }
        Ok(())
    }

    /// The setting that ends the recovery. PostgreSQL refuses a second one, even if it is empty.
    fn target(&self, goal: &Goal) -> Result<(&'static str, String), Error> {
        Ok(match self.state.record()?.last_commit {
            Some(start) => ("recovery_target_lsn", start.to_string()),
            None if goal.is_final => ("recovery_target_name", goal.counted.name.clone()),
            None => ("recovery_target_name", String::new()),
        })
    }

    fn start(&self, target: (&str, String), timeline: u32, has_ended: bool) -> io::Result<Server> {
        let Instance { programs, children, data, .. } = &self.instance;
        let Local { run_dir, port } = self.local();
        let own = [
            ("unix_socket_directories", run_dir.display().to_string()),
            ("recovery_target_timeline", timeline.to_string()),
            target,
        ];
        let settings = SETTINGS.map(|(name, value)| (name, value.to_owned())).into_iter().chain(own);
        let settings: BTreeMap<_, _> = settings.map(|(name, value)| (name.to_owned(), value)).collect();

        fs::create_dir_all(&run_dir)?;
        programs.set_owner(&run_dir)?;
        let text = format!("include '../{}'\n{}", config::FILE, config::lines(&settings));
        programs.write_private(&run_dir.join(config::FILE), &text)?;
        if !has_ended {
            programs.write_private(&data.join(SIGNAL), "")?;
        }
        // Kubernetes gives the group access when it mounts the volume again.
        fs::set_permissions(data, Permissions::from_mode(0o700))?;

        let log = self.state.options.log.as_deref();
        Server::spawn(children, programs, &self.fence, data, &socket(&run_dir, port), log)
    }

    /// Other tasks of the manager do not know this socket.
    fn local(&self) -> Local {
        let Local { run_dir, port } = &self.instance.local;
        Local { run_dir: run_dir.join("restore"), port: *port }
    }
}
