//! Makes our database read-only, empties it for another copy, and opens it at the end.

use quartet_archive::moves::DISMISS;
use quartet_client::import::Phase;
use tokio::time::sleep;

use super::{APPLICATION, INTERVAL, Import, changes};
use crate::operations::moves::database::Table;
use crate::operations::moves::roles::{self, Job};
use crate::operations::moves::run::Stop;
use crate::operations::moves::subscriptions;
use crate::schema::guard;
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

pub(super) const READ_ONLY: &str = include_str!("read_only.sql");
const CONTENTS: &str = include_str!("contents.sql");
const END_TRANSACTIONS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() \
    AND usename !~ '^quartet( |$)' AND xact_start IS NOT NULL";
/// The roles that work on the tables have got the privileges that owners have revoked from themselves.
const REVOKE: &str = "DO $$ DECLARE role regrole; BEGIN FOR role IN SELECT oid FROM pg_roles WHERE rolname ~ '^quartet move ' LOOP \
    BEGIN EXECUTE format('DROP OWNED BY %s', role); EXCEPTION WHEN dependent_objects_still_exist THEN NULL; END; END LOOP; END $$";
const TRIGGERS: &str = "SELECT 'DROP TRIGGER IF EXISTS quartet_import ON ' || tgrelid::regclass FROM pg_trigger WHERE tgname = 'quartet_import'";

/// Why no import can begin in this database.
pub(super) async fn obstacle(
    admin: &mut ServerConnection,
    shards: u16,
) -> Result<Option<String>, QueryError> {
    if shards > 1 {
        return Ok(Some("An import needs new volumes, and spec.shards: 1.".into()));
    }
    let found = admin.query(CONTENTS).await?.concat().pop();
    Ok(found
        .map(|object| format!("The database is not empty: it has the {object}. Import into new volumes.")))
}

/// Ends each client whose lock has held up the driver or the subscription for 5 s. Never returns.
pub(super) async fn end_blockers(shards: &Shards) {
    let sql = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename !~ '^quartet( |$)' AND pid IN ( \
         SELECT unnest(pg_blocking_pids(pid)) FROM pg_locks JOIN pg_stat_activity USING (pid) \
         WHERE waitstart < now() - interval '5 s' \
         AND (usename ~ '^quartet move ' OR usename = current_user AND application_name = '{APPLICATION}'))"
    );
    loop {
        sleep(INTERVAL).await;
        // The driver reports a server that is down.
        if let Ok(mut server) = shards.admin("postgres", 0).await {
            server.query(&sql).await.ok();
        }
    }
}

impl Import<'_> {
    /// Makes the database read-only, and stores the first record in the same transaction.
    pub(super) async fn make_read_only(&mut self) -> Result<(), Stop> {
        self.admin.query(&format!("BEGIN; {READ_ONLY} {END_TRANSACTIONS}")).await?;
        if let Some(why) = obstacle(&mut self.admin, 1).await? {
            return Err(Stop::Interrupted(why));
        }
        self.save(Phase::Checking).await?;
        self.admin.query("COMMIT").await?;
        Ok(crate::operations::moves::switch::replicated(&mut self.admin).await?)
    }

    /// A session with the rights of this owner.
    pub(super) async fn log_in(&mut self, job: Job, owner: &str) -> Result<ServerConnection, QueryError> {
        roles::log_in(&self.mover.router.shards(), &mut self.admin, job, owner).await
    }

    /// The tables that have rows of their own.
    pub(super) async fn tables(&mut self) -> Result<Vec<Table>, QueryError> {
        let owners = roles::owners(&mut self.admin).await?;
        let snapshot = guard::snapshot(&mut self.admin).await?;
        let with_rows = snapshot.relations.iter().filter(|relation| relation.table && !relation.partitioned);
        Ok(with_rows
            .filter_map(|relation| Some(Table::new(relation, owners.get(&relation.oid)?, None)))
            .collect())
    }

    /// Ends the driver's transaction, if it has one.
    pub(super) async fn roll_back(&mut self) -> Result<(), QueryError> {
        if self.admin.is_busy() {
            self.admin.query("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Drops what an earlier copy has left, with few locks at a time.
    pub(super) async fn clear(&mut self) -> Result<(), QueryError> {
        self.change_each(changes::REMOVE).await?;
        while let Some(object) = self.admin.query(CONTENTS).await?.concat().pop() {
            self.change(&format!("DROP {object} CASCADE")).await?;
            self.clock.note_work();
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self) -> Result<(), QueryError> {
        let all = "SELECT subname FROM pg_subscription WHERE subname ~ '^quartet_import_[a-z0-9]*$'";
        for name in self.admin.query(all).await?.concat() {
            subscriptions::remove(&mut self.admin, &name).await?;
        }
        self.admin.query(REVOKE).await?;
        self.admin.query(DISMISS).await.map(drop)
    }

    /// Lets clients write. Safe to repeat.
    pub(super) async fn open(&mut self) -> Result<(), QueryError> {
        self.unsubscribe().await?;
        for undo in self.record.undo.clone() {
            self.change(&undo).await?;
        }
        self.record.undo.clear();
        self.save(Phase::Finishing).await?;

        self.change("DROP TABLE IF EXISTS quartet.import_objects").await?;
        self.change_each(changes::REMOVE).await?;
        self.change_each(TRIGGERS).await?;
        self.change("DROP FUNCTION IF EXISTS quartet.import_definitions, quartet.import_rows, quartet.import_refuses CASCADE").await?;
        self.mover.router.shared().catalogs.announce_change(&self.database).await;
        Ok(())
    }

    /// Runs the statements that a query returns, each in its own transaction.
    pub(super) async fn change_each(&mut self, query: &str) -> Result<(), QueryError> {
        for statement in self.admin.query(query).await?.concat() {
            self.change(&statement).await?;
        }
        Ok(())
    }

    /// Like [`Self::change`], for a statement that PostgreSQL may refuse. Returns whether it has succeeded.
    pub(super) async fn attempt(&mut self, sql: &str) -> Result<bool, Stop> {
        let outcome = self.change(sql).await;
        self.has_succeeded(outcome).await
    }

    /// Fails only if the error may pass.
    pub(super) async fn has_succeeded(&mut self, outcome: Result<(), QueryError>) -> Result<bool, Stop> {
        self.roll_back().await?;
        match outcome.map_err(Stop::from) {
            Ok(()) => Ok(true),
            Err(Stop::Blocked(..)) => Ok(false),
            Err(interrupted) => Err(interrupted),
        }
    }

    /// Commits without waiting for the replicas. The next record waits for them.
    pub(super) async fn change(&mut self, sql: &str) -> Result<(), QueryError> {
        self.admin.query(&format!("SET LOCAL synchronous_commit = off; {sql}")).await.map(drop)
    }
}
