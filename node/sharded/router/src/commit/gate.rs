//! Lets a reader take its snapshots on several shards between two commits, so that it never sees half of one.
//!
//! The gate is a lock on an empty table. Commits over several shards share it, and readers share it, but the two
//! exclude each other. All take it in the order of the shards. Readers hold it on the router's own connections, so they
//! can release it while their statement still runs.

use quartet_pgwire::SqlState;
use tokio::sync::SemaphorePermit;

use crate::instance::{QueryError, on_each, transaction_lost};
use crate::interrupts::Interrupts;
use crate::shards::{Admin, Shards};
use crate::topology::{Role, Target};

/// A router that hangs must not block commits.
pub(crate) const CLOSE: &str =
    "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'; LOCK quartet.gate IN SHARE MODE";

/// While it exists, no transaction commits on more than one of the shards.
pub(crate) struct Gate<'a> {
    admins: Vec<Admin<'a>>,
    _turn: Option<SemaphorePermit<'a>>,
}

impl<'a> Gate<'a> {
    /// `targets` must be in the order of their shards. Replicas have no gate, and one primary needs none.
    pub(crate) async fn close(
        shards: &'a Shards,
        database: &str,
        targets: &[Target],
        interrupts: &Interrupts,
    ) -> Result<Self, QueryError> {
        let targets: Vec<&Target> = targets.iter().filter(|target| target.role == Role::Primary).collect();
        if targets.len() < 2 {
            return Ok(Self { admins: Vec::new(), _turn: None });
        }
        let turn = tokio::select! {
            turn = shards.gate_turns.acquire() => turn.ok(),
            error = interrupts.raised() => return Err(error.into()),
        };
        let mut admins = Vec::new();
        for target in targets {
            let mut admin = shards.at(database, target).await?;
            admin.interrupts = interrupts.clone();
            admins.push(admin);
        }
        for admin in &mut admins {
            match admin.query(CLOSE).await {
                Err(error) if error.code() == SqlState::LOCK_NOT_AVAILABLE => {
                    let why =
                        format!("a commit on shard {} is waiting for another shard", admin.target.shard);
                    return Err(transaction_lost(&why).into());
                }
                closed => closed?,
            };
        }
        Ok(Self { admins, _turn: turn })
    }

    /// Fails if the gate has not been closed all the time.
    pub(crate) async fn open(mut self) -> Result<(), QueryError> {
        let mut instances: Vec<_> = self.admins.iter_mut().map(|admin| &mut **admin).collect();
        on_each(&mut instances, "ROLLBACK").await
    }
}
