//! Scripts are cached like values, so that all members know them. The cache may lose one, but clients such as ioredis send a
//! script only once on each connection. So a connection also remembers those that it has sent or used.
//!
//! `SCRIPT FLUSH` leaves a *mark* in the cache for each script, by which connections tell a flush from a loss.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quartet_redis::command::{Command, Step, lowercase, wrong_count};
use quartet_redis::operation::number;
use quartet_redis::{Reply, key, script};

use super::cache::{unavailable, value, write};
use super::database;
use super::memory::Memory;
use super::session::unknown_subcommand;
use crate::service::Service;
use crate::service::transit::{SMALL_BYTES, with_margin};

/// Limit for the scripts of one transaction, and for those that one connection remembers.
const BYTES_MAX: usize = 4 << 20;
const REMEMBERED_MAX: usize = 1024;
/// What each connection needs to remember a script, besides the shared source.
const DIGEST_BYTES: usize = 128;
/// The end of a mark's name. Digests are looked up in lower case, so no client can name a mark.
const MARK: &str = " FLUSHED";

/// The scripts that one connection knows.
pub(super) struct Scripts {
    service: Arc<Service>,
    /// The most recently used first.
    digests: VecDeque<String>,
    bytes: usize,
}

/// The scripts that the connections of this member remember, each stored once.
#[derive(Default)]
pub(super) struct Sources {
    by_digest: HashMap<String, Source>,
    bytes: usize,
}

struct Source {
    text: Bytes,
    connections: usize,
}

/// What is left to do for a command.
pub(super) enum Call {
    Done(Reply),
    /// The home of these keys must run the script.
    Step(Step, Vec<Bytes>),
}

impl Scripts {
    pub(super) fn new(service: Arc<Service>) -> Self {
        Self { service, digests: VecDeque::new(), bytes: 0 }
    }

    /// For `EVAL`, `EVALSHA` and `SCRIPT`. Changes no key.
    pub(super) async fn prepare(
        &mut self,
        memory: &mut Memory<'_>,
        command: &Command,
        arguments: &[Bytes],
    ) -> Result<Call, Reply> {
        let (script, count, rest) = match arguments {
            [_, what, rest @ ..] if command.name == "script" => {
                return self.manage(what, rest).await.map(Call::Done);
            }
            [_, script, count, rest @ ..] => (script, count, rest),
            _ => return Err(Reply::syntax_error()),
        };
        let count =
            usize::try_from(number(count)?).map_err(|_| Reply::error("Number of keys can't be negative"))?;
        let (keys, rest) = rest
            .split_at_checked(count)
            .ok_or_else(|| Reply::error("Number of keys can't be greater than number of args"))?;
        if count > 1 && self.service.cache.has_several_partitions() {
            return Err(Reply::unsupported(format!(
                "a script may have at most one key, not {count}, unless the cluster has partitions: 1"
            )));
        }

        let source = if command.name == "eval" {
            self.load(script).await?;
            script.clone()
        } else {
            let found = self.find(script).await?;
            found.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))?
        };

        memory.script_bytes += source.len();
        if memory.script_bytes > BYTES_MAX {
            return Err(Reply::error("the scripts of a transaction may have at most 4 MiB"));
        }
        memory.hold(0).await?;

        if let [key, further_keys @ ..] = keys {
            let arguments = [&[Bytes::from("eval"), key.clone(), source], further_keys, rest].concat();
            return Ok(Call::Step(Step { arguments }, keys.to_vec()));
        }
        self.run_without_key(memory, &source, rest).await.map(Call::Done)
    }

    /// Remembers scripts whose commands the cluster has failed to run. The client may not send them again.
    pub(super) fn remember_all(&mut self, sources: impl IntoIterator<Item = Bytes>) {
        for source in sources.into_iter().filter(|source| source.len() <= script::SOURCE_BYTES_MAX) {
            self.remember(&script::digest(&source), &source);
        }
    }

    /// The subcommands of `SCRIPT`.
    async fn manage(&mut self, what: &[u8], arguments: &[Bytes]) -> Result<Reply, Reply> {
        match (lowercase(what).as_str(), arguments) {
            ("load", [source]) => self.load(source).await.map(Reply::bulk),
            ("exists", [_, ..]) => {
                let mut found = Vec::new();
                for digest in arguments {
                    found.push(Reply::Integer(self.find(digest).await?.is_some().into()));
                }
                Ok(Reply::array(found))
            }
            ("flush", options) => {
                let reply = database::flush(&self.service, key::SCRIPTS, options).await?;
                self.forget_all();
                Ok(reply)
            }
            (known @ ("load" | "exists"), _) => Err(wrong_count(&format!("script|{known}"))),
            _ => Err(unknown_subcommand(what, "LOAD, EXISTS or FLUSH")),
        }
    }

    /// A script without a key has no effect, so it can run again when there is memory for its reply.
    async fn run_without_key(
        &self,
        memory: &mut Memory<'_>,
        source: &Bytes,
        arguments: &[Bytes],
    ) -> Result<Reply, Reply> {
        let mut reply_bytes_max = SMALL_BYTES;
        loop {
            let source = source.clone();
            let arguments = arguments.to_vec();
            let reply =
                self.service.cache.compute(move || script::run(&source, None, &arguments, Instant::now()));
            let reply = reply.await.ok_or_else(unavailable)?;

            let bytes = reply.size_bytes();
            if bytes <= reply_bytes_max || memory.try_hold(bytes) {
                return Ok(reply);
            }
            drop(reply);
            reply_bytes_max = with_margin(bytes as u64);
            memory.hold(reply_bytes_max).await?;
        }
    }

    /// Stores the script in the cache unless it is there, and remembers it. Returns its digest.
    async fn load(&mut self, source: &Bytes) -> Result<String, Reply> {
        let digest = script::digest(source);
        let name = key::name(key::SCRIPTS, digest.as_bytes())?;
        if cached(&self.service, &name).await?.as_ref() != Some(source) {
            store(&self.service, &name, source).await?;
        }
        self.remember(&digest, source);
        Ok(digest)
    }

    /// Looks in the cache first. A script that only this connection remembers is stored again, unless it was flushed.
    async fn find(&mut self, digest: &[u8]) -> Result<Option<Bytes>, Reply> {
        let digest = lowercase(digest);
        let name = key::name(key::SCRIPTS, digest.as_bytes())?;
        let found = cached(&self.service, &name).await;
        if let Ok(Some(source)) = &found {
            self.remember(&digest, source);
            return found;
        }

        let Some(source) = self.remembered(&digest) else { return found };
        if found.is_ok() {
            if let Ok(Some(_)) = cached(&self.service, &format!("{name}{MARK}")).await {
                self.forget(&digest);
                return Ok(None);
            }
            // Only so that the next call is faster.
            let _ = store(&self.service, &name, &source).await;
        }
        Ok(Some(source))
    }

    fn remembered(&self, digest: &str) -> Option<Bytes> {
        self.digests.iter().find(|known| *known == digest)?;
        Some(self.service.redis.sources().by_digest.get(digest)?.text.clone())
    }

    /// Without room, the connection forgets the scripts that it has used least recently.
    fn remember(&mut self, digest: &str, source: &Bytes) {
        if let Some(at) = self.digests.iter().position(|known| known == digest) {
            self.digests.make_contiguous()[..=at].rotate_right(1);
            return;
        }

        let member_bytes_max =
            usize::try_from(self.service.settings.upload_bytes_max / 4).unwrap_or(usize::MAX);
        let member_bytes_max = member_bytes_max.max(2 * BYTES_MAX);
        let mut sources = self.service.redis.sources();
        while self.digests.len() >= REMEMBERED_MAX
            || self.bytes + source.len() > BYTES_MAX
            || sources.bytes + sources.cost(digest, source) > member_bytes_max
        {
            let Some(oldest) = self.digests.pop_back() else { return };
            self.bytes -= sources.release(&oldest);
        }

        self.bytes += sources.add(digest, source);
        self.digests.push_front(digest.to_owned());
    }

    fn forget(&mut self, digest: &str) {
        self.digests.retain(|known| known != digest);
        self.bytes -= self.service.redis.sources().release(digest);
    }

    fn forget_all(&mut self) {
        for digest in self.digests.drain(..) {
            self.bytes -= self.service.redis.sources().release(&digest);
        }
    }
}

impl Drop for Scripts {
    fn drop(&mut self) {
        self.forget_all();
    }
}

impl Sources {
    /// The bytes that the member needs if one more connection remembers the script.
    fn cost(&self, digest: &str, text: &[u8]) -> usize {
        DIGEST_BYTES + if self.by_digest.contains_key(digest) { 0 } else { text.len() }
    }

    /// One more connection remembers the script. Returns its size.
    fn add(&mut self, digest: &str, text: &[u8]) -> usize {
        self.bytes += self.cost(digest, text);
        // A copy, so that it keeps no message in memory.
        let new = || Source { text: Bytes::copy_from_slice(text), connections: 0 };
        let source = self.by_digest.entry(digest.to_owned()).or_insert_with(new);
        source.connections += 1;
        source.text.len()
    }

    /// The reverse of [`Self::add`].
    fn release(&mut self, digest: &str) -> usize {
        let Some(source) = self.by_digest.get_mut(digest) else { return 0 };
        let bytes = source.text.len();
        source.connections -= 1;
        self.bytes -= DIGEST_BYTES;
        if source.connections == 0 {
            self.by_digest.remove(digest);
            self.bytes -= bytes;
        }
        bytes
    }
}

/// The arguments are those of `EVAL` or `EVALSHA`.
pub(super) fn has_several_keys(arguments: &[Bytes]) -> bool {
    arguments.get(2).is_some_and(|count| number(count).is_ok_and(|count| count > 1))
}

/// The script that an `EVAL` or a `SCRIPT LOAD` sends.
pub(super) fn source(arguments: &[Bytes]) -> Option<Bytes> {
    match arguments {
        [name, source, ..] if name.eq_ignore_ascii_case(b"eval") => Some(source.clone()),
        [name, what, source]
            if name.eq_ignore_ascii_case(b"script") && what.eq_ignore_ascii_case(b"load") =>
        {
            Some(source.clone())
        }
        _ => None,
    }
}

/// Replaces the script of this name with its mark.
pub(super) async fn flush(service: &Service, name: &str) -> Result<(), Reply> {
    if !name.ends_with(MARK) {
        write(service, &format!("{name}{MARK}"), Some("1".into()), None).await?;
        write(service, name, None, None).await?;
    }
    Ok(())
}

async fn cached(service: &Service, name: &str) -> Result<Option<Bytes>, Reply> {
    value(service, service.cache.get(name, script::SOURCE_BYTES_MAX).await)
}

async fn store(service: &Service, name: &str, source: &Bytes) -> Result<(), Reply> {
    let checked = source.clone();
    service.cache.compute(move || script::check(&checked)).await.ok_or_else(unavailable)??;

    // The script has not run, whether it was stored or not.
    write(service, &format!("{name}{MARK}"), None, None).await.map_err(|_| unavailable())?;
    write(service, name, Some(source.clone()), None).await.map_err(|_| unavailable())?;
    Ok(())
}
