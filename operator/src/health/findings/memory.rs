//! The last findings of each pod. A lost answer does not mean that a fault has gone.

use std::{
    num::NonZeroUsize,
    sync::{Mutex, PoisonError},
};

use kube::ResourceExt;
use lru::LruCache;
use quartet_client::findings::{FindingKind, FindingsReport};

use crate::health::PodHealth;

const PODS_MAX: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();
/// For each pod. The most telling ones come first.
const FINDINGS_MAX: usize = 12;

/// By the UID of the pod. Only messages depend on it, so it may be lost with the operator's process.
pub(crate) struct LastFindings(Mutex<LruCache<String, FindingsReport>>);

impl Default for LastFindings {
    fn default() -> Self {
        let mut all = LruCache::unbounded();
        // Unlike `new`, this reserves no memory.
        all.resize(PODS_MAX);
        Self(Mutex::new(all))
    }
}

impl LastFindings {
    /// Gives the pod the findings that are known. `report`: None if it could not be read this time.
    pub(in crate::health) fn update(&self, pod: &mut PodHealth<'_>, report: Option<FindingsReport>) {
        pod.are_findings_remembered = report.is_none();
        pod.findings = self.known(pod, report);
    }

    fn known(&self, pod: &PodHealth<'_>, report: Option<FindingsReport>) -> Option<FindingsReport> {
        let uid = pod.pod?.uid()?;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(mut report) = report {
            report.findings.truncate(FINDINGS_MAX);
            all.put(uid, report.clone());
            return Some(report);
        }

        // The lost node is the cause now.
        if pod.is_on_lost_host() {
            return None;
        }
        let last = all.get_mut(&uid)?;
        // A member may be down because of its volume or its data. Its other faults have ended with its process.
        if pod.answer.is_none() {
            last.findings.retain(|finding| {
                matches!(finding.kind, FindingKind::VolumeFailing | FindingKind::DataDamaged)
            });
        }
        Some(last.clone())
    }
}
