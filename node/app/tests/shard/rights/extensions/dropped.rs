//! The extensions of the spec come back after the owner has dropped them, and their scripts find none of its objects.

use quartet_test_support::until;
use serde_json::json;
use tokio_postgres::Client;

use super::{CALLED, TRAP};
use crate::shard::rights::{superuser, texts, two_shards};
use crate::shard::users::edit;

/// Only a superuser can create `earthdistance`. It needs `cube`.
const EXTENSIONS: [&str; 2] = ["earthdistance", "citext"];
const INSTALLED: &str = "SELECT extname::text FROM pg_extension \
    WHERE extowner = 'app'::regrole AND extnamespace = to_regnamespace('public') AND extname <> 'cube' ORDER BY 1";
const BOTH: [&str; 2] = ["citext", "earthdistance"];

/// What a migration does next. It runs on both shards.
const MIGRATION: &str = "CREATE EXTENSION IF NOT EXISTS earthdistance; DROP TABLE IF EXISTS data; \
    CREATE TABLE data (id bigint, name citext, place earth); \
    INSERT INTO data VALUES (1, 'a', ll_to_earth(1, 1)), (101, 'A', ll_to_earth(2, 2))";

#[tokio::test(flavor = "multi_thread")]
async fn dropped_extensions_come_back_without_the_objects_of_the_owner() {
    let mut cluster = two_shards();
    for shard in 0..2 {
        edit(&cluster, &format!("database-{shard}.json"), |settings| {
            settings["databases"][0]["extensions"] = json!(EXTENSIONS);
        });
    }
    cluster.start_all().await;
    let owner = cluster.session().await;
    let servers = [superuser(&cluster.shards[0][0]).await, superuser(&cluster.shards[1][0]).await];

    // This drop passes no router.
    servers[1].batch_execute("DROP EXTENSION earthdistance").await.unwrap();
    until_both(&servers).await;

    for clean in [
        &["DROP EXTENSION cube, citext CASCADE"][..],
        &["BEGIN", "DROP EXTENSION earthdistance CASCADE", "COMMIT"],
        &["DROP SCHEMA public CASCADE", "CREATE SCHEMA public"],
        &["DROP SCHEMA public CASCADE; CREATE SCHEMA public"],
    ] {
        for sql in clean {
            owner.batch_execute(sql).await.unwrap();
        }
        assert_on_each(&servers, INSTALLED, &BOTH).await;
        owner.batch_execute(MIGRATION).await.unwrap();
        assert_eq!(texts(&owner, "SELECT count(DISTINCT name)::text FROM data").await, ["1"]);
    }

    // The owner's own schema, with a function that the script would find first.
    owner.batch_execute(&format!("DROP SCHEMA public CASCADE; CREATE SCHEMA public; {TRAP}")).await.unwrap();
    assert_on_each(&servers, CALLED, &["aside.cube_is_point"]).await;
    let schema_owner = "SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = 'public'";
    assert_on_each(&servers, schema_owner, &["app"]).await;

    // An object with the name of one of the extension is neither adopted nor replaced.
    let namesake = "DROP SCHEMA public, aside CASCADE; CREATE SCHEMA public; \
        CREATE FUNCTION public.earth() RETURNS float8 LANGUAGE sql RETURN 7";
    owner.batch_execute(namesake).await.unwrap();
    assert_on_each(&servers, INSTALLED, &["citext"]).await;
    assert_on_each(&servers, "SELECT earth()::text", &["7"]).await;

    // The manager gives way to a transaction that is preparing the trap, and tries again later.
    let other = cluster.session().await;
    other.batch_execute(&format!("BEGIN; {TRAP}")).await.unwrap();
    owner.batch_execute("DROP FUNCTION earth; DROP EXTENSION IF EXISTS earthdistance").await.unwrap();
    assert_on_each(&servers, INSTALLED, &["citext"]).await;
    other.batch_execute("COMMIT").await.unwrap();
    until_both(&servers).await;
    assert_on_each(&servers, CALLED, &["aside.cube_is_point"]).await;
}

async fn assert_on_each(servers: &[Client], query: &str, expected: &[&str]) {
    for server in servers {
        assert_eq!(texts(server, query).await, expected, "{query}");
    }
}

async fn until_both(servers: &[Client]) {
    for server in servers {
        until("the extensions are back", async || (texts(server, INSTALLED).await == BOTH).then_some(()))
            .await;
    }
}
