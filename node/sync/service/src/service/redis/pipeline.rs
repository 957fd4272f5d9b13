//! Sends small commands of one connection together, so that they wait for other members once.
//!
//! The commands for one key keep their order. Those for different keys take effect in any order, so only commands of
//! one [`Class`] go together: what a client reads and sets under a lock stays between taking and releasing it.

use bytes::Bytes;
use quartet_redis::command::{Command, Kind, Step};
use quartet_redis::{Reply, key};

use super::cache::{Attempt, Work, attempt};
use crate::service::transit::{SMALL_BYTES, Share};
use crate::service::{Service, channels};

const COMMANDS_MAX: usize = 64;
/// For the requests and the replies at hand, without the last one.
const BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Class {
    #[default]
    Plain,
    /// May take a lock.
    Taking,
    /// May release a lock.
    Deleting,
    Publishing,
}

#[derive(Default)]
pub(super) struct Pipeline {
    class: Class,
    /// The name of each key, and its steps. Messages have one empty name.
    groups: Vec<(String, Vec<Step>)>,
    /// For each command: its group, or its reply.
    order: Vec<Result<usize, Reply>>,
    bytes: usize,
}

/// The result of one command.
pub(super) enum Sent {
    Done(Reply),
    /// It had no effect, and has to be executed alone.
    Left(Vec<Bytes>),
}

/// The class and the name of the key, if the command can be part of a pipeline.
pub(super) fn classify(
    service: &Service,
    database: u8,
    command: &Command,
    step: &Step,
) -> Option<(Class, String)> {
    if size(step) > SMALL_BYTES.min(service.cache.value_bytes_max()) {
        return None;
    }
    let class = match (command.name, step.arguments.get(2..)?) {
        ("publish", _) => return channels::check(step).ok().map(|()| (Class::Publishing, String::new())),
        ("del" | "unlink" | "getdel", []) | ("hdel", _) => Class::Deleting,
        ("setnx" | "hsetnx", _) => Class::Taking,
        ("set", [_, options @ ..]) if options.iter().any(|it| it.eq_ignore_ascii_case(b"nx")) => {
            Class::Taking
        }
        ("exists", []) => Class::Plain,
        _ if command.kind == Kind::Key => Class::Plain,
        _ => return None,
    };
    Some((class, key::name(database, step.key()).ok()?))
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn accepts(&self, class: Class) -> bool {
        self.is_empty() || (class == self.class && self.order.len() < COMMANDS_MAX && self.bytes < BYTES_MAX)
    }

    /// Whether a read of this key may pass the commands that wait here.
    pub(super) fn allows_hit(&self, name: &str) -> bool {
        self.accepts(Class::Plain) && self.group_of(name).is_none()
    }

    pub(super) fn add_hit(&mut self, reply: Reply) {
        self.bytes += reply.size_bytes();
        self.order.push(Err(reply));
    }

    pub(super) fn add(&mut self, class: Class, name: String, mut step: Step) {
        if step.is("unlink") {
            step.arguments[0] = "del".into();
        }
        (self.class, self.bytes) = (class, self.bytes + size(&step));
        let group = self.group_of(&name);
        self.order.push(Ok(group.unwrap_or(self.groups.len())));
        match group {
            Some(group) => self.groups[group].1.push(step),
            None => self.groups.push((name, vec![step])),
        }
    }

    /// `share` covers the requests, and grows for the replies if that needs no wait.
    pub(super) async fn send(self, service: &Service, share: &mut Share) -> Vec<Sent> {
        let attempts = if self.class == Class::Publishing {
            let commands = self.groups.iter().flat_map(|(_, steps)| steps).cloned().collect();
            vec![service.channels.execute(commands).await.map(Attempt::Done)]
        } else {
            let has_plenty = share.try_hold(share.bytes() + self.groups.len() * SMALL_BYTES);
            let room = if has_plenty { SMALL_BYTES } else { SMALL_BYTES / self.groups.len().max(1) };
            let works: Vec<_> = self.groups.iter().map(|(name, steps)| Work { name, steps, room }).collect();
            attempt(service, &works, false).await
        };
        let mut groups: Vec<_> =
            self.groups.into_iter().map(|(_, steps)| steps.into_iter()).zip(attempts).collect();
        // From the end, where replies are cheap to take.
        let results = self.order.into_iter().rev().map(|place| match place.map(|group| &mut groups[group]) {
            Err(hit) => Sent::Done(hit),
            Ok((_, Err(error))) => Sent::Done(error.clone()),
            Ok((_, Ok(Attempt::Done(replies)))) => Sent::Done(replies.pop().unwrap_or_else(Reply::unknown)),
            Ok((steps, Ok(Attempt::TooLarge(_)))) => {
                Sent::Left(steps.next_back().unwrap_or_default().arguments)
            }
        });
        let mut results: Vec<_> = results.collect();
        results.reverse();
        results
    }

    fn group_of(&self, name: &str) -> Option<usize> {
        self.groups.iter().position(|(known, _)| known == name)
    }
}

fn size(step: &Step) -> usize {
    step.arguments.iter().map(|argument| argument.len() + size_of::<Bytes>()).sum()
}
