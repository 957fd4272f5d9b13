//! Makes our database read-only, empties it for another copy, and opens it at the end.

use quartet_archive::moves::DISMISS;
use quartet_client::import::Phase;
use quartet_pgwire::SqlState;

use super::Import;
use crate::instance::{Instance, QueryError};
use crate::moves::run::Stop;
use crate::moves::subscriptions;

const CONTENTS: &str = include_str!("contents.sql");
/// More conditions may follow.
const END_TRANSACTIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() \
    AND usename !~ '^quartet( |$)' AND xact_start IS NOT NULL";
const TRIGGERS: &str = "SELECT 'DROP TRIGGER IF EXISTS quartet_import ON ' || tgrelid::regclass FROM pg_trigger WHERE tgname = 'quartet_import'";

/// Why no import can begin in this database.
pub(super) async fn obstacle(admin: &mut Instance, shards: u16) -> Result<Option<String>, QueryError> {
    if shards > 1 {
        return Ok(Some("An import needs new volumes, and spec.shards: 1.".into()));
    }
    let found = admin.query(CONTENTS).await?.concat().pop();
    Ok(found
        .map(|object| format!("The database is not empty: it has the {object}. Import into new volumes.")))
}

impl Import<'_> {
    /// Also stores the first record.
    pub(super) async fn make_read_only(&mut self) -> Result<(), Stop> {
        self.admin.query(&format!("BEGIN; {} {END_TRANSACTIONS}", include_str!("read_only.sql"))).await?;
        if let Some(why) = obstacle(&mut self.admin, 1).await? {
            return Err(Stop::Interrupted(why));
        }
        self.save(Phase::Checking).await?;
        self.admin.query("COMMIT").await?;
        Ok(crate::moves::switch::replicated(&mut self.admin, "flush_lsn", 0).await?)
    }

    /// Drops what an earlier copy has left, with few locks at a time.
    pub(super) async fn clear(&mut self) -> Result<(), QueryError> {
        while let Some(object) = self.admin.query(CONTENTS).await?.concat().pop() {
            self.with_lock(&format!("DROP {object} CASCADE")).await?;
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self) -> Result<(), QueryError> {
        let all = "SELECT subname FROM pg_subscription WHERE subname ~ '^quartet_import_[a-z0-9]*$'";
        for name in self.admin.query(all).await?.concat() {
            subscriptions::remove(&mut self.admin, &name).await?;
        }
        self.admin.query(DISMISS).await.map(drop)
    }

    /// Lets clients write. Safe to repeat.
    pub(super) async fn open(&mut self) -> Result<(), QueryError> {
        self.unsubscribe().await?;
        for undo in self.record.undo.clone() {
            self.with_lock(&undo).await?;
        }
        self.record.undo.clear();
        self.save(Phase::Finishing).await?;
        for drop in self.admin.query(TRIGGERS).await?.concat() {
            self.with_lock(&drop).await?;
        }
        self.with_lock("DROP FUNCTION IF EXISTS quartet.import_definitions, quartet.import_rows, quartet.import_refuses CASCADE").await?;
        self.mover.router.shared().catalogs.announce_change(&self.database).await;
        Ok(())
    }

    /// Repeats a statement until it gets its locks. Clients' transactions that hold it up for 5 s are ended.
    async fn with_lock(&mut self, sql: &str) -> Result<(), QueryError> {
        loop {
            match self
                .admin
                .query(&format!("SET LOCAL lock_timeout = '5s'; SET LOCAL synchronous_commit = off; {sql}"))
                .await
            {
                Err(error)
                    if matches!(
                        error.code(),
                        SqlState::LOCK_NOT_AVAILABLE | SqlState::T_R_DEADLOCK_DETECTED
                    ) => {}
                done => return done.map(drop),
            }
            self.end_long_transactions().await?;
        }
    }

    /// A client's lock can hold up the subscription and the last steps, while the source's writers wait.
    pub(super) async fn end_long_transactions(&mut self) -> Result<(), QueryError> {
        self.admin
            .query(&format!("{END_TRANSACTIONS} AND xact_start < now() - interval '5 s'"))
            .await
            .map(drop)
    }
}
