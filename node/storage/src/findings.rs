//! Reports the errors of blocks that show a failing volume.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use quartet_findings::{Finding, FindingKind, Findings};

use crate::blocks::BlockError;

/// Reports nothing until it has the member's findings, because the blocks are opened before the member starts.
#[derive(Clone, Default)]
pub(crate) struct Reporter(Arc<OnceLock<Findings>>);

impl Reporter {
    pub(crate) fn report_to(&self, findings: Findings) {
        self.0.get_or_init(|| findings);
    }

    /// A damaged block is left out, because another member's copy replaces it.
    pub(crate) fn read_failed(&self, error: &BlockError) {
        if let BlockError::Io { source, .. } = error
            && !error.is_damage()
        {
            self.failed(source);
        }
    }

    pub(crate) fn write_failed(&self, error: &BlockError) {
        match (error, self.0.get()) {
            (BlockError::Io { source, .. }, _) => self.failed(source),
            // A write creates its file, so what is missing is a folder.
            (BlockError::NotFound, Some(findings)) => {
                let finding =
                    Finding::new(FindingKind::VolumeFailing, "its volume has lost a folder for files");
                findings.note(
                    "folders",
                    finding.with_remedy("Delete the pod, so that it creates the folder again."),
                );
            }
            _ => {}
        }
    }

    pub(crate) fn failed(&self, error: &io::Error) {
        if let Some(findings) = self.0.get() {
            findings.volume_error(error);
        }
    }
}

impl fmt::Debug for Reporter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reporter").finish_non_exhaustive()
    }
}
