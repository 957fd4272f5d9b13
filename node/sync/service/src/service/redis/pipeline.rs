//! Collects small commands of one connection that can wait for other members together, without changing their order.
//!
//! Commands for one key travel as one program, and messages as one list. For reads of several keys, the copies are
//! fetched together, and then read in order.

use bytes::Bytes;
use quartet_redis::command::{Command, Kind, Step};
use quartet_redis::{Reply, key};

use super::cache::{Attempt, Work, attempt, full, is_read};
use crate::service::transit::SMALL_BYTES;
use crate::service::{Service, channels};

const COMMANDS_MAX: usize = 64;
/// The limit for the requests, without the last one.
const BYTES_MAX: usize = 32 << 10;

/// Only commands of one class go together, because a program decides only once whether its key is durable.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Class {
    #[default]
    Plain,
    Reading,
    Conditional,
    Deleting,
    Publishing,
}

#[derive(Default)]
pub(super) struct Pipeline {
    pub(super) class: Class,
    /// Neighboring steps of one key, with its name. Messages have one empty name.
    pub(super) groups: Vec<(String, Vec<Step>)>,
    commands: usize,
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
        ("setnx" | "hsetnx", _) => Class::Conditional,
        ("set", [_, options @ ..]) if options.iter().any(|it| it.eq_ignore_ascii_case(b"nx")) => {
            Class::Conditional
        }
        ("exists", []) => Class::Reading,
        _ if command.kind == Kind::Key && !command.writes && is_read(step) => Class::Reading,
        _ if command.kind == Kind::Key => Class::Plain,
        _ => return None,
    };
    Some((class, key::name(database, step.key()).ok()?))
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn accepts(&self, class: Class, name: &str) -> bool {
        let has_room = self.commands < COMMANDS_MAX && self.bytes < BYTES_MAX;
        self.groups.last().is_none_or(|(last, _)| {
            has_room && class == self.class && (class == Class::Reading || last == name)
        })
    }

    pub(super) fn add(&mut self, class: Class, name: String, mut step: Step) {
        if step.is("unlink") {
            step.arguments[0] = "del".into();
        }
        (self.class, self.bytes) = (class, self.bytes + size(&step));
        self.commands += 1;
        match self.groups.last_mut() {
            Some((last, steps)) if *last == name => steps.push(step),
            _ => self.groups.push((name, vec![step])),
        }
    }
}

/// Executes one group of a pipeline.
pub(super) async fn send(service: &Service, class: Class, name: &str, steps: Vec<Step>) -> Vec<Sent> {
    let result = if class == Class::Publishing {
        service.channels.execute(steps.clone()).await.map(Attempt::Done)
    } else {
        let works = [Work { name, steps: &steps, room: SMALL_BYTES, locked: None }];
        attempt(service, &works, false).await.pop().unwrap_or_else(|| Err(Reply::unknown()))
    };
    match result {
        Ok(Attempt::Done(mut replies)) => {
            replies.resize_with(steps.len(), Reply::unknown);
            replies.into_iter().map(Sent::Done).collect()
        }
        // Without room for all steps, some may fit alone.
        Err(error) if steps.len() == 1 || error != full() => {
            steps.iter().map(|_| Sent::Done(error.clone())).collect()
        }
        Err(_) | Ok(Attempt::TooLarge(_)) => {
            steps.into_iter().map(|step| Sent::Left(step.arguments)).collect()
        }
    }
}

fn size(step: &Step) -> usize {
    step.arguments.iter().map(|argument| argument.len() + size_of::<Bytes>()).sum()
}
