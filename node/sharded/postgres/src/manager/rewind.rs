//! Rewinds data that has diverged from the primary.

use std::time::{Duration, Instant};

use quartet_client::database::InstanceState;
use quartet_supervise::Shutdown;

use super::{Manager, StepError};
use crate::config::{self, Config};
use crate::control::Control;
use crate::decide::Data;
use crate::server::processes_in;
use crate::space::Pressure;
use crate::tunnel::Tunnel;
use crate::volume::REWINDING;
use crate::wal;

const REWIND_CONFIG: &str = "rewind.conf";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The server replays its own WAL until the data is consistent, and shuts down. It fails if that WAL ends earlier, so it is
/// never promoted. Later WAL has changed no file, and a delay applies only to that.
const RECOVERY_SETTINGS: &str = "
    listen_addresses = ''
    hot_standby = off
    restore_command = 'exit 1'
    recovery_target = immediate
    recovery_target_timeline = current
    recovery_target_action = shutdown";

impl Manager {
    /// `pg_rewind` needs a standby that was shut down cleanly. But one that has diverged no longer starts as usual once it
    /// knows the primary's timeline.
    pub(super) async fn recover_killed_standby(&mut self, primary_timeline: u32) -> Result<(), StepError> {
        let needs_it = |control: Control| control.in_recovery && control.newest_timeline < primary_timeline;
        if self.parts.volume.data() != Data::Standby || !self.control().await.is_some_and(needs_it) {
            return Ok(());
        }

        self.prepare_recovery(&format!("include '{}'{RECOVERY_SETTINGS}", config::FILE))?;
        let data = self.parts.volume.pgdata().display().to_string();
        let file = format!("--config-file={}", self.parts.options.run_dir.join(REWIND_CONFIG).display());
        self.parts.volume.begin_local_recovery()?;
        let recovered =
            self.parts.programs.run(&self.parts.children, "postgres", &["-D", &data, &file]).await;
        recovered.inspect_err(|_| {
            self.journal().record_full_copy("the recovery before pg_rewind failed; the pod's log says why");
        })?;
        self.parts.volume.end_local_recovery()?;
        tracing::info!("recovered the data of a killed replica");
        Ok(())
    }

    /// Discards writes that the primary does not have.
    pub(super) async fn rewind(&mut self, tunnel: &Tunnel) -> Result<(), StepError> {
        let data = self.parts.volume.pgdata();
        // `pg_rewind` first recovers a primary from its crash.
        self.prepare_recovery(&format!("include '{}'", config::FILE))?;

        let run_dir = &self.parts.options.run_dir;
        let arguments = [
            "-D",
            &data.display().to_string(),
            "--source-server",
            &self.source(&tunnel.address()),
            "--config-file",
            &run_dir.join(REWIND_CONFIG).display().to_string(),
            "--no-sync",
        ];
        let was_primary = self.parts.volume.data() == Data::Primary;
        let crashed = self.control().await.filter(|control| was_primary && !control.shut_down);
        self.parts.volume.begin_rewind()?;
        self.parts.volume.save(|saved| saved.joined = false)?;
        // After a failure the rewind stays unfinished, so the next step is a copy.
        let run = || self.parts.programs.run(&self.parts.children, "pg_rewind", &arguments);
        let mut rewound = run().await;
        // If the recovery has failed, nothing is rewound yet. A parameter of the user may be the cause.
        if let (Err(error), Some(control)) = (&rewound, crashed)
            && self.control().await == crashed
        {
            tracing::warn!(%error, "the recovery before the rewind failed, trying it with default parameters");
            self.prepare_recovery(&self.default_config(control))?;
            rewound = run().await;
        }
        rewound
            .inspect_err(|_| self.journal().record_full_copy("pg_rewind failed; the pod's log says why"))?;
        if self.control().await.is_some_and(|control| wal::is_missing(&data, control.consistent_at)) {
            self.journal().record_full_copy("the primary has removed WAL that a rewind needs");
            return Err(StepError::WalRemoved);
        }
        // `pg_rewind` leaves them if it has nothing to do. They would be in the way of new copies.
        self.delete_copies()?;
        self.parts.volume.flush().await?;
        self.parts.volume.make_standby(&data)?;
        self.parts.volume.end_rewind()?;
        tracing::info!(address = tunnel.primary, "rewound to the primary");
        Ok(())
    }

    /// Ends when no rewind is changing the data, or when it has stalled. An interrupted rewind costs a full copy.
    pub(super) fn end_of_rewind(&self) -> impl Future<Output = ()> + Send + use<> {
        let report = self.parts.report.subscribe();
        let data = self.parts.volume.pgdata();
        let marker = self.parts.volume.root().join(REWINDING);
        // The marker outlasts a failed rewind.
        let is_running = move || report.borrow().state == InstanceState::Rewinding && marker.exists();
        async move {
            if is_running() {
                tracing::info!("waiting for the rewind before stopping");
            }
            let mut shutdown = Shutdown::new(Instant::now());
            while is_running() {
                // There are none while the volume is synced.
                let processes = processes_in(&data).unwrap_or_default();
                if !processes.is_empty() && shutdown.has_stalled(&processes, Instant::now()) {
                    tracing::warn!("the rewind makes no progress, interrupting it");
                    return;
                }
                tokio::time::sleep(PROGRESS_INTERVAL).await;
            }
        }
    }

    fn prepare_recovery(&self, settings: &str) -> Result<(), StepError> {
        // The process ID in this file may belong to another process by now.
        let _ = std::fs::remove_file(self.parts.volume.pgdata().join("postmaster.pid"));
        self.parts.volume.restrict_access().map_err(StepError::Start)?;

        // The checkpoint after the recovery would remove WAL that the rewind reads. Only a volume that is nearly full
        // needs the space more.
        let has_room = self.parts.volume.space().pressure() < Pressure::Critical;
        let keep_wal = if has_room { "wal_keep_size = '1000TB'" } else { "" };
        self.write(REWIND_CONFIG, &format!("{settings}\n{keep_wal}\n"))
    }

    /// Of the user's parameters, this has only the limits with which the data was written.
    fn default_config(&self, control: Control) -> String {
        let limits = config::LIMITS.iter().zip(control.limits);
        let config = Config {
            name: "",
            listen: self.parts.options.listen,
            run_dir: &self.parts.options.run_dir,
            volume_bytes: self.space.total,
            pressure: self.space.pressure(),
            parameters: &limits.map(|((name, _), value)| ((*name).to_owned(), value.to_string())).collect(),
            own: self.id,
            upstream: None,
            upstream_is_full: false,
            apply_delay_ms: 0,
            standbys: &[],
            tls: quartet_security::Mode::Off,
        };
        config.text()
    }
}
