//! Tests of what StorageCluster does not share with SyncCluster.

mod conditions;
mod files;
mod model;
mod refill;
mod scaling;
mod secrets;

use quartet_crds::{
    conditions::Type,
    duration::Duration,
    quantity::Bytes,
    storage_cluster::{MemberRole, MemberState, StorageCluster, StorageClusterSpec},
};

use crate::{
    fixture::common_tests::common_tests,
    raft::fixture::{self, Raft},
};

pub(crate) type Cluster = fixture::Cluster<model::Storage>;

/// A new resource that has not been reconciled yet: three members.
pub(crate) fn cluster() -> Cluster {
    let mut spec = StorageClusterSpec::default();
    spec.storage.size = Bytes::new("1Gi");
    Cluster::new(StorageCluster::new("files", spec), Raft::default())
}

common_tests!(cluster);

#[test]
fn members_get_the_settings_of_the_spec() {
    let copies = |replicas, copies| {
        let desired =
            cluster().with_spec(|spec| (spec.replicas, spec.copies) = (replicas, copies)).valid().members;
        desired.settings["QUARTET_COPIES"].clone()
    };
    assert_eq!([copies(5, Some(2)), copies(5, None), copies(1, None)], ["2", "3", "1"]);
    let settings = cluster().valid().members.settings;
    let durations = ["QUARTET_RECOVERY_INTERVAL", "QUARTET_SCRUB_INTERVAL", "QUARTET_S3_UPLOAD_EXPIRY"];
    assert_eq!(durations.map(|name| settings[name].as_str()), ["30s", "7d", "7d"]);
    assert!(!settings.contains_key("QUARTET_MYSQL_URL_FILE"));

    let replacing = cluster().with_spec(|spec| spec.recovery.replace_after = Some(Duration::new("1h")));
    assert_eq!(replacing.valid().additions.replace_after_seconds, Some(3600));
}

#[test]
fn members_stay_within_their_memory_limit_or_request() {
    for (resources, mebibytes) in [
        ("{}", 2048_u64),
        (r#"{"requests": {"memory": "64Mi"}}"#, 2048),
        (r#"{"requests": {"memory": "3Gi"}}"#, 3072),
        (r#"{"requests": {"memory": "64Mi"}, "limits": {"memory": "128MiB"}}"#, 128),
    ] {
        let desired = cluster()
            .with_spec(|spec| spec.resources = serde_json::from_str(resources).unwrap())
            .valid()
            .members;
        assert_eq!(desired.settings["QUARTET_MEMORY_LIMIT"], (mebibytes << 20).to_string(), "{resources}");
    }
}

#[test]
fn clients_do_not_reach_the_ports_for_members() {
    let desired = cluster().valid().members;
    let policy = serde_json::to_value(desired.network_policy("quartet-system")).unwrap();
    let ports = |rule: usize| -> Vec<_> {
        let ports = policy["spec"]["ingress"][rule]["ports"].as_array().unwrap().iter();
        ports.map(|port| port["port"].as_i64().unwrap()).collect()
    };
    assert_eq!((ports(0), ports(1), ports(2)), (vec![8080, 9000], vec![8101, 8102, 8198], vec![8199]));
    assert!(policy["spec"]["ingress"][0]["from"].is_null());
    assert_eq!(desired.clients_service().spec.unwrap().ports.unwrap().len(), 2);
}

#[test]
fn the_status_has_the_members_names_and_roles() {
    let mut cluster = cluster().three_members();
    cluster.scale(5);
    cluster.settle();
    assert!(cluster.is_of(5));
    let status = cluster.status();
    let members: Vec<_> =
        status.members.iter().map(|member| (member.node.as_str(), member.role, member.state)).collect();
    let (backup, serving) = (MemberRole::Backup, MemberState::Serving);
    assert_eq!(
        members,
        [
            ("node-1", MemberRole::Main, serving),
            ("node-2", MemberRole::Replica, serving),
            ("node-3", backup, serving),
            ("node-4", backup, serving),
            ("node-5", backup, serving),
        ]
    );
    assert_eq!((status.leader.as_deref(), status.member_summary.as_deref()), (Some("files-0"), Some("5/5")));
}

#[test]
fn a_member_with_an_empty_volume_recovers() {
    let mut cluster = cluster().three_members().wiped(1).later();
    assert_eq!(cluster.status().members[1].state, MemberState::Empty);
    cluster.settle();
    assert!(cluster.is_of(3));
}

#[test]
fn bootstrap_from_continues_from_any_survivor_and_deletes_no_newer_data() {
    for (seed, members) in crate::fixture::seeds(48).zip([3, 7, 2, 4, 8].into_iter().cycle()) {
        cluster()
            .survives_lost_quorums(members, seed, |spec, from| spec.recovery.bootstrap_from = Some(from));
    }
}

#[test]
fn no_member_is_restarted_while_copies_are_missing() {
    let mut cluster = cluster().three_members();
    let uids = |cluster: &Cluster| cluster.pods.values().map(|pod| pod.uid.clone()).collect::<Vec<_>>();
    let before = uids(&cluster);
    cluster.own.hold = Some("2 copies of files are missing.".to_owned());
    cluster.change(|spec| spec.image = Some("quartet/node:2".to_owned()));
    cluster.rounds(60);
    assert_eq!(uids(&cluster), before);
    assert_eq!(cluster.condition(Type::Ready), ("False".to_owned(), "RolloutWaiting".to_owned()));
    assert!(cluster.plan().message.contains("2 copies"), "{}", cluster.plan());
    cluster.own.hold = None;
    cluster.settle();
    assert!(cluster.is_of(3) && uids(&cluster).iter().all(|uid| !before.contains(uid)));
}
