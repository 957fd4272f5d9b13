//! Access levels and change streams in a move.

use quartet_client::rights::Access::{Owner, ReadOnly, ReadWrite};
use serde_json::json;

use super::operator::Move;
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::streams::{create_slot, is_lost};
use crate::shard::users::{TABLES, check_levels, session, set_levels};

#[tokio::test(flavor = "multi_thread")]
async fn levels_move_with_the_data_and_change_streams_end_with_an_error() {
    let mut cluster = Cluster::start(Layout { shards: vec![1], init_sql: TABLES, ..Layout::default() }).await;
    let levels = [Owner, ReadWrite, ReadOnly];
    set_levels(&cluster, levels);
    check_levels(&cluster, levels).await;
    cluster.session().await.batch_execute("CREATE PUBLICATION changes FOR TABLE data").await.unwrap();
    create_slot(&cluster, "events").await;
    for (generation, shards) in [(1, 2), (2, 1)] {
        let rules = json!([{"table": "data", "column": "id", "hash": {}}]);
        let layout = json!({"shards": shards, "sharding": rules, "referenceTables": []});
        assert!(Move::ask(&mut cluster, generation, layout).create().end(false).await);
        check_levels(&cluster, levels).await;
        cluster
            .session()
            .await
            .batch_execute(&format!("CREATE TABLE later_{generation} (id int)"))
            .await
            .unwrap();
        session(&cluster, "cdc").await.batch_execute(&format!("TABLE later_{generation}")).await.unwrap();
    }
    is_lost(&cluster, "events").await;
}
