//! The conditions `FullyReplicated` and `Degraded`.

use quartet_client::storage::admin::StorageReport;
use quartet_crds::conditions::Type;

use super::{Cluster, cluster};
use crate::fixture::condition;

fn replicated(cluster: &Cluster) -> String {
    let (status, reason, message) = condition(&cluster.status().conditions, Type::FullyReplicated);
    format!("{status} {reason}: {message}")
}

fn reporting(change: impl FnOnce(&mut StorageReport)) -> Cluster {
    let mut cluster = cluster().three_members();
    change(&mut cluster.own.state.report);
    cluster
}

#[test]
fn the_status_of_an_idle_cluster_does_not_change() {
    let mut cluster = reporting(|_| {});
    assert_eq!(replicated(&cluster), "True AllCopiesStored: Every file has all its copies.");
    let before = (cluster.resource.status.clone(), cluster.secrets.clone());
    cluster.own.state.report.files += 1;
    cluster.rounds(20);
    assert!(!cluster.plan().has_steps());
    assert_eq!((cluster.resource.status, cluster.secrets), before);
}

#[test]
fn missing_copies_are_counted_and_ready_stays_true() {
    let cluster = reporting(|report| (report.under_replicated, report.queued) = (99, 1234));
    assert_eq!(
        replicated(&cluster),
        "False CopiesMissing: Files with too few copies: 99. Copies in the queue: about 1200."
    );
    assert!(cluster.is_settled());
    assert!(replicated(&reporting(|report| report.rebalancing = true)).starts_with("False Rebalancing"));
}

#[test]
fn lost_files_are_named() {
    let cluster =
        reporting(|report| (report.lost, report.lost_names) = (2, vec!["a\nb".into(), "s3://b/k".into()]));
    let said = replicated(&cluster);
    assert!(said.starts_with("False FilesLost") && said.ends_with(r#""a\nb", "s3://b/k""#), "{said}");
    assert_eq!(cluster.condition(Type::Degraded), ("True".to_owned(), "FilesLost".to_owned()));
}

#[test]
fn copies_of_a_member_that_is_away_or_empty_do_not_count() {
    let waits = "Evictions and restarts wait until the new volume of files-2 has its copies. ";
    for (cluster, refill) in
        [(reporting(|_| {}).cut(2).later(), ""), (reporting(|_| {}).wiped(2).later(), waits)]
    {
        assert_eq!(
            replicated(&cluster),
            format!("False CopiesUnreachable: {refill}Copies that cannot be read: 6, on files-2.")
        );
    }
    assert!(replicated(&reporting(|_| {}).cut(1).cut(2).later()).starts_with("Unknown CopiesUnknown"));
}

#[test]
fn a_new_number_of_copies_or_members_is_not_reported_as_applied_at_once() {
    for cluster in [reporting(|_| {}).with_spec(|spec| spec.copies = Some(2)), reporting(|_| {}).scaled(4)] {
        assert!(replicated(&cluster).starts_with("False Rebalancing"));
        assert!(replicated(&cluster.settled()).starts_with("True"));
    }
}

#[test]
fn warnings_of_members_are_shown_and_ready_stays_true() {
    let mut cluster = reporting(|_| {});
    cluster.own.state.warnings.entry(0).or_default().disabled_rules = vec!["logs".into()];
    assert_eq!(cluster.condition(Type::Degraded).1, "LifecycleRulesDisabled");
    cluster.own.state.warnings.entry(2).or_default().nearly_full = vec!["inodes".into()];
    let (status, reason, message) = condition(&cluster.status().conditions, Type::Degraded);
    assert_eq!([status, reason], ["True", "VolumeNearlyFull"]);
    assert!(message.contains("inodes in use on files-2.") && message.ends_with("logs."), "{message}");
    assert_eq!(cluster.condition(Type::Ready).0, "True");
    cluster.own.state.warnings.clear();
    assert_eq!(cluster.condition(Type::Degraded).0, "False");
}
