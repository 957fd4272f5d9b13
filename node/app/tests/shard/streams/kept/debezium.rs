//! Debezium, which reconnects by itself.

use std::time::Duration;

use quartet_client::database::Mode;
use quartet_test_support::within;

use super::{SLOW, Source};
use crate::shard::elections::{insert, switch_over};
use crate::shard::streams::long::{debezium, logs, rows};

const PACE: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
async fn debezium_gets_every_row_through_a_switchover_and_a_failover() {
    let mut source = Source::start(Mode::Sync, vec![2]).await;
    source.keep_streams(true);
    let mut consumer = debezium(&source.cluster, source.first_port);
    consumer.start();
    let mut count = 0;

    for is_planned in [true, false] {
        // It confirms a position only after a change.
        let session = source.cluster.session().await;
        let write_until_protected = async || {
            insert(&session, count..count + 1).await;
            count += 1;
            tokio::time::sleep(PACE).await;
            source.is_protected(0, "debezium").await.then_some(())
        };
        assert!(within(SLOW, write_until_protected).await.is_some(), "the slot is not protected");

        let old = source.cluster.primary(0).await;
        if is_planned {
            switch_over(&source.cluster).await;
        } else {
            source.cluster.shards[0][old].kill();
            source.cluster.successor(0, old).await;
        }

        insert(&source.cluster.session().await, count..count + 10).await;
        count += 10;
        logs(&consumer, |log| rows(log) == (0..count).collect()).await;
    }
}
