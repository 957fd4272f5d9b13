//! What the system catalog says about our functions and tables.

use quartet_test_support::until_true;
use tokio_postgres::Client;

use super::{OWNER, superuser, texts, two_shards};
use crate::shard::users::session;

/// Our functions that use the search path of their caller, and why that is safe. Those with a body in standard SQL are not
/// listed, because PostgreSQL binds their names when they are created.
const WITH_CALLERS_PATH: [(&str, &str); 12] = [
    ("activity(quartet.activity_row[])", "inlined into the client's statement; names its schemas"),
    ("batch(anyarray,text,integer)", "reads the client's own cursor; names its schemas"),
    ("builtin_functions()", "returns a constant"),
    ("check_definition()", "passes the path on; names its schemas"),
    ("keep(anyarray,refcursor)", "reads the client's own cursor; uses no names"),
    ("moved(anyarray,text,integer,integer)", "inlined into the client's statement"),
    ("named_in(text)", "inlined into functions that fix the path"),
    ("packed(anyarray)", "prints values as the client's statement would; names its schemas"),
    ("planned(regclass)", "runs for each plan; names its schemas"),
    ("reads_clock(text)", "inlined into functions that fix the path"),
    ("started()", "uses no names"),
    ("tables(quartet.tables_row[])", "inlined into the client's statement; names its schemas"),
];

/// The rights of `PUBLIC`, and why it has them. It may also call our functions that have the rights of their caller.
const OF_PUBLIC: [(&str, &str); 23] = [
    ("EXECUTE await_replica", "only waits"),
    ("EXECUTE check_caller", "reads the catalog, and the call stack in English"),
    ("EXECUTE close_detours", "revokes only what no level may have"),
    ("EXECUTE confirm_time", "works only in a query that clients cannot send"),
    ("EXECUTE exclude_grants", "takes only the lock that parsing an INSERT takes"),
    ("EXECUTE keep_validated", "checks the owner"),
    ("EXECUTE log_dropped_tables", "works only in an event trigger"),
    ("EXECUTE next_identity", "checks the right to insert"),
    ("EXECUTE record_change", "works only in an event trigger"),
    ("EXECUTE renew_catalog", "refuses clients that cannot write"),
    ("EXECUTE rewind_identity", "needs a value that the session has drawn"),
    ("EXECUTE watch", "checks the owner"),
    ("INSERT decisions.id", "for commits; its default refuses clients that cannot write"),
    ("INSERT definitions", "for the lock of DDL; a trigger refuses rows"),
    ("INSERT gate", "for the lock of commits; a trigger refuses rows"),
    ("SELECT changes", "has only OIDs"),
    ("SELECT decisions", "has no secrets"),
    ("SELECT definitions", "is empty"),
    ("SELECT gate", "is empty"),
    ("SELECT serializable", "for the update"),
    ("SELECT state", "for the description of the database"),
    (
        "UPDATE serializable.commits",
        "for commits; a trigger refuses clients that cannot write, and sets the value",
    ),
    ("USAGE quartet", "clients' statements call our functions"),
];

const UNFIXED: &str = "SELECT substr(oid::regprocedure::text, length('quartet.') + 1) FROM pg_proc \
    WHERE pronamespace = 'quartet'::regnamespace AND prosqlbody IS NULL \
    AND NOT EXISTS (SELECT FROM unnest(proconfig) AS setting \
    WHERE replace(setting, '\"', '') = 'search_path=pg_catalog, pg_temp')";
const GRANTED: &str = "SELECT privilege_type || ' ' || name FROM ( \
    SELECT nspname::text, nspacl FROM pg_namespace WHERE nspname = 'quartet' \
    UNION ALL SELECT relname, relacl FROM pg_class WHERE relnamespace = 'quartet'::regnamespace \
    UNION ALL SELECT relname || '.' || attname, attacl FROM pg_class JOIN pg_attribute ON attrelid = oid \
    WHERE relnamespace = 'quartet'::regnamespace \
    UNION ALL SELECT proname, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc \
    WHERE pronamespace = 'quartet'::regnamespace AND prosecdef) AS objects (name, list), aclexplode(list) WHERE grantee = 0";
/// Only the user that shows running queries and the role of monitors have predefined roles. So do the roles
/// that work on a table which a monitor has given to `pg_signal_backend`.
const TOO_POWERFUL: &str = "SELECT format('%s is in %s', member::regrole, roleid::regrole) FROM pg_auth_members \
    WHERE member >= 16384 AND roleid < 16384 \
    AND (pg_get_userbyid(member), pg_get_userbyid(roleid)) NOT IN (('quartet-console-activity', 'pg_read_all_stats'), \
    ('quartet monitor', 'pg_read_all_stats'), ('quartet monitor', 'pg_signal_backend')) \
    AND NOT (pg_get_userbyid(member) ~ '^quartet (guard|move) ' AND pg_get_userbyid(roleid) = 'pg_signal_backend' \
    AND roleid IN (SELECT relowner FROM pg_class)) \
    UNION ALL SELECT rolname || ' is a superuser' FROM pg_roles WHERE rolsuper AND rolname <> 'quartet'";

/// All that the lists above do not allow.
pub(super) async fn unlisted(superuser: &Client) -> Vec<String> {
    let settings =
        "SET search_path = pg_catalog, pg_temp; SET quote_all_identifiers = off; SET array_nulls = on";
    superuser.batch_execute(settings).await.unwrap();

    let mut found = texts(superuser, TOO_POWERFUL).await;
    for (query, list) in [(UNFIXED, &WITH_CALLERS_PATH[..]), (GRANTED, &OF_PUBLIC[..])] {
        let all = texts(superuser, query).await.into_iter();
        found.extend(all.filter(|name| list.iter().all(|(listed, _)| listed != name)));
    }
    found
}

/// What version 4 of the schema has allowed, and what a user could leave behind.
const EARLIER: &str = "DO $$ DECLARE routine regprocedure; BEGIN \
    FOR routine IN SELECT oid FROM pg_proc WHERE pronamespace = 'quartet'::regnamespace AND proname ~ '^(xxh3|on_|is_direct)' \
    LOOP EXECUTE format('ALTER FUNCTION %s RESET search_path', routine); END LOOP; END $$; \
    DROP FUNCTION quartet.stay_empty, quartet.only_conflict CASCADE; \
    REVOKE ALL ON quartet.gate, quartet.definitions, quartet.serializable FROM PUBLIC; \
    GRANT SELECT, UPDATE ON quartet.gate, quartet.definitions, quartet.serializable TO PUBLIC; \
    UPDATE quartet.serializable SET commits = 9223372036854775807; \
    ALTER TABLE quartet.serializable REPLICA IDENTITY DEFAULT; ALTER TABLE quartet.state REPLICA IDENTITY DEFAULT; \
    CREATE PUBLICATION everything FOR ALL TABLES; \
    COMMENT ON SCHEMA quartet IS '4'";

#[tokio::test(flavor = "multi_thread")]
async fn search_paths_and_public_rights_are_as_listed_also_after_an_upgrade() {
    let mut cluster = two_shards();
    cluster.start_all().await;
    let owner = session(&cluster, OWNER).await;
    let servers = [superuser(&cluster.shards[1][0]).await, superuser(&cluster.shards[0][0]).await];
    for server in &servers {
        assert_eq!(unlisted(server).await, [""; 0]);
        assert_eq!(texts(server, UNFIXED).await.len(), WITH_CALLERS_PATH.len(), "the list has too many");
    }

    // As if a router of the earlier version installed its functions beside this one.
    for server in &servers {
        server.batch_execute(EARLIER).await.unwrap();
    }
    for server in &servers {
        until_true("the schema is upgraded", async || unlisted(server).await.is_empty()).await;
    }
    let commit = "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO data VALUES (1), (101); COMMIT";
    owner.batch_execute(commit).await.unwrap();
}
