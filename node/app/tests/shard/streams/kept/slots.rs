//! A slot is reported as protected only if routers would admit its consumer on a new primary.

use quartet_client::database::Mode;
use quartet_client::streams::SlotState;
use quartet_test_support::sharded::INTERNAL_PASSWORD;
use quartet_test_support::{Signal, until_true, within};

use super::consumer::{Consumer, Creation, Outcome, Program};
use super::{SLOW, Source, slots};
use crate::shard::elections::{insert, switch_over};
use crate::shard::streams::{GAP, psql};

async fn until_primary_reports(source: &Source, slot: &str, state: SlotState) {
    until_true(&format!("{slot} is {state:?}"), async || {
        let report = slots(source.primary(0).await).await.unwrap_or_default();
        report.is_kept && report.slots.get(slot) == Some(&state)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_waits_for_the_copy_of_a_slot_that_was_created_again_even_without_a_report() {
    let source = Source::start(Mode::Sync, vec![2]).await;
    source.keep_streams(true);
    let mut consumers = [Consumer::start(&source, Program::RecvLogical, 0).await];
    source.until_protected(&consumers).await;
    let old = source.cluster.primary(0).await;
    let primary = &source.cluster.shards[0][old];
    let replica = &source.cluster.shards[0][1 - old];

    // The replica keeps its copy of the first slot.
    assert!(replica.signal_server(Signal::STOP, "slotsync worker"));
    insert(&source.cluster.session().await, 0..10).await;
    consumers[0].create_again(&source, Creation::ByConsumer).await;
    until_true("the old copy does not count", async || {
        let copies = slots(replica).await.unwrap_or_default().slots;
        let own = slots(primary).await.unwrap_or_default();
        copies.get(&consumers[0].slot) == Some(&SlotState::Pending) && own.delays_switchover
    })
    .await;

    // The manager calls this function while a copy is missing.
    let manager = format!(
        "host=127.0.0.1 port={} user=quartet password={INTERNAL_PASSWORD} dbname=postgres",
        primary.port
    );
    psql(&manager, "ALTER FUNCTION pg_log_standby_snapshot RENAME TO hidden").unwrap();
    until_true("the report is missing", async || slots(primary).await.is_none()).await;
    assert!(primary.drain().await);
    until_true("the switchover waits", async || {
        primary.process.output().contains("waiting for the replicas to copy the slots")
    })
    .await;

    psql(&manager, "ALTER FUNCTION hidden RENAME TO pg_log_standby_snapshot").unwrap();
    replica.signal_server(Signal::CONT, "slotsync worker");
    let is_replaced = async || {
        source.copy_slots_now(0);
        primary.drain().await;
        source.cluster.overview(0).await?.primary.filter(|new| *new as usize != old)
    };
    assert!(within(SLOW, is_replaced).await.is_some(), "no switchover");
    insert(&source.cluster.session().await, 10..20).await;
    source.expect(&consumers, Outcome::Continues).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_from_sql_continues_and_one_that_was_last_read_without_the_setting_is_not_protected() {
    let source = Source::start(Mode::Sync, vec![2]).await;
    source.create_by_sql(0, "unprotected");
    let start =
        |slot: &str| source.replicate(0, &format!("START_REPLICATION SLOT {slot} LOGICAL 0/0 (unknown)"));
    // The router admits the command, and only the plugin refuses its option.
    let is_admitted = |slot: &str| start(slot).unwrap_err().contains("option \"unknown\"");
    assert!(is_admitted("unprotected"));

    source.keep_streams(true);
    source.create_by_sql(0, "unseen");
    until_primary_reports(&source, "unprotected", SlotState::Pending).await;
    let superuser = source.primary(0).await.superuser().await.unwrap();
    let advance = "SELECT pg_log_standby_snapshot(); \
        SELECT pg_replication_slot_advance(slot, pg_current_wal_lsn()) FROM unnest('{unprotected, unseen}'::name[]) AS slot";
    let advance_until_protected = async || {
        superuser.batch_execute(advance).await.unwrap();
        source.copy_slots_now(0);
        source.is_protected(0, "unseen").await.then_some(())
    };
    assert!(within(SLOW, advance_until_protected).await.is_some(), "the slot is not protected");
    assert!(!source.is_protected(0, "unprotected").await);

    switch_over(&source.cluster).await;
    insert(&source.cluster.session().await, 0..10).await;
    assert!(is_admitted("unseen"));
    assert!(start("unprotected").unwrap_err().contains(GAP));

    let _ = source.replicate(0, "SELECT pg_drop_replication_slot('unprotected')");
    source.create_by_sql(0, "unprotected");
    until_primary_reports(&source, "unprotected", SlotState::Ended).await;
}
