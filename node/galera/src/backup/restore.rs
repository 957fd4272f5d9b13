//! Fills the volume from a backup. Only the member that has permission to create the cluster does this.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::{fs, io};

use quartet_backup::{Chosen, Error, Reader};
use quartet_client::galera::{Position, Settings};
use quartet_client::journal::LongTask;
use tokio::process::Command;
use uuid::Uuid;

use super::archive::{Replay, Store};
use super::program::Program;
use super::{COMPRESSED_PART, Details, PART, PROGRAM, details, failed, zstd};
use crate::options::Options;
use crate::schema::restored;
use crate::server::installed::Version;
use crate::server::{self, CONFIG, Children};
use crate::unreplicated::sequences::Reservations;
use crate::volume::{Restored, Volume, VolumeError};

/// Room for the redo log of the default size, and temporary tables. The backup contains neither.
const SERVER_FILES_BYTES: u64 = 128 << 20;
/// The default of `mariadb-backup --use-memory`.
const PREPARE_BYTES_MIN: u64 = 100 << 20;
/// The files that describe the backup. A state transfer would mistake them for its own.
const DESCRIPTIONS: [&str; 4] = ["xtrabackup_", "mariadb_backup_", "donor_galera_info", "backup-my.cnf"];

/// Repeats the restore until it succeeds. Returns the position to bootstrap from, in a new history.
pub(crate) async fn restore(
    volume: &Arc<Volume>,
    children: &Children,
    options: &Options,
    settings: &Settings,
) -> Position {
    let attempt = |backup: Reader, chosen: Chosen| async move {
        // Another attempt would start from nothing.
        backup.cluster().wait_out_outages();
        let version = Version::installed(children).await.map_err(|error| failed(&error))?;
        let Details { version, position, point, sequences, uncompressed_bytes, .. } =
            details(backup.manifest(), version, options)?;
        let mut reserved = Reservations::default();
        reserved.add(sequences);
        tracing::info!(name = backup.manifest().summary.name, ?position, "restoring a backup");
        on_volume(volume, |volume| volume.note_restored(Restored::Partly).and_then(|()| volume.clear()))
            .await?;
        check_room(volume, options, uncompressed_bytes.unwrap_or(backup.manifest().part_bytes(PART)))?;

        let journal = options.backups.journal();
        let stored_bytes = backup.manifest().part_bytes(PART) + backup.manifest().part_bytes(COMPRESSED_PART);
        let mut task = journal.begin(LongTask::Restore, Some(stored_bytes));
        download(children, &backup.counting(&task), uncompressed_bytes.is_some(), volume.data()).await?;
        prepare(children, volume.data(), options.buffer_pool_bytes).await?;
        if let Some(until) = chosen.point {
            let unknown = || Error::new(format!("{until} is no restore point of this backup"));
            let (first, until) = point.zip(until.parse().ok()).ok_or_else(unknown)?;
            task = journal.begin(LongTask::Replay, None);
            let store = Store::new(backup.cluster(), &version);
            Replay { volume, children, run: &options.run_dir, task: &task }
                .run(&backup, &store, first, until, &mut reserved)
                .await?;
        }
        run_script(children, &options.run_dir, restored::script(settings) + &reserved.script()).await?;
        let cluster = Uuid::new_v4();
        on_volume(volume, move |volume| {
            let path = volume.data();
            remove_descriptions(path)
                .and_then(|()| quartet_supervise::sync_file_system(path))
                .map_err(|source| VolumeError::Write { path: path.to_owned(), source })?;
            volume.note_restored(Restored::As(cluster))
        })
        .await?;
        Ok(Position { cluster, seqno: position.map_or(1, |position| position.seqno) })
    };
    options.backups.restoring(attempt).await
}

async fn on_volume(
    volume: &Arc<Volume>,
    work: impl FnOnce(&Volume) -> Result<(), VolumeError> + Send + 'static,
) -> Result<(), Error> {
    let volume = Arc::clone(volume);
    let done = tokio::task::spawn_blocking(move || work(&volume)).await;
    done.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}

fn check_room(volume: &Volume, options: &Options, stream_bytes: u64) -> Result<(), Error> {
    let needed = stream_bytes + options.gcache_bytes + SERVER_FILES_BYTES;
    let (free, _) = volume.room().map_err(|error| Error::caused("cannot measure the volume", &error))?;
    if free >= needed {
        return Ok(());
    }
    Err(Error::new(format!(
        "the restore needs {} MiB on the volume: increase spec.storage.size",
        needed >> 20
    )))
}

async fn download(
    children: &Children,
    backup: &Reader,
    is_compressed: bool,
    data: &Path,
) -> Result<(), Error> {
    let mut command = Command::new("mbstream");
    command.arg("--extract").arg("--directory").arg(data).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut program = Program::spawn(children, &mut command)?;
    let input = program.child.stdin.take().ok_or_else(|| Error::new("mbstream has no input"))?;
    let downloading = async {
        if is_compressed {
            zstd::read_part(children, backup, COMPRESSED_PART, input).await
        } else {
            backup.part(PART, input).await
        }
    };
    match tokio::join!(downloading, program.wait()) {
        // Either one may have caused the other.
        (Err(Error::Failed(first)), Err(second)) => Err(Error::new(format!("{first}; {second}"))),
        (downloaded, extracted) => downloaded.and(extracted.map(drop)),
    }
}

/// Applies the redo log that was written during the backup. No server runs yet, so the memory of its buffer pool is free.
async fn prepare(children: &Children, data: &Path, buffer_pool_bytes: u64) -> Result<(), Error> {
    let mut command = Command::new(PROGRAM);
    command.args(["--no-defaults", "--prepare"]).arg(format!("--target-dir={}", data.display()));
    command.arg(format!("--use-memory={}", buffer_pool_bytes.max(PREPARE_BYTES_MIN)));
    Program::spawn(children, command.stdin(Stdio::null()).stdout(Stdio::null()))?.wait().await.map(drop)
}

/// Runs SQL in a server that has no network and no Galera.
async fn run_script(children: &Children, run: &Path, script: String) -> Result<(), Error> {
    let path = run.join("restored.sql");
    let script = fs::write(&path, script).and_then(|()| fs::File::open(&path));
    let script = script.map_err(|error| Error::caused(format!("cannot write {}", path.display()), &error))?;
    let mut command = Command::new(server::PROGRAM);
    command.arg(format!("--defaults-file={}", run.join(CONFIG).display()));
    command.args(["--bootstrap", "--wsrep-on=OFF", "--wsrep-provider=none", "--skip-log-bin"]);
    Program::spawn(children, command.stdin(script).stdout(Stdio::null()))?.wait().await.map(drop)
}

fn remove_descriptions(data: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let is_description = |start: &&str| entry.file_name().to_string_lossy().starts_with(*start);
        // A directory is a database.
        if entry.file_type()?.is_file() && DESCRIPTIONS.iter().any(is_description) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
