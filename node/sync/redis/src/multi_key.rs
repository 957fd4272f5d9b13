//! The commands whose keys depend on each other: `RENAME`, `MSETNX`, and [some pops](crate::list::pops).
//!
//! Each asks *questions* about its keys, and then *decides* on its writes and its reply. Questions and writes are steps for
//! single keys. Clients cannot send the steps that are named here, because they are no commands.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use crate::Reply;
use crate::collection::is_list;
use crate::command::{Kind, Step, wrong_count};
use crate::list::End;
use crate::list::pops::{MOVE_LEFT, MOVE_RIGHT, Pop};
use crate::operation::{Slot, flag};
use crate::run::Action;
use crate::watch::{STAMP, UNCHANGED};

/// Answers with a [`Dump`], or nil.
pub const DUMP: &str = "key dump";
/// The same, and deletes the key. Remove after 0.8: only members of 0.7.0 send it, while they catch up.
const TAKE: &str = "key take";
/// Writes a [`Dump`], and answers 1.
pub const RESTORE: &str = "key restore";
/// The same, but answers 0 if the key exists. Remove after 0.8, like [`TAKE`].
pub const RESTORE_NEW: &str = "key restore new";
/// Deletes the key if it has this value. Remove after 0.8, like [`TAKE`].
const UNDO: &str = "key undo";

#[derive(Clone, PartialEq, Message)]
pub struct Dump {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(int64, optional, tag = "2")]
    ttl_ms: Option<i64>,
    /// The new key is durable even if it has a TTL.
    #[prost(bool, tag = "3")]
    is_durable: bool,
}

/// The keys of such a command, or its error if an argument is wrong.
pub fn keys(command: &Step) -> Result<Vec<&Bytes>, Reply> {
    if let Some(pop) = Pop::parse(&command.arguments) {
        return Ok(pop?.keys());
    }
    let arguments = command.arguments.get(1..).unwrap_or_default();
    if !command.is("msetnx") {
        return Ok(arguments.iter().collect());
    }
    let (pairs, []) = arguments.as_chunks() else { return Err(wrong_count("msetnx")) };
    Ok(pairs.iter().map(|[key, _]| key).collect())
}

/// Executes any action with `execute_step`, which takes the steps for single keys.
pub(crate) fn execute<E>(
    action: &Action,
    mut execute_step: impl FnMut(&Action) -> Result<Reply, E>,
) -> Result<Reply, E> {
    let Some(questions) = questions(action) else { return execute_step(action) };
    let is_choice = matches!(Pop::parse(&action.step.arguments), Some(Ok(pop)) if pop.sources.len() > 1);
    let mut answers = Vec::new();
    for question in &questions {
        answers.push(execute_step(question)?);
        // A pop takes from the first list that has elements, and each further answer could have 8 MiB.
        if is_choice && answers.last() != Some(&Reply::array([])) {
            break;
        }
    }

    let (writes, reply) = decide(action, &answers);
    for write in &writes {
        // The next step would remove the only copy.
        if let error @ Reply::Error(_) = execute_step(write)? {
            return Ok(error);
        }
    }
    Ok(reply)
}

/// The steps that read what the command depends on. None if the action is not one of these commands.
pub fn questions(command: &Action) -> Option<Vec<Action>> {
    if command.step.command()?.kind != Kind::MultiKey {
        return None;
    }
    match (Pop::parse(&command.step.arguments), &command.keys[..]) {
        (Some(pop), keys) => Some(pop.ok()?.questions(keys)),
        (None, keys) if command.step.is("msetnx") => {
            Some(keys.iter().map(|key| step(*key, "exists", &[])).collect())
        }
        (None, &[from, to]) => Some(vec![step(from, DUMP, &[]), step(to, "exists", &[])]),
        (None, _) => None,
    }
}

/// The writes of the command and its reply, for the answers to its [`questions`].
pub fn decide(command: &Action, answers: &[Reply]) -> (Vec<Action>, Reply) {
    if let Some(Ok(pop)) = Pop::parse(&command.step.arguments) {
        return pop.decide(&command.keys, answers);
    }

    if command.step.is("msetnx") {
        if answers.iter().any(|exists| *exists != flag(false)) {
            return (Vec::new(), flag(false));
        }
        let values = command.step.arguments.iter().skip(2).step_by(2);
        let mut created = BTreeSet::new();
        let writes = command.keys.iter().zip(values).map(|(key, value)| {
            // If a key is repeated, its last value counts.
            step(*key, if created.insert(*key) { "setnx" } else { "set" }, std::slice::from_ref(value))
        });
        return (writes.collect(), flag(true));
    }

    if answers.first() == Some(&Reply::too_large()) {
        return (
            Vec::new(),
            Reply::error("a value that is renamed to another partition may have at most 8 MiB"),
        );
    }
    let (&[from, to], [Reply::Bulk(dump), target_exists]) = (&command.keys[..], answers) else {
        return (Vec::new(), Reply::error("no such key"));
    };
    let only_if_new = command.step.is("renamenx");
    if only_if_new && *target_exists != flag(false) {
        return (Vec::new(), flag(false));
    }

    // The copy comes first, so that a failure leaves at least one of the keys.
    let writes = if from == to {
        Vec::new()
    } else {
        vec![step(to, RESTORE, std::slice::from_ref(dump)), step(from, "del", &[])]
    };
    (writes, if only_if_new { flag(true) } else { Reply::ok() })
}

/// A step for the key with this position.
pub(crate) fn step(key: u32, name: &'static str, arguments: &[Bytes]) -> Action {
    let arguments = [&[name.into(), Bytes::new()], arguments].concat();
    Action { keys: vec![key], step: Step { arguments }, is_silent: false }
}

impl Slot {
    /// None if it is none of these steps.
    pub(crate) fn apply_internal_step(&mut self, arguments: &[Bytes]) -> Option<Result<Reply, Reply>> {
        Some(match (str::from_utf8(arguments.first()?).ok()?, arguments.get(2..)?) {
            (name @ (DUMP | TAKE), []) => {
                let dump = self.stored_value().map(|value| Dump {
                    value,
                    ttl_ms: self.ttl_ms,
                    is_durable: self.becomes_durable || (self.is_durable && !self.is_durable_until_ttl),
                });
                if name == TAKE {
                    self.set_ttl(Some(0));
                }
                Ok(dump.map_or(Reply::NIL, |dump| Reply::bulk(dump.encode_to_vec())))
            }
            (RESTORE_NEW, [_]) if self.value.is_some() => Ok(flag(false)),
            (RESTORE | RESTORE_NEW, [dump]) => {
                let Dump { value, ttl_ms, is_durable } = Dump::decode(&**dump).ok()?;
                let is_list = is_list(&value);
                self.store_any(value).map(|()| {
                    self.is_renamed = true;
                    self.added_elements += usize::from(is_list);
                    self.set_ttl(ttl_ms);
                    self.becomes_durable |= is_durable;
                    flag(true)
                })
            }
            (UNDO, [value]) => {
                if self.value.as_ref() == Some(value) {
                    self.set_ttl(Some(0));
                }
                Ok(Reply::ok())
            }
            (MOVE_LEFT, element) => self.push(End::Left, element).map(Reply::count),
            (MOVE_RIGHT, element) => self.push(End::Right, element).map(Reply::count),
            (STAMP, []) => Ok(self.read_stamp()),
            (UNCHANGED, [stamp]) => self.check_stamp(stamp),
            _ => return None,
        })
    }
}
