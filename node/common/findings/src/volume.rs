//! Raises `VolumeFailing`, from a small probe and from the errors of real reads and writes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_supervise::state;
use rustix::io::Errno;

use crate::{Finding, FindingKind, Findings};

const PROBE_FILE: &str = "volume-probe";
const PROBE_INTERVAL: Duration = Duration::from_secs(25);
/// A slow volume is no finding. One that does not complete a tiny write in this time hangs.
const HUNG_AFTER: Duration = Duration::from_secs(45);
const PROBE: &str = "volume probe";

impl Findings {
    /// Writes, syncs and removes a small file in `folder` about twice a minute, and one at a time. Never returns.
    pub async fn probe_volume(self, folder: PathBuf) {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            self.probe_once(folder.join(PROBE_FILE)).await;
        }
    }

    /// Records an error of a real read or write, if it says something about the volume.
    pub fn volume_error(&self, error: &io::Error) {
        if let Some(finding) = finding(error) {
            self.note("volume error", finding);
        }
    }

    /// Once the volume works, it also gets the record of damage that it could not store.
    pub(crate) async fn probe_once(&self, path: PathBuf) {
        let findings = self.clone();
        let mut probe = tokio::task::spawn_blocking(move || {
            write_and_remove(&path).inspect(|()| findings.store_damage())
        });

        let ended = if let Ok(ended) = tokio::time::timeout(HUNG_AFTER, &mut probe).await {
            ended
        } else {
            let cause = "its volume hangs, and does not complete a small write";
            self.set(PROBE, Some(Finding::new(FindingKind::VolumeFailing, cause)));
            probe.await
        };

        // The task is cancelled only when the process ends.
        if let Ok(written) = ended {
            self.set(PROBE, written.err().as_ref().and_then(finding));
        }
    }
}

fn write_and_remove(path: &Path) -> io::Result<()> {
    state::write(path, b"Quartet checks with this file that the volume works.\n")?;
    state::remove(path)
}

/// None for a full volume, which has a reason of its own, for a missing file, and for the limits of this process.
fn finding(error: &io::Error) -> Option<Finding> {
    const UNRELATED: [Errno; 6] =
        [Errno::NOSPC, Errno::DQUOT, Errno::NOENT, Errno::MFILE, Errno::NFILE, Errno::NOMEM];

    let is_fault = !UNRELATED.contains(&Errno::from_io_error(error)?);
    is_fault.then(|| Finding::new(FindingKind::VolumeFailing, format!("its volume fails with \"{error}\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_probe_has_the_error_of_the_system_until_one_succeeds() {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path().join("manager");
        let findings = Findings::default();

        std::fs::write(&folder, "").unwrap();
        findings.probe_once(folder.join(PROBE_FILE)).await;
        assert_eq!(
            findings.report().findings[0].cause,
            "its volume fails with \"Not a directory (os error 20)\""
        );

        std::fs::remove_file(&folder).unwrap();
        std::fs::create_dir(&folder).unwrap();
        findings.probe_once(folder.join(PROBE_FILE)).await;
        assert_eq!(findings.report().findings, []);
        assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0);
    }

    #[test]
    fn only_errors_of_the_volume_count() {
        for (errno, counts) in
            [(Errno::IO, true), (Errno::ROFS, true), (Errno::NOSPC, false), (Errno::MFILE, false)]
        {
            assert_eq!(finding(&errno.into()).is_some(), counts, "{errno}");
        }
        assert_eq!(finding(&io::Error::other("the client has gone")), None);
    }
}
