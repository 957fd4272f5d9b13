//! A busy primary that crashes is rewound, not copied.

use quartet_test_support::{Signal, sized, until, until_true};

use super::cluster::{Cluster, Layout};
use super::space::Small;
use super::users::edit;

/// Returns the new primary.
async fn fail_over(cluster: &mut Cluster, old: usize) -> usize {
    cluster.shards[0][old].kill();
    cluster.until(0, "no failover", |shard| shard.primary.filter(|new| *new as usize != old)).await as usize
}

async fn assert_rewound(cluster: &Cluster, old: usize) {
    cluster.streaming().await;
    assert!(cluster.shards[0][old].process.output().contains("rewound to the primary"));
    assert_eq!(cluster.rows(0, old).await, cluster.rows(0, 1 - old).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_rewound_while_its_successor_writes_new_segments() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let mut id = 0;
    for _ in 0..sized(1, 5) {
        let old = cluster.primary(0).await;
        let new = fail_over(&mut cluster, old).await;
        let session = until("the primary answers", async || cluster.shards[0][new].superuser().await).await;
        session.batch_execute("SET synchronous_commit = local").await.unwrap();

        let instance = &mut cluster.shards[0][old];
        let before = instance.process.output().len();
        instance.start();
        until_true("the rewind has ended", async || {
            if instance.data().join("manager/rewinding").exists() {
                id += 1;
                let write = format!("INSERT INTO data VALUES ({id}); SELECT pg_switch_wal(), pg_sleep(0.1)");
                session.batch_execute(&write).await.unwrap();
            }
            let log = instance.process.output().split_off(before);
            assert!(!log.contains("step=Clone"), "{log}");
            log.contains("rewound to the primary")
        })
        .await;
        assert_rewound(&cluster, old).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_crashes_during_a_checkpoint_is_rewound() {
    let mut small = Small::start(2).await;
    let old = small.cluster.primary(0).await;
    let session = small.primary().await;
    let holds = async |query: &str| until(query, async || session.query_one(query, &[]).await.ok()).await;
    let instance = &small.cluster.shards[0][old];

    // Neither `wal_keep_size` nor the replica's slot reaches back to the last complete checkpoint.
    session.batch_execute("CHECKPOINT").await.unwrap();
    assert!(instance.signal_server(Signal::STOP, "checkpointer"));
    for round in 0..4 {
        let write = format!(
            "INSERT INTO data SELECT {round} * 2000 + n, repeat('x', 1000) FROM generate_series(1, 2000) n; \
             SELECT pg_switch_wal()"
        );
        session.batch_execute(&write).await.unwrap();
    }
    holds("SELECT FROM pg_replication_slots WHERE pg_current_wal_lsn() - restart_lsn < 1e6").await;
    instance.signal_server(Signal::CONT, "checkpointer");
    holds("SELECT FROM pg_stat_activity WHERE wait_event = 'CheckpointWriteDelay'").await;

    fail_over(&mut small.cluster, old).await;
    small.cluster.shards[0][old].start();
    assert_rewound(&small.cluster, old).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parameter_with_which_no_server_starts_costs_no_copy() {
    let mut cluster = Cluster::start(Layout::default()).await;
    let set_huge_pages = |cluster: &Cluster, value: &str| {
        edit(cluster, "database-0.json", |settings| {
            settings["parameters"]["huge_pages"] = value.into();
            // No machine has pages of this size.
            settings["parameters"]["huge_page_size"] = "1kB".into();
        });
    };
    let old = cluster.primary(0).await;
    fail_over(&mut cluster, old).await;

    // First the recovery before the rewind fails, and then each start as a replica.
    set_huge_pages(&cluster, "on");
    let instance = &mut cluster.shards[0][old];
    instance.start();
    until_true("five starts have failed", async || {
        instance.process.output().matches("PostgreSQL exited").count() >= 5
    })
    .await;

    set_huge_pages(&cluster, "off");
    cluster.shards[0][old].start();
    assert_rewound(&cluster, old).await;
}
