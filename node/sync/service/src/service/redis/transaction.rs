//! A MULTI, or a single command whose keys depend on each other, such as `RENAME`, `BLPOP` or a script. It is isolated, its writes
//! take effect in the order sent, and a full room refuses it before any effect.
//!
//! This module turns the commands into one list of *actions* on keys, and changes no key. [`execution`] sends the list to
//! the homes. A [`listing`] is read before that, and messages are published after it.

mod execution;
mod listing;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;
use quartet_redis::collection::is_collection;
use quartet_redis::command::{Combine, Command, Kind, Step};
use quartet_redis::operation::{Slot, check_size};
use quartet_redis::run::Action;
use quartet_redis::watch::{STAMP, UNCHANGED};
use quartet_redis::{Reply, key, multi_key};

use super::cache::{full, is_interruption, skipped, unavailable};
use super::database;
use super::memory::Memory;
use super::scripts::{Call, Scripts};
use crate::service::transit::{NoMemory, Share};
use crate::service::{Service, channels};
use listing::Listing;

/// Limit for what a transaction adds to its request: the keys of a flush or a listing, and the values that it renames.
const ADDED_BYTES_MAX: usize = 16 << 20;
/// What an added action counts as, besides the name of its key.
const ACTION_BYTES: usize = 256;

pub(super) struct Transaction<'a> {
    service: &'a Service,
    memory: Memory<'a>,
    keys: Vec<Key>,
    position_of: HashMap<String, u32>,
    /// The positions of the keys that the commands so far may change.
    written: BTreeSet<u32>,
    items: Vec<Item>,
    /// Reads that come before all items.
    first_items: Vec<Item>,
    /// The replies of the items, as far as they have arrived.
    replies: Vec<Option<Reply>>,
    /// One for each command.
    planned: Vec<Planned>,
    /// Nothing is executed, because of this error.
    refusal: Option<Reply>,
}

/// A key that the transaction uses.
struct Key {
    name: String,
    partition: u32,
}

/// An action, and what this member must know to send it.
#[derive(Clone)]
struct Item {
    /// Its keys are positions in [`Transaction::keys`].
    action: Action,
    writes: bool,
    destination: Destination,
}

/// Who needs the reply of an item. The numbers are positions in [`Transaction::replies`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Destination {
    Nobody,
    Client(usize),
    Transaction(usize),
}

/// Where the reply of a command comes from.
enum Planned {
    Done(Reply),
    /// Positions in [`Transaction::replies`].
    Replies(Range<usize>, Combine),
    Listing(Listing),
    Channels(Step),
}

impl<'a> Transaction<'a> {
    pub(super) fn new(service: &'a Service, share: &'a mut Share) -> Self {
        Self {
            service,
            memory: Memory::new(share),
            keys: Vec::new(),
            position_of: HashMap::new(),
            written: BTreeSet::new(),
            items: Vec::new(),
            first_items: Vec::new(),
            replies: Vec::new(),
            planned: Vec::new(),
            refusal: None,
        }
    }

    pub(super) async fn add_reply(&mut self, reply: Reply) {
        if self.refusal.is_none() {
            match self.memory.keep(reply).await {
                Ok(reply) => self.planned.push(Planned::Done(reply)),
                Err(NoMemory) => self.refusal = Some(NoMemory.into()),
            }
        }
    }

    pub(super) async fn add(
        &mut self,
        database: u8,
        scripts: &mut Scripts,
        command: &Command,
        arguments: Vec<Bytes>,
    ) {
        if self.refusal.is_some() {
            return scripts.remember_all(super::scripts::source(&arguments));
        }

        match self.plan(database, scripts, command, arguments).await {
            Ok(Planned::Done(reply)) => self.add_reply(reply).await,
            Ok(planned) => self.planned.push(planned),
            Err(error) if refuses_transaction(&error) => self.refusal = Some(error),
            // As in Redis, a wrong command does not stop the others.
            Err(error) => self.add_reply(error).await,
        }
    }

    /// Adds a command that answers with the stamp of the key.
    pub(super) fn read_stamp(&mut self, name: String) -> Result<(), Reply> {
        let planned = self.plan_action([name], bare_step(STAMP), false)?;
        self.planned.push(planned);
        Ok(())
    }

    /// Makes the transaction fail without effect, unless the key still has this stamp.
    pub(super) fn require_stamp(&mut self, name: String, stamp: Bytes) -> Result<(), Reply> {
        let mut step = bare_step(UNCHANGED);
        step.arguments.push(stamp);
        let action = Action { keys: vec![self.position(name)?], step, is_silent: true };
        self.first_items.push(Item { action, writes: false, destination: Destination::Nobody });
        Ok(())
    }

    /// One reply for each command, or an error for all.
    pub(super) async fn finish(mut self) -> Result<Vec<Reply>, Reply> {
        if let Some(error) = self.refusal {
            return Err(error);
        }

        let mut items = std::mem::take(&mut self.first_items);
        items.append(&mut self.items);
        self.execute(items).await?;

        let mut replies = Vec::with_capacity(self.planned.len());
        let mut may_publish = true;
        for planned in std::mem::take(&mut self.planned) {
            replies.push(match planned {
                Planned::Done(reply) => reply,
                Planned::Replies(range, combine) => {
                    combine.apply(range.map(|at| self.take_reply(at)).collect())
                }
                Planned::Listing(listing) => self.complete_listing(listing),
                Planned::Channels(command) if may_publish => {
                    let reply = self.send_to_channels(command).await.unwrap_or_else(|error| error);
                    may_publish = !is_interruption(&reply);
                    reply
                }
                Planned::Channels(_) => skipped(),
            });
        }
        Ok(replies)
    }

    /// Adds the items of one command.
    async fn plan(
        &mut self,
        database: u8,
        scripts: &mut Scripts,
        command: &Command,
        arguments: Vec<Bytes>,
    ) -> Result<Planned, Reply> {
        match (command.kind, command.name) {
            (Kind::Script, _) | (_, "script") => {
                match scripts.prepare(&mut self.memory, command, &arguments).await? {
                    Call::Done(reply) => Ok(Planned::Done(reply)),
                    Call::Step(step, keys) => {
                        self.check_sizes(&step)?;
                        self.plan_action(names(database, &keys)?, step, true)
                    }
                }
            }
            (Kind::MultiKey, _) => self.plan_multi_key(database, Step { arguments }),
            (Kind::Channels, _) => {
                let command = Step { arguments };
                channels::check(&command).map(|()| Planned::Channels(command))
            }
            (_, "flushdb") => self.plan_flush(database..database + 1, &arguments[1..]).await,
            (_, "flushall") => self.plan_flush(0..key::DATABASES, &arguments[1..]).await,
            (Kind::Database, name) => {
                self.plan_listing(database, name, &arguments[1..]).await.map(Planned::Listing)
            }
            _ => {
                let (steps, combine) = command.split(arguments)?;
                self.plan_steps(database, command, steps, combine)
            }
        }
    }

    fn plan_steps(
        &mut self,
        database: u8,
        command: &Command,
        steps: Vec<Step>,
        combine: Combine,
    ) -> Result<Planned, Reply> {
        let names: Vec<_> =
            steps.iter().map(|step| key::name(database, step.key())).collect::<Result<_, _>>()?;
        steps.iter().try_for_each(|step| self.check_sizes(step))?;

        let first = self.replies.len();
        for (name, step) in names.into_iter().zip(steps) {
            let keys = vec![self.position(name)?];
            let destination = Destination::Client(self.expect_reply());
            self.push(keys, step, command.writes, destination);
        }
        Ok(Planned::Replies(first..self.replies.len(), combine))
    }

    fn check_sizes(&self, step: &Step) -> Result<(), Reply> {
        step.arguments
            .iter()
            .try_for_each(|argument| check_size(argument, self.service.cache.value_bytes_max()))
    }

    fn plan_multi_key(&mut self, database: u8, step: Step) -> Result<Planned, Reply> {
        let keys = multi_key::keys(&step)?;
        if step.is("msetnx") {
            for value in step.arguments.iter().skip(2).step_by(2) {
                check_string(value, self.service.cache.value_bytes_max())?;
            }
        }
        self.plan_action(names(database, keys)?, step, true)
    }

    /// Adds a command that is one action with these keys.
    fn plan_action(
        &mut self,
        names: impl IntoIterator<Item = String>,
        step: Step,
        writes: bool,
    ) -> Result<Planned, Reply> {
        let keys = names.into_iter().map(|name| self.position(name)).collect::<Result<_, _>>()?;
        let at = self.expect_reply();
        self.push(keys, step, writes, Destination::Client(at));
        Ok(Planned::Replies(at..at + 1, Combine::First))
    }

    /// Deletes the keys that exist now, and those that earlier commands may create.
    async fn plan_flush(&mut self, databases: Range<u8>, options: &[Bytes]) -> Result<Planned, Reply> {
        database::check_flush_options(options)?;

        let mut keys = BTreeSet::new();
        for database in databases {
            keys.extend(self.written_in(database));
            let mut cursor = 0;
            loop {
                self.memory.hold(database::PAGE_BYTES).await?;
                for name in database::names_to_flush(self.service, database, &mut cursor).await? {
                    self.count_added(name.len())?;
                    keys.insert(self.position(name)?);
                }
                if cursor == 0 {
                    break;
                }
            }
        }

        let mut keys = Vec::from_iter(keys);
        keys.sort_by_key(|key| self.key(*key).partition);
        for key in keys {
            self.count_added(ACTION_BYTES)?;
            self.push(vec![key], bare_step("del"), true, Destination::Nobody);
        }
        Ok(Planned::Done(Reply::ok()))
    }

    async fn send_to_channels(&mut self, command: Step) -> Result<Reply, Reply> {
        if command.is("pubsub") && command.key().eq_ignore_ascii_case(b"channels") {
            self.memory.hold(channels::LIST_BYTES_MAX).await?;
        }
        let reply = self.service.channels.execute(vec![command]).await?.pop().unwrap_or_else(Reply::unknown);
        self.memory.keep(reply).await.map_err(|NoMemory| Reply::unknown())
    }

    fn push(&mut self, keys: Vec<u32>, step: Step, writes: bool, destination: Destination) {
        if writes {
            self.written.extend(&keys);
        }
        self.items.push(Item { action: Action { keys, step, is_silent: false }, writes, destination });
    }

    /// The position of the key in `keys`. Adds the key if it is new.
    fn position(&mut self, name: String) -> Result<u32, Reply> {
        if let Some(position) = self.position_of.get(&name) {
            return Ok(*position);
        }
        let partition = self.service.cache.partition(&name).ok_or_else(unavailable)?;
        let position = u32::try_from(self.keys.len()).map_err(|_| too_large())?;
        self.position_of.insert(name.clone(), position);
        self.keys.push(Key { name, partition });
        Ok(position)
    }

    fn key(&self, position: u32) -> &Key {
        &self.keys[position as usize]
    }

    fn written_in(&self, database: u8) -> Vec<u32> {
        self.written.iter().copied().filter(|key| key::is_in(database, &self.key(*key).name)).collect()
    }

    /// Reserves a position in `replies`.
    fn expect_reply(&mut self) -> usize {
        self.replies.push(None);
        self.replies.len() - 1
    }

    fn take_reply(&mut self, at: usize) -> Reply {
        self.replies[at].take().unwrap_or_else(Reply::unknown)
    }

    fn count_added(&mut self, bytes: usize) -> Result<(), Reply> {
        self.memory.added_bytes += bytes;
        if self.memory.added_bytes > ADDED_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }
}

/// Whether this error of one command keeps all commands from running.
fn refuses_transaction(error: &Reply) -> bool {
    is_interruption(error) || [full(), too_large(), NoMemory.into()].contains(error)
}

/// The names of the keys in the cache.
pub(super) fn names<'a>(
    database: u8,
    keys: impl IntoIterator<Item = &'a Bytes>,
) -> Result<Vec<String>, Reply> {
    keys.into_iter().map(|key| key::name(database, key)).collect()
}

/// A step without arguments. The home ignores the key in it.
fn bare_step(name: &'static str) -> Step {
    Step { arguments: vec![name.into(), Bytes::new()] }
}

/// The error that `SET` has for this value.
fn check_string(value: &Bytes, value_bytes_max: usize) -> Result<(), Reply> {
    check_size(value, value_bytes_max)?;
    if !is_collection(value) {
        return Ok(());
    }
    let mut set = bare_step("set");
    set.arguments.push(value.clone());
    Err(Slot { value_bytes_max, ..Slot::default() }.apply(&set))
}

fn too_large() -> Reply {
    Reply::error(
        "the transaction flushes, lists or renames too much, and had no effect; send such commands outside of MULTI",
    )
}
