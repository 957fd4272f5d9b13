//! Collects small commands of one connection that can wait for other members together, without changing their order.
//!
//! Neighboring commands for one key form a *group*, which can travel as one program. Neighboring groups for one partition
//! travel as one [run](super::run), many plain writes as one [`burst`], and messages as one list. For reads of several keys,
//! the lines are fetched together, and then read in order.
//!
//! This file only forms the groups. `connection/pipelined.rs` sends them.

use bytes::Bytes;
use quartet_redis::command::{Command, Kind, Step};
use quartet_redis::key;

use super::burst::{self, Write};
use super::cache::is_read;
use crate::service::transit::SMALL_BYTES;
use crate::service::{Service, channels};

const COMMANDS_MAX: usize = 1024;
/// The limit for the requests, without the last one.
const BYTES_MAX: usize = 256 << 10;
pub(super) const GROUP_STEPS_MAX: usize = 64;
const GROUP_BYTES_MAX: usize = 32 << 10;

/// A group has commands of one class, because a program decides only once whether its key is durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// A command of no other class, such as `SET` or `INCR`. It need not be a plain write.
    Plain,
    /// A command that a line of the key can answer.
    Reading,
    /// `SET NX`, `SETNX` and `HSETNX`.
    Conditional,
    Deleting,
    Publishing,
}

#[derive(Default)]
pub(super) struct Pipeline {
    pub(super) groups: Vec<Group>,
    commands: usize,
    bytes: usize,
}

pub(super) struct Group {
    pub(super) class: Class,
    /// The key's name in the cache. Empty for messages.
    pub(super) name: String,
    /// None for messages, and before the cluster exists.
    pub(super) partition: Option<u32>,
    pub(super) steps: Vec<Step>,
    bytes: usize,
}

/// The class and the name of the key, if the command can be part of a pipeline.
pub(super) fn classify(
    service: &Service,
    database: u8,
    command: &Command,
    step: &Step,
) -> Option<(Class, String)> {
    let awaits_level = command.needs_one_partition && !service.cache.has_lists();
    if awaits_level || size(step) > SMALL_BYTES.min(service.cache.value_bytes_max()) {
        return None;
    }

    let class = match (command.name, step.arguments.get(2..)?) {
        ("publish", _) => return channels::check(step).ok().map(|()| (Class::Publishing, String::new())),
        ("del" | "unlink" | "getdel", []) | ("hdel", _) => Class::Deleting,
        ("setnx" | "hsetnx", _) => Class::Conditional,
        ("set", [_, options @ ..]) if options.iter().any(|option| option.eq_ignore_ascii_case(b"nx")) => {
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

    pub(super) fn is_full(&self) -> bool {
        self.commands >= COMMANDS_MAX || self.bytes >= BYTES_MAX
    }

    /// A client that waits for each reply sends nothing more.
    pub(super) fn expects_more(&self) -> bool {
        self.commands > 1 && !self.is_full()
    }

    /// Removes as many groups as a burst needs from the end, if those before them are still enough for one.
    pub(super) fn split_off_last_writes(&mut self) -> Self {
        let last_writes = self.groups.iter().rev().take(2 * burst::WRITES_MIN);
        if last_writes.take_while(|group| group.is_plain_write()).count() < 2 * burst::WRITES_MIN {
            return Self::default();
        }

        let groups = self.groups.split_off(self.groups.len() - burst::WRITES_MIN);
        let commands = groups.iter().map(|group| group.steps.len()).sum();
        let bytes = groups.iter().map(|group| group.bytes).sum();
        Self { groups, commands, bytes }
    }

    pub(super) fn add(&mut self, class: Class, partition: Option<u32>, name: String, mut step: Step) {
        if step.is("unlink") {
            step.arguments[0] = "del".into();
        }
        let bytes = size(&step);
        self.bytes += bytes;
        self.commands += 1;

        match self.groups.last_mut() {
            Some(last) if last.class == class && last.name == name && last.has_room() => {
                last.steps.push(step);
                last.bytes += bytes;
            }
            _ => {
                let partition = partition.filter(|_| class != Class::Publishing);
                self.groups.push(Group { class, name, partition, steps: vec![step], bytes });
            }
        }
    }
}

impl Group {
    /// None unless the group is one GET.
    pub(super) fn key_of_only_get(&self) -> Option<&[u8]> {
        match self.steps.as_slice() {
            [step] if step.is("get") => Some(step.key()),
            _ => None,
        }
    }

    /// Whether the group can be part of a burst.
    pub(super) fn is_plain_write(&self) -> bool {
        self.class != Class::Reading && self.partition.is_some() && self.steps.iter().all(burst::is_plain)
    }

    /// The group must be a [plain write](Self::is_plain_write).
    pub(super) fn writes(&self) -> impl Iterator<Item = Write<'_>> {
        let partition = self.partition.unwrap_or_default();
        self.steps.iter().map(move |step| Write { name: &self.name, partition, step })
    }

    fn has_room(&self) -> bool {
        self.steps.len() < GROUP_STEPS_MAX && self.bytes < GROUP_BYTES_MAX
    }
}

/// Removes so many commands from the first groups. Returns how many groups are then empty.
pub(super) fn remove_first(groups: &mut [Group], mut commands: usize) -> usize {
    for (emptied, group) in groups.iter_mut().enumerate() {
        let removed = commands.min(group.steps.len());
        group.steps.drain(..removed);
        commands -= removed;
        if !group.steps.is_empty() {
            return emptied;
        }
    }
    groups.len()
}

fn size(step: &Step) -> usize {
    step.arguments.iter().map(|argument| argument.len() + size_of::<Bytes>()).sum()
}
