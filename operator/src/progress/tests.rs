//! Long operations of a GaleraCluster and a StorageCluster, for the tests of the alerts. A SyncCluster uses the same code
//! as the members of a StorageCluster.

use k8s_openapi::api::core::v1::Secret;
use quartet_client::{
    galera::MemberState,
    import::{Phase, Progress},
};
use quartet_crds::{
    common::{Import, UriRef},
    conditions::{Reason, Type},
};
use serde_json::json;

use crate::{
    children::secrets::text,
    fixture::{
        Cluster, Model,
        alerts::{Case, MINUTES, NONE, NOT_READY, Stories, Story, set_unready},
    },
    galera_cluster::{self, GaleraClusters, LiveCluster},
    health,
    metrics::Metrics,
    reconcile::common,
    storage_cluster::{self, StorageClusters},
};

const GIB: u64 = 1 << 30;

/// Member 2 has received so many bytes from member 1.
fn copy(seen: &mut LiveCluster, bytes: u64) {
    for (ordinal, state) in [(1, MemberState::Donor), (2, MemberState::Joining)] {
        seen.reports.get_mut(&ordinal).unwrap().state = state;
        set_unready(&mut seen.members, ordinal);
    }

    let joiner = seen.reports.get_mut(&2).unwrap();
    (joiner.server, joiner.position, joiner.transferred_bytes) = (None, None, Some(bytes));
}

#[test]
fn alerts_of_a_galeracluster() {
    let mut cluster = galera_cluster::fixture::cluster().settled();
    let settled = (cluster.resource.clone(), cluster.seen());
    let mut stories = Stories::default();

    let copies: [Case<u64>; 4] = [
        ("a full copy advances", NONE, |minute| minute * GIB),
        ("a full copy starts again once", NONE, |minute| minute % 50 * GIB),
        ("a full copy stops", NOT_READY, |minute| minute.min(40) * GIB),
        ("a full copy starts again in a loop", NOT_READY, |minute| minute % 10 * GIB),
    ];
    for (name, alerts, bytes) in copies {
        let story = Story { name, reason: Reason::Joining, alerts };
        stories.add::<GaleraClusters>(&story, &settled, |minute, seen| copy(seen, bytes(minute)));
    }

    let story = Story { name: "a member stays a donor", reason: Reason::MembersUnready, alerts: NOT_READY };
    stories.add::<GaleraClusters>(&story, &settled, |_, seen| {
        seen.reports.get_mut(&1).unwrap().state = MemberState::Donor;
        set_unready(&mut seen.members, 1);
    });

    let uri = Some([("uri".to_owned(), text("mysql://user:password@old/beauty"))].into());
    cluster.own.user_secrets.insert("old".into(), Secret { data: uri, ..Secret::default() });
    let uri_secret_ref = UriRef { name: "old".into(), key: "uri".into() };
    cluster.change(|spec| {
        spec.import =
            Some(Import { uri_secret_ref, finish: false, max_source_wal: None, accept: Vec::new() });
    });
    cluster.rounds(5);
    let importing = (cluster.resource.clone(), cluster.seen());

    let imports: [Case<Progress>; 4] = [
        ("an import copies", NONE, |minute| import(Phase::Copying, minute * GIB, None)),
        ("an import stops copying", NOT_READY, |_| import(Phase::Copying, GIB, None)),
        ("an import follows its source", NONE, |minute| {
            import(Phase::Following, GIB, Some(minute % 3 * 900))
        }),
        ("an import stops following", NOT_READY, |minute| {
            import(Phase::Following, GIB, Some(minute * 60_000))
        }),
    ];
    for (name, alerts, progress) in imports {
        let story = Story { name, reason: Reason::Importing, alerts };
        stories
            .add::<GaleraClusters>(&story, &importing, |minute, seen| seen.import = Some(progress(minute)));
    }
    stories.check::<GaleraClusters>();
}

fn import(phase: Phase, copied_bytes: u64, lag_ms: Option<u64>) -> Progress {
    Progress { phase, copied_bytes, lag_ms, ..Progress::default() }
}

#[test]
fn alerts_of_a_storagecluster() {
    let mut cluster = storage_cluster::tests::cluster().scaled(4).settled();
    let settled = (cluster.resource.clone(), cluster.seen());
    cluster.scale(3);
    let shrinking = (cluster.resource.clone(), cluster.seen());
    let mut stories = Stories::default();

    for (name, alerts, pace) in
        [("a member receives a snapshot", NONE, GIB), ("a member is not ready", NOT_READY, 0)]
    {
        let story = Story { name, reason: Reason::MembersUnready, alerts };
        stories.add::<StorageClusters>(&story, &settled, |minute, seen| {
            set_unready(&mut seen.cluster.members, 2);
            // The other members store files all the time.
            for report in seen.cluster.reports.values_mut() {
                let used = minute * if report.ordinal == 2 { pace } else { GIB };
                (report.disk_total_bytes, report.disk_free_bytes) = (1000 * GIB, 1000 * GIB - used);
            }
        });
    }

    for (name, alerts, pace) in
        [("a member is emptied", NONE, 1000), ("a member keeps its copies", NOT_READY, 0)]
    {
        let story = Story { name, reason: Reason::Shrinking, alerts };
        stories.add::<StorageClusters>(&story, &shrinking, |minute, seen| {
            for storage in seen.cluster.reports.values_mut().filter_map(|report| report.storage.as_mut()) {
                storage.holders.insert(3, 1000 * MINUTES - pace * minute);
            }
        });
    }
    stories.check::<StorageClusters>();
}

#[test]
fn a_start_is_told_from_an_outage() {
    check_starts(galera_cluster::fixture::cluster());
    check_starts(storage_cluster::tests::cluster());
}

fn check_starts<M: Model>(mut cluster: Cluster<M>) {
    let is_starting_for = |metrics: &Metrics, cluster: &Cluster<M>| {
        let mut status = json!(cluster.status());
        let is_hibernated = common::<M::Kind>(&cluster.resource).hibernated;
        health::complete(
            &[],
            is_hibernated,
            &json!(cluster.resource)["status"],
            &mut status,
            cluster.inputs().now,
        );
        super::publish::<M::Kind>(metrics, &cluster.resource, &cluster.seen(), &status, cluster.inputs().now);
        metrics
            .text()
            .unwrap()
            .lines()
            .any(|line| line.starts_with("quartet_starting") && line.ends_with(" 1"))
    };
    let metrics = Metrics::default();
    let is_starting = |cluster: &Cluster<M>| {
        let is_starting = is_starting_for(&metrics, cluster);
        assert_eq!(
            is_starting_for(&Metrics::default(), cluster),
            is_starting,
            "after a restart of the operator"
        );
        is_starting
    };

    for start in ["creation", "end of a hibernation"] {
        for _ in 0..40 {
            assert_eq!(is_starting(&cluster), cluster.condition(Type::Available).0 == "False", "{start}");
            cluster.rounds(1);
        }

        let pods = std::mem::take(&mut cluster.pods);
        assert_eq!(cluster.condition(Type::Available).0, "False");
        assert!(!is_starting(&cluster), "an outage after the {start}");
        cluster.pods = pods;

        cluster.change(|spec| spec.as_mut().hibernated = true);
        cluster.settle();
        assert!(!is_starting(&cluster));
        cluster.wait(3600);
        cluster.change(|spec| spec.as_mut().hibernated = false);
    }

    assert!(is_starting(&cluster));
    cluster.wait(3600);
    assert!(!is_starting_for(&metrics, &cluster), "a start that is stuck");
}
