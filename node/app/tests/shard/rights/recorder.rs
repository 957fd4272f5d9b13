//! A function that records who runs it is attached to everything that takes code. Then each of our tasks runs.

use quartet_client::import::Phase;
use quartet_test_support::{until, until_true};
use serde_json::json;

use super::{
    CONSOLE, LEVELS, MONITOR, OWNER, READER, WRITER, add_console, catalog, superuser, texts, with_monitor,
};
use crate::bucket::{Server, back_up, checked, set_target};
use crate::shard::backups::{KIND, begin, version, waiting};
use crate::shard::cluster::{Cluster, Layout, connect_as};
use crate::shard::instance::Instance;
use crate::shard::moves::import::Import;
use crate::shard::moves::operator::{self, Move};
use crate::shard::users::{edit, session, set_levels};

const OBJECTS: &str = include_str!("recorder.sql");
const SETTINGS: &str = "ALTER DATABASE app SET search_path = shadow, public, pg_catalog; \
    ALTER DATABASE app SET quote_all_identifiers = on; ALTER DATABASE app SET array_nulls = off";
/// A table of a second author, who must not gain the rights of the first.
const OF_WRITER: &str = "CREATE TABLE public.notes (id int PRIMARY KEY); \
    CREATE INDEX ON public.notes ((id + public.record('second-user', 'index of another user')))";
/// A monitor gives its table to one of PostgreSQL's own roles.
const OF_MONITOR: &str = "CREATE TABLE public.watched (id int PRIMARY KEY); \
    CREATE INDEX ON public.watched ((id + public.record('oncall', 'index of a monitor'))); \
    ALTER TABLE public.watched OWNER TO pg_signal_backend";
/// The test's own superuser runs this in `Move::end`, with the owner's search path.
const OF_FIXTURE: &str =
    "slot_type = 'logical' UNION ALL SELECT pubname FROM pg_publication WHERE pubname ~ 'move'";

/// Fails if any code has had more rights than its author. Returns the records.
fn check_logs(instances: &[Vec<Instance>]) -> String {
    let logs: String = instances.iter().flatten().map(|instance| instance.process.output()).collect();
    let records: Vec<_> =
        logs.lines().filter(|line| line.contains("LOG:  recorded: ") && !line.contains(OF_FIXTURE)).collect();
    let gains: Vec<_> = records.iter().filter(|line| !line.contains(", gains {} in ")).take(10).collect();
    assert!(gains.is_empty(), "{gains:#?}");
    records.join("\n")
}

/// One shard with all objects and users.
async fn start() -> Cluster {
    let init_sql = "RESET ROLE; CREATE TABLE public.items (id int PRIMARY KEY); GRANT ALL ON items TO app";
    let mut cluster = Cluster::new(&Layout { shards: vec![1], init_sql, ..Layout::default() });
    with_monitor(&cluster, true);
    add_console(&cluster);
    cluster.start_all().await;

    let owner = session(&cluster, OWNER).await;
    owner.batch_execute(OBJECTS).await.unwrap();
    owner
        .batch_execute("GRANT CREATE ON SCHEMA public TO \"second-user\", oncall, pg_signal_backend")
        .await
        .unwrap();
    until("the monitor has a table", async || {
        session(&cluster, MONITOR).await.batch_execute(OF_MONITOR).await.ok()
    })
    .await;
    session(&cluster, WRITER).await.batch_execute(OF_WRITER).await.unwrap();
    owner.batch_execute(SETTINGS).await.unwrap();
    cluster
}

/// With types in `pg_temp`, which PostgreSQL searches first, a user calls those of our functions that have more rights.
async fn call_with_temporary_types(port: u16, user: &str, table: &str) {
    let session = connect_as(user, "secret", &[port]).await.unwrap();
    let types = ["text", "regclass", "jsonb", "int8", "bool"].map(|name| {
        format!("CREATE DOMAIN pg_temp.{name} AS pg_catalog.{name} CHECK (public.record('{user}', 'temporary type') = 1)")
    });
    // The first command of a session compiles the event trigger.
    session.batch_execute(&types.join("; ")).await.unwrap();
    session.batch_execute("CREATE TEMPORARY TABLE mine (id int); SELECT 'a'::text").await.unwrap();
    let calls = format!("BEGIN; SELECT quartet.watch('{table}', true), quartet.await_replica(); ROLLBACK");
    session.batch_execute(&calls).await.unwrap();
}

/// The owner declares the cursor from which a shard takes the values of an identity column.
async fn offer_a_cursor(instance: &Instance) {
    let session = connect_as(OWNER, "secret", &[instance.port]).await.unwrap();
    let sequence = texts(&session, "SELECT 'tickets_id_seq'::regclass::oid::pg_catalog.text").await.remove(0);
    let offer = format!(
        "BEGIN; SET LOCAL quartet.lending = on; SELECT setval('tickets_id_seq', 2147400000); \
         DECLARE quartet_lent_{sequence} SCROLL CURSOR FOR SELECT ran('cursor' || n) FROM generate_series(1, 9) AS n; \
         INSERT INTO tickets DEFAULT VALUES"
    );
    let refused = session.batch_execute(&offer).await.unwrap_err();
    assert!(format!("{refused:?}").contains("cannot get a value of a sequence"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_code_gains_rights_in_a_start_a_check_a_backup_or_a_restore() {
    let (server, mut old) = tokio::join!(Server::start(), start());
    call_with_temporary_types(old.ports()[0], READER, "mine").await;
    call_with_temporary_types(old.ports()[0], OWNER, "pairs").await;
    session(&old, OWNER).await.batch_execute("ALTER TABLE pairs ENABLE ROW LEVEL SECURITY").await.unwrap();
    let console = session(&old, CONSOLE).await;
    until("the console reads", async || console.batch_execute("TABLE pairs").await.ok()).await;
    assert!(console.batch_execute("DELETE FROM pairs").await.is_err());

    // The next start rebuilds indexes, and runs an initSql that was added later.
    let changes = "UPDATE pg_catalog.pg_collation SET collversion = '1' WHERE collname OPERATOR(pg_catalog.=) 'own'; \
        ALTER DATABASE app RESET quartet.initialised";
    superuser(&old.shards[0][0]).await.batch_execute(changes).await.unwrap();
    old.shards[0][0].kill();
    std::fs::write(old.shards[0][0].data().join("pgdata/quartet_collations"), "of another image").unwrap();
    edit(&old, "database-0.json", |settings| {
        settings["databases"][0]["initSql"] = "INSERT INTO parts VALUES (2, 'c')".into();
    });
    old.routers[0].process.kill();
    old.routers[0].process.start();
    old.shards[0][0].start();
    let has_run = async || old.session().await.query_one("SELECT FROM parts WHERE day = 2", &[]).await.ok();
    until("initSql has run", has_run).await;

    let (target, restore) = (server.target(KIND, "old"), server.restore(KIND, "latest"));
    set_target(old.folder.path(), &target);
    back_up(&old.routers[0].admin(), &target).await.unwrap();
    assert_eq!(checked(&old.routers[0].admin()).await.checks.verified.len(), 1);
    let records = check_logs(&old.shards);
    for place in OBJECTS.split("ran('").skip(1).filter_map(|rest| rest.split('\'').find(|it| !it.is_empty()))
    {
        let is_used = records.contains(&format!("recorded: {place} as "));
        assert!(is_used || place.ends_with("on the path"), "{place} has not run");
    }

    let layout = Layout { shards: vec![1], ..Layout::default() };
    let mut new = waiting(&layout, &restore, &version(&old).await);
    drop(old);
    set_levels(&new, LEVELS);
    begin(&mut new, &restore).await.unwrap();
    session(&new, READER).await.batch_execute("TABLE pairs").await.unwrap();
    check_logs(&new.shards);
    assert_eq!(catalog::unlisted(&superuser(&new.shards[0][0]).await).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_code_gains_rights_in_a_move_or_when_tables_are_distributed() {
    let mut cluster = start().await;
    let hash = |table, column| json!({"table": table, "column": column, "hash": {}});
    let rules = [hash("pairs", "a"), hash("tickets", "id")];
    let layout = json!({"shards": 2, "sharding": rules, "referenceTables": ["countries"]});

    let router = operator::hold_back(&cluster).await;
    let moving = Move::ask(&mut cluster, 1, layout).create();
    let is_compared = |phase| phase == quartet_client::moves::Phase::Comparing;
    let is_stopped = |phase| phase <= quartet_client::moves::Phase::Blocked;
    let state = moving.until(|it| is_compared(it.progress.phase) || is_stopped(it.progress.phase)).await;
    assert!(is_compared(state.progress.phase), "{state:?}");
    for instance in [&moving.cluster.shards[0][0], &moving.new[1][0]] {
        assert_eq!(catalog::unlisted(&superuser(instance).await).await, [""; 0]);
    }
    drop(router);
    moving.until(|it| !it.is_under_way() || is_stopped(it.progress.phase)).await;
    check_logs(&moving.cluster.shards);
    assert!(moving.end(false).await);

    // Empty tables of four owners need no move. The first hides its table from itself.
    let hide =
        "ALTER TABLE later ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; REVOKE ALL ON later FROM app";
    session(&cluster, OWNER).await.batch_execute(hide).await.unwrap();
    operator::set(&cluster, &json!({"referenceTables": ["countries", "later", "items", "notes", "watched"]}));
    let server = superuser(&cluster.shards[1][0]).await;
    assert_eq!(catalog::unlisted(&server).await, [""; 0]);
    let guarded = "SELECT conrelid::regclass::text FROM pg_constraint WHERE conname = 'quartet_shard'";
    until_true("all tables are distributed", async || texts(&server, guarded).await.len() == 7).await;

    call_with_temporary_types(cluster.shards[1][0].port, OWNER, "parts").await;
    offer_a_cursor(&cluster.shards[1][0]).await;
    let records = check_logs(&cluster.shards);
    for place in ["index of another user", "index of a monitor"] {
        assert!(records.contains(&format!("{place} as quartet guard ")), "{records}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_code_gains_rights_in_an_import() {
    let mut import = Import::start(&format!("{OBJECTS}; {SETTINGS}"), 1).await;
    with_monitor(&import.cluster, true);
    add_console(&import.cluster);
    let has_ended = |phase| phase <= Phase::Blocked || phase == Phase::Done;
    let progress = import.until(|it| it.phase == Phase::Following || has_ended(it.phase)).await;
    assert_eq!(progress.phase, Phase::Following, "{progress:?}");
    assert_eq!(catalog::unlisted(&superuser(&import.cluster.shards[0][0]).await).await, [""; 0]);

    import.ask(|request| request.finish = true);
    let progress = import.until(|it| has_ended(it.phase)).await;
    assert_eq!(progress.phase, Phase::Done, "{progress:?}");
    let console = session(&import.cluster, CONSOLE).await;
    until("the console reads", async || console.batch_execute("TABLE pairs").await.ok()).await;
    let is_monitor = "SELECT pg_has_role('oncall', 'pg_signal_backend', 'USAGE')::pg_catalog.text";
    assert_eq!(texts(&superuser(&import.cluster.shards[0][0]).await, is_monitor).await, ["true"]);
    assert!(check_logs(&import.cluster.shards).contains("recorded: materialized view as "));
}
