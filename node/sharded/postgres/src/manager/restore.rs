//! Creates the first data of a shard from a backup.
//!
//! The whole recovery runs beside the data directory, on a server that only the manager can reach. An interrupted restore
//! leaves the volume empty.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use quartet_archive::point::Details;
use quartet_backup::{Chosen, Error, Reader};
use quartet_client::journal::LongTask;

use super::Manager;
use super::progress::measured;
use crate::archive::{Instance, Repository, cause, failed};
use crate::server::{Server, kill_all, replay_position};
use crate::sql::{Local, socket};
use crate::{config, passwords, wal};

/// PostgreSQL deletes it at the end of the recovery.
const SIGNAL: &str = "recovery.signal";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_BYTES: u64 = 16 << 10;

impl Manager {
    /// Tries until it succeeds.
    pub(super) async fn restore(&self) {
        self.parts.options.backups.restoring(|backup, chosen| self.restore_once(backup, chosen)).await;
    }

    async fn restore_once(&self, backup: Reader, chosen: Chosen) -> Result<(), Error> {
        let parts = &self.parts;
        let details = Details::of(backup.manifest())?;
        let at = chosen.point.map_or(Ok(details.point.at), |point| point.parse());
        let point =
            details.point(&backup, at.map_err(|error| Error::caused("the restore point", &error))?).await?;
        let shard = parts.options.shard as usize;
        let (Some(base), Some(mark)) = (details.shards.get(shard), point.shards.get(shard)) else {
            return Err(Error::new(format!("the backup has no shard {shard}")));
        };
        let wanted = parts.options.backups.restore().ok_or_else(|| Error::new("the restore was canceled"))?;
        let unusable = |error| Error::caused("cannot use the volume", &error);
        let new = parts.volume.create_new().map_err(unusable)?;
        let (programs, children, local) =
            (parts.programs.clone(), parts.children.clone(), parts.local.clone());
        let instance = Instance { programs, children, local, data: new.clone() };

        let download = self.journal().begin(LongTask::Restore, Some(base.bytes));
        let repository =
            Repository::open(instance, &wanted.s3, &backup.cluster().counting(&download)).await?;
        tracing::info!(backup = chosen.backup, point = %point.at, "restoring");
        repository.restore(&mark.stanza, base).await?;
        drop(download);

        let start = wal::replay_start(&new);
        let total_bytes = start.map(|start| mark.position.0.saturating_sub(start));
        let replay = self.journal().begin(LongTask::Replay, total_bytes);
        let data = new.clone();
        let replayed_bytes = move || Some(replay_position(&data)?.saturating_sub(start?));
        let settings = [
            ("restore_command", repository.restore_command(&mark.stanza)),
            ("recovery_target_name", point.name.clone()),
            ("recovery_target_timeline", mark.timeline.to_string()),
        ];
        let recovery = self.recover(&new, settings.map(|(name, value)| (name.to_owned(), value)).into());
        let recovered = measured(&replay, replayed_bytes, Box::pin(recovery)).await;
        recovered.map_err(|error| repository.failure().unwrap_or(error))?;
        parts.volume.flush().await.map_err(unusable)?;
        parts.volume.activate_new().map_err(unusable)?;
        tracing::info!("restored the shard's first instance");
        Ok(())
    }

    /// Replays WAL up to the target. PostgreSQL exits if it cannot get there.
    async fn recover(&self, data: &Path, mut settings: BTreeMap<String, String>) -> Result<(), Error> {
        let parts = &self.parts;
        let local = Local { run_dir: parts.local.run_dir.join("restore"), port: parts.local.port };
        let log = local.run_dir.join("log");
        let own = [
            ("listen_addresses", ""),
            ("unix_socket_directories", &local.run_dir.display().to_string()),
            ("synchronous_standby_names", ""),
            ("recovery_target_action", "promote"),
            // Otherwise the new spec could not have lower limits than the old one.
            ("hot_standby", "off"),
            ("log_min_messages", "warning"),
        ];
        settings.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let start = || {
            std::fs::create_dir_all(&local.run_dir)?;
            parts.programs.set_owner(&local.run_dir)?;
            let text = format!("include '../{}'\n{}", config::FILE, config::lines(&settings));
            parts.programs.write_private(&local.run_dir.join(config::FILE), &text)?;
            parts.programs.write_private(&data.join(SIGNAL), "")?;
            std::fs::write(&log, "")?;
            Server::spawn(
                &parts.children,
                &parts.programs,
                &parts.fence,
                data,
                &socket(&local.run_dir, local.port),
                Some(&log),
            )
        };
        let mut server = start().map_err(|error| Error::caused("cannot start PostgreSQL", &error))?;
        let session = loop {
            if let Some(how) = server.has_ended() {
                kill_all(data);
                return Err(Error::new(format!("cannot replay the WAL: {}", failure(&log).unwrap_or(how))));
            }
            if !data.join(SIGNAL).exists()
                && let Ok(session) = local.connect("postgres").await
            {
                break session;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let known = parts.inputs.borrow().passwords.clone();
        passwords::replace_all(&session, &known).await.map_err(failed)?;
        crate::moves::thaw(&local).await.map_err(failed)?;
        server.stop(data).await;
        Ok(())
    }
}

/// Why the server has exited, and the last error of pgBackRest.
fn failure(log: &Path) -> Option<String> {
    let (mut file, mut end) = (std::fs::File::open(log).ok()?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(LOG_BYTES))).ok()?;
    file.read_to_end(&mut end).ok()?;
    let text = String::from_utf8_lossy(&end);
    let fatal =
        text.lines().find_map(|line| line.split_once("FATAL:").or_else(|| line.split_once("PANIC:")))?.1;
    let why = text.rfind("ERROR: [").and_then(|at| cause(&text[at..]));
    let is_missing = fatal.contains("recovery ended before") || fatal.contains("checkpoint record");
    Some(match why.or_else(|| is_missing.then(|| "a segment is missing in the bucket".into())) {
        Some(why) => format!("{}: {why}", fatal.trim()),
        None => fatal.trim().to_owned(),
    })
}
