//! `replication.keepChangeStreams`.

use quartet_client::additions;
use quartet_client::streams::SlotsReport;

use super::*;

const REPLICA: u16 = 0;
const PRIMARY: u16 = 1;

fn slots(report: &Value) -> SlotsReport {
    serde_json::from_value(report.clone()).unwrap()
}

/// The slot `orders` of each shard is protected.
fn keeping() -> (ShardedDatabase, Observed) {
    let (mut store, mut seen) = running();
    store.spec.version = "17".into();
    store.spec.replication.keep_change_streams = true;

    let report = slots(&json!({"isKept": true, "slots": {"orders": "usable"}, "electable": {"0": true}}));
    seen.streams.reports = vec![[(0, report.clone()), (1, report)].into(); 2];
    (store, seen)
}

fn protected(store: &ShardedDatabase, seen: &Observed) -> Option<String> {
    let status = status(store, seen, 100);
    assert_eq!(conditions::find(&status.conditions, Type::Ready).unwrap().status, "True");
    let condition = conditions::find(&status.conditions, Type::ChangeStreamsProtected)?;
    Some(format!("{} {}: {}", condition.status, condition.reason, condition.message))
}

#[test]
fn the_members_get_the_field() {
    let (store, seen) = keeping();
    let passwords = secret(&planned(&store, &seen), "store-passwords");
    assert_eq!(text(&passwords, additions::FILE), r#"{"keepChangeStreams":true}"#);
}

#[test]
fn the_condition_names_each_slot_that_a_failover_would_end() {
    let (mut store, seen) = keeping();
    assert!(protected(&store, &seen).unwrap().starts_with("True SlotsCopied"));

    let unprotected = "Slot orders of store-shard-1 would not survive a failover";
    for (ordinal, change, reason, cause) in [
        (PRIMARY, json!({"electable": null}), "NoReplica", "no replica is streaming"),
        (
            PRIMARY,
            json!({"electable": {"0": false}}),
            "NoReplica",
            "store-shard-1-0 is down or still catching up",
        ),
        (PRIMARY, json!({"slots": {"orders": "pending"}}), "WaitingForConsumer", "the consumer must connect"),
        (PRIMARY, json!({"slots": {"orders": "invalidated"}}), "SlotInvalidated", "the consumer has fallen"),
        (PRIMARY, json!({"slots": {"orders": "ended"}}), "SlotInvalidated", "the stream has already ended"),
        (
            REPLICA,
            json!({"slots": {"orders": "pending"}}),
            "WaitingForConsumer",
            "store-shard-1-0 can finish its copy",
        ),
        (REPLICA, json!({"slots": null}), "WaitingForConsumer", "store-shard-1-0 can finish its copy"),
    ] {
        let mut seen = seen.clone();
        let mut report = json!(seen.streams.reports[1][&ordinal]);
        json_patch::merge(&mut report, &change);
        seen.streams.reports[1].insert(ordinal, slots(&report));

        let told = protected(&store, &seen).unwrap();
        assert!(told.starts_with(&format!("False {reason}: {unprotected}: {cause}")), "{told}");
    }

    let mut silent = seen.clone();
    silent.streams.reports[0].clear();
    assert!(protected(&store, &silent).unwrap().starts_with("Unknown"));
    silent.streams.reports[0].insert(PRIMARY, SlotsReport::default());
    assert!(protected(&store, &silent).unwrap().starts_with("False NotInEffect"));

    store.status = Some(status(&store, &seen, 100));
    store.spec.replication.keep_change_streams = false;
    assert_eq!(protected(&store, &seen), None);
}

#[test]
fn an_update_keeps_the_primary_while_it_waits_for_copies() {
    let (store, mut seen) = keeping();
    seen.shards[0] = shard("store-shard-0", ["new", "old"], true);
    assert_eq!(planned(&store, &seen).delete.len(), 1);

    seen.streams.reports[0].get_mut(&PRIMARY).unwrap().delays_switchover = true;
    let plan = planned(&store, &seen);
    assert!(plan.delete.is_empty() && plan.message.contains("to copy the slots"), "{plan:?}");
}

#[test]
fn an_update_waits_a_minute_for_a_primary_that_does_not_report_its_slots() {
    let (store, mut seen) = keeping();
    seen.shards[0] = shard("store-shard-0", ["new", "old"], true);
    seen.streams.reports[0].remove(&PRIMARY);

    let annotation = "quartet.dev/slots-unknown-since";
    let since = |second| Timestamp::from_second(second).unwrap().to_string();
    let mut plan = planned(&store, &seen);
    assert!(plan.delete.is_empty() && plan.message.contains("a report on the slots"), "{plan:?}");
    let planned_set = plan.stateful_set("store-shard-0").unwrap();
    assert_eq!(planned_set.metadata.annotations.as_ref().unwrap()[annotation], since(100));

    for (second, deletions) in [(41, 0), (40, 1)] {
        let live = seen.shards[0].members.stateful_set.as_mut().unwrap();
        live.metadata.annotations.get_or_insert_default().insert(annotation.into(), since(second));
        assert_eq!(planned(&store, &seen).delete.len(), deletions);
    }
}

#[test]
fn feedback_cannot_be_turned_off_while_streams_are_kept() {
    let (mut store, seen) = keeping();
    for (value, is_refused) in [
        (json!("on"), false),
        (json!(true), false),
        (json!(false), true),
        (json!("OFF"), true),
        (json!(0), true),
    ] {
        store.spec.parameters.insert("hot_standby_feedback".into(), value.clone());
        assert_eq!(ShardedDatabases::validate(&store, &seen, &inputs(0)).is_err(), is_refused, "{value}");
    }
    store.spec.replication.keep_change_streams = false;
    assert!(ShardedDatabases::validate(&store, &seen, &inputs(0)).is_ok());
}
