//! The member's volume: the server's data in `mysql/`, the manager's own state in `manager/`, temporary files in `tmp/`.
//!
//! Marker files show which operation was in progress if everything crashed. A marker is written durably before the
//! first change of the operation, and removed after the last one.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quartet_client::galera::{Position, Sst};
use quartet_supervise::state;
use rustix::fs::statvfs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::server::table_names::TableNames;

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("cannot read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {path}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{path} has invalid content")]
    Unreadable { path: PathBuf, source: serde_json::Error },
    #[error("{path} is in use by another manager")]
    Used { path: PathBuf },
}

/// Identifies the data on this volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    pub incarnation: Uuid,
    /// This incarnation has had data. If the data is gone, the volume gets a new incarnation.
    pub held_data: bool,
}

/// Marker: a server was started to join, so its data may have been replaced, partly or completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Joining {
    pub sst: Sst,
    /// The position of the data before the join. None if there was no usable data.
    pub from: Option<Position>,
    /// Identifies the marker directory that every SST removes first. None if there was no usable data.
    #[serde(default)]
    pub witness: Option<Uuid>,
    /// The boot ID of the host.
    #[serde(default)]
    pub boot: Option<Uuid>,
}

impl Joining {
    /// The host has not restarted since, so nothing that was written can have been lost.
    pub fn is_of_this_boot(&self) -> bool {
        self.boot.is_some_and(|since| boot() == Some(since))
    }
}

/// Content of the marker of a cluster's creation, if it is created from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Restored {
    Partly,
    /// All data is on the disk, and a server was started to give it this history.
    As(Uuid),
}

#[derive(Debug)]
pub struct Volume {
    data: PathBuf,
    manager: PathBuf,
    /// Held as long as the manager runs.
    _lock: File,
}

/// The server's own marker of a transfer. Its scripts remove it at the end, also after an error, but not after a kill.
pub const TRANSFER_MARKER: &str = "sst_in_progress";
const IDENTITY: &str = "identity.json";
const FOUNDING: &str = "founding";
const JOINING: &str = "joining.json";
const BEGINNING: &str = "beginning.json";
const HISTORY: &str = "history.json";
const COPY: &str = "copy.json";
const EXPELLED: &str = "expelled";
/// Name prefix of an empty directory that every SST removes before it replaces data, and an IST does not. So it shows
/// whether data was replaced, even if the SST's own traces are gone. mariabackup's script clears the data directory
/// after it has created its own one for received files. rsync first deletes directories that the donor does not have,
/// the last one by name first. The name has a random ID because rsync also copies the donor's directories.
const WITNESS: &str = "~joining-";
/// Changes whenever the host starts.
const BOOT: &str = "/proc/sys/kernel/random/boot_id";

impl Volume {
    pub fn open(root: &Path) -> Result<Self, VolumeError> {
        let (data, manager) = (root.join("mysql"), root.join("manager"));
        for path in [&data, &manager] {
            fs::create_dir_all(path).map_err(|source| VolumeError::Write { path: path.clone(), source })?;
        }
        let path = manager.join("lock");
        let lock = state::lock(&path).map_err(|source| VolumeError::Write { path, source })?;
        let lock = lock.ok_or_else(|| VolumeError::Used { path: root.to_owned() })?;
        Ok(Self { data, manager, _lock: lock })
    }

    /// The server's data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The folder of the manager's own files.
    pub(crate) fn manager_folder(&self) -> &Path {
        &self.manager
    }

    pub(crate) fn table_names(&self) -> Result<TableNames, VolumeError> {
        TableNames::recorded(&self.data)
            .map_err(|source| VolumeError::Read { path: self.data.clone(), source })
    }

    /// The folder for large temporary files. It is outside of the data, so it is no database, and transfers leave it out.
    pub(crate) fn temporary(&self) -> PathBuf {
        self.data.with_file_name("tmp")
    }

    /// Creates that folder, without the files that a crash has left. No server may run.
    pub(crate) fn clear_temporary(&self) -> Result<(), VolumeError> {
        let path = self.temporary();
        let clear = || {
            fs::create_dir_all(&path)?;
            fs::read_dir(&path)?.try_for_each(|entry| state::remove(&entry?.path()))
        };
        clear().map_err(|source| VolumeError::Write { path: path.clone(), source })
    }

    /// Whether the data directory is empty. `lost+found` does not count.
    pub fn is_empty(&self) -> Result<bool, VolumeError> {
        let read = |source| VolumeError::Read { path: self.data.clone(), source };
        for entry in fs::read_dir(&self.data).map_err(read)? {
            if entry.map_err(read)?.file_name() != "lost+found" {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The volume's identity. A new one is created on first use, and if the data is gone.
    pub fn identity(&self) -> Result<Identity, VolumeError> {
        // If the creation of a cluster is interrupted, it starts again with the same incarnation.
        let holds_data = !self.is_empty()? && !self.founding()?;
        let known: Option<Identity> = self.read(IDENTITY)?;
        let identity = match known {
            Some(known) if known.held_data == holds_data => return Ok(known),
            Some(known) if holds_data => Identity { held_data: true, ..known },
            _ => Identity { incarnation: Uuid::new_v4(), held_data: holds_data },
        };
        self.write(IDENTITY, &identity)?;
        Ok(identity)
    }

    /// Gives the volume a new incarnation, after a resync.
    pub(crate) fn renew_identity(&self) -> Result<Identity, VolumeError> {
        let identity = Identity { incarnation: Uuid::new_v4(), held_data: true };
        self.write(IDENTITY, &identity).map(|()| identity)
    }

    /// An ID that changes with each full copy that this member receives.
    pub(crate) fn last_copy(&self) -> Result<Uuid, VolumeError> {
        Ok(self.read(COPY)?.unwrap_or_default())
    }

    pub(crate) fn note_copy(&self) -> Result<(), VolumeError> {
        self.write(COPY, &Uuid::new_v4())
    }

    /// This member is creating the cluster, and its server has not been part of a Primary component yet.
    pub fn founding(&self) -> Result<bool, VolumeError> {
        exists(self.manager.join(FOUNDING))
    }

    /// False after an error, so decisions use [`Self::founding`].
    pub fn is_founding(&self) -> bool {
        matches!(self.founding(), Ok(true))
    }

    pub fn begin_founding(&self) -> Result<(), VolumeError> {
        self.write(FOUNDING, &())
    }

    /// Like [`Self::begin_founding`]. [`Self::end_founding`] removes the marker.
    pub fn note_restored(&self, restored: Restored) -> Result<(), VolumeError> {
        self.write(FOUNDING, &restored)
    }

    pub fn restored(&self) -> Result<Option<Restored>, VolumeError> {
        Ok(self.read::<Option<Restored>>(FOUNDING)?.flatten())
    }

    pub fn end_founding(&self) -> Result<(), VolumeError> {
        self.remove(FOUNDING)
    }

    /// The cluster UUID of the data, if known. It is stored here in case the data can no longer be read.
    pub fn history(&self) -> Result<Option<Uuid>, VolumeError> {
        self.read(HISTORY)
    }

    pub fn note_history(&self, history: Uuid) -> Result<(), VolumeError> {
        if self.history()? == Some(history) { Ok(()) } else { self.write(HISTORY, &history) }
    }

    pub fn forget_history(&self) -> Result<(), VolumeError> {
        self.remove(HISTORY)
    }

    /// The last server exited by itself or lost its provider. If Galera has marked the data, it is then inconsistent.
    pub fn expelled(&self) -> Result<bool, VolumeError> {
        exists(self.manager.join(EXPELLED))
    }

    /// False after an error, so decisions use [`Self::expelled`].
    pub fn is_expelled(&self) -> bool {
        matches!(self.expelled(), Ok(true))
    }

    pub fn note_expelled(&self) -> Result<(), VolumeError> {
        if self.expelled()? { Ok(()) } else { self.write(EXPELLED, &()) }
    }

    pub fn forget_expelled(&self) -> Result<(), VolumeError> {
        self.remove(EXPELLED)
    }

    /// The position of the data when a server was started to bootstrap a Primary component from it.
    pub fn bootstrap_position(&self) -> Result<Option<Position>, VolumeError> {
        self.read(BEGINNING)
    }

    pub fn record_bootstrap(&self, from: Position) -> Result<(), VolumeError> {
        self.write(BEGINNING, &from)
    }

    pub fn forget_bootstrap(&self) -> Result<(), VolumeError> {
        self.remove(BEGINNING)
    }

    pub fn joining(&self) -> Result<Option<Joining>, VolumeError> {
        self.read(JOINING)
    }

    /// Call this before a server is started to join, which may replace all data. `from`: the data's current position.
    pub fn begin_joining(&self, sst: Sst, from: Option<Position>) -> Result<(), VolumeError> {
        let witness = from.map(|_| Uuid::new_v4());
        if let Some(witness) = witness {
            let path = self.witness(witness);
            fs::create_dir(&path)
                .and_then(|()| File::open(&self.data)?.sync_all())
                .map_err(|source| VolumeError::Write { path, source })?;
        }
        self.write(JOINING, &Joining { sst, from, witness, boot: boot() })?;
        // Only now, because the previous marker may still refer to one of them.
        self.remove_witnesses(witness)
    }

    /// Whether the marker directory still exists.
    pub fn witnessed(&self, joining: &Joining) -> Result<bool, VolumeError> {
        joining.witness.map_or(Ok(false), |witness| exists(self.witness(witness)))
    }

    /// False after an error, so decisions use [`Self::witnessed`].
    pub fn has_witness(&self, joining: &Joining) -> bool {
        matches!(self.witnessed(joining), Ok(true))
    }

    fn witness(&self, witness: Uuid) -> PathBuf {
        self.data.join(format!("{WITNESS}{witness}"))
    }

    fn remove_witnesses(&self, except: Option<Uuid>) -> Result<(), VolumeError> {
        let kept = except.map(|witness| self.witness(witness));
        let read = |source| VolumeError::Read { path: self.data.clone(), source };
        for entry in fs::read_dir(&self.data).map_err(read)? {
            let entry = entry.map_err(read)?;
            let path = entry.path();
            if entry.file_name().to_string_lossy().starts_with(WITNESS) && Some(&path) != kept.as_ref() {
                fs::remove_dir_all(&path).map_err(|source| VolumeError::Write { path, source })?;
            }
        }
        Ok(())
    }

    /// Syncs all transferred data first. Also removes the server's marker, which a killed script has left behind:
    /// without the `Joining` record it would mean that the data is incomplete.
    pub fn end_joining(&self) -> Result<(), VolumeError> {
        let path = &self.data;
        quartet_supervise::sync_file_system(path)
            .map_err(|source| VolumeError::Write { path: path.clone(), source })?;
        self.remove_data(TRANSFER_MARKER)?;
        self.remove(JOINING)?;
        self.remove_witnesses(None)
    }

    /// Deletes all data. Used only after an interrupted creation of a cluster, whose data no client has seen.
    pub fn clear(&self) -> Result<(), VolumeError> {
        let failed = |path: &Path, source| VolumeError::Write { path: path.to_owned(), source };
        for entry in fs::read_dir(&self.data).map_err(|source| failed(&self.data, source))? {
            let entry = entry.map_err(|source| failed(&self.data, source))?;
            let path = entry.path();
            state::remove(&path).map_err(|source| failed(&path, source))?;
        }
        Ok(())
    }

    /// Free and total bytes.
    pub fn room(&self) -> io::Result<(u64, u64)> {
        let room = statvfs(&self.data)?;
        Ok((room.f_bavail * room.f_frsize, room.f_blocks * room.f_frsize))
    }

    /// Writes a file of the server atomically.
    pub fn write_data(&self, name: &str, content: &str) -> Result<(), VolumeError> {
        write_atomically(&self.data, name, content.as_bytes())
    }

    pub fn remove_data(&self, name: &str) -> Result<(), VolumeError> {
        remove(&self.data, name)
    }

    /// Reads a file of the manager.
    pub(crate) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, VolumeError> {
        let path = self.manager.join(name);
        let text = state::read(&path).map_err(|source| VolumeError::Read { path: path.clone(), source })?;
        let parsed = text.map(|text| serde_json::from_slice(&text)).transpose();
        parsed.map_err(|source| VolumeError::Unreadable { path, source })
    }

    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> Result<(), VolumeError> {
        let text = serde_json::to_vec(value)
            .map_err(|source| VolumeError::Unreadable { path: self.manager.join(name), source })?;
        write_atomically(&self.manager, name, &text)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), VolumeError> {
        remove(&self.manager, name)
    }
}

pub(crate) fn exists(path: PathBuf) -> Result<bool, VolumeError> {
    path.try_exists().map_err(|source| VolumeError::Read { path, source })
}

fn write_atomically(directory: &Path, name: &str, content: &[u8]) -> Result<(), VolumeError> {
    let path = directory.join(name);
    state::write(&path, content).map_err(|source| VolumeError::Write { path, source })
}

fn boot() -> Option<Uuid> {
    fs::read_to_string(BOOT).ok()?.trim().parse().ok()
}

fn remove(directory: &Path, name: &str) -> Result<(), VolumeError> {
    let path = directory.join(name);
    match fs::remove_file(&path).and_then(|()| File::open(directory)?.sync_all()) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(VolumeError::Write { path, source }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_incarnation_changes_when_the_data_is_gone() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let empty = volume.identity().unwrap();
        assert_eq!(volume.identity().unwrap(), empty, "an empty volume keeps its identity");
        volume.write_data("ibdata1", "").unwrap();
        let filled = volume.identity().unwrap();
        assert_eq!((filled.incarnation, filled.held_data), (empty.incarnation, true));
        volume.clear().unwrap();
        let wiped = volume.identity().unwrap();
        assert_ne!(wiped.incarnation, empty.incarnation);
        assert_eq!(volume.identity().unwrap(), wiped);
    }

    /// The permission to create the cluster names this incarnation. A new one would look like a lost volume.
    #[test]
    fn an_interrupted_creation_of_a_cluster_keeps_the_incarnation() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let empty = volume.identity().unwrap();
        volume.begin_founding().unwrap();
        volume.write_data("ibdata1", "").unwrap();
        assert_eq!(volume.identity().unwrap(), empty);
        volume.clear().unwrap();
        volume.end_founding().unwrap();
        assert_eq!(volume.identity().unwrap(), empty);
        volume.begin_founding().unwrap();
        volume.write_data("ibdata1", "").unwrap();
        volume.end_founding().unwrap();
        assert!(volume.identity().unwrap().held_data);
    }

    #[test]
    fn data_without_an_identity_gets_a_permanent_one() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        volume.write_data("ibdata1", "").unwrap();
        let identity = volume.identity().unwrap();
        assert!(identity.held_data);
        assert_eq!(volume.identity().unwrap(), identity);
    }

    #[test]
    fn markers_exist_until_they_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        assert!(!volume.is_founding() && volume.joining().unwrap().is_none());
        volume.begin_founding().unwrap();
        let position = "6b1d3e2a-7c55-11f0-8de9-0242ac120002:7".parse().ok();
        volume.begin_joining(Sst::Rsync, position).unwrap();
        assert!(volume.is_founding());
        let joining = volume.joining().unwrap().unwrap();
        assert_eq!((joining.sst, joining.from), (Sst::Rsync, position));
        assert!(joining.is_of_this_boot() && volume.has_witness(&joining));
        assert!(!Joining { boot: None, ..joining }.is_of_this_boot());
        volume.end_founding().unwrap();
        volume.end_joining().unwrap();
        volume.end_joining().unwrap();
        assert!(!volume.is_founding() && volume.joining().unwrap().is_none());
        volume.begin_joining(Sst::Mariabackup, None).unwrap();
        assert!(volume.joining().unwrap().is_some());
        assert!(volume.is_empty().unwrap(), "markers are not data");
    }

    #[test]
    fn only_the_marker_directory_of_the_current_join_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::open(root.path()).unwrap();
        let witnesses = || fs::read_dir(volume.data()).unwrap().count();
        let from = "6b1d3e2a-7c55-11f0-8de9-0242ac120002:7".parse().ok();
        volume.begin_joining(Sst::Mariabackup, from).unwrap();
        let first = volume.joining().unwrap().unwrap();
        // rsync can copy the donor's marker directory, with a file that the transfer puts into empty directories.
        fs::create_dir(volume.witness(Uuid::from_u128(5))).unwrap();
        fs::write(volume.witness(Uuid::from_u128(5)).join("db.opt"), "").unwrap();
        volume.begin_joining(Sst::Mariabackup, from).unwrap();
        let second = volume.joining().unwrap().unwrap();
        assert!(!volume.has_witness(&first) && volume.has_witness(&second));
        assert_eq!(witnesses(), 1);
        volume.end_joining().unwrap();
        assert_eq!(witnesses(), 0);
    }

    #[test]
    fn a_volume_has_only_one_manager() {
        let root = tempfile::tempdir().unwrap();
        let first = Volume::open(root.path()).unwrap();
        assert!(matches!(Volume::open(root.path()), Err(VolumeError::Used { .. })));
        drop(first);
        assert!(Volume::open(root.path()).is_ok());
    }
}
