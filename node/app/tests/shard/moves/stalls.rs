//! A copy ends also if its server keeps crashing, and a phase without progress ends with a failure.

use std::time::Duration;

use quartet_client::import;
use quartet_client::moves::Phase;
use quartet_test_support::{random, sized, until};
use serde_json::{Value, json};

use super::import::Import;
use super::operator::{hold_back, set};
use super::oracle::rows;
use super::{Cluster, Layout, Move};

const TABLES: usize = 25;
/// Half of the time in which the copy of `stalls.sql` makes progress.
const GIVE_UP_AFTER_MS: u64 = 10_000;
const SLOW: &str = include_str!("stalls.sql");

async fn start(init_sql: &'static str) -> Cluster {
    Cluster::start(Layout { shards: vec![1], init_sql, ..Layout::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_ends_although_the_new_primary_keeps_crashing() {
    let (mut cluster, mut rng) = (start("").await, random());
    let session = cluster.session().await;
    let tables: Vec<_> = (0..TABLES).map(|number| format!("t{number}")).collect();
    for table in &tables {
        let create = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} SELECT generate_series(1, 100)"
        );
        session.batch_execute(&create).await.unwrap();
    }
    let superuser = cluster.shards[0][0].superuser().await.unwrap();
    superuser.batch_execute("CREATE PUBLICATION everything FOR ALL TABLES").await.unwrap();

    let held = hold_back(&cluster).await;
    let mut moving = Move::ask(&mut cluster, 1, json!({"shards": 1})).create();
    let kills = sized(5, 20);
    for kill in 1..=kills {
        // PostgreSQL is about to finish the next table.
        let ready = format!(
            "SELECT FROM pg_subscription_rel HAVING count(*) FILTER (WHERE srsubstate = 'r') >= {}",
            kill * TABLES / kills - 1
        );
        moving.until(|it| it.progress.phase >= Phase::Copying).await;
        until("more tables are copied", async || {
            moving.new[0][0].superuser().await?.query_one(&ready, &[]).await.ok()
        })
        .await;
        for table in &tables {
            session.batch_execute(&format!("INSERT INTO {table} VALUES (100 + {kill})")).await.unwrap();
        }

        tokio::time::sleep(Duration::from_millis(rng.u64(..400))).await;
        if rng.u8(..5) == 0 {
            moving.new[0][0].start();
        } else {
            moving.new[0][0].kill_server();
        }
    }

    // A crash leaves this state if it comes just after PostgreSQL has dropped a table's slot.
    let forget = "UPDATE pg_subscription_rel SET srsubstate = 'f' WHERE srrelid = 't0'::regclass AND srsubstate = 'r' RETURNING 1";
    moving.until(|it| it.progress.phase == Phase::Comparing).await;
    until("a slot is lost", async || moving.new[0][0].superuser().await?.query_one(forget, &[]).await.ok())
        .await;
    drop(held);
    assert!(moving.end(false).await);

    let session = cluster.session().await;
    for table in &tables {
        assert_eq!(rows(&session, &format!("TABLE {table}")).await.unwrap().len(), 100 + kills, "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_phase_of_a_move_ends_without_progress_and_only_then() {
    let mut cluster = start(SLOW).await;
    let (session, open) = (cluster.session().await, cluster.session().await);
    session.batch_execute("TABLE slow").await.unwrap();

    for (generation, phase) in (1..).zip([Phase::Creating, Phase::Preparing, Phase::Copying]) {
        set(&cluster, &json!({"giveUpAfterMs": Value::Null}));
        if phase == Phase::Preparing {
            open.batch_execute("BEGIN; TABLE slow").await.unwrap();
        }
        let asked = Move::ask(&mut cluster, generation, json!({"shards": 1}));
        let moving = if phase == Phase::Creating { asked } else { asked.create() };
        moving.until(|it| it.progress.phase == phase).await;

        let limit_ms = if phase == Phase::Copying { GIVE_UP_AFTER_MS } else { 1000 };
        set(moving.cluster, &json!({"giveUpAfterMs": limit_ms}));
        let message = moving.until(|it| it.progress.phase == Phase::Failed).await.progress.message;
        assert!(message.contains("without progress"), "{message}");
        if phase == Phase::Copying {
            assert!(message.contains("public.slow"), "{message}");
            assert!(moving.new[0][0].process.output().contains("copying row 100"));
        }

        until("DDL works again", async || {
            session.batch_execute("CREATE TABLE more (); DROP TABLE more").await.ok()
        })
        .await;
        open.batch_execute("ROLLBACK").await.unwrap();
        moving.cancel();
        assert!(!moving.end(true).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_ends_without_progress_and_only_then() {
    let mut import = Import::start(SLOW, 1).await;
    import.until(|it| it.phase == import::Phase::Copying).await;
    set(&import.cluster, &json!({"giveUpAfterMs": GIVE_UP_AFTER_MS}));
    let message = import.until(|it| it.phase == import::Phase::Failed).await.message;
    assert!(message.contains("without progress in Copying") && message.contains("public.slow"), "{message}");
    assert!(import.cluster.shards[0][0].process.output().contains("copying row 100"));
    import.leaves_nothing().await;

    // The creation of a slot waits for this transaction.
    let open = import.on_source().await;
    open.batch_execute("BEGIN; SELECT txid_current()").await.unwrap();
    import.ask(|request| request.finish = true);
    import.until(|it| it.message.contains("without progress in Preparing")).await;
    import.leaves_nothing().await;
}
