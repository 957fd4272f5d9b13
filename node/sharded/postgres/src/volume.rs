//! The instance's volume: PostgreSQL's data in `pgdata/`, the state of the manager in `manager/`.
//!
//! New data is created next to the old data, which is deleted only after the new data is complete.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quartet_supervise::Children;
use quartet_supervise::state::{self, remove};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::control::Control;
use crate::decide::Data;
use crate::reserve;
use crate::server::kill_all;
use crate::space::{Pressure, Space};
use crate::tools::Programs;

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{path} has an unexpected format: {source}")]
    Unreadable { path: PathBuf, source: serde_json::Error },
    #[error("another process uses {path}")]
    Used { path: PathBuf },
}

/// State of the manager that is kept across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SavedState {
    /// Random, created with an empty volume.
    pub(crate) incarnation: u64,
    /// Number of starts of the manager.
    pub(crate) boots: u64,
    /// The last term in which this instance was primary with this data.
    pub(crate) led: u64,
    /// It has streamed from a primary since it was one itself, or was rewound or copied. So its data is valid.
    pub(crate) joined: bool,
    /// A promotion was requested, and the server has not been seen as a primary since.
    #[serde(default)]
    pub(crate) promoting: bool,
    /// The last timeline that it has streamed, and the incarnation of the primary that wrote it.
    #[serde(default)]
    pub(crate) followed: Option<(u32, u64)>,
}

#[derive(Debug)]
pub(crate) struct Volume {
    root: PathBuf,
    programs: Programs,
    saved: SavedState,
    /// Held while the manager runs.
    _lock: File,
}

const STATE_FILE: &str = "manager/memory.json";
/// Exists while `pg_rewind` changes the data. Partly rewound data is useless.
pub(crate) const REWINDING: &str = "manager/rewinding";
/// New data that is not complete yet.
const NEW: &str = "new";
/// The data of a restore. Unlike [`NEW`], it is kept across restarts.
pub(crate) const RESTORED: &str = "restore";
/// WAL that a restore has fetched, and has not given to PostgreSQL yet.
pub(crate) const SPOOL: &str = "restore-wal";
/// Complete new data that has not replaced the old data yet.
const READY: &str = "ready";
const OLD: &str = "old";
const STANDBY: &str = "standby.signal";
const RECOVERY: &str = "recovery.signal";

impl Volume {
    pub(crate) async fn open(
        root: &Path,
        programs: Programs,
        children: &Children,
    ) -> Result<Self, VolumeError> {
        let manager = root.join("manager");
        writing(&manager, || fs::create_dir_all(&manager))?;
        // The system reports the working directories of PostgreSQL's processes as canonical paths.
        let root = writing(root, || root.canonicalize())?;
        let path = manager.join("lock");
        let lock =
            writing(&path, || state::lock(&path))?.ok_or_else(|| VolumeError::Used { path: root.clone() })?;
        let mut volume = Self { programs, saved: SavedState::default(), _lock: lock, root };
        volume.saved = read_state(&volume.root.join(STATE_FILE))?;
        if volume.saved.incarnation == 0 {
            volume.saved.incarnation = uuid::Uuid::new_v4().as_u64_pair().0.max(1);
        }
        // Processes of a previous manager. No fence watches their lease.
        kill_all(&volume.pgdata());
        kill_all(&volume.root.join(NEW));
        kill_all(&volume.root.join(RESTORED));
        volume.finish_replacement()?;
        volume.make_room(children).await;
        volume.save(|saved| saved.boots += 1)?;
        Ok(volume)
    }

    pub(crate) fn saved(&self) -> SavedState {
        self.saved
    }

    /// The change is durable when this returns.
    pub(crate) fn save(&mut self, change: impl FnOnce(&mut SavedState)) -> Result<(), VolumeError> {
        let mut saved = self.saved;
        change(&mut saved);
        if saved == self.saved {
            return Ok(());
        }
        write_state(&self.root.join(STATE_FILE), &saved)?;
        self.saved = saved;
        Ok(())
    }

    /// Directory of PostgreSQL's data.
    pub(crate) fn pgdata(&self) -> PathBuf {
        self.root.join("pgdata")
    }

    pub(crate) fn data(&self) -> Data {
        self.inspect().map_or(Data::Unreadable, |(data, _)| data)
    }

    /// The state of the data and its system identifier, the first field of the control file. 0 without usable data.
    pub(crate) fn inspect(&self) -> Result<(Data, u64), VolumeError> {
        let data = self.pgdata();
        let inspect = || {
            if self.root.join(REWINDING).try_exists()? {
                return Ok((Data::Broken, 0));
            }
            let control = match fs::read(data.join("global/pg_control")) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    // Only a copy of a primary may replace the tables, never an empty database.
                    return Ok((if data.join("base").try_exists()? { Data::Broken } else { Data::Empty }, 0));
                }
                other => other?,
            };
            let state = if data.join(STANDBY).try_exists()? {
                Data::Standby
            } else if self.saved.promoting {
                Data::Promoting
            } else {
                Data::Primary
            };
            Ok((state, control.first_chunk().map_or(0, |identifier| u64::from_ne_bytes(*identifier))))
        };
        inspect().map_err(|source| VolumeError::Read { path: self.pgdata(), source })
    }

    /// Creates an empty directory for new data, owned by PostgreSQL.
    pub(crate) fn create_new(&self) -> Result<PathBuf, VolumeError> {
        let path = self.root.join(NEW);
        kill_all(&path);
        writing(&path, || create_empty(&path, &self.programs))?;
        Ok(path)
    }

    /// Syncs the whole volume. This is faster than the file by file sync of PostgreSQL's programs.
    pub(crate) async fn flush(&self) -> Result<(), VolumeError> {
        let path = self.root.clone();
        let flush = move || quartet_supervise::sync_file_system(&path);
        let flushed = tokio::task::spawn_blocking(flush).await.map_err(io::Error::other);
        writing(&self.root, || flushed.flatten())
    }

    /// Replaces the old data with the complete new data.
    pub(crate) fn activate_new(&self) -> Result<(), VolumeError> {
        self.activate(NEW)
    }

    /// The same for the data in this folder of the volume.
    pub(crate) fn activate(&self, folder: &str) -> Result<(), VolumeError> {
        let ready = self.root.join(READY);
        writing(&ready, || {
            remove(&ready)?;
            fs::rename(self.root.join(folder), &ready)?;
            self.sync("")
        })?;
        self.finish_replacement()
    }

    /// Completes an interrupted replacement, and deletes incomplete and old data.
    fn finish_replacement(&self) -> Result<(), VolumeError> {
        let (data, ready, old) = (self.pgdata(), self.root.join(READY), self.root.join(OLD));
        writing(&data, || {
            if ready.try_exists()? {
                remove(&self.root.join(RESTORED))?;
                remove(&self.root.join(SPOOL))?;
                remove(&old)?;
                if data.try_exists()? {
                    fs::rename(&data, &old)?;
                }
                fs::rename(&ready, &data)?;
                self.sync("")?;
                remove(&self.root.join(REWINDING))?;
            }
            remove(&old)?;
            remove(&self.root.join(NEW))
        })
    }

    /// Deletes the data to free space for a copy of the primary.
    pub(crate) fn delete_data(&self) -> Result<(), VolumeError> {
        let data = self.pgdata();
        writing(&data, || {
            // First, so that partly deleted data is never used.
            remove(&data.join("global/pg_control"))?;
            remove(&data)
        })
    }

    pub(crate) fn begin_rewind(&self) -> Result<(), VolumeError> {
        let path = self.root.join(REWINDING);
        writing(&path, || {
            File::create(&path)?;
            self.sync("manager")
        })
    }

    pub(crate) fn end_rewind(&self) -> Result<(), VolumeError> {
        let path = self.root.join(REWINDING);
        writing(&path, || remove(&path))
    }

    /// Keeps a standby from waiting for more WAL. This counts as a rewind, or the data would look like a primary's.
    pub(crate) fn begin_local_recovery(&self) -> Result<(), VolumeError> {
        self.begin_rewind()?;
        let data = self.pgdata();
        writing(&data, || fs::rename(data.join(STANDBY), data.join(RECOVERY)))
    }

    pub(crate) fn end_local_recovery(&self) -> Result<(), VolumeError> {
        let data = self.pgdata();
        writing(&data, || {
            fs::rename(data.join(RECOVERY), data.join(STANDBY))?;
            File::open(&data)?.sync_all()
        })?;
        self.end_rewind()
    }

    /// Marks the data in this directory as that of a standby.
    pub(crate) fn make_standby(&self, data: &Path) -> Result<(), VolumeError> {
        let path = data.join(STANDBY);
        writing(&path, || {
            File::create(&path)?.sync_all()?;
            self.programs.set_owner(&path)?;
            File::open(data)?.sync_all()
        })
    }

    /// Kubernetes gives the group access when it mounts a volume, but PostgreSQL rejects that.
    pub(crate) fn restrict_access(&self) -> io::Result<()> {
        fs::set_permissions(self.pgdata(), fs::Permissions::from_mode(0o700))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn space(&self) -> Space {
        reserve::measure(&self.root)
    }

    /// Frees enough space for PostgreSQL to start, if possible. It must not run.
    pub(crate) async fn make_room(&self, children: &Children) {
        let is_exhausted = || self.space().pressure() == Pressure::Exhausted;
        if is_exhausted() {
            reserve::release(&self.root);
        }
        if is_exhausted()
            && let Some(control) = Control::read(&self.programs, children, &self.pgdata()).await
        {
            reserve::prune(&self.pgdata(), control.redo);
        }
    }

    fn sync(&self, folder: &str) -> io::Result<()> {
        File::open(self.root.join(folder))?.sync_all()
    }
}

/// Replaces a directory with an empty one that only PostgreSQL can use.
pub(crate) fn create_empty(path: &Path, programs: &Programs) -> io::Result<()> {
    remove(path)?;
    fs::create_dir(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    programs.set_owner(path)
}

/// The default only if the file does not exist.
pub(crate) fn read_state<T: Default + DeserializeOwned>(path: &Path) -> Result<T, VolumeError> {
    let path = path.to_owned();
    match state::read(&path) {
        Ok(Some(text)) => {
            serde_json::from_slice(&text).map_err(|source| VolumeError::Unreadable { path, source })
        }
        Ok(None) => Ok(T::default()),
        Err(source) => Err(VolumeError::Read { path, source }),
    }
}

/// Atomic and durable.
pub(crate) fn write_state(path: &Path, value: &impl Serialize) -> Result<(), VolumeError> {
    writing(path, || state::write(path, &serde_json::to_vec(value)?))
}

fn writing<T>(path: &Path, write: impl FnOnce() -> io::Result<T>) -> Result<T, VolumeError> {
    write().map_err(|source| VolumeError::Write { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These tests run none of them.
    fn programs() -> Programs {
        let folder = tempfile::tempdir().unwrap();
        File::create(folder.path().join("postgres")).unwrap();
        Programs::find(Some(folder.path())).unwrap()
    }

    async fn open(folder: &Path) -> Volume {
        Volume::open(folder, programs(), &Children::default()).await.unwrap()
    }

    fn fill(data: &Path, system: u64) {
        fs::create_dir_all(data.join("global")).unwrap();
        fs::write(data.join("global/pg_control"), [&system.to_ne_bytes()[..], b"rest"].concat()).unwrap();
    }

    #[tokio::test]
    async fn identity_and_number_of_starts_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let first = open(folder.path()).await.saved();
        assert!(first.incarnation != 0 && first.boots == 1);
        let mut volume = open(folder.path()).await;
        assert_eq!(volume.saved(), SavedState { boots: 2, ..first });
        volume.save(|saved| saved.led = 7).unwrap();
        assert!(matches!(
            Volume::open(folder.path(), programs(), &Children::default()).await,
            Err(VolumeError::Used { .. })
        ));
        drop(volume);
        assert_eq!(open(folder.path()).await.saved().led, 7);
    }

    #[tokio::test]
    async fn data_that_cannot_be_read_is_not_empty() {
        let folder = tempfile::tempdir().unwrap();
        let volume = open(folder.path()).await;
        fs::create_dir_all(volume.pgdata().join("base")).unwrap();
        assert_eq!(volume.data(), Data::Broken);
        for file in [STANDBY, "global/pg_control"] {
            fill(&volume.pgdata(), 5);
            let path = volume.pgdata().join(file);
            remove(&path).unwrap();
            // A loop is an error for root, too.
            std::os::unix::fs::symlink(&path, &path).unwrap();
            assert_eq!(volume.data(), Data::Unreadable, "{file}");
            remove(&path).unwrap();
        }
    }

    #[tokio::test]
    async fn only_complete_new_data_replaces_the_old_data() {
        let folder = tempfile::tempdir().unwrap();
        let volume = open(folder.path()).await;
        assert_eq!(volume.inspect().unwrap(), (Data::Empty, 0));
        fill(&volume.pgdata(), 5);
        fill(&volume.create_new().unwrap(), 6);
        drop(volume);
        let volume = open(folder.path()).await;
        assert_eq!(volume.inspect().unwrap(), (Data::Primary, 5), "the copy was interrupted");
        volume.begin_rewind().unwrap();
        assert_eq!(volume.inspect().unwrap(), (Data::Broken, 0));
        let new = volume.create_new().unwrap();
        fill(&new, 6);
        volume.make_standby(&new).unwrap();
        // The manager crashes between the two steps.
        fs::rename(&new, volume.root.join(READY)).unwrap();
        drop(volume);
        let volume = open(folder.path()).await;
        assert_eq!(volume.inspect().unwrap(), (Data::Standby, 6));
        assert!(!volume.root.join(OLD).exists());
    }
}
