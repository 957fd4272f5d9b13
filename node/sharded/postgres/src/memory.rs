//! Saves what the routers need to rebuild a lost topology. The instance acts on no assignment before that.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_topology::message::{Assignment, Memory};
use tokio::task::JoinSet;

use crate::volume::{VolumeError, read_state, write_state};

const FILE: &str = "manager/topology.json";
/// A slower write continues beside the next reports, which renew the lease.
const WRITE_WAIT: Duration = Duration::from_millis(300);

pub(crate) struct MemoryFile {
    path: PathBuf,
    saved: Memory,
    /// Includes what is not on the disk yet.
    known: Memory,
    writing: JoinSet<Result<Memory, VolumeError>>,
}

impl MemoryFile {
    pub(crate) fn open(volume: &Path) -> Result<Self, VolumeError> {
        let path = volume.join(FILE);
        let saved = read_state(&path)?;
        Ok(Self { path, saved, known: saved, writing: JoinSet::new() })
    }

    pub(crate) fn saved(&self) -> Memory {
        self.saved
    }

    /// Allows leases of this length, once a later [`Self::accept`] has saved it.
    pub(crate) fn allow_lease(&mut self, length_ms: u64) {
        self.known.longest_lease_ms = self.known.longest_lease_ms.max(length_ms);
    }

    /// Succeeds if the instance may act on the assignment. `system`: that of its data.
    pub(crate) async fn accept(&mut self, assignment: &Assignment, system: u64) -> Result<(), String> {
        self.known = self.known.after(assignment, system).ok_or("The routers have an outdated topology")?;
        while self.saved != self.known {
            if self.writing.is_empty() {
                let (path, known) = (self.path.clone(), self.known);
                self.writing.spawn_blocking(move || write_state(&path, &known).map(|()| known));
            }
            let Ok(Some(Ok(written))) = tokio::time::timeout(WRITE_WAIT, self.writing.join_next()).await
            else {
                if self.saved == (Memory { longest_lease_ms: self.saved.longest_lease_ms, ..self.known }) {
                    // The topology grants only the length that is saved.
                    return Ok(());
                }
                return Err("Waiting for the volume to save the shard's term".into());
            };
            self.saved = written.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
