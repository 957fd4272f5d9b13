//! Sources whose objects have several owners, or one that cannot be a user.

use quartet_client::import::Phase;

use super::{ADMIN_PASSWORD, DATA, Import, names, rows};
use crate::shard::cluster::connect_as;

/// As a provider sets it up: `postgres` runs the migrations and is no superuser, and `app` may only use the tables.
const MANAGED: &str = "ALTER DATABASE app OWNER TO postgres; CREATE ROLE report; GRANT app TO postgres; SET ROLE postgres; \
    ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT ON TABLES TO app, report; \
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT USAGE ON SEQUENCES TO app; \
    CREATE TABLE data (id serial PRIMARY KEY); INSERT INTO data DEFAULT VALUES; CREATE VIEW shown AS TABLE data; \
    CREATE POLICY own ON data TO postgres, app USING (true); \
    RESET ROLE; ALTER ROLE postgres SET TimeZone = 'Asia/Tokyo'; ALTER ROLE app SET TimeZone = 'America/Lima'; \
    CREATE SCHEMA others AUTHORIZATION report";

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_takes_the_place_of_postgres_when_its_gains_are_accepted() {
    let mut import = Import::new("", 1).await;
    let first = import.as_superuser().await;
    first.batch_execute("CREATE USER provider SUPERUSER PASSWORD 'secret'").await.unwrap();
    let provider = connect_as("provider", "secret", &[import.source.port]).await.unwrap();
    let demote = format!(
        "ALTER ROLE postgres RENAME TO hidden; CREATE USER postgres REPLICATION PASSWORD '{ADMIN_PASSWORD}'"
    );
    provider.batch_execute(&format!("{demote}; {MANAGED}")).await.unwrap();
    import.ask(|request| request.finish = true);
    import.cluster.start_all().await;

    let held = import.until(|it| it.message.contains("Read status.import.differences")).await;
    let held = held.differences.unwrap();
    assert_eq!(names(&held, true), ["access/app"], "{held:#?}");
    assert!(held[0].message.contains("ownership of table public.data"), "{held:#?}");
    for difference in &held {
        assert!(!difference.message.contains("Not carried over: GRANT"), "{difference:?}");
        assert!(!difference.name.starts_with("default-privileges/") && difference.name != "role/postgres");
    }

    import.accept(&["access/app"]);
    import.until(|it| it.phase == Phase::Done).await;
    import.has_same("TABLE shown; SHOW TimeZone").await;
    let migration = "ALTER TABLE data ADD more int; CREATE TABLE later (); CREATE OR REPLACE VIEW shown AS SELECT id FROM data, later; \
        TABLE shown; SELECT has_table_privilege('report', 'later', 'SELECT')";
    assert_eq!(rows(&import.cluster.session().await, migration).await.unwrap(), [r#"[Some("t")]"#]);
}

/// When the trigger's condition is parsed, the owner's code attaches the function to another table.
const SECOND_TRIGGER: &str = "CREATE ROLE auditor; \
    CREATE FUNCTION audit() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
    REVOKE ALL ON FUNCTION audit FROM PUBLIC; ALTER FUNCTION audit OWNER TO auditor; SET ROLE app; \
    CREATE TABLE other (id int PRIMARY KEY); \
    CREATE FUNCTION attach() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN IF session_user <> 'postgres' THEN \
    CREATE OR REPLACE TRIGGER second BEFORE INSERT ON public.other EXECUTE FUNCTION public.audit(); END IF; RETURN true; END $$; \
    CREATE DOMAIN attaching AS int CHECK (attach()); RESET ROLE; \
    CREATE TRIGGER first BEFORE INSERT ON data FOR EACH ROW WHEN (NEW.id = ANY ('{1}'::attaching[])) EXECUTE FUNCTION audit()";

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_gets_no_other_trigger_with_a_function_that_it_may_not_execute() {
    let mut import = Import::new(DATA, 1).await;
    import.as_superuser().await.batch_execute(SECOND_TRIGGER).await.unwrap();
    import.cluster.start_all().await;

    import.until_blocked_by("has created the trigger second on public.other").await;
    let definers = "SELECT FROM pg_proc WHERE proname = 'audit' AND prosecdef";
    assert_eq!(rows(&import.cluster.session().await, definers).await, Some(Vec::new()));
}
