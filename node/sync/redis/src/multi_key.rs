//! The steps of which `RENAME` and `MSETNX` are made. Clients cannot send them, because they are no commands.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use crate::Reply;
use crate::command::Step;
use crate::operation::{Slot, flag};
use crate::run::Action;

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

/// The steps that read what the command depends on. None if the action is not one of these commands.
pub fn questions(command: &Action) -> Option<Vec<Action>> {
    match command.keys[..] {
        _ if command.step.is("msetnx") => {
            Some(command.keys.iter().map(|key| step(*key, "exists", None)).collect())
        }
        [from, to] => Some(vec![step(from, DUMP, None), step(to, "exists", None)]),
        _ => None,
    }
}

/// The writes of the command and its reply, for the answers to its [`questions`].
pub fn decide(command: &Action, answers: &[Reply]) -> (Vec<Action>, Reply) {
    if command.step.is("msetnx") {
        if answers.iter().any(|exists| *exists != flag(false)) {
            return (Vec::new(), flag(false));
        }
        let values = command.step.arguments.iter().skip(2).step_by(2);
        let mut created = BTreeSet::new();
        let writes = command.keys.iter().zip(values).map(|(key, value)| {
            // If a key is repeated, its last value counts.
            step(*key, if created.insert(*key) { "setnx" } else { "set" }, Some(value))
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
    let writes =
        if from == to { Vec::new() } else { vec![step(to, RESTORE, Some(dump)), step(from, "del", None)] };
    (writes, if only_if_new { flag(true) } else { Reply::ok() })
}

fn step(key: u32, name: &'static str, argument: Option<&Bytes>) -> Action {
    let arguments = [name.into(), Bytes::new()].into_iter().chain(argument.cloned()).collect();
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
                    is_durable: self.is_durable && !self.is_durable_until_ttl,
                });
                if name == TAKE {
                    self.set_ttl(Some(0));
                }
                Ok(dump.map_or(Reply::NIL, |dump| Reply::bulk(dump.encode_to_vec())))
            }
            (RESTORE_NEW, [_]) if self.value.is_some() => Ok(flag(false)),
            (RESTORE | RESTORE_NEW, [dump]) => {
                let Dump { value, ttl_ms, is_durable } = Dump::decode(&**dump).ok()?;
                self.store_any(value).map(|()| {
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
            _ => return None,
        })
    }
}
