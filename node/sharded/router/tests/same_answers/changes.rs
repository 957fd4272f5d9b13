//! After DDL, a router reads only what has changed, and gets the same catalog as one that reads everything.

use quartet_plan::catalog::changes::{Changes, Described, Hashes};
use quartet_plan::catalog::snapshot::Snapshot;
use quartet_test_support::{Link, sized};
use tokio_postgres::Client;

use crate::fetching::lines;
use crate::nested::seeded;
use crate::sessions::{run, test};
use crate::stamps;

/// Each `#` is a random digit. Many of the statements fail, because their objects do not exist at that time.
const DDL: &str = "CREATE TABLE t# (a serial PRIMARY KEY, b int, at date DEFAULT now())
    CREATE TABLE t# (a int GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME n#), b int CHECK (now() > 'epoch'))
    CREATE TABLE t# (a int, b int) PARTITION BY LIST (a)
    CREATE TABLE t# PARTITION OF t# FOR VALUES IN (#)
    CREATE TABLE t# (LIKE t# INCLUDING ALL)
    CREATE TABLE t# () INHERITS (t#)
    CREATE SCHEMA x# CREATE TABLE t# (a int)
    CREATE VIEW w# AS SELECT a, g#(), now() FROM t#
    CREATE MATERIALIZED VIEW w# AS TABLE t#
    CREATE SEQUENCE n#
    CREATE UNIQUE INDEX j# ON t# (a)
    CREATE UNIQUE INDEX CONCURRENTLY j# ON t# (b)
    CREATE OR REPLACE FUNCTION g#() RETURNS int IMMUTABLE RETURN #
    CREATE OR REPLACE FUNCTION g#() RETURNS int RETURN (SELECT a FROM t#)
    CREATE POLICY p# ON t# USING (a IN (SELECT a FROM t#) AND now() > 'epoch')
    CREATE RULE r# AS ON INSERT TO t# DO ALSO DELETE FROM t#
    CREATE TRIGGER k# BEFORE UPDATE ON t# FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()
    CREATE CONSTRAINT TRIGGER k# AFTER UPDATE ON t# FROM t# FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()
    CREATE FUNCTION h#(t#) RETURNS SETOF t# LANGUAGE plpgsql AS 'BEGIN PERFORM now(), nextval(''n#''); END'
    CREATE INDEX j# ON t# ((a + g#()))
    CREATE TYPE y# AS ENUM ('a')
    CREATE TYPE y# AS (a char(#1))
    ALTER TYPE y# ALTER ATTRIBUTE a TYPE text
    DO $$ BEGIN EXECUTE 'ALTER TABLE t# ALTER a DROP IDEN' || 'TITY'; END $$
    CREATE DOMAIN o# AS t#
    ALTER TABLE t# ADD c# t#[]
    ALTER TABLE t# ADD c# o#
    ALTER TABLE t# ADD c# d0
    ALTER TABLE t# ADD c# varchar(9) DEFAULT g#()
    ALTER TABLE t# ADD CONSTRAINT k# FOREIGN KEY (b) REFERENCES t# DEFERRABLE
    ALTER TABLE t# ADD CONSTRAINT k# UNIQUE (a)
    ALTER TABLE t# ALTER b SET DEFAULT nextval('n#')
    ALTER TABLE t# ALTER b SET DEFAULT 't#'::regclass::int
    ALTER TABLE t# ALTER a DROP IDENTITY
    ALTER TABLE t# ATTACH PARTITION t# DEFAULT
    ALTER TABLE t# ALTER b TYPE int8
    ALTER TABLE t# DROP c# CASCADE
    ALTER TABLE t# DROP CONSTRAINT k#
    ALTER TABLE t# DISABLE TRIGGER USER, ENABLE ROW LEVEL SECURITY
    ALTER TABLE t# DETACH PARTITION t#
    ALTER TABLE t# NO INHERIT t#
    ALTER TABLE t# RENAME c# TO c#
    ALTER TABLE t# RENAME CONSTRAINT k# TO k#
    ALTER TABLE t# RENAME TO t#
    ALTER TABLE t# RENAME TO t9; ALTER TABLE t# RENAME TO t#; ALTER TABLE t9 RENAME TO t#
    ALTER TABLE t# SET SCHEMA x#
    ALTER TABLE w# RENAME TO w#
    ALTER INDEX j# RENAME TO j#
    ALTER SEQUENCE n# RENAME TO n#
    ALTER FUNCTION g# RENAME TO g#
    ALTER TRIGGER k# ON t# RENAME TO k#
    DROP TABLE t# CASCADE
    DROP FUNCTION g# CASCADE
    DROP SEQUENCE n# CASCADE
    DROP SCHEMA x# CASCADE
    DROP INDEX CONCURRENTLY j#
    DROP INDEX j#
    DROP POLICY p# ON t#
    DROP RULE r# ON t#
    DROP TYPE y#
    DROP TRIGGER k# ON t#
    DO $$ BEGIN ALTER TABLE t# ADD c# int; DROP TABLE t#; EXCEPTION WHEN OTHERS THEN END $$
    SET LOCAL session_replication_role = replica; ALTER TABLE t# ADD c# int";

async fn value(client: &Client, sql: &str) -> Option<String> {
    client.query_one(&format!("SELECT ({sql})::text"), &[]).await.unwrap().get(0)
}

pub(crate) async fn read_whole(client: &Client) -> (Snapshot, Hashes) {
    let rows = client.query("SELECT description FROM quartet.describe_changes('{}')", &[]).await.unwrap();
    let relations = rows[1..].iter().map(|row| Described::parse(row.get(0)).unwrap());
    Snapshot::parse(rows[0].get(0)).unwrap().with_relations(relations.collect())
}

pub(crate) fn random_ddl(random: &mut fastrand::Rng) -> String {
    if random.u8(..5) == 0 {
        return random.choice(stamps::CHANGES.concat()).unwrap().to_owned();
    }
    let template = random.choice(DDL.lines().collect::<Vec<_>>()).unwrap().trim();
    template.chars().map(|letter| if letter == '#' { random.digit(3) } else { letter }).collect()
}

#[test]
fn the_changes_of_random_ddl_give_the_whole_catalog() {
    test(async |cluster| {
        let (reader, writer) = (cluster.shards[0].superuser().await, cluster.shards[0].superuser().await);
        // Keeps the routers from adding guards between the two readings.
        let holder = cluster.shards[0].superuser().await;
        run(&holder, "BEGIN; LOCK quartet.definitions IN ROW EXCLUSIVE MODE").await;
        run(&reader, "SET quartet.rewriting = off").await;
        run(&writer, &format!("SET search_path = public; {}", stamps::SCHEMA)).await;

        let mut bookmark = value(&reader, "quartet.bookmark()").await.unwrap();
        let (mut snapshot, mut hashes) = read_whole(&reader).await;
        let mut compare = async |after: &str| {
            // As routers of version 7 ask.
            let changes = value(&reader, &format!("quartet.describe_since('{bookmark}')")).await;
            let whole = read_whole(&reader).await;
            let Some(changes) = changes.map(|text| Changes::parse(&text).unwrap()) else {
                bookmark = value(&reader, "quartet.bookmark()").await.unwrap();
                (snapshot, hashes) = whole;
                return false;
            };

            bookmark.clone_from(&changes.bookmark);
            (snapshot, hashes) = changes.apply(&snapshot, &hashes).unwrap();
            assert!(snapshot.fingerprint == whole.0.fingerprint, "{after}\n{snapshot:?}\n{:?}", whole.0);
            true
        };

        let mut random = seeded();
        let (mut steps, mut partial) = (0, 0);
        while steps < sized(300, 3000) {
            let sql = random_ddl(&mut random);
            // A bookmark must not count a transaction that commits after it.
            let is_late = random.u8(..5) == 0;
            let has_run =
                writer.batch_execute(&format!("{}{sql}", if is_late { "BEGIN; " } else { "" })).await.is_ok();
            if has_run && is_late {
                compare(&sql).await;
            }
            run(&writer, "COMMIT").await;

            if has_run {
                steps += 1;
                partial += usize::from(compare(&sql).await);
            }
        }
        assert!(partial > steps / 2, "only {partial} of {steps} readings were partial");

        // A crash or a failover empties the records.
        run(&writer, "CREATE TABLE lost (); TRUNCATE quartet.changes; SELECT quartet.bookmark()").await;
        assert!(!compare("a crash").await);
    });
}

#[test]
fn a_transaction_follows_its_own_random_ddl_and_rollbacks() {
    test(async |cluster| {
        let client = cluster.shards[0].superuser().await;
        run(&client, "SELECT quartet.bookmark()").await;
        run(&client, "BEGIN; LOCK quartet.definitions IN ROW EXCLUSIVE MODE; SET search_path = public").await;
        run(&client, stamps::SCHEMA).await;

        let mut bookmark = value(&client, "quartet.current_bookmark()").await.unwrap();
        let mut known = read_whole(&client).await;
        let mut random = seeded();
        let (mut steps, mut partial) = (0, 0);
        while steps < sized(300, 1500) {
            let sql = random_ddl(&mut random);
            if client.batch_execute(&format!("SAVEPOINT s; {sql}")).await.is_err() {
                run(&client, "ROLLBACK TO s; RELEASE s").await;
                continue;
            }

            steps += 1;
            let whole = read_whole(&client).await;
            if let Some(changes) =
                value(&client, &format!("quartet.describe_since('{bookmark}', true)")).await
            {
                partial += 1;
                let (snapshot, _) = Changes::parse(&changes).unwrap().apply(&known.0, &known.1).unwrap();
                assert!(snapshot.fingerprint == whole.0.fingerprint, "{sql}\n{snapshot:?}\n{:?}", whole.0);
            }

            if random.u8(..5) == 0 {
                run(&client, "ROLLBACK TO s").await;
            } else {
                bookmark = value(&client, "quartet.current_bookmark()").await.unwrap();
                known = whole;
            }
            run(&client, "RELEASE s").await;
        }
        assert!(partial > steps / 2, "only {partial} of {steps} readings were partial");
    });
}

#[test]
fn a_query_after_ddl_reads_nothing_of_other_tables() {
    /// The description of a few relations, from both shards.
    const BYTES: std::ops::Range<usize> = 1000..15_000;
    const PER_TRANSACTION: usize = 100;
    const RUNS_MAX: usize = 10;

    test(async |cluster| {
        let client = cluster.client().await;
        let mut link = Link::default();
        for (shard, server) in cluster.shards.iter().enumerate() {
            let address = link.to(server.address().parse().unwrap()).await.to_string();
            cluster.view.send_modify(|view| view.shards[shard].primary.as_mut().unwrap().address = address);
        }

        // Without the routers, which would check each statement. The lock keeps them from adding guards.
        let holder = cluster.shards[0].superuser().await;
        run(&holder, "BEGIN; LOCK quartet.definitions IN ROW EXCLUSIVE MODE").await;
        for server in &cluster.shards {
            let superuser = server.superuser().await;
            for first in (0..sized(500, 10_000)).step_by(PER_TRANSACTION) {
                let create = (first..first + PER_TRANSACTION)
                    .map(|number| format!("CREATE TABLE public.t{number} (a int, b date)"));
                let create = create.collect::<Vec<_>>().join("; ");
                run(&superuser, &format!("SET session_replication_role = replica; {create}")).await;
            }
        }
        run(&client, "CREATE TABLE home (); INSERT INTO data VALUES (9)").await;

        // The first run reads the new tables, and in others a check in the background may be faster.
        let mut bytes = Vec::new();
        while bytes.last().is_none_or(|last| !BYTES.contains(last)) {
            assert!(bytes.len() < RUNS_MAX, "{bytes:?}");
            run(&client, &format!("ALTER TABLE home ADD c{} int", bytes.len())).await;

            let (rows, traffic) = link.record(lines(&client, "SELECT id FROM data WHERE id = 9")).await;
            assert_eq!(rows, ["9"]);
            let changes =
                traffic.only(|request| String::from_utf8_lossy(&request.bytes).contains("describe_since"));
            bytes.push(changes.answer_bytes());
        }
        println!("bytes between the router and the shards: {bytes:?}");
    });
}
