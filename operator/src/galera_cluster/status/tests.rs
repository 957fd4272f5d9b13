use quartet_client::galera::{self, FlowControl, MemberReport};
use quartet_crds::{
    conditions::Type,
    galera_cluster::{CONDITIONS, GaleraClusterStatus, MemberState},
};

use crate::{
    fixture::{self, alerts::set_unready},
    galera_cluster::{GaleraClusters, fixture::cluster},
    reconcile::{Kind, Outcome, Verdict},
};

fn condition(status: &GaleraClusterStatus, r#type: Type) -> (String, String, String) {
    fixture::condition(&status.conditions, r#type)
}

#[test]
fn all_conditions_are_set_from_the_start() {
    let status = cluster().status();
    for r#type in CONDITIONS {
        condition(&status, r#type);
    }
    assert_eq!(condition(&status, Type::Ready).1, "StartingMembers");
    assert_eq!(condition(&status, Type::Quorate).1, "NotFounded");
    assert_eq!(
        (condition(&status, Type::Recovering).0, condition(&status, Type::Degraded).0),
        ("False".into(), "False".into())
    );
}

#[test]
fn the_status_of_a_member_comes_from_its_report() {
    let cluster = cluster().settled();
    let status = cluster.status();
    let member = &status.members[1];
    let position = cluster.position(1).unwrap();
    assert_eq!((member.name.as_str(), member.state), ("shop-1", MemberState::Synced));
    assert_eq!(member.uuid, Some(position.cluster.to_string()));
    assert_eq!((member.wsrep_ready, member.cluster_size), (true, Some(3)));
    assert_eq!(member.wsrep_local_state_comment.as_deref(), Some("Synced"));
    assert_eq!(member.version.as_deref(), Some("10.11.14"));
    assert!(member.last_seen.is_some());
}

#[test]
fn the_status_says_whether_the_only_donor_serves() {
    let cluster = cluster().settled();
    let (valid, inputs) = (cluster.valid(), cluster.inputs());

    for (serves, reason, words) in [
        (true, "Joining", "shop-0 is a donor. shop-1 is joining. shop-2 is waiting to join."),
        (false, "MembersUnready", "to become Synced"),
    ] {
        let mut seen = cluster.seen();
        let roles = [galera::MemberState::Donor, galera::MemberState::Joining, galera::MemberState::Waiting];
        for (report, state) in seen.reports.values_mut().zip(roles) {
            report.state = state;
            report.server.as_mut().unwrap().ready = serves;
        }
        for ordinal in u16::from(serves)..3 {
            set_unready(&mut seen.members, ordinal);
        }

        let plan = GaleraClusters::plan(&cluster.resource, &valid, &seen, &inputs);
        let outcome = Outcome::of(&plan);
        let verdict =
            Verdict { faults: &[], valid: Some(&valid), plan: &plan, outcome: &outcome, inputs: &inputs };
        let status = GaleraClusters::status(&cluster.resource, &seen, &verdict);

        let (_, found, message) = condition(&status, Type::Ready);
        assert!(found == reason && message.contains(words), "{found}: {message}");
        assert_eq!(condition(&status, Type::Available).0 == "True", serves);
    }
}

#[test]
fn a_member_that_does_not_respond_keeps_its_last_position() {
    let mut cluster = cluster().settled();
    let before = cluster.status().members[1].clone();
    cluster.cut.insert(1);
    cluster.tick();
    let member = cluster.status().members[1].clone();
    assert_eq!(member.state, MemberState::Unreachable);
    assert_eq!((member.incarnation, member.uuid), (before.incarnation, before.uuid));
    assert!(member.seqno.is_some() && member.last_seen.is_some() && !member.wsrep_ready);
    assert_eq!(cluster.status().member_summary.as_deref(), Some("2/3"));
}

/// A volume may be a directory on a larger shared disk, so the requested size counts.
#[test]
fn a_volume_is_nearly_full_relative_to_its_requested_size() {
    const GIB: u64 = 1 << 30;
    let cluster = cluster().settled();
    let report = cluster.seen().report(0).unwrap().clone();
    let is = |total, free, requested| {
        let report = MemberReport { disk_total_bytes: total, disk_free_bytes: free, ..report.clone() };
        super::is_nearly_full(&report, requested)
    };
    assert!(is(10 * GIB, GIB / 4, 10 * GIB) && !is(10 * GIB, GIB, 10 * GIB));
    assert!(!is(200 * GIB, GIB, 10 * GIB), "a tenth of the requested size is free");
    assert!(is(10 * GIB, GIB / 4, 100 * GIB), "the volume has not been resized yet");
}

#[test]
fn a_nearly_full_volume_is_reported_once() {
    let mut cluster = cluster().settled();
    // From here on the members are read-only, whatever size was requested.
    let least = cluster.seen().report(0).unwrap().disk_total_bytes / 20;
    cluster.own.free_bytes = least;
    assert_eq!(condition(&cluster.status(), Type::Degraded).0, "False");
    cluster.own.free_bytes = least - 1024;
    let status = cluster.status();
    for r#type in [Type::Degraded, Type::Ready] {
        let (_, reason, message) = condition(&status, r#type);
        assert_eq!(reason, "VolumeNearlyFull");
        assert!(
            message.contains("shop-0, shop-1 and shop-2") && message.contains("spec.storage.size"),
            "{message}"
        );
    }
    assert_eq!(condition(&status, Type::Available).0, "True");
    cluster.own.free_bytes = 1024;
    assert_eq!(cluster.status().conditions, status.conditions);
    // The disk was not measured yet.
    let mut seen = cluster.seen();
    for report in seen.reports.values_mut() {
        (report.disk_free_bytes, report.disk_total_bytes) = (0, 0);
    }
    let (plan, valid, outcome, inputs) =
        (cluster.plan(), cluster.valid(), Outcome::default(), cluster.inputs());
    let verdict =
        Verdict { faults: &[], valid: Some(&valid), plan: &plan, outcome: &outcome, inputs: &inputs };
    let status = super::status(&cluster.resource, &seen, &verdict);
    assert_eq!(condition(&status, Type::Degraded).0, "False");
}

#[test]
fn a_member_that_blocks_replication_is_named_until_it_has_caught_up() {
    let mut cluster = cluster().settled();
    let mut paused = |parts: [f64; 3]| {
        cluster.own.flow_control = [(0, 0.0), (1, 1.0), (2, 0.02)]
            .map(|(ordinal, share)| {
                let paused = parts[usize::from(ordinal)];
                (ordinal, FlowControl { paused, requested: paused * share })
            })
            .into();
        cluster.reconcile(usize::MAX);
        cluster.resource.status.clone().unwrap()
    };
    assert_eq!(condition(&paused([0.2; 3]), Type::Degraded).0, "False", "a busy cluster");
    let status = paused([0.3; 3]);
    let (degraded, reason, message) = condition(&status, Type::Degraded);
    assert_eq!((degraded.as_str(), reason.as_str()), ("True", "ReplicationHeldUp"));
    assert!(message.contains(": shop-1."), "{message}");
    assert_eq!(status.members[0].flow_control_paused, Some(0.3));
    assert_eq!(condition(&status, Type::Ready).0, "True");
    // Small changes do not update the status.
    assert_eq!(paused([0.9, 0.9, 0.8]), status);
    assert_eq!(paused([0.11; 3]), status);
    assert_eq!(condition(&paused([0.09; 3]), Type::Degraded).0, "False");
    assert_eq!(condition(&paused([0.2; 3]), Type::Degraded).0, "False");
}

#[test]
fn tables_that_are_not_replicated_are_named_once() {
    let mut cluster = cluster().settled();
    let tables = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    cluster.own.local_tables = [(0, tables(&["beauty.b"])), (2, tables(&["beauty.a", "beauty.b"]))].into();
    let status = cluster.status();
    let (degraded, reason, message) = condition(&status, Type::Degraded);
    assert_eq!((degraded.as_str(), reason.as_str()), ("True", "TablesNotReplicated"));
    assert!(message.contains("beauty.a and beauty.b."), "{message}");
    assert_eq!(condition(&status, Type::Ready).0, "True");
}

#[test]
fn tables_whose_rows_differ_are_named() {
    let mut cluster = cluster().settled();
    cluster.own.differing_tables = ["beauty.a".to_owned()].into();
    let status = cluster.status();
    let (degraded, reason, message) = condition(&status, Type::Degraded);
    assert_eq!((degraded.as_str(), reason.as_str()), ("True", "RowsDiffer"));
    assert!(message.contains("beauty.a."), "{message}");
    assert!(message.ends_with("galeracluster/shop quartet.dev/resync-from=shop-0"), "{message}");
    assert_eq!(condition(&status, Type::Ready).0, "True");
}

#[test]
fn a_condition_that_only_the_last_release_sets_is_removed() {
    let mut cluster = cluster().settled();
    let mut stored = cluster.status();
    let healthy = stored.conditions.clone();
    stored.conditions.push(healthy[0].clone());
    stored.conditions.last_mut().unwrap().type_ = "WriterRequired".to_owned();

    cluster.resource.status = Some(stored);
    assert_eq!(cluster.status().conditions, healthy);
}

#[test]
fn a_cluster_is_not_available_while_its_next_writer_catches_up() {
    let mut cluster = cluster().settled();
    cluster.own.writer_catches_up = true;

    let status = cluster.status();
    for (r#type, expected) in [(Type::Available, "False"), (Type::Degraded, "True")] {
        let (holds, reason, message) = condition(&status, r#type);
        assert_eq!((holds.as_str(), reason.as_str()), (expected, "ReplicationHeldUp"));
        assert!(message.starts_with("shop-0 becomes the writer") && message.contains("3300"), "{message}");
    }
}
