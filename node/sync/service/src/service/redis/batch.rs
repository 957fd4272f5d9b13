//! Executes one command, or those of a transaction. All steps of one key take effect together.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use prost::Message as _;
use quartet_cache::{Failure, NewValue, Outcome};
use quartet_redis::command::{Combine, Command, Kind, Step};
use quartet_redis::operation::{Simple, Slot, check_size, number};
use quartet_redis::program::Program;
use quartet_redis::{List, REPLY_BYTES_MAX, Reply, key, script};

use super::{database, unix_ms};
use crate::service::Service;

/// Keys of one command that are on their way at the same time.
pub(super) const KEYS_AT_ONCE: usize = 32;
const SCRIPT_BYTES_MAX: usize = 4 << 20;

pub(super) struct Batch<'a> {
    service: &'a Service,
    /// Its keys are changed one after the other.
    is_transaction: bool,
    /// The name of each key, and its steps.
    groups: Vec<(String, Vec<Step>)>,
    group_of: HashMap<String, usize>,
    planned: Vec<Planned>,
    replies: Vec<Reply>,
    reply_bytes: usize,
    script_bytes: usize,
}

enum Planned {
    Done(Reply),
    /// The group of each step.
    Steps(Vec<usize>, Combine),
}

impl<'a> Batch<'a> {
    pub(super) fn new(service: &'a Service, is_transaction: bool) -> Self {
        let (groups, planned, replies) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            service,
            is_transaction,
            groups,
            group_of: HashMap::new(),
            planned,
            replies,
            reply_bytes: 0,
            script_bytes: 0,
        }
    }

    pub(super) fn add_reply(&mut self, reply: Reply) {
        self.planned.push(Planned::Done(limited(reply, &mut self.reply_bytes)));
    }

    pub(super) async fn add(&mut self, database: u8, command: &Command, arguments: Vec<Bytes>) {
        let added = match command.kind {
            Kind::Script => self.add_script(database, command, &arguments).await,
            Kind::Database => {
                if command.name != "script" {
                    self.execute().await;
                }
                let reply = database::execute(self.service, database, command.name, &arguments[1..]).await;
                reply.map(|reply| self.add_reply(reply))
            }
            _ => {
                command.split(arguments).and_then(|(steps, combine)| self.add_steps(database, steps, combine))
            }
        };
        if let Err(error) = added {
            self.add_reply(error);
        }
    }

    /// One reply for each command.
    pub(super) async fn finish(mut self) -> Vec<Reply> {
        self.execute().await;
        self.replies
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
        command: &Command,
        arguments: &[Bytes],
    ) -> Result<(), Reply> {
        let [_, script, count, rest @ ..] = arguments else { return Err(Reply::syntax_error()) };
        let count =
            usize::try_from(number(count)?).map_err(|_| Reply::error("Number of keys can't be negative"))?;
        let (keys, rest) = rest
            .split_at_checked(count)
            .ok_or_else(|| Reply::error("Number of keys can't be greater than number of args"))?;
        if count > 1 {
            return Err(Reply::error(format!("a script may have at most one key, not {count}")));
        }
        let source = if command.name == "eval" {
            database::load_script(self.service, script).await?;
            script.clone()
        } else {
            let found = database::script(self.service, script).await?;
            found.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))?
        };
        // Each step carries its script, which its request may not have.
        self.script_bytes += source.len();
        if self.script_bytes > SCRIPT_BYTES_MAX {
            return Err(Reply::error("the scripts of a transaction may have at most 4 MiB"));
        }
        if let [key] = keys {
            let arguments = [&[Bytes::from("eval"), key.clone(), source], rest].concat();
            return self.add_steps(database, vec![Step { arguments }], Combine::First);
        }
        let rest = rest.to_vec();
        let reply = self
            .service
            .cache
            .compute(move || script::run(&source, None, &rest, std::time::Instant::now()))
            .await;
        self.add_reply(reply.ok_or_else(unavailable)?);
        Ok(())
    }

    async fn execute(&mut self) {
        self.group_of.clear();
        let (service, is_down) = (self.service, &AtomicBool::new(false));
        let groups = futures::stream::iter(std::mem::take(&mut self.groups));
        let results = groups.map(|(name, steps)| async move {
            let count = steps.len();
            // Otherwise each key would wait for its own timeout.
            let result = if is_down.load(Ordering::Relaxed) {
                Err(unavailable())
            } else {
                execute(service, &name, steps).await
            };
            result.unwrap_or_else(|error| {
                is_down.fetch_or(error == unavailable(), Ordering::Relaxed);
                vec![error; count]
            })
        });
        let mut results = results.buffered(if self.is_transaction { 1 } else { KEYS_AT_ONCE }).boxed();
        let mut groups = Vec::new();
        while let Some(replies) = results.next().await {
            let replies: Vec<_> =
                replies.into_iter().map(|reply| limited(reply, &mut self.reply_bytes)).collect();
            groups.push(replies.into_iter());
        }
        self.replies.extend(self.planned.drain(..).map(|planned| match planned {
            Planned::Done(reply) => reply,
            Planned::Steps(steps, combine) => {
                combine.apply(
                    steps.into_iter().map(|group| groups[group].next().unwrap_or_else(unknown)).collect(),
                )
            }
        }));
    }
}

/// The steps of one key.
async fn execute(service: &Service, name: &str, steps: Vec<Step>) -> Result<Vec<Reply>, Reply> {
    let now_ms = unix_ms();
    if steps.iter().all(|step| step.simple(now_ms) == Some(Simple::Read)) {
        let mut slot = Slot { value: get(service, name).await?, ..Slot::default() };
        return Ok(steps.iter().map(|step| slot.apply(step)).collect());
    }
    match steps.first().filter(|_| steps.len() == 1).and_then(|step| step.simple(now_ms)) {
        Some(Simple::Set { value, ttl_ms }) => {
            write(service, name, Some(value), ttl_ms).await.map(|_| vec![Reply::ok()])
        }
        Some(Simple::Delete) => {
            write(service, name, None, None).await.map(|existed| vec![Reply::Integer(existed.into())])
        }
        Some(Simple::Read) | None => {
            let answer =
                update(service, service.cache.partition(name), name, Program { steps, scan: None }).await?;
            Ok(List::decode(answer).map_err(|_| unknown())?.into_replies())
        }
    }
}

pub(super) async fn get(service: &Service, name: &str) -> Result<Option<Bytes>, Reply> {
    let outcome = service.cache.get(name).await;
    service.metrics.cache_read(&outcome);
    match outcome {
        Outcome::Found(found) => Ok(Some(found.value)),
        Outcome::Missing => Ok(None),
        other => Err(failure(&other)),
    }
}

/// Returns whether there was a value.
pub(super) async fn write(
    service: &Service,
    name: &str,
    value: Option<Bytes>,
    ttl_ms: Option<u64>,
) -> Result<bool, Reply> {
    let is_put = value.is_some();
    match service.cache.write(name, NewValue { value, ttl_ms, once: None }).await {
        Outcome::Written { existed, .. } => {
            if is_put {
                service.metrics.cache_written();
            }
            Ok(existed)
        }
        other => Err(failure(&other)),
    }
}

pub(super) async fn update(
    service: &Service,
    partition: Option<u32>,
    name: &str,
    program: Program,
) -> Result<Bytes, Reply> {
    let partition = partition.ok_or_else(unavailable)?;
    match service.cache.update(partition, name, program.encode_to_vec().into()).await {
        Some(Outcome::Updated(answer)) => Ok(answer),
        Some(other) => Err(failure(&other)),
        None => Err(Reply::Error(
            "TRYAGAIN this member is catching up, or not all members are upgraded yet".into(),
        )),
    }
}

fn limited(reply: Reply, bytes: &mut usize) -> Reply {
    *bytes += reply.size_bytes();
    if *bytes > REPLY_BYTES_MAX && reply.size_bytes() > 128 { Reply::too_large() } else { reply }
}

fn failure(outcome: &Outcome) -> Reply {
    match outcome {
        Outcome::Failed(Failure::Unavailable) => unavailable(),
        Outcome::Failed(Failure::Full) => {
            Reply::Error("OOM no room for more durable keys or requests; the command had no effect".into())
        }
        _ => unknown(),
    }
}

pub(super) fn unavailable() -> Reply {
    Reply::Error("TRYAGAIN no leader answered in time; the command had no effect".into())
}

pub(super) fn unknown() -> Reply {
    Reply::error("outcome unknown: the command may have taken effect, or still may")
}
