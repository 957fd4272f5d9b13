//! A *run*: commands for several keys of one partition, which their home executes in order and applies together. It is
//! sent as protobuf. Never reuse a tag.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::command::{Command, Kind, Step};
use crate::multi_key::{self, DUMP, RESTORE};
use crate::operation::Slot;
use crate::purpose::is_large_data;
use crate::watch::UNCHANGED;
use crate::{List, REPLY_BYTES_MAX, Reply, script};

/// By how much the values of a run may grow together.
pub(crate) const GROWTH_BYTES_MAX: usize = 16 << 20;
/// A run of a pipeline ends when its values have grown by this.
const PIPELINE_GROWTH_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Run {
    #[prost(message, repeated, tag = "1")]
    pub actions: Vec<Action>,
    /// The sender has no memory for larger replies.
    #[prost(uint64, tag = "2")]
    pub reply_bytes_max: u64,
    #[prost(enumeration = "Mode", tag = "3")]
    pub mode: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Mode {
    /// Changes nothing. The report says whether the room would be enough.
    Trial = 0,
    /// Takes effect if the room is enough.
    Checked = 1,
    /// Takes effect also in a full room, because the trials of its transaction have passed.
    Admitted = 2,
    /// The actions are separate commands, each for one key and without scripts. The first of them take effect, as many as
    /// the report has replies, and each as if it had been sent alone.
    Pipeline = 3,
    /// The part of a burst for one partition: plain writes of evictable keys, which need no room.
    Burst = 4,
}

/// A step for one key, a script, or a whole [command with several keys](crate::multi_key).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Action {
    /// Positions in the list of keys that comes with the run.
    #[prost(uint32, repeated, tag = "1")]
    pub keys: Vec<u32>,
    #[prost(message, required, tag = "2")]
    pub step: Step,
    /// The sender does not need the reply, and gets nil.
    #[prost(bool, tag = "3")]
    pub is_silent: bool,
}

/// The answer to a run.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Report {
    /// One for each action.
    #[prost(message, required, tag = "1")]
    pub replies: List,
    /// Above 0: the run had no effect, because its replies have so many bytes.
    #[prost(uint64, tag = "2")]
    pub oversize_bytes: u64,
    /// The run had no effect, for this reason.
    #[prost(string, optional, tag = "3")]
    pub error: Option<String>,
    /// After a trial: by how much the durable keys would grow.
    #[prost(sint64, tag = "4")]
    pub growth_bytes: i64,
    /// After a trial: there is no room for that. For a pipeline: it had no effect, because a command may lack room.
    #[prost(bool, tag = "5")]
    pub is_full: bool,
    /// If two runs with the same keys have the same stamp, none of these keys has changed between their starts.
    ///
    /// Remove after 0.8 that it is optional: homes of 0.7.0 leave it out.
    #[prost(fixed64, optional, tag = "6")]
    pub stamp: Option<u64>,
}

/// One key while a run is executed.
#[derive(Clone, Debug, Default)]
pub struct KeyState {
    pub name: String,
    pub slot: Slot,
    /// A script has created the key after reading that it was missing.
    pub is_conditional: bool,
    /// A full room must not make it evictable: it was renamed, or has not resembled cached data at some step.
    pub is_never_data: bool,
    /// The size of the largest value that was written.
    pub written_bytes_max: usize,
    /// The most that the key would have taken in an entry of the log, after any step.
    pub logged_bytes_max: usize,
    /// A command of a pipeline has deleted the key, so its later value is durable only for its own reasons.
    pub was_deleted: bool,
    /// The size of the largest value that a command of a pipeline has written while the key was durable.
    pub durable_bytes_max: Option<usize>,
}

/// Why the changes of a run must be discarded.
#[derive(Debug, PartialEq)]
pub enum Stop {
    Late,
    /// The replies have so many bytes.
    Oversize(u64),
    /// The text of an error.
    Invalid(String),
}

impl Action {
    /// False if a [program](crate::program) for its key can do the same.
    pub fn needs_run(&self) -> bool {
        let is_multi_key = self.step.command().is_some_and(|command| command.kind == Kind::MultiKey);
        self.keys.len() > 1 || is_multi_key || self.step.is(UNCHANGED)
    }
}

impl Run {
    pub fn has_script(&self) -> bool {
        self.actions.iter().any(|action| action.step.is_script())
    }

    /// Whether it takes about as much time and memory as its request and its replies have bytes.
    pub fn is_plain(&self) -> bool {
        let is_plain = |step: &Step| ["get", "exists", "set", "del"].iter().any(|name| step.is(name));
        self.actions.iter().all(|action| is_plain(&action.step))
    }

    /// No action starts after the deadline.
    pub fn execute(&self, keys: &mut [KeyState], deadline: Instant) -> Result<List, Stop> {
        for key in &mut *keys {
            key.slot.build_structure();
        }
        if self.mode() == Mode::Pipeline {
            return self.execute_pipeline(keys, deadline);
        }

        let has_lists = keys.iter().all(|key| !key.slot.refuses_lists);
        let may_pop = |step: &Step| {
            step.command().is_some_and(Command::is_for_lists) || (has_lists && step.is_script())
        };

        let mut execution = Execution { keys, grown_bytes: 0 };
        let mut replies = Vec::with_capacity(self.actions.len());
        let mut bytes = 0;
        for action in &self.actions {
            if Instant::now() >= deadline {
                return Err(Stop::Late);
            }

            let reply = execution.action(action)?;
            let is_too_large = bytes + reply.size_bytes() > REPLY_BYTES_MAX;
            if is_too_large && may_pop(&action.step) {
                // Its elements would be removed, and reach nobody.
                return Err(Stop::Invalid(
                    "ERR a reply may have at most 8 MiB; the transaction had no effect".into(),
                ));
            }

            let reply = if action.is_silent { Reply::NIL } else { reply.within_limit(bytes) };
            bytes += reply.size_bytes();
            replies.push(reply);
        }

        if bytes as u64 > self.reply_bytes_max {
            return Err(Stop::Oversize(bytes as u64));
        }
        Ok(replies.into_iter().collect())
    }

    fn execute_pipeline(&self, keys: &mut [KeyState], deadline: Instant) -> Result<List, Stop> {
        let mut replies = Vec::with_capacity(self.actions.len());
        let mut reply_bytes = 0;
        let mut grown_bytes = 0;
        for action in &self.actions {
            if Instant::now() >= deadline || grown_bytes > PIPELINE_GROWTH_BYTES_MAX {
                break;
            }

            let key = key_of(action, keys)?;
            let before = key.slot.clone();
            let reply = key.slot.apply(&action.step);
            reply_bytes += reply.size_bytes() as u64;
            if reply_bytes > self.reply_bytes_max {
                key.slot = before;
                break;
            }

            grown_bytes += key.slot.value_bytes().saturating_sub(before.value_bytes());
            key.end_command();
            replies.push(reply);
        }
        Ok(replies.into_iter().collect())
    }
}

struct Execution<'a> {
    keys: &'a mut [KeyState],
    grown_bytes: usize,
}

impl Execution<'_> {
    fn action(&mut self, action: &Action) -> Result<Reply, Stop> {
        if action.step.is_script() {
            self.script(action)
        } else {
            multi_key::execute(action, |step| self.step(step))
        }
    }

    fn step(&mut self, action: &Action) -> Result<Reply, Stop> {
        let step = &action.step;
        let key = key_of(action, self.keys)?;
        let bytes_before = key.largest_bytes();

        let reply = key.apply(step);
        if let Reply::Error(error) = &reply
            && (step.is(RESTORE) || step.is(UNCHANGED))
        {
            return Err(Stop::Invalid(error.clone()));
        }

        self.grown_bytes += key.end_step(bytes_before);
        self.check_growth().map(|()| reply)
    }

    fn script(&mut self, action: &Action) -> Result<Reply, Stop> {
        let [_, first_key, source, rest @ ..] = &action.step.arguments[..] else { return Err(no_key()) };
        let further_keys = action.keys.len().checked_sub(1).ok_or_else(no_key)?;
        let (further_keys, arguments) = rest.split_at_checked(further_keys).ok_or_else(no_key)?;
        let declared = [std::slice::from_ref(first_key), further_keys].concat();

        // A key may be declared twice.
        let names: BTreeMap<usize, _> = action.keys.iter().map(|at| *at as usize).zip(&declared).collect();
        let mut used = Vec::with_capacity(names.len());
        for (at, name) in &names {
            let slot = self.keys.get(*at).ok_or_else(no_key)?.slot.clone();
            used.push(script::Key { name: (*name).clone(), slot, is_conditional: false });
        }

        let reply = script::run_on(source, &declared, &mut used, arguments, Instant::now());
        for (at, used) in names.into_keys().zip(used) {
            let key = &mut self.keys[at];
            let bytes_before = key.largest_bytes();
            key.slot = used.slot;
            key.is_conditional |= used.is_conditional;
            self.grown_bytes += key.end_step(bytes_before);
        }
        self.check_growth().map(|()| reply)
    }

    fn check_growth(&self) -> Result<(), Stop> {
        if self.grown_bytes > GROWTH_BYTES_MAX {
            return Err(Stop::Invalid("ERR a transaction may add at most 16 MiB to one partition".into()));
        }
        Ok(())
    }
}

impl KeyState {
    fn apply(&mut self, step: &Step) -> Reply {
        if step.is(DUMP) && (self.slot.becomes_durable || self.is_conditional) {
            self.slot.is_durable = true;
            self.slot.is_durable_until_ttl = false;
        }
        self.slot.apply(step)
    }

    fn largest_bytes(&self) -> usize {
        self.slot.value_bytes().max(self.written_bytes_max)
    }

    /// After a step or a script of a transaction. Returns by how much the value has grown.
    fn end_step(&mut self, bytes_before: usize) -> usize {
        let is_no_data = self.slot.value.is_some() && !is_large_data(&self.name, self.slot.judged_value());
        self.is_never_data |= self.slot.is_renamed || (self.slot.becomes_durable && is_no_data);
        self.measure();
        self.slot.value_bytes().saturating_sub(bytes_before)
    }

    fn measure(&mut self) {
        if self.slot.is_changed {
            self.written_bytes_max = self.written_bytes_max.max(self.slot.value_bytes());
            self.logged_bytes_max = self.logged_bytes_max.max(self.slot.logged_bytes());
        }
    }

    /// After a command of a pipeline.
    fn end_command(&mut self) {
        self.measure();
        if self.slot.value.is_none() {
            self.was_deleted = true;
            self.slot.becomes_durable = false;
            // A new value does not inherit the reason for which the key was durable.
            self.slot.is_durable_until_ttl = true;
        } else if self.slot.is_changed && (self.slot.is_durable || self.slot.becomes_durable) {
            self.durable_bytes_max = self.durable_bytes_max.max(Some(self.slot.value_bytes()));
        }
    }
}

fn key_of<'a>(action: &Action, keys: &'a mut [KeyState]) -> Result<&'a mut KeyState, Stop> {
    let key = action.keys.first().and_then(|at| keys.get_mut(*at as usize));
    key.ok_or_else(no_key)
}

fn no_key() -> Stop {
    Stop::Invalid("ERR a command has no key".into())
}
