//! The steps that create or replace data: initialization, and a copy of the primary where no rewind is possible.

use std::time::Instant;

use quartet_client::database::INTERNAL_USER;
use quartet_client::journal::LongTask;
use quartet_supervise::state::folder_bytes;
use quartet_topology::message::{Duty, Upstream};

use super::progress::measured;
use super::{FAILED_RECOVERIES_MAX, Manager, StepError, upstream};
use crate::control::Control;
use crate::decide::{Data, Step};
use crate::reporter::Status;
use crate::space::Space;
use crate::sql::connect_to;
use crate::tools::ToolError;
use crate::tunnel::Tunnel;
use crate::{config, reserve};

/// Space for the WAL that is written during a copy, in addition to the databases.
const SPARE_BYTES: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repair {
    Restart,
    Rewind,
    Copy,
}

/// `pg_rewind` compares only the timelines of two checkpoints. Where these mislead it, it keeps data that has diverged.
fn repair(data: Data, own: Control, primary_timeline: u32) -> Repair {
    let is_standby = data == Data::Standby;
    if is_standby && own.newest_timeline == primary_timeline {
        Repair::Restart
    } else if own.newest_timeline >= primary_timeline || is_standby && own.newest_timeline != own.timeline {
        // A former primary on the primary's timeline has written another one with the same number.
        Repair::Copy
    } else {
        Repair::Rewind
    }
}

/// Whether `pg_basebackup` has filled its own volume. The primary's messages have their severity in capitals.
fn lacked_room(output: &str) -> bool {
    let is_from_primary = ["ERROR:", "FATAL:", "PANIC:"].iter().any(|severity| output.contains(severity));
    output.contains("No space left on device") && !is_from_primary
}

impl Manager {
    pub(super) async fn initialise(&mut self) -> Result<(), StepError> {
        if self.must_restore() {
            return self.restore().await;
        }
        let new = self.parts.volume.create_new()?;
        let password = self.parts.inputs.borrow().internal_password().to_owned();
        self.write("initial-password", &password)?;
        let password = self.parts.options.run_dir.join("initial-password");
        let arguments = [
            "-D",
            &new.display().to_string(),
            "-U",
            INTERNAL_USER,
            "--pwfile",
            &password.display().to_string(),
            "--auth-local=trust",
            "--auth-host=scram-sha-256",
            // Required by `pg_rewind`. Also detects damaged disks.
            "--data-checksums",
            "--no-sync",
            "--encoding=UTF8",
            // Text is ordered by bytes: the order is the same on all shards and with all versions of the C library.
            "--lc-collate=C",
            "--lc-ctype=C.UTF-8",
        ];
        let made = self.parts.programs.run(&self.parts.children, "initdb", &arguments).await;
        let _ = std::fs::remove_file(&password);
        made?;
        let unwritten = |source| StepError::Write { path: new.display().to_string(), source };
        crate::collations::trust(&self.parts.programs, &new).map_err(unwritten)?;
        self.parts.volume.flush().await?;
        self.parts.volume.activate_new()?;
        tracing::info!("initialized the shard's first instance");
        Ok(())
    }

    /// Rewinds or copies. Gives up when another instance becomes the primary, because the old one may never answer.
    pub(super) async fn resynchronize(&mut self, step: Step, primary: &Upstream) -> Result<(), StepError> {
        let mut status = self.parts.status.clone();
        let is_outdated = |status: &Status| match upstream(&status.assignment) {
            Some(now) => now.id != primary.id,
            None => status.assignment.duty() != Duty::Wait,
        };
        let outdated = async move { drop(status.wait_for(is_outdated).await) };
        let done = async {
            let size = self.check_primary(&primary.address).await?;
            if !self.withdraw().await {
                return Ok(());
            }
            if step == Step::Rewind {
                self.recover_killed_standby(primary.timeline).await?;
            }
            let repair = match self.control().await.filter(|_| step == Step::Rewind) {
                Some(control) => repair(self.parts.volume.data(), control, primary.timeline),
                None => Repair::Copy,
            };
            let tunnel = Tunnel::open(&primary.address).await.map_err(StepError::Tunnel)?;
            match repair {
                Repair::Restart => {}
                Repair::Rewind => self.rewind(&tunnel).await?,
                Repair::Copy => {
                    if let Some(cause) = self.cause_of_copy(step, primary) {
                        self.journal().record_full_copy(cause);
                    }
                    self.clone_from(&tunnel, size).await?;
                }
            }
            self.forget_failed_starts();
            self.rewound = repair != Repair::Copy;
            Ok(())
        };
        tokio::select! {
            biased;
            () = outdated => Ok(()),
            done = done => done,
        }
    }

    /// None without data.
    fn cause_of_copy(&self, step: Step, primary: &Upstream) -> Option<&'static str> {
        Some(match self.parts.volume.data() {
            Data::Empty => return None,
            Data::Broken | Data::Unreadable => "a rewind was interrupted, or the control file is missing",
            Data::Promoting => "its promotion was interrupted",
            _ if step == Step::Rewind || self.has_other_history(primary) => {
                "its data cannot be rewound to the primary's timeline"
            }
            _ if self.failed_recoveries >= FAILED_RECOVERIES_MAX => "PostgreSQL does not start with its data",
            _ => "it cannot replicate from its position; the primary may have removed that WAL",
        })
    }

    /// Stops the server, and waits until the topology knows it. Until then, this instance could be chosen as the primary
    /// for data that it is about to replace. False if it has no primary to follow any more.
    async fn withdraw(&mut self) -> bool {
        self.stop().await;
        self.update_facts();
        let stopped = Instant::now();
        let is_known = |status: &Status| {
            status.server.is_none() && status.error.is_none() && status.at.is_some_and(|at| at > stopped)
        };
        self.parts.status.wait_for(is_known).await.is_ok_and(|status| upstream(&status.assignment).is_some())
    }

    /// `size`: that of the primary's databases, in bytes.
    async fn clone_from(&mut self, tunnel: &Tunnel, size: u64) -> Result<(), StepError> {
        self.running_step = Some(Step::Clone);
        self.publish(&self.parts.status.borrow());
        let new = self.parts.volume.create_new()?;
        let Space { total, free, .. } = self.parts.volume.space();
        // A volume that cannot be measured is not known to be full.
        if total > 0 && size + SPARE_BYTES > free || self.copy_lacked_room {
            tracing::warn!(size, free, "not enough space for two copies, deleting the old data first");
            self.parts.volume.delete_data()?;
            reserve::release(self.parts.volume.root());
        }
        let arguments = [
            "-D",
            &new.display().to_string(),
            "-d",
            &self.source(&tunnel.address()),
            "--wal-method=stream",
            "--checkpoint=fast",
            "--status-interval=1",
            "--no-password",
            "--no-sync",
        ];
        let task = self.journal().begin(LongTask::Copy, Some(size));
        let databases = new.join("base");
        let copying = self.parts.programs.run(&self.parts.children, "pg_basebackup", &arguments);
        let copied = measured(&task, move || Some(folder_bytes(&databases)), copying).await;
        // Nobody knows in advance how much WAL is written during the copy.
        self.copy_lacked_room =
            matches!(&copied, Err(ToolError::Failed { output, .. }) if lacked_room(output));
        copied?;

        self.parts.volume.flush().await?;
        self.parts.volume.make_standby(&new)?;
        self.parts.volume.save(|saved| saved.joined = false)?;
        self.parts.volume.activate_new()?;
        self.parts.findings.data_replaced();
        self.parts.volume.save(|saved| saved.followed = None)?;
        tracing::info!(address = tunnel.primary, "copied the primary");
        Ok(())
    }

    pub(super) fn source(&self, address: &str) -> String {
        let (host, port) = config::address(address).unwrap_or((address, 0));
        let options = &self.parts.options;
        let connection = config::connection(host, port, &options.run_dir, options.security.mode());
        format!("{connection} {}", config::for_transfer(options.ordinal))
    }

    /// Checks that the primary responds, before local data is changed. Returns the size of its databases in bytes.
    async fn check_primary(&self, address: &str) -> Result<u64, StepError> {
        let password = self.parts.inputs.borrow().internal_password().to_owned();
        let unreachable = |why| StepError::Unreachable { address: address.to_owned(), why };
        let session = connect_to(address, &password, &self.parts.options.security)
            .await
            .map_err(|error| unreachable(error.text()))?;
        let size = "SELECT sum(pg_database_size(oid))::int8, pg_is_in_recovery() FROM pg_database";
        let row = session.query_one(size, &[]).await.map_err(crate::sql::SqlError::from)?;
        let (size, standby): (i64, bool) = (row.get(0), row.get(1));
        if standby {
            return Err(unreachable("it is not promoted yet".into()));
        }
        Ok(u64::try_from(size).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_primary_is_no_reason_to_delete_the_old_data() {
        assert!(lacked_room("pg_basebackup: error: could not write to file \"x\": No space left on device"));
        assert!(!lacked_room(
            "pg_basebackup: error: could not send command: ERROR:  No space left on device"
        ));
        assert!(!lacked_room("pg_basebackup: error: connection refused"));
    }

    #[test]
    fn data_is_rewound_only_from_an_older_timeline_that_its_checkpoint_shows() {
        let on = |timeline, newest_timeline| Control {
            shut_down: false,
            in_recovery: false,
            checkpoint: 9,
            redo: 9,
            timeline,
            newest_timeline,
            consistent_at: 0,
            limits: [0; 3],
        };
        assert_eq!(repair(Data::Primary, on(1, 1), 2), Repair::Rewind);
        assert_eq!(repair(Data::Primary, on(1, 2), 3), Repair::Rewind, "its recovery makes a checkpoint");
        assert_eq!(repair(Data::Primary, on(1, 2), 2), Repair::Copy);
        assert_eq!(repair(Data::Standby, on(1, 1), 2), Repair::Rewind);
        assert_eq!(repair(Data::Standby, on(1, 2), 3), Repair::Copy);
        assert_eq!(repair(Data::Standby, on(1, 2), 2), Repair::Restart);
    }
}
