//! An import from a plain PostgreSQL ends equal to it, or with a clear failure, and leaves nothing there.

mod definitions;
mod failures;
mod generated;
mod inputs;
mod large;
mod migrations;
mod owners;
mod remedies;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use quartet_client::additions::{self, Additions};
use quartet_client::import::{Difference, FILE, Phase, Progress, Request, Source};
use quartet_client::rights::{Access, UserAccess};
use quartet_test_support::installed::run;
use quartet_test_support::{Postgres, Server, WAIT_TIMEOUT, random, sized, until, within};
use serde_json::{Value, json};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::oracle::{SCHEMA, rows, send};
use super::{Cluster, Layout};
use crate::shard::cluster::{connect, connect_as};
use crate::shard::pauses::until_paused;
use crate::shard::users::edit;

/// The password of the source's superuser, `postgres`.
pub(crate) const ADMIN_PASSWORD: &str = "password-of-the-source";
const DATA: &str = "CREATE TABLE data (id int PRIMARY KEY, value text); INSERT INTO data VALUES (0, 'a')";
/// What the import may have on the source.
const TRACES: &str = "SELECT slot_name FROM pg_replication_slots UNION ALL SELECT pubname FROM pg_publication WHERE pubname ~ 'quartet' \
    UNION ALL SELECT evtname FROM pg_event_trigger WHERE evtname ~ 'quartet' UNION ALL SELECT nspname FROM pg_namespace WHERE nspname ~ 'quartet' \
    UNION ALL SELECT usename FROM pg_stat_activity WHERE application_name ~ '^quartet_import'";

#[derive(Clone, Copy, Debug)]
enum Fault {
    Routers,
    /// The routers stay down until the primary is paused.
    Lease,
    Server,
    Primary,
    Source,
    Ddl,
}

const FAULTS: [Fault; 6] =
    [Fault::Routers, Fault::Lease, Fault::Server, Fault::Primary, Fault::Source, Fault::Ddl];

pub(crate) struct Import {
    pub(crate) source: Server,
    pub(crate) cluster: Cluster,
    request: Request,
}

impl Import {
    /// The source's user is no superuser.
    pub(crate) async fn start(schema: &str, instances: usize) -> Self {
        let mut import = Self::new(schema, instances).await;
        import.cluster.start_all().await;
        import
    }

    /// Starts only the source.
    pub(crate) async fn new(schema: &str, instances: usize) -> Self {
        let setup = format!(
            "CREATE ROLE app LOGIN REPLICATION PASSWORD 'secret'\nCREATE DATABASE app OWNER app\n\
             ALTER ROLE postgres PASSWORD '{ADMIN_PASSWORD}'\n"
        );
        let options = ["-U", "postgres", "--auth-host=scram-sha-256", "--locale=C"];
        let source = Postgres::create(&options, &setup).start(&["wal_level=logical"]);
        connect(&[source.port]).await.unwrap().batch_execute(schema).await.unwrap();
        let uri = format!("postgres://app:secret@127.0.0.1:{}", source.port);
        let request = Request {
            id: "test".into(),
            source: Source::postgres(&uri, None).unwrap(),
            database: "app".into(),
            max_source_wal_bytes: 1 << 30,
            ..Request::default()
        };
        let cluster = Cluster::new(&Layout {
            routers: sized(1, 3),
            shards: vec![instances],
            init_sql: "",
            ..Layout::default()
        });
        let mut import = Self { source, cluster, request };
        import.ask(|_| {});
        import
    }

    pub(crate) fn ask(&mut self, change: impl FnOnce(&mut Request)) {
        change(&mut self.request);
        let file = self.cluster.folder.path().join("passwords").join(FILE);
        std::fs::write(file.with_extension("new"), serde_json::to_vec(&self.request).unwrap()).unwrap();
        std::fs::rename(file.with_extension("new"), file).unwrap();
    }

    /// Imports as the source's superuser. Returns a session of it.
    pub(crate) async fn as_superuser(&mut self) -> Client {
        self.ask(|request| {
            (request.source.user, request.source.password) = ("postgres".into(), ADMIN_PASSWORD.into());
        });
        let ports = [self.source.port];
        until("the source accepts a connection", async || {
            connect_as("postgres", ADMIN_PASSWORD, &ports).await
        })
        .await
    }

    /// Adds to `import.accept`.
    pub(crate) fn accept(&self, names: &[&str]) {
        edit(&self.cluster, &format!("passwords/{}", additions::FILE), |all| {
            let mut accepted = all["importAccept"].as_array().cloned().unwrap_or_default();
            accepted.extend(names.iter().map(|name| json!(name)));
            all["importAccept"] = Value::Array(accepted);
        });
    }

    /// The users beside `app`.
    fn set_users(&self, users: &[(&str, Access)]) {
        let mut owners = vec!["app"];
        let mut added = Additions::default();
        for (name, access) in users {
            added.add_user(name, UserAccess::new("app", *access, false));
            std::fs::write(self.cluster.folder.path().join("passwords").join(name), "secret").unwrap();
            if *access == Access::Owner {
                owners.push(name);
            }
        }

        edit(&self.cluster, &format!("passwords/{}", additions::FILE), |all| {
            all["users"] = json!(added.users);
        });
        edit(&self.cluster, "sharding.json", |settings| settings["users"] = json!(owners));
        let owners = owners.iter().map(|name| json!({"name": name, "database": "app"}));
        edit(&self.cluster, "database-0.json", |settings| settings["users"] = owners.collect());
    }

    pub(crate) async fn until(&self, holds: impl Fn(&Progress) -> bool) -> Progress {
        let routers: Vec<_> =
            self.cluster.routers.iter().map(quartet_test_support::sharded::Router::admin).collect();
        let mut last = None;
        let found = within(3 * WAIT_TIMEOUT, async || {
            let reports =
                futures::future::join_all(routers.iter().map(async |it| it.import().await.ok()?)).await;
            last = reports.into_iter().flatten().max_by_key(|it| it.phase);
            last.clone().filter(&holds)
        });
        found.await.unwrap_or_else(|| panic!("{last:#?}"))
    }

    /// Returns the differences at the end.
    pub(crate) async fn finish_accepting_all(&mut self) -> Vec<Difference> {
        self.ask(|request| request.finish = true);
        let mut accepted = Vec::new();
        loop {
            let is_new =
                |difference: &Difference| difference.blocking && !accepted.contains(&difference.name);
            let has_ended = |report: &Progress| matches!(report.phase, Phase::Done | Phase::Failed);
            let report = self
                .until(|report| has_ended(report) || report.differences.iter().flatten().any(is_new))
                .await;

            let pending: Vec<_> = report
                .differences
                .iter()
                .flatten()
                .filter(|it| is_new(it))
                .map(|it| it.name.as_str())
                .collect();
            if has_ended(&report) {
                assert!(report.phase == Phase::Done && pending.is_empty(), "{report:#?}");
                return report.differences.unwrap();
            }
            self.accept(&pending);
            accepted.extend(pending.into_iter().map(str::to_owned));
        }
    }

    /// How often the copy has begun.
    async fn copies(&self) -> i32 {
        self.recorded("copies").await.parse().unwrap()
    }

    /// A field of the import's record.
    async fn recorded(&self, field: &str) -> String {
        let session = self.cluster.shards[0][0].superuser().await.unwrap();
        let record = "SELECT current_setting('quartet.import')::json ->> $1::text";
        session.query_one(record, &[&field]).await.unwrap().get(0)
    }

    /// Waits until an obstacle's message has this text, and returns the message.
    async fn until_blocked_by(&self, text: &str) -> String {
        self.until(|it| it.phase == Phase::Blocked && it.message.contains(text)).await.message
    }

    pub(crate) async fn on_source(&self) -> Client {
        until("the source accepts a connection", async || connect(&[self.source.port]).await).await
    }

    pub(crate) async fn leaves_nothing(&self) {
        let ports = [self.source.port];
        let source = until("the source accepts a connection", async || {
            connect_as("postgres", ADMIN_PASSWORD, &ports).await
        })
        .await;
        until("the source has no trace", async || rows(&source, TRACES).await.filter(Vec::is_empty)).await;
    }

    /// Waits until both sides give the same answer.
    async fn has_same(&self, query: &str) {
        self.has_same_as("app", query).await;
    }

    /// `user`: the source's name for `app`.
    async fn has_same_as(&self, user: &str, query: &str) {
        let source = until("the source accepts a connection", async || {
            connect_as(user, "secret", &[self.source.port]).await
        })
        .await;
        let theirs = rows(&source, query).await.unwrap();
        until(query, async || rows(&self.cluster.session().await, query).await.filter(|it| *it == theirs))
            .await;
    }

    /// When the source's server and ours have started.
    async fn start_times(&self) -> [SystemTime; 2] {
        let ask = async |session: Client| {
            session.query_one("SELECT pg_postmaster_start_time()", &[]).await.unwrap().get(0)
        };
        [ask(self.on_source().await).await, ask(self.cluster.session().await).await]
    }

    /// A crash may empty the unlogged tables of its side. One of the source may also advance its sequences.
    async fn equals_source(&self, [source_crashed, target_crashed]: [bool; 2]) {
        let unlogged = "TABLE hens; TABLE eggs";
        let is_emptied = async |session: Client| rows(&session, unlogged).await.unwrap().is_empty();
        let emptied = (source_crashed && is_emptied(self.on_source().await).await)
            || (target_crashed && is_emptied(self.cluster.session().await).await);
        let options: &[_] = if emptied { &["--no-unlogged-table-data"] } else { &[] };
        let [theirs, ours] = [self.source.port, self.cluster.ports()[0]].map(|port| {
            let mut lines = dump(port, options);
            lines.retain(|line| !(source_crashed && line.contains("setval")));
            lines
        });
        assert!(theirs == ours, "{:?}", theirs.iter().zip(&ours).find(|(a, b)| a != b));
    }

    async fn suffer(&mut self, fault: Fault, phase: Phase) {
        let phase = self.until(|it| it.phase >= phase).await.phase;
        println!("{fault:?} in {phase:?}");
        let (primary, term) = (self.cluster.primary(0).await, self.cluster.term(0).await);
        match fault {
            Fault::Routers => {
                for router in &mut self.cluster.routers {
                    router.process.kill();
                    router.process.start();
                }
            }
            Fault::Lease => {
                let instance = &self.cluster.shards[0][primary];
                until("the server runs", async || instance.superuser().await).await;
                self.cluster.routers.iter_mut().for_each(|router| router.process.kill());
                until_paused(instance).await;
                self.cluster.routers.iter_mut().for_each(|router| router.process.start());
            }
            Fault::Server => self.cluster.shards[0][primary].kill_server(),
            Fault::Primary => {
                self.cluster.streaming().await;
                self.cluster.shards[0][primary].kill();
                self.cluster.until(0, "its lease does not end", |it| (it.term > term).then_some(())).await;
                self.cluster.shards[0][primary].start();
            }
            Fault::Source => {
                self.source.process.kill();
                self.source.process.start();
            }
            Fault::Ddl if self.request.finish => {}
            // Logical replication sends nothing for it, and the schema looks the same afterwards.
            Fault::Ddl => self
                .on_source()
                .await
                .batch_execute("ALTER TABLE countries ALTER name TYPE text USING name || '!'")
                .await
                .unwrap(),
        }
    }
}

/// The names of the differences that are blocking, or of the others.
fn names(differences: &[Difference], blocking: bool) -> Vec<&str> {
    let chosen = differences.iter().filter(|difference| difference.blocking == blocking);
    chosen.map(|difference| difference.name.as_str()).collect()
}

/// The schema, the rows and the sequences, as sorted lines.
fn dump(port: u16, options: &[&str]) -> Vec<String> {
    let uri = format!("postgresql://app:secret@127.0.0.1:{port}/app");
    let text = run(Command::new("pg_dump").args(options).arg(uri));
    let mut lines: Vec<_> = text.lines().filter(|it| !it.contains("restrict ")).map(str::to_owned).collect();
    lines.sort();
    lines
}

/// One fault in each of five phases.
async fn import_with(faults: [Option<Fault>; 5]) {
    let instances = 1 + usize::from(faults.iter().any(|it| matches!(it, Some(Fault::Primary))));
    let mut import = Import::start(&[SCHEMA, include_str!("surprises.sql")].concat(), instances).await;
    let (source, closing) = (import.on_source().await, Arc::<AtomicBool>::default());
    if instances > 1 {
        // PostgreSQL 15.18 damages a new unlogged sequence when it promotes a replica.
        source.batch_execute("ALTER SEQUENCE hens_id_seq SET LOGGED").await.unwrap();
    }
    let writer = tokio::spawn(send(vec![import.source.port], closing.clone()));
    let message = import.until(|it| it.phase == Phase::Blocked).await.message;
    assert_eq!(rows(&source, TRACES).await, Some(Vec::new()));
    for obstacle in ["BYPASSRLS", "table/public.pairs", "table/public.secrets", "no key"] {
        assert!(message.contains(obstacle), "{obstacle}: {message}");
    }
    // One table is followed, and the others are copied at the end.
    source
        .batch_execute(
            "ALTER TABLE pairs REPLICA IDENTITY FULL; ALTER TABLE secrets NO FORCE ROW LEVEL SECURITY",
        )
        .await
        .unwrap();
    import.accept(&["table/public.secrets", "table/\"Odd's\".\"no key\""]);
    let mut steps = faults.into_iter().zip([
        Phase::Preparing,
        Phase::Copying,
        Phase::Following,
        Phase::Comparing,
        Phase::Finishing,
    ]);
    for (fault, phase) in steps.by_ref().take(3).filter_map(|(fault, phase)| Some((fault?, phase))) {
        import.suffer(fault, phase).await;
    }

    import.ask(|it| it.finish = true);
    import.until(|it| it.message.contains("still being written")).await;
    let session = import.cluster.session().await;
    for write in [
        "INSERT INTO parts VALUES (9, 9)",
        "DELETE FROM late",
        "TRUNCATE log",
        "CREATE TABLE own ()",
        "DROP TABLE log",
    ] {
        assert_eq!(
            session.batch_execute(write).await.unwrap_err().code(),
            Some(&SqlState::READ_ONLY_SQL_TRANSACTION),
            "{write}"
        );
    }
    assert_eq!(rows(&session, "TABLE countries").await.unwrap().len(), 10);
    let started = import.start_times().await;
    closing.store(true, Ordering::Relaxed);
    let (done, errors) = writer.await.unwrap();
    assert!(errors.is_empty() || faults.iter().any(|it| matches!(it, Some(Fault::Source))), "{errors:?}");
    for (fault, phase) in steps.filter_map(|(fault, phase)| Some((fault?, phase))) {
        import.suffer(fault, phase).await;
    }
    import.until(|it| it.phase == Phase::Done).await;
    import.leaves_nothing().await;
    // The last fault may have come after the end.
    import.cluster.streaming().await;
    import.has_same("TABLE log").await;

    let (source, session) = (import.on_source().await, import.cluster.session().await);
    let now = import.start_times().await;
    let crashed = [0, 1].map(|side| now[side] != started[side]);
    let may_crash = faults[3..]
        .iter()
        .flatten()
        .any(|fault| matches!(fault, Fault::Server | Fault::Primary | Fault::Source));
    assert!(may_crash || crashed == [false; 2], "a server has restarted without a fault");
    import.equals_source(crashed).await;
    let more = "SELECT day FROM days; SELECT has_function_privilege('public', 'is_small(int)', 'EXECUTE')";
    assert_eq!(rows(&session, more).await.unwrap(), rows(&source, more).await.unwrap());
    session
        .batch_execute("INSERT INTO tickets (number) VALUES (1); ALTER TABLE log ADD more int")
        .await
        .unwrap();
    println!("{} statements", done.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_under_writes_and_faults_equals_its_source() {
    let mut rng = random();
    let mut sample = [None; 5];
    sample[rng.usize(..5)] = rng.choice(FAULTS);
    for faults in sized(vec![sample], FAULTS.map(|fault| [Some(fault); 5]).into()) {
        Box::pin(import_with(faults)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_starts_again_if_a_table_has_lost_its_slot() {
    let import = Import::start(DATA, 1).await;
    import.until(|it| it.phase == Phase::Following).await;
    // A crash leaves this state if it comes just after PostgreSQL has dropped the slot.
    let forget = "UPDATE pg_subscription_rel SET srsubstate = 'f'";
    import.cluster.shards[0][0].superuser().await.unwrap().batch_execute(forget).await.unwrap();
    import.until(|it| it.phase == Phase::Following && it.message.contains("the slot of a table")).await;
    import.on_source().await.batch_execute("INSERT INTO data VALUES (1, 'b')").await.unwrap();
    import.has_same("TABLE data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_different_row_fails_an_import_and_the_source_protects_itself() {
    let mut import = Import::start(DATA, 1).await;
    import.until(|it| it.phase == Phase::Following).await;
    let damage = "SET session_replication_role = replica; UPDATE data SET value = 'b'";
    import.cluster.shards[0][0].superuser().await.unwrap().batch_execute(damage).await.unwrap();
    let blocker = import.cluster.session().await;
    blocker.batch_execute("BEGIN; LOCK data").await.unwrap();
    import.ask(|it| it.finish = true);
    let message = import.until(|it| matches!(it.phase, Phase::Failed | Phase::Done)).await.message;
    assert!(message.contains("public.data (1 rows there, 1 here)"), "{message}");
    import.leaves_nothing().await;
    assert!(import.cluster.session().await.batch_execute("DELETE FROM data").await.is_err());

    import.ask(|it| (it.finish, it.max_source_wal_bytes) = (false, 8 << 20));
    import.until(|it| it.phase == Phase::Following).await;
    import.cluster.routers.iter_mut().for_each(|router| router.process.kill());
    import.cluster.shards[0][0].kill();
    let source = import.on_source().await;
    assert!(rows(&source, TRACES).await.unwrap().len() >= 3);
    source
        .batch_execute("INSERT INTO data SELECT generate_series(1, 10000), repeat('x', 1000)")
        .await
        .unwrap();
    import.leaves_nothing().await;
}
