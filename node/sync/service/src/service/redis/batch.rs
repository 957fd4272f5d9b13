//! Executes commands key by key: a single one, or a MULTI without keys. All steps of one key take effect together.
//!
//! Until all members support [transactions](super::transaction), it executes every MULTI. If that returns to a key after
//! another one, it locks all its keys, and other clients see them only before or after it.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use quartet_redis::command::{Combine, Command, Kind, Step};
use quartet_redis::operation::check_size;
use quartet_redis::{REPLY_BYTES_MAX, Reply, key};

use super::cache::{
    Attempt, Work, attempt, fetch_copies, full, is_interruption, is_read, skipped, unavailable,
};
use super::memory::Memory;
use super::scripts::{Call, Scripts};
use super::{database, multi_key};
use crate::service::cache::LockedKeys;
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
    is_transaction: bool,
    /// The name of each key, and its steps.
    groups: Vec<(String, Vec<Step>)>,
    group_of: HashMap<String, usize>,
    planned: Vec<Planned>,
    replies: Vec<Reply>,
}

enum Planned {
    Done(Reply),
    /// The group of each step.
    Steps(Vec<usize>, Combine),
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        service: &'a Service,
        share: &'a mut Share,
        is_transaction: bool,
        may_fill: bool,
    ) -> Self {
        let (groups, planned, replies) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            service,
            memory: Memory::new(share),
            may_fill,
            failure: None,
            is_transaction,
            groups,
            group_of: HashMap::new(),
            planned,
            replies,
        }
    }

    pub(super) async fn add_reply(&mut self, reply: Reply) {
        let reply = self.keep(reply).await;
        self.planned.push(Planned::Done(reply));
    }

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
            Kind::Moving => self.add_multi_key(database, command.name, &arguments[1..]).await,
            Kind::Channels => self.add_for_channels(Step { arguments }).await,
            Kind::Database => self.add_for_database(database, command.name, &arguments[1..]).await,
            _ => {
                command.split(arguments).and_then(|(steps, combine)| self.add_steps(database, steps, combine))
            }
        };
        if let Err(error) = added {
            if is_interruption(&error) || error == full() {
                self.execute().await;
                self.failure.get_or_insert_with(skipped);
            }
            self.add_reply(error).await;
        }
    }

    /// One reply for each command.
    pub(super) async fn finish(mut self) -> Vec<Reply> {
        self.execute().await;
        self.replies
    }

    async fn add_for_database(&mut self, database: u8, name: &str, arguments: &[Bytes]) -> Result<(), Reply> {
        self.execute_earlier().await?;
        let reply = database::execute(self.service, &mut self.memory, database, name, arguments).await?;
        self.add_reply(reply).await;
        Ok(())
    }

    async fn add_multi_key(&mut self, database: u8, name: &str, arguments: &[Bytes]) -> Result<(), Reply> {
        self.execute_earlier().await?;
        self.memory.hold(2 * self.service.cache.value_bytes_max()).await?;
        let reply = multi_key::execute(self.service, database, name, arguments).await?;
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

    fn add_steps(&mut self, database: u8, steps: Vec<Step>, combine: Combine) -> Result<(), Reply> {
        let names: Vec<_> =
            steps.iter().map(|step| key::name(database, step.key())).collect::<Result<_, _>>()?;
        let bytes_max = self.service.cache.value_bytes_max();
        steps.iter().flat_map(|step| &step.arguments).try_for_each(|it| check_size(it, bytes_max))?;
        let mut groups = Vec::with_capacity(steps.len());
        for (name, step) in names.into_iter().zip(steps) {
            let group = *self.group_of.entry(name).or_insert_with_key(|name| {
                self.groups.push((name.clone(), Vec::new()));
                self.groups.len() - 1
            });
            self.groups[group].1.push(step);
            groups.push(group);
        }
        self.planned.push(Planned::Steps(groups, combine));
        Ok(())
    }

    async fn add_script(
        &mut self,
        database: u8,
        scripts: &mut Scripts,
        command: &Command,
        arguments: &[Bytes],
    ) -> Result<(), Reply> {
        match scripts.prepare(&mut self.memory, command, arguments).await? {
            Call::Step(step) => self.add_steps(database, vec![step], Combine::First),
            Call::Done(reply) => {
                self.add_reply(reply).await;
                Ok(())
            }
        }
    }

    /// Executes the commands so far. Fails if the next one must not run.
    async fn execute_earlier(&mut self) -> Result<(), Reply> {
        self.execute().await;
        self.failure.clone().map_or(Ok(()), Err)
    }

    async fn execute(&mut self) {
        self.group_of.clear();
        let (keys, mut uses) = (std::mem::take(&mut self.groups), Vec::new());
        for planned in &self.planned {
            if let Planned::Steps(groups, _) = planned {
                uses.extend_from_slice(groups);
            }
        }
        let replies = if self.is_transaction && !uses.is_sorted() {
            self.execute_locked(&keys, &uses).await
        } else {
            self.execute_in_order(&keys).await
        };
        let mut groups: Vec<_> = replies.into_iter().map(Vec::into_iter).collect();
        self.replies.extend(self.planned.drain(..).map(|planned| match planned {
            Planned::Done(reply) => reply,
            Planned::Steps(steps, combine) => combine.apply(
                steps.into_iter().map(|group| groups[group].next().unwrap_or_else(Reply::unknown)).collect(),
            ),
        }));
    }

    /// Only the writes of a single command take effect in any order.
    async fn execute_in_order(&mut self, keys: &[(String, Vec<Step>)]) -> Vec<Vec<Reply>> {
        let mut replies = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let only_reads = keys.len() > 1 && keys.iter().all(|(_, steps)| steps.iter().all(is_read));
            if only_reads && self.failure.is_none() {
                let names = keys.iter().map(|(name, _)| name.as_str()).collect();
                fetch_copies(self.service, names, self.memory.share).await;
            }
            for keys in keys.chunks(if self.is_transaction || only_reads { 1 } else { KEYS_AT_ONCE }) {
                replies.extend(self.execute_together(keys, None).await);
            }
        }
        replies
    }

    /// `uses`: the key of each step. Keys change in the order of their last use, which shows only after a failure.
    async fn execute_locked(&mut self, keys: &[(String, Vec<Step>)], uses: &[usize]) -> Vec<Vec<Reply>> {
        let names = keys.iter().map(|(name, _)| name.as_str()).collect();
        let locked = if self.failure.is_none() { self.service.cache.lock(names).await } else { None };
        if locked.is_none() {
            self.failure.get_or_insert_with(unavailable);
        }
        let (mut replies, mut seen) = (vec![Vec::new(); keys.len()], vec![0; keys.len()]);
        for &at in uses {
            seen[at] += 1;
            if seen[at] == keys[at].1.len() {
                replies[at] =
                    self.execute_together(&keys[at..=at], locked.as_ref()).await.pop().unwrap_or_default();
            }
        }
        replies
    }

    /// Expects small replies. Keys with larger ones are asked again when there is memory for them.
    async fn execute_together(
        &mut self,
        keys: &[(String, Vec<Step>)],
        locked: Option<&LockedKeys>,
    ) -> Vec<Vec<Reply>> {
        let has_plenty = self.memory.try_hold(keys.len() * SMALL_BYTES);
        let room = if has_plenty { SMALL_BYTES } else { SMALL_BYTES / keys.len() };
        let mut open: VecDeque<_> = (0..keys.len()).map(|at| (at, room)).collect();
        let mut replies = vec![Vec::new(); keys.len()];
        while !open.is_empty() {
            let (mut asked, mut bytes) = (Vec::<(usize, usize)>::new(), 0);
            while let Some((at, room)) = open.pop_front_if(|_| bytes < REPLY_BYTES_MAX) {
                asked.push((at, room));
                bytes += room;
            }
            if self.failure.is_none() {
                self.failure = self.memory.hold(bytes).await.err().map(Reply::from);
            }
            let (service, may_fill) = (self.service, self.may_fill);
            let attempts = match &self.failure {
                None => {
                    let works: Vec<_> = asked
                        .iter()
                        .map(|&(at, room)| Work { name: &keys[at].0, steps: &keys[at].1, room, locked })
                        .collect();
                    attempt(service, &works, may_fill).await
                }
                Some(error) => asked.iter().map(|_| Err(error.clone())).collect(),
            };
            for ((at, _), attempt) in asked.into_iter().zip(attempts) {
                match attempt {
                    Ok(Attempt::TooLarge(bytes)) => open.push_back((at, with_margin(bytes))),
                    Ok(Attempt::Done(done)) => {
                        for reply in done {
                            replies[at].push(self.keep(reply).await);
                        }
                    }
                    Err(error) => {
                        if self.is_transaction || is_interruption(&error) {
                            self.failure.get_or_insert_with(skipped);
                        }
                        replies[at] = vec![error; keys[at].1.len()];
                    }
                }
            }
        }
        replies
    }

    /// Counts the reply, or replaces it with an error.
    async fn keep(&mut self, reply: Reply) -> Reply {
        let has_waited_in_vain = self.failure == Some(NoMemory.into());
        let kept =
            if has_waited_in_vain { self.memory.try_keep(reply) } else { self.memory.keep(reply).await };
        kept.unwrap_or_else(|NoMemory| {
            self.failure = Some(NoMemory.into());
            Reply::unknown()
        })
    }
}
