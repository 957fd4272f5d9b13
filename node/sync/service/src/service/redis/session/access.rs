//! Whether a client may run a command now: its TLS and token, and the state of its session and of the cluster.

use bytes::Bytes;
use quartet_redis::Reply;
use quartet_redis::command::{Command, Kind};
use quartet_security::Port;
use quartet_security::logins::{self, Protocol};

use super::Session;
use crate::service::redis::cache::skipped;

#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: Bytes,
    pub(super) token: Bytes,
}

/// Each level allows more than the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    NeedsTls,
    NeedsToken,
    Read,
    Write,
}

impl Session {
    pub(in crate::service::redis) fn is_logged_in(&self) -> bool {
        self.access >= Access::Read
    }

    /// Applies changed tokens and settings of TLS to this connection.
    pub(in crate::service::redis) fn update_access(&mut self) {
        self.access = self.access_with(self.login.as_ref());
    }

    pub(super) fn access_with(&self, login: Option<&Login>) -> Access {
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

    pub(super) fn record_refused_login(&self, login: Option<&Login>) {
        let state = self.security.now();
        let name = login.and_then(|login| str::from_utf8(&login.user).ok());
        let known = name.filter(|name| state.token_named(name).is_some());

        let cause = match login {
            _ if self.access == Access::NeedsTls => logins::NO_TLS,
            None => logins::NO_CREDENTIALS,
            Some(login) if known.is_none() && login.user != "default" => logins::UNKNOWN_NAME,
            Some(_) => logins::WRONG_SECRET,
        };
        logins::record_refusal(Protocol::Redis, self.address, known, cause);
    }

    /// The command that the arguments name, or the error that refuses it.
    pub(super) fn allowed(&self, arguments: &[Bytes]) -> Result<&'static Command, Reply> {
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

    fn check_state(&self, Command { name, kind, needs_one_partition, .. }: &Command) -> Result<(), Reply> {
        if *needs_one_partition && self.service.cache.has_several_partitions() {
            return Err(Reply::unsupported(format!("'{name}' needs a cluster with partitions: 1")));
        }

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

    /// Whether the client has subscriptions in RESP2, where it could not tell other replies from messages.
    pub(super) fn only_listens(&self) -> bool {
        !self.is_resp3 && self.subscriber.as_ref().is_some_and(|subscriber| subscriber.count() != Some(0))
    }
}

/// Begins with the whole error of Redis, because some clients recognize it by that.
pub(super) fn no_auth() -> Reply {
    let place = logins::token_place();
    Reply::Error(format!("NOAUTH Authentication required. Use a token as the password; {place}"))
}
