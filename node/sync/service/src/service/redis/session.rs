//! What a client has chosen and what it may do.

mod local;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quartet_redis::collection::is_collection;
use quartet_redis::command::{Command, Kind, Step, shown};
use quartet_redis::purpose::{Fills, Part};
use quartet_redis::request::REQUEST_BYTES_MAX;
use quartet_redis::{Reply, key};
use quartet_security::{Peer, Port, Security};

use super::batch::Batch;
use super::cache::{is_interruption, skipped};
use super::pipeline::{self, Class};
use super::scripts::{self, Scripts};
use super::transaction::Transaction;
use crate::service::Service;
use crate::service::channels::Subscriber;
use crate::service::transit::{SMALL_BYTES, Share};

/// What an argument counts as, besides its bytes.
pub(super) const ARGUMENT_BYTES: usize = 64;

pub(super) struct Session {
    service: Arc<Service>,
    security: Security,
    peer: Peer,
    id: i64,
    login: Option<Login>,
    access: Access,
    is_resp3: bool,
    database: u8,
    name: Option<Bytes>,
    transaction: Option<Queued>,
    scripts: Scripts,
    fills: Fills,
    subscriber: Option<Subscriber>,
    has_quit: bool,
    /// A command has failed or may still take effect. Those that were sent behind it must not overtake it.
    pub(super) is_interrupted: bool,
    /// Hits that are not in the metrics yet.
    hits: u64,
}

#[derive(Clone)]
struct Login {
    user: Bytes,
    token: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    NeedsTls,
    NeedsToken,
    Read,
    Write,
}

/// The commands since `MULTI`.
#[derive(Default)]
struct Queued {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    has_failed: bool,
    /// It has failed because of the cluster.
    is_interrupted: bool,
}

impl Session {
    pub(super) fn new(service: Arc<Service>, security: Security, peer: Peer, id: i64) -> Self {
        Self {
            scripts: Scripts::new(Arc::clone(&service)),
            service,
            security,
            peer,
            id,
            login: None,
            access: Access::NeedsToken,
            is_resp3: false,
            database: 0,
            name: None,
            transaction: None,
            fills: Fills::default(),
            subscriber: None,
            has_quit: false,
            is_interrupted: false,
            hits: 0,
        }
    }

    pub(super) fn is_resp3(&self) -> bool {
        self.is_resp3
    }

    pub(super) fn has_quit(&self) -> bool {
        self.has_quit
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.access >= Access::Read
    }

    /// None outside of a transaction.
    pub(super) fn queued_bytes(&self) -> Option<usize> {
        self.transaction.as_ref().map(|transaction| transaction.bytes)
    }

    /// Applies changed tokens and settings of TLS to this connection.
    pub(super) fn update_access(&mut self) {
        self.access = self.access_with(self.login.as_ref());
    }

    /// Writes the replies to the first of these GETs, as long as this member has small values for them at hand, and the
    /// output is below `output_bytes_max`. Returns how many it has answered.
    pub(super) fn write_hits(
        &mut self,
        keys: &[&[u8]],
        output: &mut Vec<u8>,
        output_bytes_max: usize,
    ) -> usize {
        let names: Vec<_> = keys.iter().map_while(|key| key::borrowed_name(self.database, key)).collect();
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let write = |value: &[u8]| {
            let is_answer =
                output.len() < output_bytes_max && value.len() <= SMALL_BYTES && !is_collection(value);
            if is_answer {
                Reply::write_bulk(value, output);
            }
            is_answer
        };

        let answered = self.service.cache.hits(&names, write);
        self.hits += answered as u64;
        answered
    }

    /// Whether a GET needs nothing but its value now. Check it before [`Self::write_hits`].
    pub(super) fn takes_hits(&self) -> bool {
        self.is_logged_in()
            && self.transaction.is_none()
            && !self.is_interrupted
            && !self.fills.is_open()
            && self.subscriber.is_none()
    }

    pub(super) fn count_hits(&mut self) {
        self.service.metrics.cache_hits(std::mem::take(&mut self.hits));
    }

    pub(super) fn count_errors(&self, reply: &Reply) {
        self.service.metrics.redis_replied(reply);
    }

    pub(super) fn subscriber(&self) -> Option<&Subscriber> {
        self.subscriber.as_ref()
    }

    /// In RESP2, a client could not tell other replies from messages.
    fn only_listens(&self) -> bool {
        !self.is_resp3 && self.subscriber.as_ref().is_some_and(|it| it.count() != Some(0))
    }

    /// See [`pipeline::classify`]. `is_alone`: no other request has arrived with it.
    pub(super) fn classify(&mut self, step: &Step, is_alone: bool) -> Option<(Class, String)> {
        if self.transaction.is_some() || self.subscriber.is_some() || self.fills.is_open() {
            return None;
        }
        let (class, name) =
            pipeline::classify(&self.service, self.database, self.allowed(&step.arguments).ok()?, step)?;
        // These may be part of a fill, whose client waits for each reply.
        if is_alone && (class == Class::Conditional || step.is("get")) {
            return None;
        }
        self.fills.forget(self.database, step.key());
        Some((class, name))
    }

    /// `share` covers the request, and grows with the reply. None if the [`Subscriber`] has the replies.
    pub(super) async fn execute(&mut self, arguments: Vec<Bytes>, share: &mut Share) -> Option<Reply> {
        self.update_access();
        let part = self.fills.begin(self.database, &arguments, Instant::now());
        match self.allowed(&arguments) {
            Err(error) => {
                if error == skipped() {
                    self.skip(&arguments);
                }
                Some(self.fail(error))
            }
            Ok(command) if command.kind == Kind::Subscription => {
                let subscriber =
                    self.subscriber.get_or_insert_with(|| Subscriber::new(&self.service.channels, self.id));
                subscriber.execute(command.name, &arguments[1..]).await.err()
            }
            Ok(command) => Some(self.run_or_queue(command, arguments, part, share).await),
        }
    }

    async fn run_or_queue(
        &mut self,
        command: &Command,
        arguments: Vec<Bytes>,
        part: Part,
        share: &mut Share,
    ) -> Reply {
        match (command.name, &mut self.transaction) {
            ("multi", Some(_)) => Reply::error("MULTI calls can not be nested"),
            ("multi", None) => {
                self.transaction = Some(Queued::default());
                Reply::ok()
            }
            ("exec" | "discard", transaction) => match transaction.take() {
                None => Reply::error(format!("{} without MULTI", command.name.to_uppercase())),
                Some(_) if command.name == "discard" => Reply::ok(),
                Some(Queued { has_failed: true, is_interrupted, commands, .. }) => {
                    if is_interrupted {
                        self.scripts.remember_all(commands.iter().filter_map(|it| scripts::source(it)));
                    }
                    Reply::Error("EXECABORT Transaction discarded because of previous errors.".into())
                }
                Some(Queued { commands, .. }) => Reply::array(self.run(commands, share, true, false).await),
            },
            (name, Some(transaction)) if name != "quit" => {
                let bytes: usize = arguments.iter().map(|argument| argument.len() + ARGUMENT_BYTES).sum();
                if transaction.bytes + bytes > REQUEST_BYTES_MAX {
                    return self.fail(Reply::error("a transaction may have at most 8 MiB"));
                }
                transaction.bytes += bytes;
                transaction.commands.push(arguments);
                Reply::Status("QUEUED".into())
            }
            _ => self.run_alone(arguments, part, share).await,
        }
    }

    async fn run_alone(&mut self, arguments: Vec<Bytes>, part: Part, share: &mut Share) -> Reply {
        let mut is_optional = false;
        if let Part::Write(_, value) | Part::ReadBack(value) = &part
            && let Ok(name) = key::name(self.database, &arguments[1])
        {
            if matches!(part, Part::ReadBack(_)) {
                self.service.redis.filled().insert(&name, value);
                self.service.cache.filled(&name, value.clone()).await;
            } else {
                // With the option GET, nil would mean success.
                let has_get = arguments[3..].iter().any(|option| option.eq_ignore_ascii_case(b"get"));
                is_optional = !has_get && self.service.redis.filled().contains(&name, value);
            }
        }
        let mut replies = self.run(vec![arguments], share, false, matches!(part, Part::Write(..))).await;
        let reply = replies.pop().unwrap_or_else(Reply::unknown);
        self.fills.end(part, &reply, Instant::now());
        // A cache goes on without the key, and a lock is not acquired.
        if is_optional && reply == super::cache::full() { Reply::NIL } else { reply }
    }

    /// The client may count a script as sent, whatever the reply.
    fn skip(&mut self, arguments: &[Bytes]) {
        self.scripts.remember_all(scripts::source(arguments));
        if let Some(transaction) = &mut self.transaction {
            transaction.is_interrupted = true;
        }
    }

    fn fail(&mut self, error: Reply) -> Reply {
        if let Some(transaction) = &mut self.transaction {
            transaction.has_failed = true;
        }
        error
    }

    async fn run(
        &mut self,
        commands: Vec<Vec<Bytes>>,
        share: &mut Share,
        is_transaction: bool,
        may_fill: bool,
    ) -> Vec<Reply> {
        let needs_isolation =
            commands.iter().filter_map(|it| Command::named(it.first()?)).any(|it| match it.kind {
                Kind::Moving => true,
                Kind::Key | Kind::Keys(..) | Kind::Script => is_transaction,
                _ => false,
            });
        let sources: Vec<_> = commands.iter().filter_map(|it| scripts::source(it)).collect();

        let replies = if needs_isolation && self.service.cache.supports_transactions().await {
            Box::pin(self.run_isolated(commands, share)).await
        } else {
            self.run_by_key(commands, share, is_transaction, may_fill).await
        };

        if !sources.is_empty() && replies.iter().any(|reply| is_interruption(reply) || *reply == skipped()) {
            self.scripts.remember_all(sources);
        }
        self.is_interrupted |= replies.iter().any(is_interruption);
        replies
    }

    async fn run_isolated(&mut self, commands: Vec<Vec<Bytes>>, share: &mut Share) -> Vec<Reply> {
        let service = Arc::clone(&self.service);
        let count = commands.len();
        let chosen = (self.database, self.is_resp3, self.name.clone(), self.login.clone());

        let mut transaction = Transaction::new(&service, share);
        for arguments in commands {
            // Again, because a token may have changed since the command was queued.
            match self.allowed(&arguments) {
                Ok(command) if command.kind == Kind::Connection => {
                    let reply = self.local(command.name, &arguments[1..]).unwrap_or_else(|error| error);
                    transaction.add_reply(reply).await;
                }
                Ok(command) => transaction.add(self.database, &mut self.scripts, command, arguments).await,
                Err(error) => transaction.add_reply(error).await,
            }
        }

        transaction.finish().await.unwrap_or_else(|error| {
            (self.database, self.is_resp3, self.name, self.login) = chosen;
            self.update_access();
            vec![error; count]
        })
    }

    async fn run_by_key(
        &mut self,
        commands: Vec<Vec<Bytes>>,
        share: &mut Share,
        is_transaction: bool,
        may_fill: bool,
    ) -> Vec<Reply> {
        let service = Arc::clone(&self.service);
        let mut batch = Batch::new(&service, share, is_transaction, may_fill);
        for arguments in commands {
            // Again, because a token may have changed since the command was queued.
            match self.allowed(&arguments) {
                Ok(command) if command.kind == Kind::Connection => {
                    batch
                        .add_reply(self.local(command.name, &arguments[1..]).unwrap_or_else(|error| error))
                        .await;
                }
                Ok(command) => batch.add(self.database, &mut self.scripts, command, arguments).await,
                Err(error) => batch.add_reply(error).await,
            }
        }
        batch.finish().await
    }

    fn access_with(&self, login: Option<&Login>) -> Access {
        if !self.security.admits(self.peer, Port::Clients) {
            return Access::NeedsTls;
        }
        let state = self.security.now();
        if !state.needs_token() {
            return Access::Write;
        }
        let token = login.and_then(|Login { user, token }| {
            state.token(token).filter(|token| user == "default" || *user == token.name)
        });
        token.map_or(Access::NeedsToken, |token| if token.read_only { Access::Read } else { Access::Write })
    }

    fn allowed(&self, arguments: &[Bytes]) -> Result<&'static Command, Reply> {
        let command = Command::of(arguments)?;
        match self.access {
            Access::NeedsTls if command.name != "quit" => {
                Err(Reply::error("this cluster requires TLS; use rediss://"))
            }
            Access::NeedsToken if !["auth", "hello", "quit"].contains(&command.name) => Err(no_auth()),
            Access::Read if command.writes => {
                Err(Reply::Error(format!("NOPERM this token is read-only: it cannot run '{}'", command.name)))
            }
            _ => self.check_state(command).map(|()| command),
        }
    }

    fn check_state(&self, Command { name, kind, .. }: &Command) -> Result<(), Reply> {
        if *kind == Kind::Subscription && self.transaction.is_some() {
            return Err(Reply::error("Command not allowed inside a transaction"));
        }
        if self.only_listens() && *kind != Kind::Subscription && !["ping", "quit"].contains(name) {
            let allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET";
            return Err(Reply::error(format!(
                "Can't execute '{name}': only {allowed} are allowed in this context"
            )));
        }
        if self.is_interrupted && !matches!(kind, Kind::Connection | Kind::Subscription) {
            return Err(skipped());
        }
        match self.service.replicated.shell.pending_restore() {
            Some(why) if *kind != Kind::Connection => Err(Reply::Error(format!("TRYAGAIN {why}"))),
            _ => Ok(()),
        }
    }
}

pub(in crate::service) fn unknown_subcommand(given: &[u8], known: &str) -> Reply {
    Reply::error(format!("unknown subcommand '{}'. Try {known}.", shown(given)))
}

fn no_auth() -> Reply {
    Reply::Error("NOAUTH Authentication required.".into())
}
