//! The commands that need no other member.

use bytes::Bytes;
use quartet_redis::command::{COMMANDS, Command, lowercase, shown, wrong_count};
use quartet_redis::operation::number;
use quartet_redis::request::integer;
use quartet_redis::{Reply, key};

use super::access::{Access, Login, no_auth};
use super::{Session, Watched, unknown_subcommand};

/// The version whose replies these are. Clients choose their commands by it.
const REDIS_VERSION: &str = "7.0.0";
const NAME_BYTES_MAX: usize = 256;

impl Session {
    pub(super) fn local(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Reply> {
        match (name, arguments) {
            ("ping", [] | [_]) if self.only_listens() => {
                return Ok(Reply::array(
                    ["pong".into(), arguments.first().cloned().unwrap_or_default()].map(Reply::Bulk),
                ));
            }
            ("time", []) => return Ok(Reply::time()),
            ("ping", []) => return Ok(Reply::Status("PONG".into())),
            ("ping" | "echo", [text]) => return Ok(Reply::Bulk(text.clone())),
            ("hello", _) => return self.hello(arguments),
            ("client", [what, rest @ ..]) => return self.client(what, rest),
            ("command", _) => return describe(arguments),
            ("info", _) => return Ok(self.info(arguments)),
            ("unwatch", []) => self.watched = Watched::default(),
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
            self.record_refused_login(Some(&login));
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
            self.record_refused_login(self.login.as_ref());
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
        let cache = &self.service.cache;
        let clients = self.service.redis.count();
        let used_bytes = cache.counted().bytes as u64 + self.service.durable_bytes();
        let sections = [
            (
                "Server",
                format!(
                    "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nquartet_version:{version}"
                ),
            ),
            ("Clients", format!("connected_clients:{clients}\r\nblocked_clients:{}", cache.waiter_count())),
            ("Memory", format!("used_memory:{used_bytes}\r\nmaxmemory_policy:{}", cache.eviction_policy())),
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
