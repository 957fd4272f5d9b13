//! What real applications have beside their rows.

use quartet_client::import::Phase;
use quartet_client::rights::Access;

use super::{DATA, Import, names, rows};
use crate::shard::cluster::connect_as;
use crate::shard::users::session;

/// Each user runs these statements.
const STATEMENTS: [&str; 14] = [
    "SELECT count(*) FROM shop.films WHERE fulltext @@ plainto_tsquery('crocodile')",
    "SELECT '03/04/2025'::date, '2025-01-01Z'::timestamptz",
    "TABLE films",
    "TABLE shop.reported",
    "TABLE shop.orders",
    "SELECT shop.price()",
    "TABLE public.later",
    "SELECT pubname, tablename FROM pg_publication_tables",
    "SELECT reloptions FROM pg_class WHERE relname = 'films'",
    "SELECT indexname FROM pg_indexes WHERE tablename = 'films'",
    "SELECT auth_name FROM spatial_ref_sys WHERE srid = 990000",
    "TABLE shop.events; TABLE shop.stock",
    "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE NOT convalidated; SELECT tgenabled FROM pg_trigger WHERE tgname = 'add_one'",
    "INSERT INTO shop.stock VALUES (-2, 1)",
];

#[tokio::test(flavor = "multi_thread")]
async fn an_application_behaves_as_before() {
    let mut import = Import::new("", 1).await;
    let superuser = import.as_superuser().await;
    for setting in ["shared_preload_libraries = pg_cron", "datestyle = dmy"] {
        superuser.batch_execute(&format!("ALTER SYSTEM SET {setting}")).await.unwrap();
    }
    import.source.process.kill();
    import.source.process.command.args(["-c", "cron.database_name=app"]);
    import.source.process.start();
    let superuser = import.as_superuser().await;
    superuser.batch_execute(include_str!("inputs.sql")).await.unwrap();
    import.set_users(&[("web", Access::ReadOnly)]);
    import.cluster.start_all().await;

    // Two things need a decision before the copy.
    import.until(|it| it.phase == Phase::Blocked && it.message.contains("\"table/shop.events\"")).await;
    import.accept(&["table/shop.events"]);
    let refused =
        import.until(|it| it.phase == Phase::Blocked && it.message.contains("\"view/shop.jobs\"")).await;
    assert!(refused.message.contains("cron.job"), "{refused:?}");
    import.accept(&["view/shop.jobs"]);
    import.until(|it| it.phase == Phase::Following).await;

    import.ask(|request| request.finish = true);
    let held = import.until(|it| it.message.contains("status.import.differences")).await;
    let held = held.differences.unwrap();
    assert_eq!(
        names(&held, true),
        ["access/web", "extension/pg_cron", "table/shop.events", "view/shop.jobs"]
    );
    assert!(names(&held, false).contains(&"database/collation"), "{held:#?}");

    // Both are noticed while the writers still run. Only the unique index needs a new copy.
    let source = connect_as("shop", "secret", &[import.source.port]).await.unwrap();
    import.set_users(&[("web", Access::Granted)]);
    source.batch_execute("CREATE UNIQUE INDEX ON films (id) WHERE id > 0").await.unwrap();
    import.until(|it| it.phase == Phase::Following && it.message.contains("started again")).await;
    source
        .batch_execute("ALTER TABLE films SET (autovacuum_enabled = off); INSERT INTO stock VALUES (1, 1)")
        .await
        .unwrap();
    import.has_same_as("shop", STATEMENTS[8]).await;

    import.accept(&["extension/pg_cron"]);
    let end = import.until(|it| it.phase == Phase::Done).await.differences.unwrap();
    assert_eq!(names(&end, true), ["extension/pg_cron", "table/shop.events", "view/shop.jobs"]);
    assert_eq!(import.copies().await, 2);
    import.leaves_nothing().await;

    for (name_there, user) in [("shop", "app"), ("web", "web")] {
        let source = connect_as(name_there, "secret", &[import.source.port]).await.unwrap();
        let copy = session(&import.cluster, user).await;
        if user == "app" {
            for side in [&source, &copy] {
                side.batch_execute("CREATE TABLE public.later AS SELECT 1").await.unwrap();
            }
        }
        for statement in STATEMENTS {
            assert_eq!(rows(&copy, statement).await, rows(&source, statement).await, "{user}: {statement}");
        }
        assert_eq!(
            rows(&copy, "TABLE shop.reported").await.map(|rows| rows.len()),
            (user == "web").then_some(1)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn text_that_is_not_utf8_is_named_before_the_copy() {
    let mut import = Import::new(DATA, 1).await;
    let ascii = "UPDATE pg_database SET encoding = pg_char_to_encoding('SQL_ASCII') WHERE datname = 'app'";
    import.as_superuser().await.batch_execute(ascii).await.unwrap();
    let source = import.on_source().await;
    source.batch_execute("INSERT INTO data VALUES (1, 'é'), (2, E'\\xe9')").await.unwrap();
    import.cluster.start_all().await;

    let message = import.until(|it| it.phase == Phase::Blocked).await.message;
    assert!(message.contains("SQL_ASCII") && message.contains("public.data"), "{message}");

    source.batch_execute("DELETE FROM data WHERE id = 2").await.unwrap();
    let named = import.finish_accepting_all().await;
    assert!(names(&named, false).contains(&"database/encoding"), "{named:#?}");
    import.has_same("TABLE data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_dump_does_not_show_holds_finish_and_other_databases_keep_their_roles() {
    let mut import = Import::new(DATA, 1).await;
    let superuser = import.as_superuser().await;
    superuser.batch_execute(include_str!("hidden.sql")).await.unwrap();
    superuser.batch_execute("CREATE DATABASE shop TEMPLATE app OWNER app").await.unwrap();
    let connect =
        "REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO web, gone, reader";
    superuser.batch_execute(connect).await.unwrap();

    import.ask(|request| request.source.database = "shop".into());
    import.set_users(&["web", "gone", "reader", "outsider"].map(|user| (user, Access::Granted)));
    import.cluster.start_all().await;
    import.until(|it| it.phase == Phase::Following).await;
    let server = import.cluster.shards[0][0].superuser().await.unwrap();
    server.batch_execute("CREATE ROLE others; CREATE ROLE other NOINHERIT IN ROLE others").await.unwrap();

    // This only stops a writer.
    superuser.batch_execute("ALTER ROLE web NOLOGIN").await.unwrap();
    let named = import.finish_accepting_all().await;
    let blocking = [
        "database/name",
        "extension/citext",
        "login/gone",
        "login/outsider",
        "login/reader",
        "row-security/service",
        "setting/app.tenant",
    ];
    assert_eq!(names(&named, true), blocking);
    assert!(names(&named, false).contains(&"materialized-view/public.stale"), "{named:#?}");

    let kept = "SELECT FROM pg_roles WHERE rolname = 'other' AND NOT rolinherit AND pg_has_role(oid, 'others', 'MEMBER')";
    assert_eq!(import.cluster.session().await.query(kept, &[]).await.unwrap().len(), 1);
}

/// The source is older if only `PATH` has the programs of a later version.
#[tokio::test(flavor = "multi_thread")]
async fn a_materialized_view_keeps_its_rows_or_holds_finish() {
    // Without a search path, `=` compares the values as text.
    let schema = "CREATE EXTENSION citext; \
        CREATE FUNCTION is_a(citext) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN $1 = 'a'; END $$; \
        CREATE MATERIALIZED VIEW small AS SELECT is_a('a'), now() > 'epoch' AS is_late; CREATE MATERIALIZED VIEW capital AS SELECT is_a('A')";
    let mut import = Import::start(schema, 1).await;
    let named = import.finish_accepting_all().await;

    for view in ["public.small", "public.capital"] {
        let query = format!("TABLE {view}");
        let theirs = rows(&import.on_source().await, &query).await.unwrap();
        let ours = rows(&import.cluster.session().await, &query).await.unwrap();
        let is_named = names(&named, true).contains(&format!("materialized-view/{view}").as_str());
        println!("{view}: {theirs:?} there, {ours:?} here");
        assert_eq!(is_named, theirs != ours, "{view}: {named:#?}");
    }
}
