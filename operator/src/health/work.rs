//! `status.progress`. Work is listed and removed at once. Its amounts are written seldom, because each write starts a
//! reconciliation.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quartet_client::journal::{LongTask, TaskProgress};
use quartet_crds::common::{WorkKind, WorkProgress};

use super::{PodHealth, whole_seconds};

const WRITE_INTERVAL: SignedDuration = SignedDuration::from_secs(30);

pub(super) fn progress(
    pods: &[PodHealth<'_>],
    recorded: &[WorkProgress],
    now: Timestamp,
) -> Vec<WorkProgress> {
    // All entries advance in the same write.
    let may_advance = |old: &WorkProgress| {
        let interval = |time: Timestamp| time.as_second() / WRITE_INTERVAL.as_secs();
        interval(now) != interval(old.updated_at.0)
    };

    let mut all = Vec::new();
    for pod in pods {
        let replaced = pod.replaced_since.map(|started_at| TaskProgress {
            task: LongTask::Copy,
            started_at,
            bytes: None,
            total_bytes: None,
        });
        for task in pod.journal.progress.iter().chain(&replaced) {
            let new = entry(&pod.name, task, now);
            let old = recorded.iter().find(|old| old.task == new.task && old.pod == new.pod);
            let stays =
                |old: &&WorkProgress| !may_advance(old) || **old == entry(&pod.name, task, old.updated_at.0);
            all.push(old.filter(stays).cloned().unwrap_or(new));
        }
    }
    all
}

fn entry(pod: &str, progress: &TaskProgress, now: Timestamp) -> WorkProgress {
    WorkProgress {
        task: match progress.task {
            LongTask::Backup => WorkKind::Backup,
            LongTask::Restore => WorkKind::Restore,
            LongTask::Replay => WorkKind::Replay,
            LongTask::Copy => WorkKind::Copy,
        },
        pod: pod.to_owned(),
        started_at: Time(whole_seconds(progress.started_at)),
        bytes: progress.bytes.and_then(|bytes| bytes.try_into().ok()),
        total_bytes: progress.total_bytes.and_then(|bytes| bytes.try_into().ok()),
        updated_at: Time(now),
    }
}
