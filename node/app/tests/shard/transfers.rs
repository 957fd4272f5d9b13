//! Random faults while an instance copies its primary, or rewinds to it.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_test_support::{Link, Signal, free_port, loopback, until};

use super::cluster::{Cluster, Layout, connect};
use super::instance::OVERLAPPING_FAULTS;
use crate::transfers::{self, MEMBERS, Subject, Writer};

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_survives_faults_during_a_copy_and_a_rewind() {
    let mut cluster = Cluster::new(&Layout { shards: vec![MEMBERS], ..Layout::default() });
    let mut link = Link::default();
    for instance in &mut cluster.shards[0] {
        instance.expected_copies = OVERLAPPING_FAULTS;
        instance.advertised = free_port();
        link.relay(loopback(instance.advertised), loopback(instance.port), Duration::ZERO).await;
    }
    cluster.start_all().await;

    let ports = cluster.ports();
    let writer = Writer::start(move |_, number| {
        let ports = ports.clone();
        async move {
            connect(&ports).await?.batch_execute(&format!("INSERT INTO data VALUES ({number})")).await.ok()
        }
    });
    transfers::run(Shard { cluster, link, rewinds: false }, writer, 2).await;
}

struct Shard {
    cluster: Cluster,
    link: Link,
    /// The last transfer was a rewind. It alternates with a copy.
    rewinds: bool,
}

impl Shard {
    /// Kills the primary after a write that no replica has. Returns when it has a successor.
    async fn lose_primary(&mut self, primary: usize, id: i64) {
        let instance = &mut self.cluster.shards[0][primary];
        let session = until("the primary answers", async || instance.superuser().await).await;
        instance.signal_server(Signal::STOP, "walsender");
        let write = format!("SET synchronous_commit = local; INSERT INTO data VALUES ({id})");
        session.batch_execute(&write).await.unwrap();
        instance.kill();

        self.cluster.successor(0, primary).await;
    }
}

impl Subject for Shard {
    fn link(&self) -> &Link {
        &self.link
    }

    async fn prepare(&mut self, random: &mut fastrand::Rng) -> usize {
        let primary = self.cluster.primary(0).await;
        self.rewinds = !self.rewinds;
        if self.rewinds {
            self.lose_primary(primary, random.i64(..0)).await;
            return primary;
        }

        let replica = (primary + random.usize(1..MEMBERS)) % MEMBERS;
        self.cluster.wipe(0, replica).await;
        replica
    }

    async fn sender(&self, _: usize) -> usize {
        self.cluster.primary(0).await
    }

    fn process(&self, member: usize) -> u32 {
        self.cluster.shards[0][member].process.id().unwrap()
    }

    fn start(&mut self, member: usize) {
        self.cluster.shards[0][member].start();
    }

    fn kill(&mut self, member: usize) {
        self.cluster.shards[0][member].kill();
    }

    async fn recover(&self) {
        self.cluster.streaming().await;
        for instance in &self.cluster.shards[0] {
            until("no copy is reported", async || instance.journal().await.progress.is_empty().then_some(()))
                .await;
        }
    }

    async fn written(&self, member: usize) -> BTreeSet<u64> {
        let rows = self.cluster.rows(0, member).await.into_iter();
        rows.map(|id| u64::try_from(id).unwrap_or_else(|_| panic!("row {id} of a former primary is back")))
            .collect()
    }
}
