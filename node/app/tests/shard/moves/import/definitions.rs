//! Random changes of comments, views, functions, triggers and indexes arrive without a new copy.

use fastrand::Rng;
use quartet_client::import::Phase;
use quartet_test_support::{random, sized};
use tokio_postgres::Client;

use super::{DATA, Import, dump, rows};

const SCHEMA: &str = "CREATE DOMAIN amount AS int CONSTRAINT positive CHECK (VALUE > 0); CREATE TYPE pair AS (one int); \
    CREATE STATISTICS \"Odd's\" ON id, value FROM data; CREATE AGGREGATE tally(*) (sfunc = int8inc, stype = int8, initcond = 0); \
    CREATE POLICY own ON data USING (true); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC";
/// Each `#` becomes a random digit. The source refuses many results, for example because their object is missing.
const CHANGES: [&str; 20] = [
    "CREATE OR REPLACE FUNCTION f#(bigint) RETURNS int LANGUAGE sql AS 'SELECT count(*) + ## FROM data'",
    "CREATE OR REPLACE FUNCTION f#(int) RETURNS int SECURITY DEFINER SET search_path = public RETURN $1 * ##",
    "CREATE OR REPLACE PROCEDURE p#(note text DEFAULT E'\\\\#') LANGUAGE plpgsql AS 'BEGIN END'",
    "CREATE OR REPLACE FUNCTION mark#() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.value := NEW.value || ##; RETURN NEW; END'",
    "CREATE OR REPLACE TRIGGER t# BEFORE INSERT ON data FOR EACH ROW WHEN (NEW.id > #) EXECUTE FUNCTION mark#()",
    "CREATE OR REPLACE VIEW v# AS SELECT id FROM data WHERE id > f#(#) WITH CHECK OPTION",
    "CREATE OR REPLACE VIEW v# WITH (security_barrier) AS SELECT id FROM data WHERE value <> '#'",
    "CREATE OR REPLACE VIEW \"W #\" AS SELECT id, '{#,NULL}'::text[] AS tags FROM v#",
    "CREATE INDEX i# ON data (lower(value)) WHERE id > #",
    "CREATE INDEX CONCURRENTLY i# ON data USING hash (value)",
    "ALTER INDEX i# RENAME TO i#",
    "ALTER VIEW v# SET (security_invoker)",
    "REVOKE ALL ON v# FROM PUBLIC",
    "REVOKE ALL ON FUNCTION f#(int) FROM PUBLIC",
    "INSERT INTO data SELECT max(id) + 1, '#' FROM data",
    "DROP INDEX i#",
    "DROP TRIGGER t# ON data",
    "DROP VIEW \"W #\"",
    "DROP FUNCTION mark# CASCADE",
    "DROP PROCEDURE p#",
];
const COMMENTED: [&str; 15] = [
    "SCHEMA public",
    "TABLE data",
    "COLUMN data.value",
    "CONSTRAINT data_pkey ON data",
    "CONSTRAINT positive ON DOMAIN amount",
    "DOMAIN amount",
    "TYPE pair",
    "COLUMN pair.one",
    "STATISTICS \"Odd's\"",
    "AGGREGATE tally(*)",
    "POLICY own ON data",
    "VIEW v#",
    "INDEX i#",
    "TRIGGER t# ON data",
    "FUNCTION f#(int)",
];

async fn migrate(source: &Client, rng: &mut Rng) {
    for _ in 0..50 {
        let template = if rng.u8(..3) == 0 {
            let comment = rng.choice(["NULL", "'it''s ##'", "E'one\\n\\\\#'"]).unwrap();
            format!("COMMENT ON {} IS {comment}", rng.choice(COMMENTED).unwrap())
        } else {
            rng.choice(CHANGES).unwrap().to_owned()
        };

        let statement: String =
            template.chars().map(|letter| if letter == '#' { rng.digit(2) } else { letter }).collect();
        if source.batch_execute(&statement).await.is_ok() {
            println!("{statement}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_rows_do_not_depend_on_cost_no_copy() {
    let mut rng = random();
    let mut import = Import::new(&format!("{DATA}; {SCHEMA}"), 1).await;
    let source = import.on_source().await;
    migrate(&source, &mut rng).await;
    import.cluster.start_all().await;
    import.until(|it| it.phase >= Phase::Copying).await;

    for round in 0..sized(2, 6) {
        migrate(&source, &mut rng).await;
        source.batch_execute(&format!("CREATE FUNCTION round_{round}() RETURNS int RETURN 1")).await.unwrap();
        import.has_same("SELECT proname FROM pg_proc WHERE proname ^@ 'round_'").await;

        // Functions are first, so the driver is probably still at work.
        if rng.bool() {
            for router in &mut import.cluster.routers {
                router.process.kill();
                router.process.start();
            }
        }
    }

    migrate(&source, &mut rng).await;
    import.finish_accepting_all().await;
    assert_eq!(import.copies().await, 1);
    import.leaves_nothing().await;
    assert_eq!(dump(import.source.port, &[]), dump(import.cluster.ports()[0], &[]));

    let invalid = "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid";
    assert_eq!(rows(&import.cluster.session().await, invalid).await, Some(Vec::new()));
}
