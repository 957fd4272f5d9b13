//! Each obstacle is named before the copy, and the import succeeds when the user does what its message says.

use std::process::Command;

use quartet_client::import::{Difference, Phase};
use quartet_client::rights::Access;
use quartet_test_support::installed::run;

use super::{DATA, Import, names};
use crate::shard::users::session;

/// `helper` has the rights of `app`, so only its partition of a table with a trigger is an obstacle.
const CHILDREN: &str = "CREATE ROLE stranger; CREATE ROLE helper IN ROLE app; CREATE ROLE admin LOGIN; SET ROLE app; \
    CREATE TABLE days (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE day_1 PARTITION OF days FOR VALUES IN (1); \
    CREATE TABLE day_2 PARTITION OF days FOR VALUES IN (2); INSERT INTO days VALUES (1), (2); \
    CREATE TABLE weeks (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE week PARTITION OF weeks DEFAULT; INSERT INTO weeks VALUES (1); \
    CREATE TRIGGER same BEFORE UPDATE ON weeks FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger(); \
    CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (data); INSERT INTO heir VALUES (1); \
    RESET ROLE; ALTER TABLE day_1 OWNER TO stranger; ALTER TABLE heir OWNER TO stranger; \
    ALTER TABLE day_2 OWNER TO helper; ALTER TABLE week OWNER TO helper; CREATE TABLE notes (id int PRIMARY KEY)";
/// Not even a superuser can turn off this trigger for a session.
const DDL_LOG: &str = "SET ROLE app; CREATE TABLE ddl_log (id serial PRIMARY KEY); RESET ROLE; \
    CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.ddl_log DEFAULT VALUES; END'; \
    CREATE EVENT TRIGGER logged ON ddl_command_end EXECUTE FUNCTION log_ddl(); ALTER EVENT TRIGGER logged ENABLE ALWAYS";

/// Each part of a message from this text to the end of its sentence.
fn sentences<'a>(message: &'a str, start: &str) -> Vec<&'a str> {
    let parts = message.split(". ").filter_map(|sentence| sentence.find(start).map(|at| &sentence[at..]));
    parts.map(|part| part.trim_end_matches('.')).collect()
}

fn message<'a>(differences: &'a [Difference], name: &str) -> &'a str {
    let found = differences.iter().find(|difference| difference.name == name);
    &found.unwrap_or_else(|| panic!("{name} is not in {differences:?}")).message
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remedies_for_owners_and_event_triggers_work() {
    let mut import = Import::new(DATA, 1).await;
    let superuser = import.as_superuser().await;
    superuser.batch_execute(&format!("{CHILDREN}; {DDL_LOG}")).await.unwrap();
    import.cluster.start_all().await;

    let obstacles = import.until_blocked_by("another owner than its parent").await;
    let mut remedies = sentences(&obstacles, "ALTER TABLE");
    remedies.sort_unstable();
    assert_eq!(
        remedies,
        ["day_1", "heir", "week"].map(|name| format!("ALTER TABLE public.{name} OWNER TO app"))
    );
    remedies.extend(sentences(&obstacles, "ALTER EVENT TRIGGER"));
    assert!(obstacles.contains("\"role-name/postgres\""), "{obstacles}");
    remedies.push("ALTER TABLE notes OWNER TO admin");
    superuser.batch_execute(&remedies.join(";")).await.unwrap();

    import.ask(|request| request.finish = true);
    let held = import.until(|it| it.message.contains("Read status.import.differences")).await;
    let held = held.differences.unwrap();
    assert_eq!(names(&held, true), ["role/admin"], "{held:#?}");
    assert!(message(&held, "role/admin").contains("CREATE USER NAME IN ROLE \"admin\""), "{held:#?}");
    superuser.batch_execute("CREATE USER migrator IN ROLE admin").await.unwrap();
    import.set_users(&[("migrator", Access::Granted)]);

    import.until(|it| it.phase == Phase::Done).await;
    import
        .has_same(
            "TABLE data; TABLE days; TABLE weeks; SELECT tableowner FROM pg_tables WHERE tablename = 'day_2'",
        )
        .await;
    session(&import.cluster, "migrator").await.batch_execute("ALTER TABLE notes ADD more int").await.unwrap();
}

/// Only a superuser can create the function, so the partition is refused.
const LOSSES: &str = "CREATE FUNCTION magnitude(int) RETURNS int IMMUTABLE LANGUAGE internal AS 'int4abs'; SET ROLE app; \
    CREATE TABLE days (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE day PARTITION OF days (CHECK (magnitude(id) > 0)) DEFAULT; \
    CREATE TABLE large AS SELECT generate_series(1, 60000); CREATE TABLE small AS SELECT 1; \
    CREATE TABLE events AS SELECT '1'::json; ALTER TABLE events REPLICA IDENTITY FULL; \
    ALTER TABLE data REPLICA IDENTITY NOTHING; SELECT lo_from_bytea(7, 'seven')";

#[tokio::test(flavor = "multi_thread")]
async fn each_name_accepts_only_what_its_message_says() {
    let mut import = Import::new(DATA, 1).await;
    import.as_superuser().await.batch_execute(LOSSES).await.unwrap();
    import.cluster.start_all().await;

    import.until_blocked_by(" MiB in all: public.large").await;
    import.accept(&["tables/without-key", "database/large-objects"]);
    let rest = import.until(|it| it.phase == Phase::Blocked && !it.message.contains("without-key")).await;
    assert!(rest.message.contains("\"table/public.data\""), "{rest:#?}");
    assert!(!rest.message.contains("public.small"), "{rest:#?}");

    import.accept(&["table/public.data"]);
    let refused = import.until_blocked_by("\"table/public.day\"").await;
    assert!(refused.contains("Queries of public.days will lack the rows of public.day."), "{refused}");

    let named = import.finish_accepting_all().await;
    assert!(message(&named, "tables/without-key").contains(" MiB"), "{named:#?}");
    assert!(names(&named, false).contains(&"table/public.small"), "{named:#?}");

    let uri = |port: u16| format!("postgresql://app:secret@127.0.0.1:{port}/app");
    let command = message(&named, "database/large-objects").split('`').nth(1).unwrap();
    let command = command
        .replace("OLD_URI", &uri(import.source.port))
        .replace("NEW_URI", &uri(import.cluster.ports()[0]));
    run(Command::new("sh").args(["-c", &command]));
    import
        .has_same("SELECT count(*) FROM large; TABLE small; TABLE events; TABLE data; SELECT lo_get(7)")
        .await;
}
