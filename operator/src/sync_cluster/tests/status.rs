//! Tests of the status. `plan` and `simulation` test how conditions change.

use quartet_client::cache::DURABLE_KEYS_FULL;
use quartet_crds::{
    conditions::Type,
    sync_cluster::{CONDITIONS, MemberRole, SyncClusterStatus},
};

use super::cluster;
use crate::{
    fixture,
    reconcile::{Kind, Outcome, Verdict},
    sync_cluster::SyncClusters,
};

fn condition(status: &SyncClusterStatus, r#type: Type) -> (String, String, String) {
    fixture::condition(&status.conditions, r#type)
}

#[test]
fn every_condition_exists_from_the_first_reconciliation() {
    let cluster = cluster();
    let status = cluster.status();
    for r#type in CONDITIONS {
        condition(&status, r#type);
    }
    assert_eq!(status.observed_generation, cluster.resource.metadata.generation);
    assert_eq!(condition(&status, Type::Ready).1, "StartingMembers");
    assert_eq!(condition(&status, Type::Available).1, "NotFounded");
    assert_eq!(condition(&status, Type::Degraded).0, "False");
}

#[test]
fn only_a_member_that_had_data_is_reported_as_empty() {
    let degraded = |cluster: &mut super::Cluster| {
        let mut seen = Vec::new();
        for _ in 0..20 {
            seen.push(condition(&cluster.status(), Type::Degraded));
            cluster.rounds(1);
        }
        assert_eq!(cluster.condition(Type::Ready).0, "True");
        format!("{seen:?}")
    };
    let mut cluster = cluster();
    let created = degraded(&mut cluster);
    assert!(!created.contains("MemberEmpty"), "{created}");

    cluster.scale(5);
    let grown = degraded(&mut cluster);
    assert!(!grown.contains("MemberEmpty") && grown.contains("New, and not joined yet: demo-3"), "{grown}");

    cluster.wipe(4);
    let replaced = degraded(&mut cluster);
    assert!(replaced.contains("MemberEmpty") && !replaced.contains("New"), "{replaced}");
}

#[test]
fn a_member_of_another_cluster_is_reported() {
    let mut cluster = cluster().three_members();
    cluster.claims.get_mut(&2).unwrap().volume.cluster = Some(uuid::Uuid::from_u128(77));
    let cluster = cluster.later();
    let status = cluster.status();
    assert_eq!(condition(&status, Type::Degraded).1, "ForeignMember");
    assert!(condition(&status, Type::Degraded).2.contains("demo-2"));
}

#[test]
fn a_member_that_does_not_respond_is_reported_with_its_last_known_values() {
    let cluster = cluster().three_members();
    let before = cluster.status().members[1].clone();
    let cluster = cluster.cut(1).later();
    let status = cluster.status();
    let member = status.members[1].clone();
    assert_eq!(member.role, MemberRole::Unreachable);
    assert_eq!((member.incarnation, member.version), (before.incarnation, before.version));
    assert_eq!(status.member_summary.as_deref(), Some("2/3"));
    assert_eq!(condition(&status, Type::Degraded).1, "MembersUnready");
    assert_eq!(
        (condition(&status, Type::Available).0, condition(&status, Type::Ready).0),
        ("True".into(), "False".into())
    );
}

#[test]
fn a_nearly_full_volume_is_named_and_leaves_the_cluster_ready() {
    let cluster = cluster().three_members();
    let mut seen = cluster.seen();
    // The size of the first is unknown, and the second is on a large shared disk.
    for (report, bytes) in seen.reports.values_mut().zip([(0, 0), (2 << 30, 1 << 40), (5 << 20, 64 << 20)]) {
        (report.disk_free_bytes, report.disk_total_bytes) = bytes;
    }

    let (plan, valid, inputs) = (&cluster.plan(), cluster.valid(), &cluster.inputs());
    let verdict = Verdict { faults: &[], valid: Some(&valid), plan, outcome: &Outcome::of(plan), inputs };
    let status = SyncClusters::status(&cluster.resource, &seen, &verdict);
    let (_, reason, message) = condition(&status, Type::Degraded);
    assert!(reason == "VolumeNearlyFull" && message.starts_with("The volumes of demo-2 are"), "{message}");
    assert_eq!(condition(&status, Type::Ready).0, "True");
}

#[test]
fn a_full_room_for_durable_keys_is_reported_and_stops_neither_ready_nor_backups() {
    let cluster = cluster().three_members();
    let (mut seen, warning) = (cluster.seen(), format!("{DURABLE_KEYS_FULL} Declare page:*."));
    for report in seen.reports.values_mut() {
        report.message = Some(warning.clone());
    }
    let (plan, valid, inputs) = (&cluster.plan(), cluster.valid(), &cluster.inputs());
    let verdict = Verdict { faults: &[], valid: Some(&valid), plan, outcome: &Outcome::of(plan), inputs };
    let status = SyncClusters::status(&cluster.resource, &seen, &verdict);
    assert_eq!(condition(&status, Type::Degraded), ("True".into(), "DurableKeysFull".into(), warning));
    assert_eq!(condition(&status, Type::Ready).0, "True");
    assert!(seen.backup_taker().is_some());
}

#[test]
fn the_status_contains_no_indexes_and_terms() {
    let text = serde_json::to_string(&cluster().three_members().status()).unwrap();
    for word in ["term", "ndex", "null"] {
        assert!(!text.contains(word), "{word}: {text}");
    }
}
