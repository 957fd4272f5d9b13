//! `keepChangeStreams`, on PostgreSQL 17. `QUARTET_STREAMS_POSTGRES` names another version, such as `18.6`.

mod consumer;
#[cfg(feature = "long")]
mod debezium;
mod random;
mod slots;
mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_client::additions;
use quartet_client::database::Mode;
use quartet_client::streams::{SlotState, SlotsReport};
use quartet_test_support::{Server, Signal, free_ports, installed, until, until_true, within};
use serde_json::json;

use super::{login, psql, publish};
use crate::shard::cluster::{Cluster, Layout};
use crate::shard::elections::{insert, switch_over};
use crate::shard::instance::Instance;
use crate::shard::users::edit;
use consumer::{Consumer, Outcome, Program};

/// Longer than the waits for a missing replica and for a missing copy.
const SLOW: Duration = Duration::from_mins(3);

struct Source {
    cluster: Cluster,
    /// The router's port for shard 0. Those of the other shards follow.
    first_port: u16,
    subscriber: Server,
}

impl Source {
    /// `shards`: the number of instances of each. Change streams are not kept yet.
    async fn start(mode: Mode, shards: Vec<usize>) -> Self {
        let version = std::env::var("QUARTET_STREAMS_POSTGRES").unwrap_or_else(|_| "17.10".into());
        let programs = installed::postgres(&version);
        let tables = serde_json::from_value(json!([{"table": "data", "column": "id", "hash": {}}])).unwrap();
        let mut cluster = Cluster::new(&Layout { mode, shards, tables, ..Layout::default() });
        for instance in cluster.shards.iter_mut().flatten() {
            instance.process.command.env("QUARTET_POSTGRES_BIN", &programs);
        }

        let first_port = free_ports(20).windows(2).find(|pair| pair[0] + 1 == pair[1]).unwrap()[0];
        cluster.routers[0].process.command.env("QUARTET_SHARD_BASE", first_port.to_string());
        cluster.start_all().await;
        publish(&cluster).await;
        Self { cluster, first_port, subscriber: consumer::subscriber() }
    }

    fn keep_streams(&self, is_on: bool) {
        edit(&self.cluster, &format!("passwords/{}", additions::FILE), |all| {
            all["keepChangeStreams"] = is_on.into();
        });
    }

    fn login(&self, shard: usize) -> String {
        format!("{} port={}", login(&self.cluster), usize::from(self.first_port) + shard)
    }

    fn replicate(&self, shard: usize, command: &str) -> Result<String, String> {
        psql(&format!("{} replication=database", self.login(shard)), command)
    }

    fn create_by_sql(&self, shard: usize, slot: &str) {
        let create =
            format!("SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding', failover => true)");
        psql(&self.login(shard), &create).unwrap();
    }

    /// The primary continues, and sends nothing to its replicas any more.
    async fn cut_off_primary(&self, shard: usize) {
        assert!(self.primary(shard).await.signal_server(Signal::STOP, "walsender quartet"));
    }

    async fn primary(&self, shard: usize) -> &Instance {
        &self.cluster.shards[shard][self.cluster.primary(shard).await]
    }

    async fn rows(&self, shard: usize) -> BTreeSet<i64> {
        until("the primary shows its rows", async || {
            let rows =
                self.primary(shard).await.superuser().await?.query("SELECT id FROM data", &[]).await.ok()?;
            Some(rows.iter().map(|row| row.get(0)).collect())
        })
        .await
    }

    /// Judges as the operator does for `ChangeStreamsProtected`.
    async fn is_protected(&self, shard: usize, slot: &str) -> bool {
        let is_usable = |report: &SlotsReport| report.slots.get(slot) == Some(&SlotState::Usable);
        let Some(own) = slots(self.primary(shard).await).await else { return false };

        let mut is_protected = is_usable(&own) && !own.electable.is_empty();
        for (ordinal, is_ahead) in own.electable {
            let replica = slots(&self.cluster.shards[shard][ordinal as usize]).await;
            is_protected &= is_ahead && replica.as_ref().is_some_and(is_usable);
        }
        is_protected
    }

    async fn until_protected(&self, consumers: &[Consumer]) {
        for consumer in consumers {
            let is_protected = async || {
                self.copy_slots_now(consumer.shard);
                self.is_protected(consumer.shard, &consumer.slot).await.then_some(())
            };
            assert!(within(SLOW, is_protected).await.is_some(), "{} is not protected", consumer.slot);
        }
    }

    /// An idle replica looks for new slots only twice a minute.
    fn copy_slots_now(&self, shard: usize) {
        for instance in &self.cluster.shards[shard] {
            instance.signal_server(Signal::HUP, "slotsync worker");
        }
    }

    async fn consumers(&self) -> Vec<Consumer> {
        let mut consumers = Vec::new();
        for shard in 0..self.cluster.shards.len() {
            for program in [Program::Subscription, Program::RecvLogical] {
                consumers.push(Consumer::start(self, program, shard).await);
            }
        }
        consumers
    }

    async fn expect(&self, consumers: &[Consumer], expected: Outcome) {
        for consumer in consumers {
            assert_eq!(consumer.outcome(self).await, expected, "{}", consumer.slot);
        }
    }
}

async fn slots(instance: &Instance) -> Option<SlotsReport> {
    instance.member().slots().await.ok()
}

/// Waits until the query returns true.
async fn until_holds(instance: &Instance, query: &str) {
    let holds = async || {
        let row = instance.superuser().await?.query_one(query, &[]).await.ok()?;
        row.get::<_, bool>(0).then_some(())
    };
    assert!(within(SLOW, holds).await.is_some(), "not true: {query}");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_kept_while_the_setting_is_on_and_leave_nothing_behind() {
    let mut source = Source::start(Mode::Async, vec![2]).await;
    let consumers = source.consumers().await;
    insert(&source.cluster.session().await, 0..10).await;
    source.expect(&consumers, Outcome::Continues).await;

    source.keep_streams(true);
    source.until_protected(&consumers).await;
    let old = source.cluster.primary(0).await;
    switch_over(&source.cluster).await;
    insert(&source.cluster.session().await, 10..20).await;
    source.expect(&consumers, Outcome::Continues).await;
    source.cluster.streaming().await;
    source.until_protected(&consumers).await;

    source.keep_streams(false);
    let replica = &mut source.cluster.shards[0][old];
    until_true("the replica asks for a restart", async || {
        replica.report().await.is_some_and(|it| it.pending_restart)
    })
    .await;
    replica.start();
    let is_clean = "SELECT current_setting('primary_slot_name') = '' \
        AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name !~ '^quartet_[0-9]')";
    until_holds(replica, is_clean).await;
    insert(&source.cluster.session().await, 20..30).await;
    source.expect(&consumers, Outcome::Continues).await;

    source.cluster.streaming().await;
    switch_over(&source.cluster).await;
    insert(&source.cluster.session().await, 30..40).await;
    source.expect(&consumers, Outcome::Ended).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_replica_holds_nothing_up_and_its_forced_promotion_ends_the_streams() {
    let mut source = Source::start(Mode::Sync, vec![2]).await;
    source.keep_streams(true);
    let mut consumers = source.consumers().await;
    source.until_protected(&consumers).await;
    let primary = source.cluster.primary(0).await;
    let replica = 1 - primary;
    let session = source.cluster.session().await;
    session.batch_execute("CREATE TABLE deleted AS SELECT 1 AS id").await.unwrap();

    source.cluster.shards[0][replica].kill();
    insert(&session, 0..10).await;
    source.expect(&consumers, Outcome::Continues).await;
    assert!(!source.is_protected(0, &consumers[0].slot).await);

    session.batch_execute("DELETE FROM deleted").await.unwrap();
    let superuser = source.primary(0).await.superuser().await.unwrap();
    let is_freed = async || {
        superuser.batch_execute("VACUUM deleted").await.unwrap();
        superuser.query_opt("SELECT WHERE pg_relation_size('deleted') = 0", &[]).await.unwrap()
    };
    assert!(within(SLOW, is_freed).await.is_some(), "VACUUM frees no row");

    // The replica has valid copies, but lacks rows that both consumers have seen.
    consumers[1].set_running(false);
    source.cluster.shards[0][primary].kill();
    source.cluster.shards[0][replica].start();
    let url = format!("http://{}/topology/accept-loss", source.cluster.routers[0].http);
    until("the loss is accepted", async || {
        let request = quartet_client::http().build().unwrap().post(&url).bearer_auth("token");
        request.json(&json!({"shard": 0, "ordinal": replica})).send().await.ok()?.error_for_status().ok()
    })
    .await;
    source
        .cluster
        .until(0, "no promotion", |shard| shard.primary.filter(|new| *new as usize == replica))
        .await;
    insert(&source.cluster.session().await, 10..200).await;
    consumers[1].restart().await;
    source.expect(&consumers, Outcome::Ended).await;
}
