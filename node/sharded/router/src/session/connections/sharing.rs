//! Decides when a session returns its connections to the pool.
//!
//! With several shards, it does so at once after plain reads. Every other statement may have left state behind, so the
//! session keeps its connections until another one needs them. Unless it has only read, it then asks PostgreSQL what is
//! left: settings follow the session, and other state pins it. The next session resets the connection in any case.
//!
//! State that PostgreSQL does not show in [`HAS_STATE`] is listed in [`Connections::must_stay`].

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::Type;
use quartet_plan::catalog::Catalog;
use quartet_plan::{Action, Effects, Plan, Statement, only_reads};
use sha2::{Digest, Sha256};

use super::defaults::Defaults;
use super::settings::{CHANGED, Changes, custom_settings};
use super::{ConnectionKey, Connections};
use crate::session::client::Client;
use crate::shards::connection::{Result, ServerConnection};
use crate::shards::pool::Usage;
use crate::shards::rights;

/// Whether the session has state that cannot move, and the number of prepared statements.
const HAS_STATE: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_listening_channels()) \
    OR EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE is_holdable) \
    OR EXISTS (SELECT FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()) \
    OR pg_catalog.pg_my_temp_schema() <> 0 AND EXISTS (SELECT FROM pg_catalog.pg_depend \
      WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema()) \
    OR pg_catalog.bool_or(from_sql) IS TRUE, pg_catalog.count(*) FROM pg_catalog.pg_prepared_statements";

/// The number of a prepared statement on the router's own connections.
const LOGIN_FACTS: u64 = 1;
const NAMES_MAX: usize = 500;

/// How long a session has to ask for `currval` after a write, even if others wait.
const CURRVAL_WAIT: Duration = Duration::from_secs(1);
/// Only users that have done so within this time get it, because most inserts use a sequence and never ask.
const SEQUENCE_MEMORY: Duration = Duration::from_mins(10);

/// What the session may have left on its connections.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Leftovers {
    cause: Cause,
    /// PostgreSQL has shown state since the last statement that can change it.
    is_found: bool,
    /// It has state that PostgreSQL cannot show.
    is_hidden: bool,
    /// A statement has used sequences, locks or the like.
    has_effects: bool,
    /// The connections are from an earlier request.
    pub(super) is_kept: bool,
    /// Words that may be names of an application's own settings. PostgreSQL cannot list those.
    names: BTreeSet<String>,
    /// None once it has asked for the value.
    used_sequence: Option<SequenceUse>,
}

/// What PostgreSQL shows of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    None,
    Some,
    /// None, but code has removed prepared statements of the router.
    LostStatements,
}

/// The client cannot ask for the value while it waits for the pool or for its statement.
#[derive(Clone, Copy)]
enum SequenceUse {
    Running,
    Ended(Instant),
}

/// Which code may have left state on the connections.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    #[default]
    None,
    /// A plain read may have run code that a migration has added since its plan.
    Read,
    /// Its changes of settings have been read back.
    KnownCode,
    AnyCode,
}

impl Leftovers {
    pub(super) fn is_empty(&self) -> bool {
        self.cause == Cause::None
    }

    fn add(&mut self, cause: Cause) {
        self.cause = self.cause.max(cause);
        self.is_found = false;
    }

    fn add_names(&mut self, text: &str) {
        let room = NAMES_MAX.saturating_sub(self.names.len());
        self.names.extend(custom_settings(text).take(room));
        self.is_hidden |= self.names.len() >= NAMES_MAX;
    }
}

impl Connections {
    /// Whether the session needs its connections for a reason that the router knows without asking.
    pub(super) fn must_stay(&self) -> bool {
        // With direct access, the router does not know what stored code does.
        self.context.direct.is_some() || self.settings.holds_locks || self.leftovers.is_hidden
    }

    /// Whether a statement, also the one that is about to run, may leave more on a connection than a trigger can.
    pub(super) fn may_leave_state(&self) -> bool {
        self.must_stay() || self.leftovers.cause == Cause::AnyCode || self.leftovers.has_effects
    }

    /// Only for connections that have run no statement that [`Self::may_leave_state`].
    pub(super) async fn has_state_on_shard(&mut self) -> bool {
        for connection in self.list() {
            let has_state = match self.shows_state(connection).await {
                Ok(State::Some) => true,
                Ok(State::None) => false,
                Ok(State::LostStatements) => {
                    self.held.retain(|pooled| ConnectionKey::to(&pooled.instance.target) != connection);
                    false
                }
                Err(_) => self.get(connection).is_ok_and(ServerConnection::is_open),
            };
            if has_state {
                return true;
            }
        }
        false
    }

    /// Before every statement. Those with a plan also get [`Self::note_plan`].
    pub(crate) fn note_statement(&mut self, statement: &Statement) {
        match &statement.action {
            Action::Query | Action::Transaction(_) | Action::Deallocate(_) | Action::Refused(_) => {}
            Action::Set(name) => {
                self.leftovers.add(Cause::KnownCode);
                self.leftovers.is_hidden |= name.as_deref() == Some("seed");
            }
            Action::AllShards(_) => self.leftovers.add(Cause::AnyCode),
            _ => {
                self.leftovers.add(Cause::AnyCode);
                self.leftovers.add_names(&statement.text);
            }
        }
    }

    /// Notes what the statement may leave on its connections.
    /// `is_first`: no earlier statement of its transaction has used a shard.
    pub(crate) fn note_plan(
        &mut self,
        statement: &Statement,
        catalog: &Catalog,
        plan: &Plan,
        is_first: bool,
    ) {
        // Views, policies, operators and casts can call any function but those of triggers.
        let mut functions = catalog.snapshot.functions.iter();
        if plan.reads && functions.all(|function| function.result == Type::TRIGGER.oid()) {
            // With one shard, DDL gives the catalog no new version, so nothing proves that the plan is current.
            if catalog.schema.shards == 1 {
                self.leftovers.cause = self.leftovers.cause.max(Cause::Read);
            }
            return;
        }

        let leftovers = &mut self.leftovers;
        let scan = &statement.scan;
        let is_dynamic = plan.effects.has_any(Effects::DYNAMIC);
        let is_builtin = |name: &String| only_reads(name) && catalog.schema.only_reads(name);
        let is_known = !is_dynamic && scan.functions.iter().all(is_builtin);
        leftovers.add(if is_known { Cause::KnownCode } else { Cause::AnyCode });

        let has_identity = |table: &String| {
            catalog
                .schema
                .shapes
                .get(table)
                .is_none_or(|shape| shape.columns.iter().any(|column| column.identity))
        };
        leftovers.has_effects |=
            plan.effects != Effects::default() || scan.inserts.iter().any(|(table, _)| has_identity(table));
        if is_dynamic {
            leftovers.add_names(&statement.text);
        }
        leftovers.is_hidden |= scan.computes_setting || plan.effects.has_any(Effects::HIDDEN_STATE);

        if scan.changes > 0 || plan.effects.has_any(Effects::SEQUENCE) {
            leftovers.used_sequence = Some(SequenceUse::Running);
        }
        let calls = |names: &[&str]| {
            scan.functions
                .iter()
                .any(|function| names.contains(&function.rsplit('.').next().unwrap_or(function)))
        };
        if calls(&["currval", "lastval"]) && is_first {
            leftovers.used_sequence.take_if(|_| scan.changes == 0);
            let mut readers =
                self.context.router.sequence_readers.lock().unwrap_or_else(PoisonError::into_inner);
            readers.insert(self.context.credentials.user.clone(), Instant::now());
        }
    }

    /// Between transactions. Returns whether the session keeps connections that it would give to a waiting session.
    pub(crate) fn become_idle(&mut self) -> bool {
        self.may_use_reserve = false;
        if !self.has_slot() {
            return false;
        }

        self.leftovers.is_kept = !self.leftovers.is_empty();
        if self.must_stay() || self.leftovers.is_found {
            self.set_usage(Usage::Pinned);
            return false;
        }
        if self.leftovers.cause == Cause::None {
            self.return_connections(true);
            return false;
        }

        if let Some(used @ SequenceUse::Running) = &mut self.leftovers.used_sequence {
            *used = SequenceUse::Ended(Instant::now());
        }
        self.set_usage(Usage::Idle);
        true
    }

    /// The time before which the session keeps its connections for `currval`.
    pub(crate) fn kept_for_currval_until(&self) -> Option<Instant> {
        let SequenceUse::Ended(ended) = self.leftovers.used_sequence? else { return None };
        let readers = self.context.router.sequence_readers.lock().unwrap_or_else(PoisonError::into_inner);
        readers
            .get(&self.context.credentials.user)
            .filter(|last| last.elapsed() < SEQUENCE_MEMORY)
            .map(|_| ended + CURRVAL_WAIT)
    }

    /// Returns the connections, unless they have state that the session needs.
    pub(crate) async fn give_way(&mut self, client: &mut Client) {
        self.context.handle.interrupts.take();
        let to_ask = if self.leftovers.cause == Cause::Read { Vec::new() } else { self.list() };
        for connection in to_ask {
            let has_state = match self.has_state(client, connection).await {
                Ok(has_state) => has_state,
                // For example, the session has a very short statement_timeout.
                Err(_) => self.get(connection).is_ok_and(ServerConnection::is_open),
            };
            if has_state {
                self.leftovers.is_found = true;
                self.context.router.pool.ask_for_slot();
                return;
            }
        }

        self.leftovers = Leftovers::default();
        self.return_connections(false);
    }

    async fn has_state(&mut self, client: &mut Client, connection: ConnectionKey) -> Result<bool> {
        let state = self.shows_state(connection).await?;
        if state == State::Some {
            return Ok(true);
        }

        if self.leftovers.cause == Cause::AnyCode {
            let (instance, settings) = self.with_settings(connection)?;
            settings.apply(instance).await?;
            let mut names = instance.query(CHANGED).await?.concat();
            names.extend(self.leftovers.names.iter().cloned());
            if !names.is_empty() {
                let mut changes = Changes::default();
                changes.add(connection, names);
                self.read_back(client, changes).await?;
            }
        }
        if state == State::LostStatements {
            self.get(connection)?.abandon().await;
        }
        Ok(false)
    }

    async fn shows_state(&mut self, connection: ConnectionKey) -> Result<State> {
        let instance = self.get(connection)?;
        if !instance.topology.has_role(&instance.target) && !instance.is_still_primary().await {
            instance.abandon().await;
        }

        Ok(match &instance.query(HAS_STATE).await?.concat()[..] {
            [has_state, prepared] if has_state == "f" && *prepared == instance.prepared.len().to_string() => {
                State::None
            }
            [has_state, _] if has_state == "f" => State::LostStatements,
            _ => State::Some,
        })
    }

    /// Finds out which connections the session can share. A connection that was opened before the role or the database
    /// changed would skip PostgreSQL's checks, and have old defaults.
    pub(crate) async fn identify(&mut self) {
        // The client may have come to find out why the pool is full.
        self.allow_reserve();

        let router = &self.context.router;
        let user = &self.context.credentials.user;

        let _turn = router.login_turns.acquire().await;
        let topology = &router.shards.topology;
        let shard = self.context.any_shard();
        let target = topology.primary(shard).or_else(|| topology.first_replica(shard));
        let row = async {
            let mut admin = router.shards.at("postgres", &target?).await.ok()?;
            login_facts(&mut admin, user, &self.context.database).await.ok()?.pop()
        };

        let facts = match row.await.as_deref() {
            Some([limit, facts, defaults]) => {
                router.pool.resize(limit.parse().ok(), router.shards.settings.borrow().routers);
                self.defaults = Defaults::parse(defaults).map_or_default(Into::into);
                format!("{facts}{defaults}")
            }
            // It shares with no other session.
            _ => uuid::Uuid::new_v4().to_string(),
        };
        self.login = Sha256::digest(format!("{:?}", (user, &self.context.credentials.options, facts))).into();
    }
}

/// The server's limit of connections, all that is checked at this login, and its [`Defaults`].
async fn login_facts(admin: &mut ServerConnection, user: &str, database: &str) -> Result<Vec<Vec<String>>> {
    if !admin.prepared.contains(&LOGIN_FACTS) {
        let sql = format!(
            "PREPARE q{LOGIN_FACTS} (name, name) AS \
             SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int, \
               (r.oid, d.oid, rolcanlogin, rolsuper, rolvaliduntil < now(), rolconnlimit, datallowconn, datconnlimit, \
                has_database_privilege(r.oid, d.oid, 'CONNECT'), {}, \
                ARRAY(SELECT oid FROM pg_roles WHERE pg_has_role(r.oid, oid, 'MEMBER') ORDER BY 1)), ({}) \
             FROM pg_roles r, pg_database d WHERE rolname = $1 AND datname = $2",
            rights::admits_owner("r.oid", "d"),
            Defaults::query("r.oid", "d.oid"),
        );
        admin.query(&sql).await?;
        admin.prepared.insert(LOGIN_FACTS);
    }
    let arguments = [user, database].map(escape_literal).join(", ");
    admin.query(&format!("EXECUTE q{LOGIN_FACTS} ({arguments})")).await
}

/// Removes all state but prepared statements. With `has_code`, also the plans: they hold the results of immutable
/// functions, which may depend on the session all the same.
pub(super) fn reset_sql(has_code: bool) -> String {
    let plans = if has_code { "; DISCARD PLANS" } else { "" };
    let seed = f64::from(uuid::Uuid::new_v4().as_fields().0) / f64::from(u32::MAX);
    format!(
        "SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; RESET ALL; CLOSE ALL; UNLISTEN *; DISCARD SEQUENCES; \
         DISCARD TEMP; SELECT pg_catalog.pg_advisory_unlock_all(), pg_catalog.setseed({seed}){plans}"
    )
}
