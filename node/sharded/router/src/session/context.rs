//! Who the client is, and which shards serve it. All parts of a session read this. Only a move changes it.

use std::sync::Arc;

use quartet_client::database::ConsoleSession;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::{Catalog, Oids};
use quartet_plan::{Action, Statement};

use super::shared::Shared;
use crate::control::interrupts::Handle;
use crate::shards::connection::{Credentials, Result};

pub(crate) struct Context {
    pub(super) router: Arc<Shared>,
    /// The only shard of a client with direct access.
    pub(super) direct: Option<u16>,
    pub(super) credentials: Credentials,
    pub(super) database: String,
    pub(super) handle: Arc<Handle>,
    /// None for the sessions of clients.
    pub(super) console: Option<ConsoleSession>,
}

impl Context {
    /// The value of `quartet.session`.
    pub(super) fn kind(router: &Shared, direct: Option<u16>) -> &'static str {
        match (router.shards.count(), direct) {
            (1, _) => "whole",
            (_, Some(_)) => "direct",
            (_, None) => "routed",
        }
    }

    /// The same session on other shards.
    pub(super) fn on(&self, router: Arc<Shared>) -> Self {
        let mut credentials = self.credentials.clone();
        for (_, kind) in credentials.options.iter_mut().filter(|(name, _)| name == "quartet.session") {
            Self::kind(&router, self.direct).clone_into(kind);
        }
        Self {
            router,
            direct: self.direct,
            credentials,
            database: self.database.clone(),
            handle: self.handle.clone(),
            console: self.console,
        }
    }

    /// False for the console, whose polling would look like the load of an application.
    pub(super) fn is_measured(&self) -> bool {
        self.console.is_none()
    }

    /// The position of the replicas whose activity the console wants to see.
    pub(super) fn observed_replica(&self) -> Option<usize> {
        match self.console {
            Some(ConsoleSession::AtReplica(position)) => Some(position),
            Some(ConsoleSession::Ordinary) | None => None,
        }
    }

    /// Whether the session can reach only one shard.
    pub(super) fn has_one_shard(&self) -> bool {
        self.direct.is_some() || self.router.shards.count() == 1
    }

    /// The shard that has the unsharded tables, the sequences and the advisory locks.
    pub(super) fn home(&self) -> u16 {
        self.direct.unwrap_or(0)
    }

    /// The first shard that has a primary, for what every shard can answer.
    pub(super) fn any_shard(&self) -> u16 {
        let topology = &self.router.shards.topology;
        let count = self.router.shards.count();
        self.direct.or_else(|| (0..count).find(|shard| topology.primary(*shard).is_some())).unwrap_or(0)
    }

    /// Rejects statements that this session cannot run. With direct access, `SET TRANSACTION SNAPSHOT` concerns one shard.
    pub(super) fn check_support(&self, statement: &Statement) -> Result<(), SqlError> {
        let is_local = self.direct.is_some() && matches!(statement.action, Action::Set(_));
        statement.check_support(if is_local { 1 } else { self.router.shards.count() })
    }

    /// For a statement that adds data: fails if the volume of one of the shards is nearly full.
    pub(super) fn check_space(&self, shards: &[u16]) -> Result<(), SqlError> {
        let topology = &self.router.shards.topology;
        let is_full = |shard: &&u16| {
            topology.shard(**shard, |known| known.primary.as_ref().is_some_and(|primary| primary.full))
        };
        let Some(shard) = shards.iter().find(is_full) else { return Ok(()) };

        let why = format!("the volume of shard {shard} is nearly full");
        let hint = "Free space with DELETE and VACUUM, TRUNCATE or DROP, or increase spec.storage.size.";
        Err(SqlError::new(SqlState::DISK_FULL, why).hint(hint))
    }

    pub(super) async fn oids(&self, catalog: &Catalog, shard: u16) -> Result<Arc<Oids>> {
        self.router.catalogs.oids(&self.database, catalog, shard).await
    }
}
