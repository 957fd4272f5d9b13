//! Backups with `mariadb-backup`, and the creation of a cluster from one. A backup has the program's stream, and the
//! transactions from its end to the next restore point.

pub(crate) mod archive;
pub(crate) mod program;
mod pump;
mod restore;
mod spool;
mod zstd;

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use quartet_backup::{
    Archive, ArchiveWalk, Error, Folder, Manifest, Reader, Restore, Source, Writer, async_trait,
};
use quartet_client::galera::{MemberState, Position};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) use restore::restore;

use crate::error::chain;
use crate::member::Published;
use crate::options::Options;
use crate::server::config::SST_USER;
use crate::server::installed::{Version, VersionError};
use crate::server::status::Status;
use crate::server::table_names::{OPTION, TableNames};
use crate::server::{CONFIG, Children};
use crate::unreplicated::Unreplicated;
use crate::unreplicated::origin::Origin;
use crate::unreplicated::sequences::Reservation;
use archive::{Archiver, Point, Store};
use program::Program;
use pump::Urgency;

const PROGRAM: &str = "mariadb-backup";
const PART: &str = "mbstream";
/// Replaces [`PART`] in a compressed backup. An earlier release can list and verify such a backup, but not restore it.
const COMPRESSED_PART: &str = "mbstream.zst";

/// The data of this member.
pub(crate) struct Databases {
    pub(crate) options: Arc<Options>,
    pub(crate) archiver: Option<Arc<Archiver>>,
    pub(crate) members: Unreplicated,
    pub(crate) children: Children,
    pub(crate) version: Result<Version, VersionError>,
    pub(crate) published: watch::Receiver<Arc<Published>>,
    /// Called several times a second while `mariadb-backup` runs, so that its pause does not cost the member its clients.
    pub(crate) announce: Box<dyn Fn() + Send + Sync>,
}

/// Stored in the manifest.
#[derive(Debug, Serialize, Deserialize)]
struct Details {
    /// The series of MariaDB, like `10.11`.
    version: String,
    /// The last transaction in the backup. None if this release of `mariadb-backup` does not report it.
    position: Option<Position>,
    /// The restore point at which the archive continues the backup.
    point: Option<Point>,
    /// None in a backup of an earlier release.
    origin: Option<Origin>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sequences: Vec<Reservation>,
    /// The size of the stream, if the backup is compressed.
    #[serde(default, rename = "uncompressedBytes", skip_serializing_if = "Option::is_none")]
    uncompressed_bytes: Option<u64>,
    #[serde(default)]
    table_names: TableNames,
}

#[async_trait]
impl Source for Databases {
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error> {
        let version = self.version.as_ref().map_err(failed)?.to_string();
        let state = self.published.borrow().member.state;
        if state != MemberState::Synced {
            return Err(Error::new(format!("the member is {state:?}, not Synced")));
        }

        let _logs = OptionFuture::from(self.archiver.as_ref().map(|archiver| archiver.backup.lock())).await;
        let origin = Some(self.members.origin().map_err(|error| failed(&error))?);
        let mut program = Program::spawn(&self.children, &mut self.command())?;
        let output = program.child.stdout.take().ok_or_else(|| Error::new("mariadb-backup has no output"))?;
        let (to, from) = tokio::io::duplex(pump::CHUNK_BYTES);
        let volume = &self.members.volume;
        let pumping = async {
            let pumped =
                pump::pump(output, to, &volume.temporary(), || volume.room(), || self.urgency()).await;
            pumped.map_err(|error| failed(&error))
        };
        let uploading = async {
            if self.options.backups.compresses() {
                zstd::write_part(&self.children, backup, COMPRESSED_PART, from).await.map(Some)
            } else {
                backup.part(PART, from).await.map(|()| None)
            }
        };
        // The first error drops the program, and the server releases its locks.
        let ((position, place), (), uncompressed_bytes) =
            tokio::try_join!(program.wait(), pumping, uploading)?;
        let mut point = None;
        if let Some((archiver, place)) = self.archiver.as_ref().zip(place) {
            // A backup without a restore point is still usable. The writer reports that no archive follows it.
            let completed = archiver.complete(backup, place, &version).await;
            point =
                completed.inspect_err(|error| tracing::warn!(%error, "the backup has no restore point")).ok();
        }
        let sequences = self.members.all_reservations().await;
        let table_names = volume.table_names().map_err(|error| failed(&error))?;
        Ok(json!(Details { version, position, point, origin, sequences, uncompressed_bytes, table_names }))
    }

    async fn choose(&self, backup: &Reader, wanted: &Restore) -> Result<Option<String>, Error> {
        let details = details(backup.manifest(), *self.version.as_ref().map_err(failed)?, &self.options)?;
        let name = &backup.manifest().summary.name;
        match (details.point, wanted.time) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(Error::new(format!(
                "spec.restore.time: no transactions were archived after {name}. Remove the time, and set \
                 spec.restore.backup to that name"
            ))),
            (Some(point), None) if wanted.backup == *name => Ok(Some(point.at.to_string())),
            (Some(point), time) => Ok(Some(
                Store::new(backup.cluster(), &details.version).choose(point.at, time).await?.to_string(),
            )),
        }
    }

    async fn prune(&self, cluster: &Folder, kept: &[Manifest]) -> Result<(), Error> {
        let mut starts = Vec::new();
        for manifest in kept {
            starts.push(
                manifest.details::<Details>()?.point.map_or(manifest.summary.started_at, |point| point.at),
            );
        }
        let Some(oldest) = starts.into_iter().min() else { return Ok(()) };
        Store::prune(cluster, oldest).await
    }

    fn archive(&self) -> Archive {
        self.archiver.as_ref().map_or_default(|archiver| archiver.report())
    }

    fn walk_interval(&self, _: bool) -> Option<Duration> {
        self.archiver.as_ref()?.walk_interval()
    }

    fn walk(&self, backup: &Reader) -> Result<Option<Box<dyn ArchiveWalk>>, Error> {
        let Details { version, point, .. } = backup.manifest().details()?;
        let Some((archiver, point)) = self.archiver.as_ref().zip(point) else { return Ok(None) };
        let store = Store::new(backup.cluster(), &version);
        Ok(Some(Box::new(archiver.walk(store, point, backup.manifest().summary.completed_at))))
    }
}

impl Databases {
    /// Says how urgently the output must be read, and announces that the backup runs.
    fn urgency(&self) -> Urgency {
        (self.announce)();

        let mut reports = self.members.client.peers.now().into_iter().filter_map(|peer| peer.report);
        if self.published.borrow().status.as_ref().is_some_and(Status::is_synced) {
            Urgency::None
        } else if reports.any(|report| report.state == MemberState::Joining) {
            Urgency::JoinerWaits
        } else {
            Urgency::WritesWait
        }
    }

    fn command(&self) -> tokio::process::Command {
        let run = &self.options.run_dir;
        let mut command = tokio::process::Command::new(PROGRAM);
        command
            .arg(format!("--defaults-file={}", run.join(CONFIG).display()))
            .args(["--backup", "--stream=mbstream", "--galera-info"])
            .arg(format!("--user={SST_USER}"))
            // It stores nothing there, but the default is in the read-only root.
            .arg(format!("--target-dir={}", run.join("backup").display()))
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        command
    }
}

/// Fails unless this server can restore the backup. Only the same series can apply its redo log.
fn details(manifest: &Manifest, server: Version, options: &Options) -> Result<Details, Error> {
    let details: Details = manifest.details()?;
    if details.table_names != TableNames::configured(&options.server_config) {
        return Err(Error::new(format!(
            "{} needs {OPTION} = {}: delete this resource and its volumes, and create it with that line in spec.config",
            manifest.summary.name, details.table_names
        )));
    }
    if details.version == server.to_string() {
        return Ok(details);
    }
    let (name, version) = (&manifest.summary.name, details.version);
    Err(Error::new(format!(
        "{name} is a backup of MariaDB {version}, and MariaDB {server} cannot restore it: delete this resource and its \
         volumes, create it with MariaDB {version} (spec.version or spec.image), and upgrade it afterwards"
    )))
}

fn failed(error: &impl std::error::Error) -> Error {
    Error::new(chain(error))
}
