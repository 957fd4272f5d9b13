//! Migrations of the source succeed during an import, and arrive.

use quartet_client::import::Phase;
use quartet_test_support::{random, sized};

use super::{DATA, Import, dump};

/// Changes that PostgreSQL restricts for a published table, each with the way back.
const GAPS: [[&str; 2]; 7] = [
    ["ALTER TABLE data SET /* faster */ UNLOGGED", "ALTER TABLE data SET LOGGED"],
    ["DO $$ BEGIN EXECUTE 'alter table data set un' || 'logged'; END $$", "ALTER TABLE data SET LOGGED"],
    ["CALL unlog()", "ALTER TABLE data SET LOGGED"],
    ["ALTER TABLE data DROP CONSTRAINT data_pkey", "ALTER TABLE data ADD PRIMARY KEY (id)"],
    ["ALTER TABLE data DROP id", "ALTER TABLE data ADD id serial PRIMARY KEY"],
    ["ALTER TABLE data REPLICA IDENTITY NOTHING", "ALTER TABLE data REPLICA IDENTITY DEFAULT"],
    [
        "CREATE UNIQUE INDEX other ON data (id); ALTER TABLE data REPLICA IDENTITY USING INDEX other; DROP INDEX other",
        "ALTER TABLE data REPLICA IDENTITY DEFAULT",
    ],
];

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_can_replace_a_key_or_stop_logging_and_update_rows_in_one_transaction() {
    let unlog = "CREATE PROCEDURE unlog() LANGUAGE sql AS 'ALTER TABLE data SET UNLOGGED'";
    let mut import = Import::new(&format!("{DATA}; {unlog}"), 1).await;
    import.as_superuser().await;
    import.cluster.start_all().await;
    import.until(|it| it.phase == Phase::Following).await;

    let source = import.on_source().await;
    let mut migrations =
        GAPS.map(|[take, restore]| format!("{take}; UPDATE data SET value = value || '!'; {restore}"));
    for migration in &migrations {
        source.batch_execute(&format!("BEGIN; {migration}; ROLLBACK")).await.unwrap();
    }

    random().shuffle(&mut migrations);
    let mut copies = 1;
    // The long test needs more copies than may be incomplete in a row.
    for migration in migrations.iter().cycle().take(sized(1, 11)) {
        source.batch_execute(migration).await.unwrap();
        copies += 1;
        import.has_same("TABLE data").await;
        import.until(|it| it.phase == Phase::Following).await;
    }

    let named = import.finish_accepting_all().await;
    assert!(
        named
            .iter()
            .all(|difference| difference.name.starts_with("database/") || difference.name == "role/app"),
        "{named:#?}"
    );
    assert_eq!(import.copies().await, copies);
    import.leaves_nothing().await;
    assert_eq!(dump(import.source.port, &[]), dump(import.cluster.ports()[0], &[]));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_superuser_the_status_warns_before_a_table_is_published() {
    let mut import = Import::new(DATA, 1).await;
    // Publishing the table waits for this lock.
    let source = import.on_source().await;
    source.batch_execute("BEGIN; LOCK data IN SHARE MODE").await.unwrap();
    import.cluster.start_all().await;

    let warns = |message: &str| message.contains("drop a primary key or use SET UNLOGGED");
    import.until(|it| it.phase == Phase::Preparing && warns(&it.message)).await;
    assert!(source.query("SELECT FROM pg_publication_rel", &[]).await.unwrap().is_empty());

    source.batch_execute("ROLLBACK").await.unwrap();
    import.until(|it| it.phase == Phase::Following && warns(&it.message)).await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn migrations_of_the_source_arrive_also_during_the_comparison() {
    let mut import = Import::start(&format!("{DATA}; CREATE MATERIALIZED VIEW held AS SELECT 1"), 1).await;
    import.until(|it| it.phase == Phase::Following).await;
    let source = import.on_source().await;
    source.batch_execute("ALTER TABLE data DROP CONSTRAINT data_pkey").await.unwrap();
    import.until(|it| it.message.contains("no replica identity")).await;
    for migration in [
        "UPDATE data SET value = 'b'; ALTER TABLE data ADD PRIMARY KEY (id)",
        "ALTER TABLE data ADD more float8 DEFAULT random(); INSERT INTO data VALUES (1)",
        "TRUNCATE data; INSERT INTO data VALUES (2, 'c')",
        "ALTER TABLE data RENAME TO old; CREATE TABLE data (LIKE old INCLUDING ALL); INSERT INTO data VALUES (3, 'd')",
    ] {
        source.batch_execute(migration).await.unwrap();
        import.has_same("TABLE data").await;
        import.until(|it| it.phase == Phase::Following).await;
    }
    source.batch_execute("ALTER TABLE old DROP more").await.unwrap();
    import.has_same("TABLE old").await;
    import.until(|it| it.phase == Phase::Following).await;

    // Only the refresh of the view waits for this reader. A lock on a table would also stop the rounds before it.
    let blocker = import.cluster.shards[0][0].superuser().await.unwrap();
    blocker.batch_execute("BEGIN; TABLE held").await.unwrap();
    import.ask(|it| it.finish = true);
    import.until(|it| it.phase == Phase::Comparing).await;
    source.batch_execute("ALTER TABLE data ALTER value TYPE text USING value || '!'").await.unwrap();
    drop(blocker);
    import.until(|it| it.phase == Phase::Done).await;
    import.leaves_nothing().await;
    assert_eq!(dump(import.source.port, &[]), dump(import.cluster.ports()[0], &[]));
}
