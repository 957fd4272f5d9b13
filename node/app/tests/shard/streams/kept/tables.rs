//! The first copy of a table does not get ahead of the replicas.

use quartet_client::database::Mode;
use quartet_test_support::until_true;

use super::Source;
use super::consumer::{Consumer, Outcome, Program};
use crate::shard::elections::insert;

const ROUTER_WAITS: &str = "SELECT FROM pg_stat_activity WHERE application_name = 'quartet-router' \
    AND query LIKE '%synchronized_standby_slots%' AND query_start > $1";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_table_of_a_subscription_gets_no_row_that_a_failover_loses() {
    let mut source = Source::start(Mode::Async, vec![2]).await;
    source.keep_streams(true);
    let mut consumers = [Consumer::start(&source, Program::Subscription, 0).await];
    source.until_protected(&consumers).await;

    let allow_copies = |consumer: &Consumer, count: u8| {
        consumer.sql(&format!("ALTER SYSTEM SET max_sync_workers_per_subscription = {count}"));
        consumer.sql("SELECT pg_reload_conf()");
    };
    allow_copies(&consumers[0], 0);
    insert(&source.cluster.session().await, 0..3).await;
    consumers[0].publish_again(&source).await;
    consumers[0].refresh().join().unwrap().unwrap();

    source.cut_off_primary(0).await;
    insert(&source.cluster.session().await, 3..6).await;
    let superuser = source.primary(0).await.superuser().await.unwrap();
    let since: std::time::SystemTime = superuser.query_one("SELECT now()", &[]).await.unwrap().get(0);
    allow_copies(&consumers[0], 1);
    until_true("the copy waits or is done", async || {
        let waits = !superuser.query(ROUTER_WAITS, &[&since]).await.unwrap().is_empty();
        waits || !consumers[0].sql("TABLE data").is_empty()
    })
    .await;
    assert_eq!(consumers[0].sql("TABLE data"), "");

    let old = source.cluster.primary(0).await;
    source.cluster.shards[0][old].kill();
    source.cluster.successor(0, old).await;
    insert(&source.cluster.session().await, 6..11).await;
    assert_eq!(source.rows(0).await, (0..3).chain(6..11).collect());
    source.expect(&consumers, Outcome::Continues).await;
}
