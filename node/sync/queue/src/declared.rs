//! Declared queues, as SQS has them: they exist while they are empty, and have their own settings.
//!
//! - The queue's own limit of deliveries replaces that of the consumer. Its dead letters wait in the usual dead-letter
//!   queue until the service has copied them to their target, which may be in another partition.
//! - One delivery can contain several messages of a group, in order.
//! - Messages are deleted at the end of the retention period, if there is one.

use std::collections::BTreeMap;
use std::ops::Bound;

use prost::Message as _;
use quartet_client::queue::DEAD_LETTER_ENDING;
use quartet_raft::{Index, LogTime};
use quartet_replica::At;

use super::ledger::Due;
use super::message::{Delivery, Publish, Settled, answer};
use super::queue::{Queue, State};
use super::table::{Answers, Table, check, invalid};

/// Part of the replicated rules.
const SETTINGS_BYTES_MAX: usize = 128 << 10;
/// Memory of an attribute or tag in addition to its text.
const ENTRY_BYTES: usize = 128;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4")]
    pub kind: Option<Kind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    #[prost(message, tag = "1")]
    Declare(Declare),
    /// Deletes the declaration and the messages of the queue with this name.
    #[prost(string, tag = "2")]
    Remove(String),
    /// Publishes only if the queue is declared.
    #[prost(message, tag = "3")]
    Send(Publish),
    #[prost(message, tag = "4")]
    ChangeVisibility(ChangeVisibility),
}

/// Creates or replaces a declaration. Messages that the queue already has are kept.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Declare {
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The revision that the queue must have; 0 if it must not be declared.
    #[prost(uint64, tag = "2")]
    pub replaces: u64,
    #[prost(message, required, tag = "3")]
    pub settings: Settings,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Settings {
    /// 0: messages are kept until they are acknowledged.
    #[prost(uint64, tag = "1")]
    pub retention_ms: u64,
    /// 0: unlimited.
    #[prost(uint32, tag = "2")]
    pub deliveries_max: u32,
    /// The queue to which the service moves dead letters.
    #[prost(string, optional, tag = "3")]
    pub dead_letter_target: Option<String>,
    /// These and the tags have a meaning only for the service.
    #[prost(btree_map = "string, string", tag = "4")]
    pub attributes: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub tags: BTreeMap<String, String>,
    /// Clock of the member that accepted the request. Not used in decisions.
    #[prost(uint64, tag = "6")]
    pub created_at_ms: u64,
    #[prost(uint64, tag = "7")]
    pub modified_at_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Declaration {
    /// The log index of the latest change.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// Replicated time of the first declaration. The retention of older messages begins then.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    #[prost(message, required, tag = "3")]
    pub settings: Settings,
}

/// Restarts the visibility timeouts of messages in flight. Their receipts stay valid, also with a timeout of 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeVisibility {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<Visibility>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Visibility {
    #[prost(message, required, tag = "1")]
    pub delivery: Delivery,
    #[prost(uint64, tag = "2")]
    pub timeout_ms: u64,
}

/// Finds declared queues, in order of their names.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Find {
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// Only names after this one.
    #[prost(string, tag = "2")]
    pub after: String,
    #[prost(uint32, tag = "3")]
    pub max: u32,
    /// Only queues that send new dead letters to this one.
    #[prost(string, optional, tag = "4")]
    pub dead_letter_target: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Names {
    #[prost(string, repeated, tag = "1")]
    pub queues: Vec<String>,
}

impl Command {
    /// Whether the command may add state, judged without knowing the state.
    pub fn may_grow(&self) -> bool {
        !matches!(self.kind, Some(Kind::Remove(_) | Kind::ChangeVisibility(_)))
    }
}

impl From<Kind> for Command {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl Declaration {
    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> u64 {
        let entries = self.settings.attributes.len() + self.settings.tags.len();
        (self.settings.encoded_len() + entries * ENTRY_BYTES) as u64
    }
}

impl Table {
    pub fn apply_declared(&mut self, at: At, command: Command, answers: &mut Answers) {
        let ticket = at.index;
        match command.kind {
            Some(Kind::Declare(declare)) => {
                let answer = self.declare(ticket, declare).unwrap_or_else(|why| why);
                answers.push((ticket, answer));
            }
            Some(Kind::Remove(name)) => {
                let queue = self.queues.get_mut(name.as_str());
                let Some(declaration) = queue.and_then(|queue| queue.declaration.take()) else {
                    return answers.push((ticket, answer::Kind::NotDeclared(())));
                };
                self.ledger.declared_bytes -= declaration.bytes();
                self.delete(ticket, &name, answers);
            }
            Some(
                Kind::Send(Publish { queue, .. }) | Kind::ChangeVisibility(ChangeVisibility { queue, .. }),
            ) if self.declaration(&queue).is_none() => {
                answers.push((ticket, answer::Kind::NotDeclared(())));
            }
            Some(Kind::Send(publish)) => self.publish(ticket, publish, answers),
            Some(Kind::ChangeVisibility(change)) => self.change_visibility(ticket, &change, answers),
            None => answers.push((ticket, invalid("this version does not know the queue command"))),
        }
    }

    /// Number of queues with dead letters that wait for their move to another queue.
    pub fn redriving(&self) -> u64 {
        self.ledger.redriving.len() as u64
    }

    pub(crate) fn declaration(&self, name: &str) -> Option<&Declaration> {
        self.queues.get(name)?.declaration.as_ref()
    }

    pub(crate) fn find(&self, find: &Find) -> Names {
        let from = if find.after < find.prefix {
            Bound::Included(find.prefix.as_str())
        } else {
            Bound::Excluded(find.after.as_str())
        };
        let matches = |Declaration { settings, .. }: &Declaration| {
            find.dead_letter_target.is_none()
                || (settings.deliveries_max > 0 && settings.dead_letter_target == find.dead_letter_target)
        };
        let queues = self
            .queues
            .range::<str, _>((from, Bound::Unbounded))
            .take_while(|(name, _)| name.starts_with(&find.prefix))
            .filter(|(_, queue)| queue.declaration.as_ref().is_some_and(matches));
        Names { queues: queues.take(find.max as usize).map(|(name, _)| name.to_string()).collect() }
    }

    fn declare(&mut self, ticket: Index, declare: Declare) -> Result<answer::Kind, answer::Kind> {
        let Declare { queue: name, replaces, settings } = declare;
        check(&name, &[])?;
        if name.ends_with(DEAD_LETTER_ENDING) || settings.encoded_len() > SETTINGS_BYTES_MAX {
            return Err(invalid("a dead-letter queue cannot be declared, and settings have at most 128 KiB"));
        }
        let before = self.declaration(&name);
        if before.map_or(0, |before| before.revision) != replaces {
            return Ok(answer::Kind::Done(false));
        }
        let since_ms = before.map_or(self.ledger.now.0, |before| before.since_ms);
        self.check_queue_limit(&name)?;
        let declaration = Declaration { revision: ticket.0, since_ms, settings };
        self.ledger.declared_bytes += declaration.bytes();
        let queue =
            self.queues.entry(name.as_str().into()).or_insert_with_key(|name| Queue::new(name.clone()));
        self.ledger.declared_bytes -=
            queue.declaration.replace(declaration).map_or(0, |before| before.bytes());
        self.reindex(&name);
        Ok(answer::Kind::Done(true))
    }

    /// `stale` in the answer has positions in the command, because two changes can name the same message.
    fn change_visibility(&mut self, ticket: Index, change: &ChangeVisibility, answers: &mut Answers) {
        let (mut stale, mut freed) = (Vec::new(), Vec::new());
        if let Some(queue) = self.queues.get_mut(change.queue.as_str()) {
            for (position, Visibility { delivery, timeout_ms }) in (0..).zip(&change.changes) {
                if !queue.is_current(delivery)
                    || !queue.is_in_flight(delivery.id)
                    || freed.contains(&delivery.id)
                {
                    stale.push(position);
                } else if *timeout_ms == 0 {
                    freed.push(delivery.id);
                } else {
                    let hidden = State::InFlight { until: self.ledger.after(*timeout_ms), deliveries_max: 0 };
                    queue.set_state(delivery.id, hidden, &mut self.ledger);
                }
            }
        }
        answers.push((ticket, answer::Kind::Settled(Settled { stale })));
        for id in freed {
            self.end_delivery(id, &change.queue, State::Ready, answers);
        }
    }

    /// Deletes the messages whose retention has ended.
    pub(crate) fn expire_messages(&mut self, name: &str, answers: &mut Answers) {
        if let Some(queue) = self.queues.get_mut(name) {
            while let Some((_, id)) = queue.next_expiry().filter(|(at, _)| *at <= self.ledger.now) {
                queue.delete(id, &mut self.ledger);
            }
        }
        self.serve(name, answers);
    }

    /// Updates what follows from the declaration and the messages, after a change of this queue.
    pub(crate) fn reindex(&mut self, name: &str) {
        let name = name.strip_suffix(DEAD_LETTER_ENDING).unwrap_or(name);
        let Some(queue) = self.queues.get_mut(name) else { return };
        let expiry = queue.next_expiry();
        if expiry != queue.expiry {
            if let Some((at, id)) = std::mem::replace(&mut queue.expiry, expiry) {
                self.ledger.unschedule(at, Due::Retention { id });
            }
            if let Some((at, id)) = expiry {
                self.ledger.schedule(at, Due::Retention { id }, &queue.name);
            }
        }
        let has_target =
            queue.declaration.as_ref().is_some_and(|it| it.settings.dead_letter_target.is_some());
        let names = has_target.then(|| (queue.name.clone(), queue.dead_letters.clone()));
        match names {
            Some((name, Some(dead)))
                if self.queues.get(&dead).is_some_and(|dead| !dead.messages.is_empty()) =>
            {
                self.ledger.redriving.insert(name);
            }
            _ => _ = self.ledger.redriving.remove(name),
        }
    }
}

impl Queue {
    /// When the retention of the oldest message ends, and its ID.
    fn next_expiry(&self) -> Option<(LogTime, u64)> {
        let declaration = self.declaration.as_ref().filter(|it| it.settings.retention_ms > 0)?;
        let (id, message) = self.messages.iter().next()?;
        let since_ms = message.added_ms.max(declaration.since_ms);
        Some((LogTime(since_ms.saturating_add(declaration.settings.retention_ms)), id))
    }
}
