//! Users and privileges that the managers add while an owner's transaction with DDL is open.

use quartet_client::rights::Access::{Owner, ReadOnly, ReadWrite};
use quartet_test_support::{random, sized, until, until_true};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::{OWNER, READER, WRITER, postponed_grants, superuser, texts, two_shards};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::users::{session, set_users};

const SECRETS: &str = "CREATE TABLE secrets (id int PRIMARY KEY); CREATE VIEW detour AS TABLE secrets";

async fn may_read(user: &Client, relation: &str) -> bool {
    user.query_one(&format!("SELECT has_table_privilege('{relation}', 'SELECT')"), &[]).await.unwrap().get(0)
}

/// A cluster whose only user is the owner, and its session.
async fn without_levels() -> (Cluster, Client) {
    let mut cluster = two_shards();
    set_users(&cluster, &[(OWNER, Owner)]);
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    owner.batch_execute(SECRETS).await.unwrap();
    (cluster, owner)
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_added_beside_a_migration_that_creates_and_fills_tables() {
    let (cluster, owner) = without_levels().await;
    let migration = "BEGIN; CREATE TABLE copied (id int REFERENCES secrets); INSERT INTO copied TABLE secrets; \
        CREATE INDEX ON copied (id); CREATE VIEW shown AS TABLE copied";

    // The first foreign key changes the table's row in pg_class, so that PostgreSQL itself would hold up a GRANT.
    owner.batch_execute("CREATE TABLE earlier (id int REFERENCES secrets)").await.unwrap();
    owner.batch_execute(migration).await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
    let reader = session(&cluster, READER).await;
    reader.batch_execute("TABLE secrets; TABLE detour").await.unwrap();
    owner.batch_execute("COMMIT").await.unwrap();
    until_true("the new view can be read", async || may_read(&reader, "shown").await).await;

    // A privilege that must wait holds up no other level.
    owner.batch_execute("REVOKE ALL ON detour FROM \"readOnly:app\"").await.unwrap();
    owner.batch_execute("BEGIN; CREATE TABLE more ()").await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly), (WRITER, ReadWrite)]);
    session(&cluster, WRITER).await.batch_execute("DELETE FROM detour").await.unwrap();
    owner.batch_execute("COMMIT").await.unwrap();
    until_true("the privilege is back", async || may_read(&reader, "detour").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_user_of_a_level_waits_for_a_transaction_that_makes_a_view_unsafe() {
    let (cluster, owner) = without_levels().await;
    let equal_for_all = "ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; \
        CREATE POLICY few ON secrets USING (id < 10)";
    owner.batch_execute(equal_for_all).await.unwrap();

    // It changes no row of pg_class, so PostgreSQL itself holds up no GRANT.
    owner.batch_execute("BEGIN; CREATE POLICY everything ON secrets TO app USING (true)").await.unwrap();
    set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
    until_true("the manager says why it waits", async || {
        cluster.shards[0][0].process.output().contains("an open transaction has altered public.secrets")
    })
    .await;
    owner.batch_execute("COMMIT").await.unwrap();

    let reader = session(&cluster, READER).await;
    assert!(!may_read(&reader, "detour").await);
    assert!(may_read(&reader, "secrets").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_privilege_is_granted_beside_an_open_transaction_that_enables_row_security() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    // The manager grants to its level last.
    let writer = session(&cluster, WRITER).await;
    let revoke = async |relations: &str| {
        let sql = format!("REVOKE ALL ON {relations} FROM \"readOnly:app\", \"readWrite:app\"");
        owner.batch_execute(&sql).await.unwrap();
    };

    owner.batch_execute(&format!("{SECRETS}; CREATE TABLE other ()")).await.unwrap();
    revoke("other").await;
    until_true("the manager has begun its pause", async || may_read(&writer, "other").await).await;

    revoke("detour, other").await;
    owner.batch_execute("BEGIN; ALTER TABLE secrets ENABLE ROW LEVEL SECURITY").await.unwrap();
    let before = postponed_grants(&cluster);
    until_true("the manager has tried to grant the view to both levels", async || {
        postponed_grants(&cluster) > before + 1 || may_read(&writer, "detour").await
    })
    .await;
    owner.batch_execute("COMMIT").await.unwrap();

    assert!(!may_read(&writer, "detour").await);
    until_true("the harmless privilege is back", async || may_read(&writer, "other").await).await;
    assert!(!may_read(&writer, "detour").await);
}

/// The end of the definition of the table `t#`, and a command that changes its row of `pg_class`.
const COMMANDS: [(&str, &str); 10] = [
    ("", "ALTER TABLE t# ADD note text"),
    ("", "ALTER TABLE t# ENABLE ROW LEVEL SECURITY"),
    ("", "ALTER TABLE t# RENAME TO other#"),
    ("", "CREATE TABLE other# (id int REFERENCES t#)"),
    ("", "CREATE TABLE other# () INHERITS (t#)"),
    ("PARTITION BY LIST (id)", "CREATE TABLE other# PARTITION OF t# DEFAULT"),
    ("", "GRANT TRIGGER ON t# TO PUBLIC"),
    ("", "DROP TABLE t#"),
    ("", "TRUNCATE t#"),
    ("", "CLUSTER t# USING t#_pkey"),
];
const CALLERS: [&str; 4] =
    ["{}", "BEGIN; {}; COMMIT", "DO $$ BEGIN EXECUTE '{}'; END $$", "SELECT run('{}')"];
/// The manager's GRANT of the table `t#` stays open as long as the advisory lock `#` is held.
const DELAY_GRANTS: &str = "CREATE FUNCTION delay() RETURNS event_trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN \
    PERFORM pg_advisory_xact_lock(substring(current_query() FROM 'GRANT SELECT ON public.t([0-9]+)')::int); END $$; \
    CREATE EVENT TRIGGER delay ON ddl_command_end WHEN TAG IN ('GRANT') EXECUTE FUNCTION delay()";

/// Runs each command while the manager of the shard grants its table.
async fn run_beside_grants(cluster: &Cluster, shard: usize, commands: &[(&str, String)]) {
    let (owner, server) = (session(cluster, OWNER).await, superuser(&cluster.shards[shard][0]).await);
    let mut setup = vec![
        "CREATE FUNCTION run(command text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE command; END'"
            .to_owned(),
    ];
    for (number, (shape, _)) in commands.iter().enumerate() {
        server.batch_execute(&format!("SELECT pg_advisory_lock({number})")).await.unwrap();
        setup.push(format!("CREATE TABLE t{number} (id int PRIMARY KEY) {shape}; REVOKE ALL ON t{number} FROM \"readOnly:app\""));
    }
    server.batch_execute(DELAY_GRANTS).await.unwrap();
    owner.batch_execute(&setup.join(";")).await.unwrap();

    // The manager's next GRANT may hold up the rest of a command, so each has a session of its own.
    let mut running = Vec::new();
    for _ in commands {
        let delayed = "SELECT objid::text FROM pg_locks WHERE NOT granted AND locktype = 'advisory'";
        let number = until("the manager grants", async || texts(&server, delayed).await.pop()).await;
        let sql = commands[number.parse::<usize>().unwrap()].1.replace('#', &number);
        println!("{sql}");

        let client = session(cluster, OWNER).await;
        client.batch_execute(&format!("SET application_name = t{number}")).await.unwrap();
        running.push(tokio::spawn(async move {
            client.batch_execute(&sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        }));
        let waits = format!(
            "SELECT query FROM pg_stat_activity WHERE application_name = 't{number}' AND wait_event_type = 'Lock'"
        );
        until_true("the command waits", async || !texts(&server, &waits).await.is_empty()).await;
        server.batch_execute(&format!("SELECT pg_advisory_unlock({number})")).await.unwrap();
    }
    for command in running {
        command.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_fails_while_a_manager_grants_the_same_table() {
    let mut random = random();
    // TRUNCATE and CLUSTER of an unsharded table need not reach shard 1.
    for (shards, granting, kinds, count) in
        [(1, 0, 10, sized(10, 40)), (2, 0, 8, sized(2, 16)), (2, 1, 8, sized(2, 16))]
    {
        let mut cluster = Cluster::new(&Layout { shards: vec![1; shards], ..Layout::default() });
        set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
        cluster.start_all().await;
        session(&cluster, READER).await;

        let chosen = COMMANDS[..kinds].iter().cycle().skip(random.usize(..kinds)).take(count);
        let commands: Vec<_> =
            chosen.map(|(shape, sql)| (*shape, random.choice(CALLERS).unwrap().replace("{}", sql))).collect();
        run_beside_grants(&cluster, granting, &commands).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_levels_lose_a_view_that_only_two_transactions_together_make_unsafe() {
    for shards in [vec![1], vec![1, 1]] {
        let mut cluster = Cluster::new(&Layout { shards, ..Layout::default() });
        set_users(&cluster, &[(OWNER, Owner), (READER, ReadOnly)]);
        cluster.start_all().await;
        let (long, short) = (session(&cluster, OWNER).await, session(&cluster, OWNER).await);
        let reader = session(&cluster, READER).await;

        // A view of a view takes no lock on the table.
        let (secure, show) =
            ("ALTER TABLE secrets ENABLE ROW LEVEL SECURITY", "CREATE VIEW later AS TABLE detour");
        for (one, other) in [(secure, show), (show, secure)] {
            let overlaps = [
                (format!("BEGIN; {one}"), "COMMIT".to_owned()),
                ("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1".to_owned(), format!("{one}; COMMIT")),
                ("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1".to_owned(), format!("{one}; COMMIT")),
            ];
            for (begin, end) in overlaps {
                short.batch_execute(SECRETS).await.unwrap();
                long.batch_execute(&begin).await.unwrap();
                short.batch_execute(other).await.unwrap();
                long.batch_execute(&end).await.unwrap();

                assert!(!may_read(&reader, "later").await, "{begin} / {other} / {end}");
                assert!(may_read(&reader, "secrets").await);
                short.batch_execute("DROP TABLE secrets CASCADE").await.unwrap();
            }
        }
    }
}

/// The jobs of `pg_restore --jobs` do this.
#[tokio::test(flavor = "multi_thread")]
async fn two_transactions_enable_row_security_on_tables_that_one_view_joins() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let (first, second) = (session(&cluster, OWNER).await, session(&cluster, OWNER).await);
    let (reader, server) = (session(&cluster, READER).await, superuser(&cluster.shards[0][0]).await);
    let tables =
        "CREATE TABLE a (id int); CREATE TABLE b (id int); CREATE VIEW joined AS TABLE a UNION TABLE b";

    for isolation in ["READ COMMITTED", "REPEATABLE READ"] {
        first.batch_execute(tables).await.unwrap();
        first.batch_execute("BEGIN; ALTER TABLE a ENABLE ROW LEVEL SECURITY").await.unwrap();
        let secure =
            format!("BEGIN ISOLATION LEVEL {isolation}; ALTER TABLE b ENABLE ROW LEVEL SECURITY; COMMIT");
        let (secured, ()) = tokio::join!(second.batch_execute(&secure), async {
            let waits = "SELECT locktype FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'";
            until_true("the second one waits", async || !texts(&server, waits).await.is_empty()).await;
            first.batch_execute("COMMIT").await.unwrap();
        });
        secured.unwrap();
        assert!(!may_read(&reader, "joined").await);

        first.batch_execute("GRANT SELECT (id) ON joined TO \"readOnly:app\"").await.unwrap();
        let refused = reader.batch_execute("SELECT id FROM joined").await.unwrap_err();
        assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
        first.batch_execute("DROP TABLE a, b CASCADE").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_with_an_old_snapshot_succeeds_or_can_be_repeated() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let (owner, other) = (session(&cluster, OWNER).await, session(&cluster, OWNER).await);
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
    owner.batch_execute(SECRETS).await.unwrap();

    owner.batch_execute(begin).await.unwrap();
    other.batch_execute("DROP VIEW detour").await.unwrap();
    owner.batch_execute("ALTER TABLE secrets ENABLE ROW LEVEL SECURITY; COMMIT").await.unwrap();

    // After a rename, even a scan of an index finds the old row of pg_class beside the new one.
    owner.batch_execute("CREATE VIEW shown AS TABLE data").await.unwrap();
    owner.batch_execute(begin).await.unwrap();
    other.batch_execute("ALTER VIEW shown RENAME TO away; ALTER VIEW away RENAME TO shown").await.unwrap();
    let grant = "GRANT SELECT ON shown TO PUBLIC";
    let error = owner.batch_execute(grant).await.unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::T_R_SERIALIZATION_FAILURE));
    owner.batch_execute(&format!("ROLLBACK; {begin}; {grant}; COMMIT")).await.unwrap();
}
