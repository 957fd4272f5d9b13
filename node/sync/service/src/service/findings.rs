//! Raises `QueuesFull` when publishers are refused and no consumer makes room. Refusals beside a slow consumer are healthy.
//!
//! Consumers may use other members. But every member applies their acknowledgements, which change the size of the queues.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quartet_client::findings::{Finding, FindingKind};
use quartet_queue::answer as reply;
use quartet_replica::GroupId;
use quartet_replica::wire::Failure;

use crate::partition::Gauges;
use crate::service::Service;
use crate::service::replicated::NotExecuted;

const LASTING: Duration = Duration::from_mins(1);

impl Service {
    pub(super) fn record_publish(&self, group: GroupId, answer: &Result<reply::Kind, NotExecuted>) {
        let Some(gauges) = self.gauges.get(usize::from(group.0)) else { return };
        // Queues with more room refuse only a batch that is too large, which is its client's mistake.
        let is_half_full = || gauges.queues_bytes.load(Ordering::Relaxed) > self.settings.queue.bytes_max / 2;
        let (limit, raise) = match answer {
            Ok(reply::Kind::Full(_)) if is_half_full() => ("the queues are full", "spec.queue.maxBytes"),
            Err(NotExecuted::Failed(Failure::NoSpace)) => {
                ("the volumes or the memory are full", "spec.storage.size or spec.resources.limits.memory")
            }
            _ => return,
        };

        if refused_for(gauges) >= LASTING {
            let cause = format!("it refuses messages, because {limit}, and no consumer acknowledges any");
            let remedy = format!(
                "Start the consumers again, or delete the queues that are not needed. GET /queues lists them. \
                 To get more room, raise {raise}."
            );
            let finding = Finding::new(FindingKind::QueuesFull, cause).with_remedy(remedy);
            self.replicated.shell.findings().note("full queues", finding);
        }
    }
}

/// Records a refusal. Returns for how long there have been refusals while the queues have stayed the same.
fn refused_for(gauges: &Gauges) -> Duration {
    let changes = gauges.queues_changes.load(Ordering::Relaxed);
    let mut refused = gauges.queues_refused.lock().unwrap_or_else(PoisonError::into_inner);
    refused.take_if(|(known, _)| *known != changes);
    let (_, since) = refused.get_or_insert_with(|| (changes, Instant::now()));
    since.elapsed()
}
