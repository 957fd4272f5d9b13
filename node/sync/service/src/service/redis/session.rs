//! What a client has chosen and what it may do, and the commands that need no other member.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quartet_redis::command::{COMMANDS, Command, Kind, lowercase, shown, wrong_count};
use quartet_redis::operation::number;
use quartet_redis::purpose::{Fills, Part};
use quartet_redis::request::{REQUEST_BYTES_MAX, integer};
use quartet_redis::{Reply, key};
use quartet_security::{Peer, Port, Security};

use super::batch::Batch;
use crate::service::Service;
use crate::service::transit::{SMALL_BYTES, Share};

/// The version whose replies these are. Clients choose their commands by it.
const REDIS_VERSION: &str = "7.0.0";
const NAME_BYTES_MAX: usize = 256;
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
    transaction: Option<Transaction>,
    fills: Fills,
    has_quit: bool,
    /// Reused, so that a hit allocates nothing.
    key_name: String,
    /// Not in the metrics yet.
    hits: u64,
}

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

#[derive(Default)]
struct Transaction {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    has_failed: bool,
}

impl Session {
    pub(super) fn new(service: Arc<Service>, security: Security, peer: Peer, id: i64) -> Self {
        Self {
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
            has_quit: false,
            key_name: String::new(),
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

    /// The reply to `GET`, if it is small and this member has it at hand.
    pub(super) fn hit(&mut self, key: &[u8]) -> Option<Reply> {
        if !self.is_logged_in()
            || self.transaction.is_some()
            || self.fills.is_open()
            || key.len() > key::KEY_BYTES_MAX
        {
            return None;
        }
        key::write_name(self.database, key, &mut self.key_name);
        let value = self.service.cache.hit(&self.key_name).filter(|value| value.len() <= SMALL_BYTES)?;
        self.hits += 1;
        Some(Reply::Bulk(value))
    }

    pub(super) fn count_hits(&mut self) {
        self.service.metrics.cache_hits(std::mem::take(&mut self.hits));
    }

    /// `share` covers the request, and grows with the reply.
    pub(super) async fn execute(&mut self, arguments: Vec<Bytes>, share: &mut Share) -> Reply {
        self.update_access();
        let part = self.fills.begin(self.database, &arguments, Instant::now());
        let command = match self.allowed(&arguments) {
            Ok(command) => command,
            Err(error) => return self.fail(error),
        };
        match (command.name, &mut self.transaction) {
            ("multi", Some(_)) => Reply::error("MULTI calls can not be nested"),
            ("multi", None) => {
                self.transaction = Some(Transaction::default());
                Reply::ok()
            }
            ("exec" | "discard", transaction) => match transaction.take() {
                None => Reply::error(format!("{} without MULTI", command.name.to_uppercase())),
                Some(_) if command.name == "discard" => Reply::ok(),
                Some(Transaction { has_failed: true, .. }) => {
                    Reply::Error("EXECABORT Transaction discarded because of previous errors.".into())
                }
                Some(Transaction { commands, .. }) => {
                    Reply::array(self.run(commands, share, true, false).await)
                }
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
                Ok(command) => batch.add(self.database, command, arguments).await,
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
            _ => Ok(command),
        }
    }

    fn local(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        match (name, arguments) {
            ("ping", []) => return Ok(Reply::Status("PONG".into())),
            ("ping" | "echo", [text]) => return Ok(Reply::Bulk(text.clone())),
            ("hello", _) => return self.hello(arguments),
            ("client", [what, rest @ ..]) => return self.client(what, rest),
            ("command", _) => return describe(arguments),
            ("info", _) => return Ok(self.info(arguments)),
            ("quit", _) => self.has_quit = true,
            ("auth", [token]) => self.log_in(&"default".into(), token)?,
            ("auth", [user, token]) => self.log_in(user, token)?,
            ("select", [index]) => {
                let index = u8::try_from(number(index)?).ok().filter(|index| *index < key::DATABASES);
                self.database = index.ok_or_else(|| Reply::error("DB index is out of range"))?;
            }
            _ => return Err(wrong_count(name)),
        }
        Ok(Reply::ok())
    }

    /// Without `auth`, any token is accepted, so that clients can get theirs first.
    fn log_in(&mut self, user: &Bytes, token: &Bytes) -> Result<(), Reply> {
        let login = Login { user: user.clone(), token: token.clone() };
        let access = self.access_with(Some(&login));
        if access < Access::Read || user.len().max(token.len()) > NAME_BYTES_MAX {
            return Err(Reply::Error("WRONGPASS invalid username-password pair or user is disabled.".into()));
        }
        (self.login, self.access) = (Some(login), access);
        Ok(())
    }

    fn hello(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let is_resp3 = match arguments.first().map(|version| integer(version)) {
            None => self.is_resp3,
            Some(Some(version @ (2 | 3))) => version == 3,
            Some(Some(_)) => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
            Some(None) => return Err(Reply::error("Protocol version is not an integer or out of range")),
        };
        let mut options = arguments.get(1..).unwrap_or_default();
        while let [option, rest @ ..] = options {
            options = match (lowercase(option).as_str(), rest) {
                ("auth", [user, token, rest @ ..]) => self.log_in(user, token).map(|()| rest)?,
                ("setname", [name, rest @ ..]) => self.set_name(name).map(|()| rest)?,
                _ => return Err(Reply::error(format!("Syntax error in HELLO option '{}'", shown(option)))),
            };
        }
        if !self.is_logged_in() {
            return Err(no_auth());
        }
        self.is_resp3 = is_resp3;
        let fields = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(if is_resp3 { 3 } else { 2 })),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::array([])),
        ];
        Ok(Reply::Map(fields.into_iter().flat_map(|(name, value)| [Reply::bulk(name), value]).collect()))
    }

    fn client(&mut self, what: &[u8], arguments: &[Bytes]) -> Result<Reply, Reply> {
        match (lowercase(what).as_str(), arguments) {
            ("id", []) => Ok(Reply::Integer(self.id)),
            ("getname", []) => Ok(self.name.clone().map_or(Reply::NIL, Reply::Bulk)),
            ("setname", [name]) => self.set_name(name).map(|()| Reply::ok()),
            ("setinfo", [_, _]) => Ok(Reply::ok()),
            (known @ ("id" | "getname" | "setname" | "setinfo"), _) => {
                Err(wrong_count(&format!("client|{known}")))
            }
            _ => Err(unknown_subcommand(what, "ID, GETNAME, SETNAME or SETINFO")),
        }
    }

    fn set_name(&mut self, name: &Bytes) -> Result<(), Reply> {
        if !name.iter().all(u8::is_ascii_graphic) {
            return Err(Reply::error("Client names cannot contain spaces, newlines or special characters."));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(Reply::error(format!("a client's name may have at most {NAME_BYTES_MAX} bytes")));
        }
        self.name = Some(name.clone()).filter(|name| !name.is_empty());
        Ok(())
    }

    fn info(&self, wanted: &[Bytes]) -> Reply {
        let version = &self.service.replicated.shell.about().version;
        let sections = [
            (
                "Server",
                format!(
                    "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nquartet_version:{version}"
                ),
            ),
            ("Clients", format!("connected_clients:{}", self.service.redis.count())),
            ("Persistence", "loading:0".to_owned()),
            ("Replication", "role:master".to_owned()),
            ("Cluster", "cluster_enabled:0".to_owned()),
        ];
        let is_named = |name: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let all = wanted.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
        let sections = sections.iter().filter(|(name, _)| all || is_named(name));
        Reply::bulk(
            sections.map(|(name, lines)| format!("# {name}\r\n{lines}\r\n")).collect::<Vec<_>>().join("\r\n"),
        )
    }
}

fn describe(arguments: &[Bytes]) -> Result<Reply, Reply> {
    let all = || Reply::array(COMMANDS.iter().map(Command::describe));
    let Some((what, names)) = arguments.split_first() else { return Ok(all()) };
    match (lowercase(what).as_str(), names) {
        ("count", []) => Ok(Reply::count(COMMANDS.len())),
        ("list", []) => Ok(Reply::array(COMMANDS.iter().map(|command| Reply::bulk(command.name)))),
        ("info", []) => Ok(all()),
        ("info", _) => Ok(Reply::array(
            names.iter().map(|name| Command::named(name).map_or(Reply::NIL, Command::describe)),
        )),
        _ => Err(unknown_subcommand(what, "COUNT, LIST or INFO")),
    }
}

pub(super) fn unknown_subcommand(given: &[u8], known: &str) -> Reply {
    Reply::error(format!("unknown subcommand '{}'. Try {known}.", shown(given)))
}

fn no_auth() -> Reply {
    Reply::Error("NOAUTH Authentication required.".into())
}
