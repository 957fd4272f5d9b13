//! The metric behind the alert for a sequence that is near its end.

use quartet_test_support::until_true;

use crate::shard::cluster::{Cluster, Layout};

const USED: &str = r#"postgres_sequence_used_ratio{database="app"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_fullest_sequence_is_measured_against_its_column_until_both_are_widened() {
    let cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let session = cluster.session().await;
    let becomes = async |sql: &str, percent: f64| {
        for statement in sql.split(';') {
            session.batch_execute(statement).await.expect(statement);
        }
        let is_reached = |used: f64| (used * 100.0 - percent).abs() < 1.0;
        until_true(sql, async || cluster.shards[0][0].metric(USED).await.is_some_and(is_reached)).await;
    };

    let unused: Vec<_> = (0..100).map(|number| format!("CREATE SEQUENCE unused_{number}")).collect();
    let others = "CREATE SEQUENCE ring MAXVALUE 9 CYCLE; SELECT setval('ring', 9); \
        CREATE SEQUENCE down INCREMENT -1 MINVALUE -1000; SELECT setval('down', -300)";
    let orders = "CREATE TABLE orders (id serial); SELECT setval('orders_id_seq', 1932735282); \
        ALTER SEQUENCE orders_id_seq AS bigint";
    becomes(&format!("{}; {others}; {orders}", unused.join(";")), 90.0).await;
    becomes("ALTER TABLE orders ALTER id TYPE bigint", 30.0).await;
}
