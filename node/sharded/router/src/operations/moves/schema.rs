//! Freezes the schema of the old shards, copies it to the new ones, and undoes what a move has changed.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::{IS_OPEN, THAW};
use quartet_client::database::{INTERNAL_USER, PROBLEM};
use quartet_client::moves::Phase;
use quartet_pgwire::SqlState;
use serde::Deserialize;
use tokio::time::sleep;

use super::Generation;
use super::database::{Database, names};
use super::programs::copy_step;
use super::restore::Dump;
use super::roles::is_frozen;
use super::run::{Run, Stop, all_return, on_all, typed_rows};
use super::waiting::open_transactions;
use super::{bulk, extensions, subscriptions, user_code, views};
use crate::schema::guard::{self, Effort};
use crate::shards::connection::ServerConnection;

const FREEZE: &str = include_str!("freeze.sql");
const PAUSE: Duration = Duration::from_millis(500);
/// Clients queue behind a statement that waits for a lock. The wait starts with this, and doubles up to `moves.maxPause`.
const LOCK_WAIT_FIRST: Duration = Duration::from_millis(200);

/// A digest of the roles and databases, whose changes no trigger can refuse.
pub(super) const GLOBALS: &str = "WITH ours AS (SELECT oid FROM pg_roles WHERE rolname ~ '^quartet( |$)') \
    SELECT md5(string_agg(item, ' ' ORDER BY item COLLATE \"C\")) FROM ( \
    SELECT (datname, datdba, datacl)::text FROM pg_database UNION ALL SELECT rolname FROM pg_roles WHERE oid NOT IN (TABLE ours) \
    UNION ALL SELECT (roleid, member)::text FROM pg_auth_members WHERE member NOT IN (TABLE ours) \
    UNION ALL SELECT description FROM pg_shdescription \
    UNION ALL SELECT (setdatabase, setrole, setting)::text FROM pg_db_role_setting, unnest(setconfig) AS setting \
    WHERE setting !~ '^quartet[.]' AND setrole NOT IN (TABLE ours)) AS items (item)";

/// The statements that make a restored database one that `align` guards anew.
const UNGUARD: &str = "SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) \
    FROM pg_constraint WHERE conname = 'quartet_shard' AND coninhcount = 0 \
    UNION ALL SELECT format('DROP TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger \
    JOIN pg_proc ON pg_proc.oid = tgfoid WHERE pronamespace = 'quartet'::regnamespace AND tgparentid = 0 AND tgname <> 'quartet_move' \
    UNION ALL SELECT format('DROP STATISTICS quartet.%I', stxname) FROM pg_statistic_ext WHERE stxnamespace = 'quartet'::regnamespace";
/// A publication of all tables refuses updates of a table without an identity.
const START: &str = "ALTER TABLE quartet.state REPLICA IDENTITY FULL; ALTER TABLE quartet.serializable REPLICA IDENTITY FULL; \
    INSERT INTO quartet.state VALUES ('md5', false); INSERT INTO quartet.serializable VALUES (0); \
    COMMENT ON SCHEMA quartet IS NULL";
/// The statements that copy the owners of extensions. A dump lacks them, and no DDL changes them.
const EXTENSION_OWNERS: &str = "SELECT format('UPDATE pg_extension SET extowner = %L::regrole WHERE extname = %L', \
    extowner::regrole, extname) FROM pg_extension";
/// What an earlier attempt has left on a new shard.
const CLEAR: &str = "SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database WHERE oid >= 16384 \
    UNION ALL SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE oid >= 16384";

/// Allows DDL and `TRUNCATE` again, without a lock on any table.
const LIFT_FREEZE: &str = "CREATE OR REPLACE FUNCTION quartet.frozen() RETURNS event_trigger LANGUAGE plpgsql \
    SET search_path = pg_catalog, pg_temp AS 'BEGIN END'; \
    CREATE OR REPLACE FUNCTION quartet.frozen_rows() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp \
    AS $$ BEGIN IF TG_TABLE_SCHEMA = 'quartet' THEN PERFORM quartet.refuse(TG_OP); END IF; RETURN NULL; END $$";

/// A change of a database that lasts until the end of a move or an import.
#[derive(Deserialize)]
pub(super) struct Change {
    /// What it may have to lock, as PostgreSQL names it.
    pub(super) subject: String,
    pub(super) apply: String,
    pub(super) undo: String,
}

/// A row of `quartet.move_undo`.
#[derive(Deserialize)]
struct Undo {
    number: u32,
    subject: String,
    change: String,
}

impl Run<'_> {
    /// Returns when no change of the schema can commit any more.
    pub(super) async fn freeze(&self) -> Result<(), Stop> {
        let mut servers = self.connect_all(&self.old, "postgres").await?;
        let globals = escape_literal(&servers[0].value(GLOBALS).await?);
        for name in names(&mut servers[0]).await? {
            for mut old in self.connect_all(&self.old, &name).await? {
                let shard = old.target.shard;
                let now = jiff::Timestamp::now().as_microsecond();
                old.query(&format!(
                    "{FREEZE} INSERT INTO quartet.move_marks VALUES ({shard}, {now}, {globals})"
                ))
                .await?;
            }
        }

        // The transactions of the first round may end as prepared ones.
        for _ in 0..2 {
            let began = Instant::now();
            while let Some(sessions) = open_transactions(&mut servers, began.elapsed(), "true").await? {
                self.set_message(format!("Waiting for open transactions: {sessions}."));
                sleep(PAUSE / 10).await;
            }
        }
        Ok(())
    }

    pub(super) async fn copy_schema(&self) -> Result<(), Stop> {
        self.set_message("Copying the schema.".into());
        self.clock.note_work();

        let mut source = self.connect(&self.old, "postgres", 0).await?;
        let mut servers = self.connect_all(&self.new, "postgres").await?;
        if !all_return(&mut servers, IS_OPEN, false).await? {
            return Err(Stop::Failed(
                "The volumes of the new shards have served before. Their data was not changed.".into(),
            ));
        }

        for server in &mut servers {
            self.unsubscribe(server).await?;
            for statement in server.query(CLEAR).await?.concat() {
                server.query(&statement).await?;
            }
        }

        // The managers set the passwords.
        let roles = copy_step(&mut source, "pg_dumpall --roles-only --no-role-passwords", "").await?;
        let psql =
            format!("grep -vxE 'CREATE ROLE \"?{INTERNAL_USER}\"?;' | psql -X -v ON_ERROR_STOP=1 -1 -f -");
        try_join_all(servers.iter_mut().map(|server| copy_step(server, &psql, &roles))).await?;

        for name in names(&mut source).await? {
            let mut old = self.connect(&self.old, &name, 0).await?;
            let dump = Dump::take(&mut old).await?;
            self.clock.note_work();
            try_join_all(servers.iter_mut().map(|server| self.restore(server, &name, &dump))).await?;
            self.guard(&name, &mut old).await?;
        }
        Ok(())
    }

    /// Replaces the guards of the old shard 0 in the restored database.
    async fn guard(&self, name: &str, old: &mut ServerConnection) -> Result<(), Stop> {
        let first = guard::snapshot(old).await?;
        let owners = old.query(EXTENSION_OWNERS).await?.concat().join(";");
        let settings =
            super::rules::with_unlisted(&first, &self.old.settings.borrow(), &self.new.settings.borrow());

        let mut shards = self.connect_all(&self.new, name).await?;
        let unguard = shards[0].query(UNGUARD).await?.concat().join(";");
        let reset = format!("ALTER DATABASE {} RESET {PROBLEM}", escape_identifier(name));
        on_all(&mut shards, &format!("{START}; {THAW}; {unguard}; {owners}; {reset}")).await?;

        // Partitions get their guards after their tables.
        for _ in 0..2 {
            let mut has_changed = false;
            let align = guard::align(&self.new.shards, name, &settings, Effort::Quick, &mut has_changed);
            self.clock.during(Box::pin(align)).await?;
        }
        if let Some(problem) = guard::snapshot(&mut shards[0]).await?.settings.get(PROBLEM) {
            return Err(Stop::error(format!("Database {name}: {problem}")));
        }

        extensions::copy(old, &mut shards).await?;
        on_all(&mut shards, FREEZE).await?;
        Ok(())
    }

    /// Changes a frozen database until it is thawed.
    pub(super) async fn change(&self, admin: &mut ServerConnection, change: &Change) -> Result<(), Stop> {
        let Change { subject, apply, undo } = change;
        let values = [subject, undo].map(|text| escape_literal(text)).join(", ");
        let sql = format!("{apply}; INSERT INTO quartet.move_undo (subject, change) VALUES ({values})");
        self.with_lock(admin, subject, &sql).await
    }

    /// Allows DDL again in all databases of these servers. Unlike [`Self::thaw`], it waits for no client.
    pub(super) async fn lift_freeze(
        &self,
        side: &Generation,
        servers: &mut [ServerConnection],
    ) -> Result<(), Stop> {
        for server in servers {
            for mut admin in self.frozen_databases(side, server).await? {
                admin.query(&format!("SET LOCAL synchronous_commit = local; {LIFT_FREEZE}")).await?;
            }
        }
        Ok(())
    }

    /// Undoes the changes in all databases of a server, one at a time, so that no table stays locked.
    pub(super) async fn thaw(&self, side: &Generation, server: &mut ServerConnection) -> Result<(), Stop> {
        for mut admin in self.frozen_databases(side, server).await? {
            let changes = typed_rows(&mut admin, "TABLE quartet.move_undo ORDER BY number DESC").await?;
            for Undo { number, subject, change } in changes {
                let sql = format!("{change}; DELETE FROM quartet.move_undo WHERE number = {number}");
                self.with_lock(&mut admin, &subject, &sql).await?;
            }
            admin.query(THAW).await?;
        }
        Ok(())
    }

    async fn frozen_databases(
        &self,
        side: &Generation,
        server: &mut ServerConnection,
    ) -> Result<Vec<ServerConnection>, Stop> {
        let mut frozen = Vec::new();
        for name in names(server).await? {
            let mut admin = self.connect(side, &name, server.target.shard).await?;
            if is_frozen(&mut admin).await? {
                frozen.push(admin);
            }
        }
        Ok(frozen)
    }

    /// Repeats statements until they get their lock on `subject`.
    async fn with_lock(&self, admin: &mut ServerConnection, subject: &str, sql: &str) -> Result<(), Stop> {
        let holders = format!(
            "pid IN (SELECT pid FROM pg_locks WHERE granted AND relation::regclass::text = {})",
            escape_literal(subject)
        );
        let mut limit = LOCK_WAIT_FIRST;
        loop {
            // Autovacuum gives way after `deadlock_timeout`.
            let timeouts =
                format!("SET LOCAL lock_timeout = {}; SET LOCAL deadlock_timeout = 50", limit.as_millis());
            let Err(error) = admin.query(&format!("{timeouts}; {sql}")).await else {
                self.clock.note_work();
                return Ok(());
            };
            if !matches!(error.code(), SqlState::LOCK_NOT_AVAILABLE | SqlState::T_R_DEADLOCK_DETECTED) {
                return Err(error.into());
            }

            let rest = PAUSE.max(limit);
            let mut why = format!("Waiting for a lock on {subject} on shard {}.", admin.target.shard);
            limit = self.drain_max().min(2 * limit);
            if let Some(sessions) =
                open_transactions(std::slice::from_mut(admin), self.drain_max(), &holders).await?
            {
                // A longer wait would stop clients in vain.
                limit = LOCK_WAIT_FIRST;
                why = format!("{why} {}", self.too_long(&sessions));
            }

            // In the other phases, the message has the cause of the failure.
            if self.phase() > Phase::Blocked {
                self.set_message(why);
            }
            sleep(rest).await;
        }
    }

    /// Gives the new shards what follows from their rows: indexes, statistics, and the rows of materialized views.
    pub(super) async fn analyze(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let shards = &self.new.shards;
        for database in databases {
            try_join_all(database.new.iter_mut().map(|new| bulk::build(shards, new))).await?;
            self.copier(database).await?.copy(&database.unlogged).await?;
            self.clock.note_work();

            try_join_all(database.new.iter_mut().map(|new| user_code::analyze(shards, new))).await?;
            self.clock.note_work();

            let filled = database.old[0].query(views::FILLED).await?.concat();
            let version = subscriptions::version(&mut database.old[0]).await?;
            let refreshes = database.new.iter_mut().map(|new| views::refresh(shards, new, &filled, version));
            let changed = try_join_all(refreshes).await?;
            if let Some(paths) = changed.iter().find(|paths| !paths.is_empty()) {
                let sentences: Vec<_> = paths.iter().map(|path| views::describe_change(path)).collect();
                return Err(Stop::Failed(format!("Database {}: {}", database.name, sentences.join(" "))));
            }
        }
        Ok(())
    }
}
