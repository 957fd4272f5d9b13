//! What a client has chosen, and the way of a command that is not a hit and joins no pipeline.
//!
//! [`Session::execute`] checks the command with [`access`]. Inside of a MULTI, [`multi`] queues it. Otherwise it goes to a
//! [`Batch`] or a [`Transaction`], and so does the queue at `EXEC`. [`local`] answers the commands that need no other
//! member. [`short_ways`] tells the connection which commands can bypass all this. [`watch`] has the keys that `EXEC`
//! depends on.

mod access;
mod local;
mod multi;
mod short_ways;
mod watch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quartet_redis::command::{Command, Kind, shown};
use quartet_redis::purpose::{Fills, Part};
use quartet_redis::watch::changed;
use quartet_redis::{Reply, key};
use quartet_security::{Peer, Security};

use super::batch::Batch;
use super::cache::{full, is_interruption, not_upgraded, skipped};
use super::scripts::{self, Scripts};
use super::transaction::Transaction;
use crate::service::Service;
use crate::service::channels::Subscriber;
use crate::service::transit::Share;
use access::{Access, Login};
use multi::Queued;
use watch::Watched;

/// What an argument counts as, besides its bytes.
pub(super) const ARGUMENT_BYTES: usize = 64;

pub(super) struct Session {
    service: Arc<Service>,
    security: Security,
    peer: Peer,
    address: Option<SocketAddr>,
    id: i64,
    login: Option<Login>,
    access: Access,
    is_resp3: bool,
    database: u8,
    name: Option<Bytes>,
    /// Some between `MULTI` and its end.
    transaction: Option<Queued>,
    watched: Watched,
    scripts: Scripts,
    fills: Fills,
    subscriber: Option<Subscriber>,
    has_quit: bool,
    /// A command has failed or may still take effect. Those that were sent behind it must not overtake it.
    pub(super) is_interrupted: bool,
    /// Hits that are not in the metrics yet.
    hits: u64,
    /// The same for all other replies.
    replies: u64,
}

/// Where the commands that run together come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// One command outside of a MULTI.
    Single,
    /// The same, but it may be the `SET NX` of a fill.
    Fill,
    /// The queue of a MULTI.
    Exec,
}

impl Session {
    pub(super) fn new(
        service: Arc<Service>,
        security: Security,
        peer: Peer,
        address: Option<SocketAddr>,
        id: i64,
    ) -> Self {
        Self {
            scripts: Scripts::new(Arc::clone(&service)),
            service,
            security,
            peer,
            address,
            id,
            login: None,
            access: Access::NeedsToken,
            is_resp3: false,
            database: 0,
            name: None,
            transaction: None,
            watched: Watched::default(),
            fills: Fills::default(),
            subscriber: None,
            has_quit: false,
            is_interrupted: false,
            hits: 0,
            replies: 0,
        }
    }

    /// Executes a command on the full way, or queues it inside of a MULTI.
    ///
    /// `share` covers the request, and grows with the reply. None if the [`Subscriber`] has the replies.
    pub(super) async fn execute(&mut self, arguments: Vec<Bytes>, share: &mut Share) -> Option<Reply> {
        self.update_access();
        let part = self.fills.begin(self.database, &arguments, Instant::now());
        let command = match self.allowed(&arguments) {
            Ok(command) => command,
            Err(error) => {
                if !self.is_logged_in() {
                    self.record_refused_login(self.login.as_ref());
                }
                self.record_refusal(&arguments, &error);
                return Some(error);
            }
        };

        if command.kind == Kind::Subscription {
            let subscriber =
                self.subscriber.get_or_insert_with(|| Subscriber::new(&self.service.channels, self.id));
            return subscriber.execute(command.name, &arguments[1..]).await.err();
        }

        let reply = match (command.name, &mut self.transaction) {
            ("multi", _) => self.begin_multi(),
            ("discard", _) => self.discard_multi(),
            ("exec", _) => self.exec(share).await,
            ("watch", _) => {
                self.watch(&arguments[1..], share).await.map_or_else(|error| error, |()| Reply::ok())
            }
            (name, Some(queued)) if name != "quit" => queued.add(arguments),
            _ => self.run_single(arguments, part, share).await,
        };
        Some(reply)
    }

    async fn exec(&mut self, share: &mut Share) -> Reply {
        if self.transaction.is_none() {
            return Reply::error("EXEC without MULTI");
        }
        let watched = std::mem::take(&mut self.watched);
        let commands = match self.end_multi() {
            Ok(commands) => commands,
            Err(error) => return error,
        };

        let count = commands.len();
        match self.run(commands, watched, share, Origin::Exec).await {
            Ok(replies) => Reply::array(replies),
            Err(error) if error == changed() => Reply::nil_array(),
            Err(error) if count == 0 => error,
            Err(error) => Reply::array(vec![error; count]),
        }
    }

    /// Runs a command outside of a MULTI. `part` is its part in a fill, if any.
    async fn run_single(&mut self, arguments: Vec<Bytes>, part: Part, share: &mut Share) -> Reply {
        if let Part::ReadBack(value) = &part
            && let Ok(name) = key::name(self.database, &arguments[1])
        {
            self.service.redis.filled().insert(&name, value);
            self.service.cache.filled(&name, value.clone()).await;
        }
        let is_optional = self.is_optional_write(&arguments, &part);
        let origin = if matches!(part, Part::Write(..)) { Origin::Fill } else { Origin::Single };

        let reply = match self.run(vec![arguments], Watched::default(), share, origin).await {
            Ok(mut replies) => replies.pop().unwrap_or_else(Reply::unknown),
            Err(error) => error,
        };
        self.fills.end(part, &reply, Instant::now());

        // With nil, a cache goes on without the key, and a lock is not acquired.
        if is_optional && reply == full() { Reply::NIL } else { reply }
    }

    /// Whether the command is a `SET NX` that resembles earlier fills. Without room, it gets nil instead of an error.
    fn is_optional_write(&self, arguments: &[Bytes], part: &Part) -> bool {
        let Part::Write(_, value) = part else { return false };
        let Ok(name) = key::name(self.database, &arguments[1]) else { return false };

        // With the option GET, nil would mean success.
        let has_get = arguments[3..].iter().any(|option| option.eq_ignore_ascii_case(b"get"));
        !has_get && self.service.redis.filled().contains(&name, value)
    }

    /// Returns one reply for each command, or one error for all.
    async fn run(
        &mut self,
        commands: Vec<Vec<Bytes>>,
        watched: Watched,
        share: &mut Share,
        origin: Origin,
    ) -> Result<Vec<Reply>, Reply> {
        let sources: Vec<_> = commands.iter().filter_map(|arguments| scripts::source(arguments)).collect();
        let cache = &self.service.cache;
        let is_isolated = !watched.is_empty() || needs_isolation(&commands, origin);
        let is_supported = if needs_lists(&commands) && !cache.has_several_partitions() {
            cache.supports_lists().await
        } else {
            !is_isolated || cache.supports_updates().await
        };

        let outcome = if !is_supported {
            Err(not_upgraded())
        } else if is_isolated {
            Box::pin(self.run_isolated(commands, watched, share)).await
        } else {
            Ok(self.run_by_key(commands, share, origin).await)
        };

        let replies = outcome.as_deref().unwrap_or_else(std::slice::from_ref);
        // The client may count a script as sent, whatever the reply.
        if !sources.is_empty() && replies.iter().any(|reply| is_interruption(reply) || *reply == skipped()) {
            self.scripts.remember_all(sources);
        }
        self.is_interrupted |= replies.iter().any(is_interruption);
        outcome
    }

    async fn run_by_key(
        &mut self,
        commands: Vec<Vec<Bytes>>,
        share: &mut Share,
        origin: Origin,
    ) -> Vec<Reply> {
        let service = Arc::clone(&self.service);
        let mut batch = Batch::new(&service, share, origin == Origin::Fill);
        for arguments in commands {
            // The check is repeated, because a token may have changed since the command was queued.
            match self.allowed(&arguments) {
                Ok(command) if command.kind == Kind::Connection => {
                    let reply = self.local(command.name, &arguments[1..]).unwrap_or_else(|error| error);
                    batch.add_reply(reply).await;
                }
                Ok(command) => batch.add(self.database, &mut self.scripts, command, arguments).await,
                Err(error) => batch.add_reply(error).await,
            }
        }

        batch.finish().await
    }

    async fn run_isolated(
        &mut self,
        commands: Vec<Vec<Bytes>>,
        watched: Watched,
        share: &mut Share,
    ) -> Result<Vec<Reply>, Reply> {
        let service = Arc::clone(&self.service);
        // A transaction that fails also undoes its `SELECT`, `HELLO`, `CLIENT SETNAME` and `AUTH`.
        let chosen = (self.database, self.is_resp3, self.name.clone(), self.login.clone());

        let mut transaction = Transaction::new(&service, share);
        watched.guard(&mut transaction)?;
        for arguments in commands {
            // The check is repeated, because a token may have changed since the command was queued.
            match self.allowed(&arguments) {
                Ok(command) if command.kind == Kind::Connection => {
                    let reply = self.local(command.name, &arguments[1..]).unwrap_or_else(|error| error);
                    transaction.add_reply(reply).await;
                }
                Ok(command) => transaction.add(self.database, &mut self.scripts, command, arguments).await,
                Err(error) => transaction.add_reply(error).await,
            }
        }

        transaction.finish().await.inspect_err(|_| {
            (self.database, self.is_resp3, self.name, self.login) = chosen;
            self.update_access();
        })
    }

    pub(super) fn service(&self) -> &Service {
        &self.service
    }

    pub(super) fn database(&self) -> u8 {
        self.database
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.is_resp3
    }

    pub(super) fn has_quit(&self) -> bool {
        self.has_quit
    }

    pub(super) fn count_reply(&mut self, reply: &Reply) {
        self.replies += 1;
        self.service.metrics.redis_replied(reply);
    }

    /// Adds the replies since the last call to the metrics. `took`: the time for all of them.
    pub(super) fn count_batch(&mut self, took: Duration) {
        let hits = std::mem::take(&mut self.hits);
        self.service.metrics.cache_hits(hits);
        self.service.metrics.redis_answered(hits + std::mem::take(&mut self.replies), took);
    }

    pub(super) fn subscriber(&self) -> Option<&Subscriber> {
        self.subscriber.as_ref()
    }
}

fn needs_isolation(commands: &[Vec<Bytes>], origin: Origin) -> bool {
    known(commands).any(|(command, arguments)| match command.kind {
        Kind::MultiKey => true,
        Kind::Script if scripts::has_several_keys(arguments) => true,
        Kind::Key | Kind::Keys(..) | Kind::Script => origin == Origin::Exec,
        _ => false,
    })
}

/// Whether a command needs the level of lists.
fn needs_lists(commands: &[Vec<Bytes>]) -> bool {
    known(commands).any(|(command, arguments)| match command.kind {
        Kind::Script => scripts::has_several_keys(arguments),
        Kind::Connection => false,
        _ => command.needs_one_partition,
    })
}

fn known(commands: &[Vec<Bytes>]) -> impl Iterator<Item = (&'static Command, &[Bytes])> {
    commands.iter().filter_map(|arguments| Some((Command::named(arguments.first()?)?, &arguments[..])))
}

pub(in crate::service) fn unknown_subcommand(given: &[u8], known: &str) -> Reply {
    Reply::error(format!("unknown subcommand '{}'. Try {known}.", shown(given)))
}
