//! Executes commands key by key: a single one, or a MULTI without keys. All steps of one key take effect together.
//!
//! A command passes this file from the top:
//!
//! 1. `add` splits it into steps, and collects the steps by key.
//! 2. `finish` calls `execute`, and `execute_in_order` decides which keys are sent at the same time.
//! 3. `execute_together` holds memory for their replies, and sends them with [`attempt`].
//! 4. `execute` combines the replies of the steps into the reply of the command.
//!
//! A command with several keys takes another way in steps 2 and 3 if it must be atomic, or would need many round trips:
//! see [`reads`] and [`runs`].

mod reads;
mod runs;

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use quartet_redis::command::{Combine, Command, Kind, Step};
use quartet_redis::operation::check_size;
use quartet_redis::{REPLY_BYTES_MAX, Reply, key};

use super::cache::{Attempt, Work, attempt, fetch_lines, full, is_interruption, is_read, skipped};
use super::database;
use super::memory::Memory;
use super::scripts::{Call, Scripts};
use crate::service::transit::{NoMemory, SMALL_BYTES, Share, with_margin};
use crate::service::{Service, channels};

/// Keys of one command that are on their way at the same time.
pub(super) const KEYS_AT_ONCE: usize = 32;

pub(super) struct Batch<'a> {
    service: &'a Service,
    memory: Memory<'a>,
    /// See [`quartet_redis::purpose::Fills`].
    may_fill: bool,
    /// The error for all further keys, which must not overtake the one that has failed.
    failure: Option<Reply>,
    /// The keys that are not executed yet, in the order of their first use.
    keys: Vec<KeySteps>,
    /// The position of each name in `keys`.
    position_of: HashMap<String, usize>,
    /// One for each command that is not in `replies` yet.
    planned: Vec<Planned>,
    replies: Vec<Reply>,
}

/// A key's name in the cache, and its steps in the order sent.
struct KeySteps {
    name: String,
    steps: Vec<Step>,
}

/// Where the reply of a command comes from.
enum Planned {
    Done(Reply),
    Steps {
        /// For each step, the position of its key in [`Batch::keys`].
        positions: Vec<usize>,
        combine: Combine,
    },
}

/// A key that has no replies yet.
struct OpenKey {
    /// Its position among the keys that are executed together.
    at: usize,
    /// The memory for its replies, in bytes.
    reply_bytes_max: usize,
}

impl<'a> Batch<'a> {
    pub(super) fn new(service: &'a Service, share: &'a mut Share, may_fill: bool) -> Self {
        Self {
            service,
            memory: Memory::new(share),
            may_fill,
            failure: None,
            keys: Vec::new(),
            position_of: HashMap::new(),
            planned: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Adds one command. A command on keys is only split into steps here, and executed later.
    pub(super) async fn add(
        &mut self,
        database: u8,
        scripts: &mut Scripts,
        command: &Command,
        arguments: Vec<Bytes>,
    ) {
        let added = match command.kind {
            _ if command.kind == Kind::Script || command.name == "script" => {
                self.add_script(database, scripts, command, &arguments).await
            }
            Kind::Channels => self.add_for_channels(Step { arguments }).await,
            Kind::Database => self.add_for_database(database, command.name, &arguments[1..]).await,
            _ => {
                command.split(arguments).and_then(|(steps, combine)| self.add_steps(database, steps, combine))
            }
        };

        if let Err(error) = added {
            let stops_later_commands = is_interruption(&error) || error == full();
            if stops_later_commands {
                self.execute().await;
                self.failure.get_or_insert_with(skipped);
            }
            self.add_reply(error).await;
        }
    }

    /// Adds a command whose reply is already known.
    pub(super) async fn add_reply(&mut self, reply: Reply) {
        let reply = self.keep(reply).await;
        self.planned.push(Planned::Done(reply));
    }

    /// Adds all steps of a command, or none if a key or an argument is invalid.
    fn add_steps(&mut self, database: u8, steps: Vec<Step>, combine: Combine) -> Result<(), Reply> {
        let names: Vec<_> =
            steps.iter().map(|step| key::name(database, step.key())).collect::<Result<_, _>>()?;
        let bytes_max = self.service.cache.value_bytes_max();
        for argument in steps.iter().flat_map(|step| &step.arguments) {
            check_size(argument, bytes_max)?;
        }

        let mut positions = Vec::with_capacity(steps.len());
        for (name, step) in names.into_iter().zip(steps) {
            let position = *self.position_of.entry(name).or_insert_with_key(|name| {
                self.keys.push(KeySteps { name: name.clone(), steps: Vec::new() });
                self.keys.len() - 1
            });
            self.keys[position].steps.push(step);
            positions.push(position);
        }
        self.planned.push(Planned::Steps { positions, combine });
        Ok(())
    }

    /// Executes what is left, and returns one reply for each command.
    pub(super) async fn finish(mut self) -> Vec<Reply> {
        self.execute().await;
        self.replies
    }

    /// Executes the planned commands, and appends their replies to `replies`.
    async fn execute(&mut self) {
        self.position_of.clear();
        let keys = std::mem::take(&mut self.keys);
        let replies_by_key = match self.execute_as_whole(&keys).await {
            Some(replies) => replies,
            None => self.execute_in_order(&keys).await,
        };
        self.combine_replies(replies_by_key);
    }

    /// Executes a command with several keys as a whole, and returns the replies of each key. None if it must go key by key.
    async fn execute_as_whole(&mut self, keys: &[KeySteps]) -> Option<Vec<Vec<Reply>>> {
        if keys.len() < 2 {
            return None;
        }

        let must_be_atomic = self.service.cache.has_one_partition();
        if keys.iter().all(KeySteps::only_reads) {
            let held = self.read_held(keys).await;
            return if held.is_none() && must_be_atomic { self.read_at_homes(keys).await } else { held };
        }

        let deletes_many = keys.len() > KEYS_AT_ONCE && keys.iter().all(KeySteps::only_deletes);
        if must_be_atomic || deletes_many { Some(self.write_at_homes(keys).await) } else { None }
    }

    /// Returns the replies of each key. Only the writes of a single command take effect in any order.
    async fn execute_in_order(&mut self, keys: &[KeySteps]) -> Vec<Vec<Reply>> {
        let mut replies = Vec::with_capacity(keys.len());
        let mut may_read_at_homes = true;
        for chunk in keys.chunks(KEYS_AT_ONCE) {
            let reads_several_keys = chunk.len() > 1 && chunk.iter().all(KeySteps::only_reads);
            if reads_several_keys && self.failure.is_none() {
                let names = chunk.iter().map(|key| key.name.as_str()).collect();
                fetch_lines(self.service, names, self.memory.share).await;

                if may_read_at_homes && self.lacks_many_lines(chunk) {
                    may_read_at_homes = false;
                    if let Some(rest) = self.read_at_homes(&keys[replies.len()..]).await {
                        replies.extend(rest);
                        break;
                    }
                }
            }

            let at_once = if reads_several_keys { 1 } else { KEYS_AT_ONCE };
            for together in chunk.chunks(at_once) {
                replies.extend(self.execute_together(together).await);
            }
        }
        replies
    }

    /// Sends the keys at the same time, and returns the replies of each.
    ///
    /// The first round expects small replies, and is usually the only one. A key whose replies are larger had no effect.
    /// A later round sends it again, with memory for them.
    async fn execute_together(&mut self, keys: &[KeySteps]) -> Vec<Vec<Reply>> {
        let has_plenty = self.memory.try_hold(keys.len() * SMALL_BYTES);
        let reply_bytes_max = if has_plenty { SMALL_BYTES } else { SMALL_BYTES / keys.len() };
        let mut open: VecDeque<_> = (0..keys.len()).map(|at| OpenKey { at, reply_bytes_max }).collect();
        let mut replies = vec![Vec::new(); keys.len()];

        while !open.is_empty() {
            let round = take_round(&mut open);
            if self.failure.is_none() {
                let bytes: usize = round.iter().map(|key| key.reply_bytes_max).sum();
                self.failure = self.memory.hold(bytes).await.err().map(Reply::from);
            }

            let attempts = match &self.failure {
                None => {
                    let works: Vec<_> =
                        round.iter().map(|key| keys[key.at].work(key.reply_bytes_max)).collect();
                    attempt(self.service, &works, self.may_fill).await
                }
                Some(error) => round.iter().map(|_| Err(error.clone())).collect(),
            };

            for (OpenKey { at, .. }, result) in round.into_iter().zip(attempts) {
                match result {
                    Ok(Attempt::Done(done)) => {
                        for reply in done {
                            replies[at].push(self.keep(reply).await);
                        }
                    }
                    Ok(Attempt::TooLarge(bytes)) => {
                        open.push_back(OpenKey { at, reply_bytes_max: with_margin(bytes) });
                    }
                    Err(error) => {
                        if is_interruption(&error) {
                            self.failure.get_or_insert_with(skipped);
                        }
                        replies[at] = vec![error; keys[at].steps.len()];
                    }
                }
            }
        }
        replies
    }

    /// Counts the memory of the reply, or replaces it with an error.
    async fn keep(&mut self, reply: Reply) -> Reply {
        let has_waited_in_vain = self.failure == Some(NoMemory.into());
        let kept =
            if has_waited_in_vain { self.memory.try_keep(reply) } else { self.memory.keep(reply).await };
        kept.unwrap_or_else(|NoMemory| {
            self.failure = Some(NoMemory.into());
            Reply::unknown()
        })
    }

    /// Gives each planned command its reply. Each of its steps takes the next reply of its key.
    fn combine_replies(&mut self, replies_by_key: Vec<Vec<Reply>>) {
        let mut remaining: Vec<_> = replies_by_key.into_iter().map(Vec::into_iter).collect();
        self.replies.extend(self.planned.drain(..).map(|planned| match planned {
            Planned::Done(reply) => reply,
            Planned::Steps { positions, combine } => {
                let next_reply = |position: usize| remaining[position].next().unwrap_or_else(Reply::unknown);
                combine.apply(positions.into_iter().map(next_reply).collect())
            }
        }));
    }
}

impl KeySteps {
    fn only_reads(&self) -> bool {
        self.steps.iter().all(is_read)
    }

    fn only_deletes(&self) -> bool {
        self.steps.iter().all(|step| step.is("del"))
    }

    fn work(&self, reply_bytes_max: usize) -> Work<'_> {
        Work { name: &self.name, steps: &self.steps, reply_bytes_max }
    }
}

/// Takes the first keys, until the limits of their replies reach [`REPLY_BYTES_MAX`].
fn take_round(open: &mut VecDeque<OpenKey>) -> Vec<OpenKey> {
    let mut round = Vec::new();
    let mut bytes = 0;
    while let Some(key) = open.pop_front_if(|_| bytes < REPLY_BYTES_MAX) {
        bytes += key.reply_bytes_max;
        round.push(key);
    }
    round
}

/// The other kinds of commands. They are executed while they are added, except for a script with a key.
impl Batch<'_> {
    async fn add_script(
        &mut self,
        database: u8,
        scripts: &mut Scripts,
        command: &Command,
        arguments: &[Bytes],
    ) -> Result<(), Reply> {
        match scripts.prepare(&mut self.memory, command, arguments).await? {
            Call::Step(step, _) => self.add_steps(database, vec![step], Combine::First),
            Call::Done(reply) => {
                self.add_reply(reply).await;
                Ok(())
            }
        }
    }

    async fn add_for_database(&mut self, database: u8, name: &str, arguments: &[Bytes]) -> Result<(), Reply> {
        self.execute_earlier().await?;
        let reply = database::execute(self.service, &mut self.memory, database, name, arguments).await?;
        self.add_reply(reply).await;
        Ok(())
    }

    /// Subscribers hear of a change only after it has taken effect.
    async fn add_for_channels(&mut self, command: Step) -> Result<(), Reply> {
        channels::check(&command)?;
        self.execute_earlier().await?;

        if command.is("pubsub") && command.key().eq_ignore_ascii_case(b"channels") {
            self.memory.hold(channels::LIST_BYTES_MAX).await?;
        }
        let replies = self.service.channels.execute(vec![command]).await;
        self.add_reply(replies?.pop().unwrap_or_else(Reply::unknown)).await;
        Ok(())
    }

    /// Executes the commands so far. Fails if the next one must not run.
    async fn execute_earlier(&mut self) -> Result<(), Reply> {
        self.execute().await;
        self.failure.clone().map_or(Ok(()), Err)
    }
}
