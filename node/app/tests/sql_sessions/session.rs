//! Runs one session through the router and on the oracle.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use crate::client::{Client, Login, Reply, Report, Type};
use crate::compare::{self, Outcome};
use crate::migrations::Migrations;
use crate::prepared::Descriptions;
use crate::request::{Effect, Request, Statement};
use crate::servers::{Oracle, Product};
use crate::tables;

const RESET: &str = "DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public";
const FIRST_USER_OID: u32 = 16_384;
/// The settings that sessions change and the server reports.
const REPORTED: [&str; 6] = [
    "TimeZone",
    "DateStyle",
    "application_name",
    "client_encoding",
    "default_transaction_read_only",
    "standard_conforming_strings",
];

pub(crate) struct Session {
    /// `options` in the startup message.
    pub(crate) options: &'static str,
    /// Each with the number of the step that it comes from.
    pub(crate) requests: Vec<(usize, Request)>,
}

pub(crate) struct Difference {
    pub(crate) kind: String,
    /// `None` if it was found after the session.
    pub(crate) step: Option<usize>,
    /// Both answers, as SQL comments.
    pub(crate) answers: String,
    /// The session up to the difference.
    pub(crate) script: String,
}

#[derive(Default)]
pub(crate) struct Run {
    pub(crate) differences: Vec<Difference>,
    pub(crate) statements: usize,
    /// The router's errors other than refusals.
    pub(crate) failures: Vec<String>,
    pub(crate) refusals: Vec<String>,
    pub(crate) script: String,
}

/// The product or the oracle.
pub(crate) struct Side {
    login: Login,
    /// A second connection of the user, with default settings.
    pub(crate) observer: Client,
    /// The superuser on each PostgreSQL server.
    pub(crate) servers: Vec<Client>,
    /// The names of the user's types.
    types: BTreeMap<u32, String>,
}

pub(crate) struct Bench {
    router: Side,
    oracle: Side,
    /// The startup options, and the connections to the router and the oracle.
    idle: Option<(&'static str, Client, Client)>,
    pub(crate) flush_timeout: Duration,
    /// If set, some requests wait behind a migration.
    pub(crate) migrations: Option<Migrations>,
    descriptions: Descriptions,
}

impl Bench {
    /// Without a product, the grammar is tested: other plans in the same PostgreSQL must give the same answers.
    pub(crate) fn new(product: Option<&Product>, oracle: &Oracle) -> Self {
        let (user, superuser) =
            oracle.database(&format!("shards{}", product.map_or(0, |product| product.shards.len())));
        let router = if let Some(product) = product {
            Side::new(product.router.clone(), &product.shards)
        } else {
            let (user, superuser) = oracle.database("plans");
            for plan in ["seqscan", "bitmapscan", "hashagg", "hashjoin"] {
                user.connect().rows(&format!("ALTER DATABASE plans SET enable_{plan} = off"));
            }
            // Disabled plans have a high cost, which would start the compiler.
            user.connect().rows("ALTER DATABASE plans SET jit = off");
            Side::new(user, &[superuser])
        };
        Self {
            router,
            oracle: Side::new(user, &[superuser]),
            idle: None,
            flush_timeout: crate::client::WAIT_TIMEOUT,
            migrations: None,
            descriptions: Descriptions::default(),
        }
    }

    pub(crate) fn start_migrations(&mut self, product: &Product, seed: u64) {
        self.migrations = Some(Migrations::new(product, &self.oracle.login, seed));
    }

    /// Goes on after a difference while both servers are in the same state.
    pub(crate) fn run(&mut self, session: &Session, check_tables: bool) -> Run {
        self.router.reset();
        self.oracle.reset();
        let mut run = Run::default();
        let (options, mut router, mut oracle) = self.connections(session.options, &mut run);
        router.flush_timeout = self.flush_timeout;
        run.script = format!("-- shards: {}, PGOPTIONS='{options}'\n", self.router.servers.len());
        let is_complete = session
            .requests
            .iter()
            .all(|(step, request)| self.exchange(&mut run, *step, request, &mut router, &mut oracle));
        let discard = |client: &mut Client| {
            client.try_rows("ROLLBACK").and_then(|_| client.try_rows("DISCARD ALL")).is_ok()
        };
        if [discard(&mut router), discard(&mut oracle)] == [true; 2] {
            router.settings.clone_from(&oracle.settings);
            self.idle = Some((options, router, oracle));
        }
        if is_complete
            && check_tables
            && let Err((kind, answers)) = tables::check(&mut self.router, &mut self.oracle)
        {
            run.add(kind, None, answers);
        }
        run
    }

    /// New connections to the router and the oracle.
    pub(crate) fn connect(&self) -> (Client, Client) {
        (self.router.login.connect(), self.oracle.login.connect())
    }

    /// Uses the connections of the last session if it can, as a pool does. A login costs as much as half a session.
    fn connections(&mut self, options: &'static str, run: &mut Run) -> (&'static str, Client, Client) {
        if let Some(idle) = self.idle.take_if(|idle| idle.0 == options) {
            return idle;
        }
        match self.router.login.connect_with(options) {
            Ok(router) => (options, router, self.oracle.login.connect_with(options).unwrap()),
            Err(error) => {
                assert!(
                    is_refusal(&error) && !options.is_empty(),
                    "cannot connect with {options:?}: {error:?}"
                );
                run.refusals.push(compare::general(&error));
                self.connections("", run)
            }
        }
    }

    /// Returns whether the session can go on.
    pub(crate) fn exchange(
        &mut self,
        run: &mut Run,
        step: usize,
        request: &Request,
        router: &mut Client,
        oracle: &mut Client,
    ) -> bool {
        let migration = self.migrations.as_mut().and_then(|it| it.begin(request));
        if let Some(sql) = &migration {
            let _ = writeln!(run.script, "-- in another session, until the next request waits: {sql}");
        }
        let has_migrations = self.migrations.is_some();
        let mut migrations = self.migrations.as_mut().filter(|_| migration.is_some());

        let _ = write!(run.script, "{request}");
        let statements = request.statements();
        let replies = match &mut migrations {
            Some(open) => open.send_to_router(router, request, &mut self.router.servers),
            None => router.send(request),
        };
        let replies = self.router.named(replies);
        let ours = compare::outcomes(request, &replies);
        let (last, last_statement) = (ours.len() - 1, statements[ours.len() - 1]);
        let refusal =
            ours[last].error().filter(|error| is_refusal(error) || rejects_null_key(last_statement, error));
        let substitute = refusal.map(|_| compare::failing_at_refusal(request, &replies));
        let for_oracle = substitute.as_ref().unwrap_or(request);
        let send = |oracle: &mut Client| match migrations {
            Some(open) => open.send_to_oracle(oracle, for_oracle, &mut self.oracle.servers),
            None => oracle.send(for_oracle),
        };
        let expected = if has_migrations {
            self.descriptions.expected(oracle, for_oracle, &replies, send)
        } else {
            send(oracle)
        };
        let expected = self.oracle.named(expected);
        let theirs = compare::outcomes(request, &expected);
        if theirs.iter().filter_map(Outcome::error).any(is_stale_plan) {
            return false;
        }
        let has_failed = ours[last].error().is_some();
        run.statements += ours.len();
        if let Some(refusal) = refusal {
            run.refusals.push(compare::general(refusal));
            let _ = writeln!(run.script, "-- refused: {}", refusal.message);
            // A COMMIT that fails ends the transaction.
            if last_statement.effect == Effect::EndsTransaction && router.status == 'I' {
                oracle.rows("ROLLBACK");
            }
        } else if let Some(error) = ours[last].error() {
            run.failures.push(compare::general(error));
            let _ = writeln!(run.script, "-- failed: {}", error.message);
        }
        let compared = if refusal.is_some() { last } else { ours.len() };
        for (at, (ours, theirs)) in ours.iter().zip(&theirs).take(compared).enumerate() {
            // Deferred constraints of earlier statements fail with the last one.
            let causes = if at + 1 == statements.len() { &statements[..] } else { &statements[at..=at] };
            let any_order = causes.iter().any(|statement| statement.fails_in_any_order);
            if let Some(kind) = compare::difference(statements[at], any_order, ours, theirs) {
                run.add(kind, Some(step), answers(ours, theirs));
                if !compare::is_harmless(statements[at], ours, theirs) {
                    return false;
                }
            }
        }
        let (ours, theirs) = (state(router), state(oracle));
        let Some(name) = ours.keys().find(|name| ours[*name] != theirs[*name]) else { return true };
        let answers = format!("-- router: {}\n-- PostgreSQL: {}\n", ours[name], theirs[name]);
        let what = if REPORTED.contains(name) { "ParameterStatus" } else { name };
        let after = if has_failed { "an error" } else { last_statement.label };
        run.add(format!("{what} after {after}"), Some(step), answers);
        router.settings.clone_from(&oracle.settings);
        router.status == oracle.status
    }
}

impl Difference {
    pub(crate) fn print(&self, origin: &str) {
        println!("### {}\n\n{origin}\n\n```sql\n{}{}```\n", self.kind, self.script, self.answers);
    }
}

impl Run {
    pub(crate) fn add(&mut self, kind: String, step: Option<usize>, answers: String) {
        self.differences.push(Difference { kind, step, answers, script: self.script.clone() });
    }
}

impl Side {
    fn new(login: Login, servers: &[Login]) -> Self {
        let servers = servers.iter().map(Login::connect).collect();
        Self { observer: login.connect(), login, servers, types: BTreeMap::new() }
    }

    fn reset(&mut self) {
        self.types.clear();
        if self.observer.try_rows(RESET).is_ok() {
            return;
        }
        // The session before has left the shards with different schemas.
        for server in &mut self.servers {
            server.rows("DROP SCHEMA IF EXISTS public, other CASCADE");
        }
        self.observer = self.login.connect();
        self.observer.rows(RESET);
    }

    /// Looks up the user's types, as a driver does.
    pub(crate) fn named(&mut self, mut replies: Vec<Reply>) -> Vec<Reply> {
        let mut name = |of: &mut Type| {
            if let Type::Oid(oid @ FIRST_USER_OID..) = of {
                let name = self.types.entry(*oid).or_insert_with(|| {
                    let found = self.observer.rows(&format!("SELECT typname FROM pg_type WHERE oid = {oid}"));
                    found.first().map_or(compare::UNKNOWN_TYPE.into(), |row| row[0].text())
                });
                *of = Type::Named(name.clone());
            }
        };
        for reply in &mut replies {
            match reply {
                Reply::Parameters(types) => types.iter_mut().for_each(&mut name),
                Reply::Columns(columns) => columns.iter_mut().for_each(|column| name(&mut column.of)),
                _ => {}
            }
        }
        replies
    }
}

pub(crate) fn answers(router: &Outcome, oracle: &Outcome) -> String {
    format!("-- router:\n{}-- PostgreSQL:\n{}", router.shown(), oracle.shown())
}

fn is_refusal(error: &Report) -> bool {
    // A transaction with one snapshot and DDL of its own cannot read the definitions of a later migration.
    let is_behind_migration =
        error.code == "40001" && error.message.ends_with("concurrent change of the schema");
    (error.code == "0A000" && !error.hint.is_empty()) || is_behind_migration
}

/// PostgreSQL fails if this connection has run a trigger before a column got another type. The router does not.
fn is_stale_plan(error: &Report) -> bool {
    error.message.contains("does not match that when preparing the plan")
}

/// A partitioned table of PostgreSQL also rejects a row that fits no partition with a violated constraint.
fn rejects_null_key(statement: &Statement, error: &Report) -> bool {
    statement.writes_null_key && matches!(&error.code[..], "23502" | "23514")
}

fn state(client: &Client) -> BTreeMap<&'static str, String> {
    let settings = REPORTED.map(|name| (name, format!("{name} = {:?}", client.settings.get(name))));
    settings.into_iter().chain([("transaction status", client.status.to_string())]).collect()
}
