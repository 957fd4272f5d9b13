//! Checks histories of queues.

use std::collections::{BTreeMap, BTreeSet};

use super::{Delivery, Message, QueueAnswer, QueueOperation, QueueRequest};
use crate::{Limits, Outcome};

/// A violation for one queue.
pub type Violation = crate::Violation<Breach>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    #[error("message {id} ({body}) was published and never acknowledged, but is lost")]
    Lost { id: String, body: String },
    #[error("message {id} ({body}) was delivered, but never published")]
    Invented { id: String, body: String },
    #[error("{body} was published once, but stored as messages {id} and {other}")]
    Doubled { body: String, id: String, other: String },
    #[error("message {what} was delivered at {at_us} us, but the delivery of message {other} had not ended")]
    DeliveredTwice { what: String, other: String, at_us: u64 },
    #[error("message {id} was delivered to a request of {at_us} us, after it had been acknowledged")]
    DeliveredAfterAck { id: String, at_us: u64 },
    #[error(
        "receipt {receipt} of message {id} was accepted at {at_us} us, after the message had been delivered again"
    )]
    StaleAccepted { id: String, receipt: String, at_us: u64 },
    #[error(
        "receipt {receipt} of message {id} was refused at {at_us} us, before its visibility timeout ended"
    )]
    Forgotten { id: String, receipt: String, at_us: u64 },
    #[error("message {id} was delivered at {at_us} us, ahead of the earlier message {earlier} of its group")]
    OutOfOrder { id: String, earlier: String, at_us: u64 },
}

/// Returns the first violation of each kind for each queue. `remaining`: for each queue, the IDs of the messages in it
/// and its dead-letter queue after the last operation, or None if unknown.
pub fn check(
    history: &[QueueOperation],
    remaining: Option<&BTreeMap<String, BTreeSet<String>>>,
    limits: Limits,
) -> Vec<Violation> {
    check_queues(history, remaining, limits, None)
}

/// Like [`check()`], for the queues of SQS: one answer may have several messages of a group, and a purge or the end of
/// the retention deletes messages. `deletable_us` gets a publication, and returns the earliest time at which that can
/// have happened to its messages.
pub fn check_declared(
    history: &[QueueOperation],
    remaining: &BTreeMap<String, BTreeSet<String>>,
    limits: Limits,
    deletable_us: Deletable,
) -> Vec<Violation> {
    check_queues(history, Some(remaining), limits, Some(deletable_us))
}

type Deletable<'a> = &'a dyn Fn(&QueueOperation) -> Option<u64>;

fn check_queues(
    history: &[QueueOperation],
    remaining: Option<&BTreeMap<String, BTreeSet<String>>>,
    limits: Limits,
    declared: Option<Deletable>,
) -> Vec<Violation> {
    let mut queues: BTreeMap<&str, Vec<&QueueOperation>> = BTreeMap::new();
    for operation in history {
        queues.entry(operation.request.queue()).or_default().push(operation);
    }
    let (nothing, mut violations) = (BTreeSet::new(), Vec::new());
    for (queue, operations) in queues {
        let queue_history = QueueHistory::new(&operations, limits, declared);
        let breaches = [
            remaining.and_then(|remaining| queue_history.lost(remaining.get(queue).unwrap_or(&nothing))),
            queue_history.invented(),
            queue_history.doubled(),
            queue_history.delivered_twice(declared.is_some()),
            queue_history.delivered_after_ack(),
            queue_history.stale_accepted(),
            queue_history.forgotten(),
            queue_history.out_of_order(),
        ];
        let violation = |what| Violation { of: queue.to_owned(), what };
        violations.extend(breaches.into_iter().flatten().map(violation));
    }
    violations
}

/// One message of a publication.
#[derive(Clone, Copy)]
struct Sent<'a> {
    operation: &'a QueueOperation,
    position: usize,
    group: Option<&'a str>,
    /// From then on it may be gone without an acknowledgment.
    deletable_us: Option<u64>,
}

impl Sent<'_> {
    fn is_before(self, other: Self) -> bool {
        if std::ptr::eq(self.operation, other.operation) {
            return self.position < other.position;
        }
        self.operation.settled_us().is_some_and(|settled_us| settled_us < other.operation.start_us)
    }
}

/// One delivery that reached its consumer.
struct Delivered<'a> {
    message: &'a Message,
    sent: Option<Sent<'a>>,
    /// All messages of the same answer, and the place of this one.
    answer: &'a [Message],
    position: usize,
    start_us: u64,
    end_us: u64,
    /// The earliest time at which the delivery can end without a request of its consumer.
    timeout_us: u64,
    /// The earliest time at which the delivery can end, for any reason.
    until_us: u64,
}

/// The history of one queue.
struct QueueHistory<'a> {
    /// All messages that may have been published, by body.
    published: BTreeMap<&'a str, Sent<'a>>,
    deliveries: Vec<Delivered<'a>>,
    /// The operations that settled or extended each delivery.
    settled: BTreeMap<&'a Delivery, Vec<&'a QueueOperation>>,
    operations: &'a [&'a QueueOperation],
}

impl<'a> QueueHistory<'a> {
    fn new(operations: &'a [&'a QueueOperation], limits: Limits, declared: Option<Deletable>) -> Self {
        let mut published = BTreeMap::new();
        let mut settled: BTreeMap<_, Vec<&QueueOperation>> = BTreeMap::new();
        for operation in operations {
            if let QueueRequest::Publish { bodies, group, .. } = &operation.request
                && operation.outcome != Outcome::Failed
            {
                let (group, deletable_us) = (group.as_deref(), declared.and_then(|of| of(operation)));
                for (position, body) in bodies.iter().enumerate() {
                    published.insert(body.as_str(), Sent { operation, position, group, deletable_us });
                }
            }
            for delivery in operation.request.deliveries() {
                settled.entry(delivery).or_default().push(operation);
            }
        }
        let mut queue_history = Self { published, deliveries: Vec::new(), settled, operations };
        queue_history.deliveries = queue_history.collect_deliveries(limits);
        queue_history
    }

    fn collect_deliveries(&self, limits: Limits) -> Vec<Delivered<'a>> {
        let mut deliveries = Vec::new();
        for operation in self.operations {
            let QueueRequest::Consume { visibility_timeout_ms, .. } = operation.request else { continue };
            let Some(QueueAnswer::Delivered { messages }) = operation.answer() else { continue };
            for (position, message) in messages.iter().enumerate() {
                let done = self.settled.get(&message.delivery).into_iter().flatten();
                let ends = done.filter(|done| done.outcome != Outcome::Failed).map(|done| {
                    // The earliest time at which the operation can have taken effect.
                    match done.request {
                        QueueRequest::Extend { visibility_timeout_ms, .. } => {
                            done.start_us + limits.min_duration_us(visibility_timeout_ms)
                        }
                        _ => done.start_us,
                    }
                });
                let timeout_us = operation.start_us + limits.min_duration_us(visibility_timeout_ms);
                let sent = self.published.get(message.body.as_str()).copied();
                let timeout_us = timeout_us.min(sent.and_then(|sent| sent.deletable_us).unwrap_or(u64::MAX));
                deliveries.push(Delivered {
                    message,
                    sent,
                    answer: messages,
                    position,
                    start_us: operation.start_us,
                    end_us: operation.end_us.unwrap_or(u64::MAX),
                    timeout_us,
                    until_us: ends.fold(timeout_us, u64::min),
                });
            }
        }
        deliveries.sort_by_key(|delivered| delivered.end_us);
        deliveries
    }

    fn may_be_acknowledged(&self, id: &str) -> bool {
        self.settled.iter().filter(|(delivery, _)| delivery.id == id).any(|(_, done)| {
            done.iter().any(|done| {
                let is_ack = matches!(done.request, QueueRequest::Ack { .. });
                is_ack && done.outcome != Outcome::Failed && !is_stale(done, id)
            })
        })
    }

    fn lost(&self, remaining: &BTreeSet<String>) -> Option<Breach> {
        let answered =
            self.operations.iter().filter_map(|operation| match (&operation.request, operation.answer()) {
                (QueueRequest::Publish { bodies, .. }, Some(QueueAnswer::Published { ids })) => {
                    Some(ids.iter().zip(bodies))
                }
                _ => None,
            });
        let is_kept = |body: &str| self.published.get(body).is_some_and(|sent| sent.deletable_us.is_none());
        let (id, body) = answered
            .flatten()
            .find(|(id, body)| !remaining.contains(*id) && is_kept(body) && !self.may_be_acknowledged(id))?;
        Some(Breach::Lost { id: id.clone(), body: body.clone() })
    }

    fn invented(&self) -> Option<Breach> {
        let message = self.deliveries.iter().find(|delivered| delivered.sent.is_none())?.message;
        let (id, body) = (message.delivery.id.clone(), message.body.clone());
        Some(Breach::Invented { id, body })
    }

    fn doubled(&self) -> Option<Breach> {
        let mut ids: BTreeMap<&str, &str> = BTreeMap::new();
        self.deliveries.iter().map(|delivered| delivered.message).find_map(|message| {
            let known = *ids.entry(&message.body).or_insert(&message.delivery.id);
            (known != message.delivery.id).then(|| Breach::Doubled {
                body: message.body.clone(),
                id: known.into(),
                other: message.delivery.id.clone(),
            })
        })
    }

    /// Finds two deliveries of the same message or group that certainly overlapped.
    fn delivered_twice(&self, is_declared: bool) -> Option<Breach> {
        let mut before: BTreeMap<(&str, &str), Vec<&Delivered>> = BTreeMap::new();
        for delivered in &self.deliveries {
            let id = delivered.message.delivery.id.as_str();
            let group = delivered.sent.and_then(|sent| sent.group);
            for of in group.map(|group| ("group", group)).into_iter().chain([("message", id)]) {
                let others = before.entry(of).or_default();
                let other = others.iter().find(|other| {
                    let is_batch =
                        is_declared && of.0 == "group" && std::ptr::eq(other.answer, delivered.answer);
                    other.message.delivery != delivered.message.delivery
                        && !is_batch
                        && delivered.end_us < other.until_us
                        && other.end_us < delivered.until_us
                });
                if let Some(other) = other {
                    return Some(Breach::DeliveredTwice {
                        what: id.into(),
                        other: other.message.delivery.id.clone(),
                        at_us: delivered.end_us,
                    });
                }
                others.push(delivered);
            }
        }
        None
    }

    /// While an earlier message of its group is still to be delivered, a message comes only behind it in one answer.
    fn out_of_order(&self) -> Option<Breach> {
        let mut groups: BTreeMap<&str, Vec<(Sent, &Delivered)>> = BTreeMap::new();
        for delivered in &self.deliveries {
            let Some(sent @ Sent { group: Some(group), .. }) = delivered.sent else { continue };
            let others = groups.entry(group).or_default();
            let ahead = others.iter().find(|(other_sent, other)| {
                sent.is_before(*other_sent)
                    && (other.end_us < delivered.start_us || std::ptr::eq(other.answer, delivered.answer))
                    && other.answer[..other.position].iter().all(|it| it.body != delivered.message.body)
            });
            if let Some((_, ahead)) = ahead {
                let (id, earlier) =
                    (ahead.message.delivery.id.clone(), delivered.message.delivery.id.clone());
                return Some(Breach::OutOfOrder { id, earlier, at_us: ahead.end_us });
            }
            others.push((sent, delivered));
        }
        None
    }

    fn delivered_after_ack(&self) -> Option<Breach> {
        let mut acknowledged: BTreeMap<&str, u64> = BTreeMap::new();
        for (delivery, done) in &self.settled {
            for done in done.iter().filter(|done| matches!(done.request, QueueRequest::Ack { .. })) {
                if is_accepted(done, &delivery.id) {
                    let end_us = done.end_us.unwrap_or(u64::MAX);
                    let earliest = acknowledged.entry(&delivery.id).or_insert(end_us);
                    *earliest = end_us.min(*earliest);
                }
            }
        }
        let late = self.deliveries.iter().find(|delivered| {
            let end_us = acknowledged.get(delivered.message.delivery.id.as_str());
            end_us.is_some_and(|end_us| *end_us < delivered.start_us)
        })?;
        let (id, at_us) = (late.message.delivery.id.clone(), late.start_us);
        Some(Breach::DeliveredAfterAck { id, at_us })
    }

    fn stale_accepted(&self) -> Option<Breach> {
        self.deliveries.iter().find_map(|first| {
            let delivery = &first.message.delivery;
            let later = self.deliveries.iter().find(|later| {
                let other = &later.message.delivery;
                other.id == delivery.id && other != delivery && later.start_us > first.end_us
            })?;
            let done = self.settled.get(delivery)?;
            let accepted =
                done.iter().find(|done| done.start_us > later.end_us && is_accepted(done, &delivery.id))?;
            Some(Breach::StaleAccepted {
                id: delivery.id.clone(),
                receipt: delivery.receipt.clone(),
                at_us: accepted.start_us,
            })
        })
    }

    fn forgotten(&self) -> Option<Breach> {
        self.deliveries.iter().find_map(|delivered| {
            let delivery = &delivered.message.delivery;
            let done = self.settled.get(delivery)?;
            let refused = done.iter().find(|refused| {
                let end_us = refused.end_us.unwrap_or(u64::MAX);
                // Another request may have settled the delivery before.
                let others = done.iter().filter(|other| **other != **refused);
                let is_alone = others.into_iter().all(|other| other.start_us > end_us);
                is_stale(refused, &delivery.id) && is_alone && end_us < delivered.timeout_us
            })?;
            Some(Breach::Forgotten {
                id: delivery.id.clone(),
                receipt: delivery.receipt.clone(),
                at_us: refused.start_us,
            })
        })
    }
}

/// The stale messages in the answer. None if there is no such answer, or if the request named the message more than
/// once: then the receipt in question is unknown.
fn stale<'a>(operation: &'a QueueOperation, id: &str) -> Option<&'a [String]> {
    let named = operation.request.deliveries().iter().filter(|delivery| delivery.id == id).count();
    match operation.answer() {
        Some(QueueAnswer::Settled { stale }) if named == 1 => Some(stale),
        _ => None,
    }
}

fn is_stale(operation: &QueueOperation, id: &str) -> bool {
    stale(operation, id).is_some_and(|stale| stale.iter().any(|stale| stale == id))
}

fn is_accepted(operation: &QueueOperation, id: &str) -> bool {
    stale(operation, id).is_some_and(|stale| !stale.iter().any(|stale| stale == id))
}
