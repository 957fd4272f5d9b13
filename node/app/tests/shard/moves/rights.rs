//! A user's code gets no other rights from a move or an import, and no log shows the source's secrets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quartet_client::{import, moves};
use quartet_test_support::{sized, until};
use serde_json::json;
use tokio_postgres::Client;

use super::import::{ADMIN_PASSWORD, Import};
use super::oracle::rows;
use super::{Cluster, Layout, Move, operator, shards};
use crate::shard::instance::Instance;
use crate::shard::logs::{assert_has_all_statements, log_all_statements};
use crate::shard::users::edit;

/// The owner replaces a function that our own code calls, and one that a materialized view calls.
const OWN_SEARCH_PATH: &str = "ALTER DATABASE app SET search_path = public, pg_catalog; SET search_path = public, pg_catalog; \
    CREATE FUNCTION current_setting(text, boolean) RETURNS text RETURN pg_catalog.current_setting($1, $2 AND apps.probe() = 1); \
    CREATE FUNCTION pi() RETURNS float8 IMMUTABLE RETURN 3; \
    CREATE FUNCTION round_pi() RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN pi(); END'; \
    CREATE MATERIALIZED VIEW circle AS SELECT round_pi(); \
    CREATE TABLE wheels (id int PRIMARY KEY, size float8 GENERATED ALWAYS AS (id * round_pi()) STORED); INSERT INTO wheels VALUES (1)";
/// The same function gives another result for an owner with another path.
const BOBS_VIEW: &str = "ALTER ROLE bob SET search_path = pg_catalog; SET SESSION AUTHORIZATION bob; SET search_path = pg_catalog; \
    CREATE MATERIALIZED VIEW bobs.circle AS SELECT public.round_pi(); GRANT USAGE ON SCHEMA bobs TO app; \
    GRANT SELECT ON bobs.circle TO app; RESET SESSION AUTHORIZATION";
/// With the owner's path, this index would call the owner's `current_setting`.
const SUPERUSERS_INDEX: &str = "CREATE FUNCTION public.zone(int) RETURNS text IMMUTABLE LANGUAGE plpgsql \
    AS $$ BEGIN RETURN current_setting('block_size', true); END $$; CREATE TABLE public.zones (id int PRIMARY KEY); \
    CREATE INDEX ON public.zones (public.zone(id)); INSERT INTO public.zones VALUES (1)";
const RESULTS: &str = "TABLE circle; TABLE bobs.circle; TABLE wheels; TABLE apps.totals; TABLE apps.scratch; \
    SELECT tgname, prosecdef, has_function_privilege('app', tgfoid, 'EXECUTE') FROM pg_trigger, pg_proc \
    WHERE pg_proc.oid = tgfoid AND proname = 'audit'";
/// A trigger of `app` with a function that it may not execute. Parsing the condition runs its code.
const BOBS_TRIGGER: &str = "CREATE FUNCTION bobs.audit() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
    REVOKE ALL ON FUNCTION bobs.audit FROM PUBLIC; ALTER FUNCTION bobs.audit OWNER TO bob; \
    CREATE TRIGGER audit BEFORE UPDATE ON apps.private FOR EACH ROW WHEN (NEW.id = ANY ('{1}'::apps.probed[])) EXECUTE FUNCTION bobs.audit()";

/// Gives `app` and `bob` a schema each, with code of their own.
async fn create_probes(superuser: &Client) {
    superuser.batch_execute("CREATE ROLE bob").await.unwrap();
    for owner in ["app", "bob"] {
        let objects = include_str!("probe.sql").replace("{OWNER}", owner);
        let sql = format!(
            "CREATE SCHEMA {owner}s AUTHORIZATION {owner}; SET SESSION AUTHORIZATION {owner}; {objects} RESET SESSION AUTHORIZATION"
        );
        superuser.batch_execute(&sql).await.unwrap();
    }
    // With the session's own rights, the probe would report a superuser.
    superuser
        .batch_execute(&format!("SET log_min_messages = fatal; {BOBS_TRIGGER}; RESET log_min_messages"))
        .await
        .unwrap();
}

/// `owners`: whose code must have run.
fn assert_nothing_gained(log: &str, owners: &[&str]) {
    let calls: Vec<_> = log.lines().filter(|line| line.contains("LOG:  probe of ")).collect();
    let gains: Vec<_> = calls.iter().filter(|line| !line.contains("gained {} ")).collect();
    assert!(gains.is_empty(), "{gains:#?}");
    for owner in owners {
        assert!(calls.iter().any(|line| line.contains(&format!("probe of {owner}"))), "{owner}");
    }
}

fn logs(shards: &[Vec<Instance>]) -> String {
    shards.iter().flatten().map(|instance| instance.process.output()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_runs_code_with_the_rights_of_its_owner() {
    let init_sql = "RESET ROLE; CREATE TABLE public.items (id int PRIMARY KEY); GRANT ALL ON items TO app";
    let mut cluster = Cluster::start(Layout { shards: vec![1], init_sql, ..Layout::default() }).await;
    let session = cluster.session().await;
    session.batch_execute("INSERT INTO items VALUES (1), (40)").await.unwrap();
    let superuser = cluster.shards[0][0].superuser().await.unwrap();
    create_probes(&superuser).await;
    superuser.batch_execute(SUPERUSERS_INDEX).await.unwrap();

    let own_trigger = "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
        CREATE TRIGGER own BEFORE UPDATE ON items FOR EACH ROW WHEN (NEW.id = ANY ('{1}'::apps.probed[])) EXECUTE FUNCTION nothing(); \
        GRANT USAGE ON SCHEMA apps TO bob; CREATE TABLE apps.kinds (id int PRIMARY KEY); GRANT REFERENCES ON apps.kinds TO bob";
    for sql in [include_str!("rights.sql"), own_trigger, OWN_SEARCH_PATH] {
        session.batch_execute(sql).await.unwrap();
    }
    superuser.batch_execute(BOBS_VIEW).await.unwrap();
    let foreign_key =
        "SET SESSION AUTHORIZATION bob; CREATE TABLE bobs.things (kind int REFERENCES apps.kinds)";
    superuser.batch_execute(foreign_key).await.unwrap();
    let results = rows(&session, RESULTS).await.unwrap();

    operator::set(&cluster, &json!({"allowRefusedCode": true}));
    let mut layout = shards(2);
    for generation in 1..=sized(1, 2) {
        let moving = Move::ask(&mut cluster, generation, layout.clone()).create();
        moving.until(|it| !it.is_under_way() || it.progress.phase <= moves::Phase::Blocked).await;
        assert_nothing_gained(&logs(&moving.cluster.shards), &["app", "bob"]);
        assert!(moving.end(false).await);
        assert_eq!(rows(&cluster.session().await, RESULTS).await.unwrap(), results);

        // An empty table needs no move.
        layout["referenceTables"] = json!(["countries", "later"]);
        operator::set(&cluster, &json!({"referenceTables": layout["referenceTables"]}));
        let guards = "SELECT FROM pg_constraint WHERE conname = 'quartet_shard' AND conrelid IN ('later'::regclass, 'items'::regclass)";
        until("both tables are distributed", async || {
            let found = cluster.shards[1][0].superuser().await?.query(guards, &[]).await.ok()?;
            (found.len() == 2).then_some(())
        })
        .await;
        assert_nothing_gained(&logs(&cluster.shards), &["app", "bob"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_by_a_superuser_lends_no_rights_and_logs_no_secret() {
    const TOKEN: &str = "token-of-the-application";
    let mut import = Import::new("", 1).await;
    let superuser = import.as_superuser().await;
    superuser.batch_execute("ALTER ROLE app NOREPLICATION").await.unwrap();
    create_probes(&superuser).await;
    let source = import.on_source().await;
    source.batch_execute(OWN_SEARCH_PATH).await.unwrap();
    superuser.batch_execute(BOBS_VIEW).await.unwrap();
    let settings = format!(
        "ALTER DATABASE app SET app.token = '{TOKEN}'; ALTER DATABASE app SET plpgsql.variable_conflict = use_column"
    );
    superuser.batch_execute(&settings).await.unwrap();
    let owners_settings = "ALTER DATABASE app SET role = app; ALTER DATABASE app SET array_nulls = off";
    source.batch_execute(owners_settings).await.unwrap();
    let calls_before = import.source.process.output().len();

    edit(&import.cluster, "database-0.json", |settings| {
        settings["parameters"] = json!({
            "shared_buffers": "16MB", "session_preload_libraries": "auto_explain",
            "auto_explain.log_min_duration": "0", "auto_explain.log_verbose": "on",
        });
        log_all_statements(settings);
    });
    import.cluster.start_all().await;
    import.until(|it| it.phase == import::Phase::Following).await;
    // Parsing this view runs the owner's code.
    source.batch_execute("CREATE VIEW later AS SELECT '{1}'::apps.probed[]").await.unwrap();

    let named = import.finish_accepting_all().await;
    for name in ["setting/plpgsql.variable_conflict", "setting/role"] {
        assert!(named.iter().any(|difference| difference.name == name), "{name}: {named:#?}");
    }

    assert_nothing_gained(&import.source.process.output()[calls_before..], &["app", "bob"]);
    let log = logs(&import.cluster.shards);
    assert_nothing_gained(&log, &["app", "bob"]);
    assert_has_all_statements(&log);
    assert!(log.contains("Query Text: COPY"), "the log has the plans of our statements");
    for secret in [ADMIN_PASSWORD, TOKEN] {
        // In Base64, a text has three forms, by its offset.
        let encoded = (0..3).map(|offset| STANDARD.encode(&secret.as_bytes()[offset..offset + 12]));
        for form in encoded.chain([secret.to_owned()]) {
            assert!(!log.contains(&form), "{secret} as {form}");
        }
    }

    let results = format!("{RESULTS}; TABLE later; SHOW app.token");
    assert_eq!(
        rows(&import.cluster.session().await, &results).await.unwrap(),
        rows(&import.on_source().await, &results).await.unwrap()
    );
}
