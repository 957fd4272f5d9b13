use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quartet_client::galera::MemberState;
use quartet_crds::conditions::{MESSAGE_LENGTH, Observation, Reason, Type};
use serde_json::json;

use super::{Answer, PodHealth, Standing, causes};
use crate::{
    galera_cluster,
    reconcile::Kind,
    status::{Conditions, warning::KEEP_DATA},
    storage_cluster,
};

#[test]
fn causes_never_displace_the_advice_or_its_warning() {
    let pod = Pod::default();
    let messages: Vec<String> = (0..40)
        .map(|number| format!("delete this member's volume claim {}", "ü".repeat(number % 5)))
        .collect();
    let mut pods = Vec::new();
    for (number, message) in messages.iter().enumerate() {
        let answer = Answer { standing: Standing::Waiting, message: Some(message), is_draining: false };
        pods.push(PodHealth {
            name: format!("demo-{number}"),
            answer: Some(answer),
            ..PodHealth::of_pod(&pod, "spec")
        });
    }

    for length in (1..=MESSAGE_LENGTH).step_by(11) {
        let advice = ".".repeat(length);
        let whole = causes::appended(&advice, &pods);
        assert!(whole.starts_with(&advice) && whole.chars().count() <= MESSAGE_LENGTH, "{whole}");
        assert!(whole == advice || whole.ends_with(KEEP_DATA), "{whole}");
        assert!(length > 1 || whole.contains(" and 6 more."), "{whole}");
    }
}

#[test]
fn a_restore_without_a_backup_does_not_blame_the_members_that_wait_for_it() {
    let pod = Pod::default();
    let answer = Answer { standing: Standing::Waiting, message: Some("no quorum"), is_draining: false };
    let pods = [("waiting", Some(answer)), ("not-started", None)].map(|(name, answer)| PodHealth {
        name: name.to_owned(),
        pod: answer.and(Some(&pod)),
        answer,
        ..PodHealth::of_pod(&pod, "spec")
    });

    for (restore, is_blamed) in [(json!({}), false), (json!({"backup": "first"}), true), (json!(null), true)]
    {
        let mut conditions = Conditions::new(&json!({}), Vec::new(), None, Timestamp::UNIX_EPOCH);
        conditions.set(&Observation::new(Type::Ready, false, Reason::Restoring, ""));
        causes::add_to_ready(&pods, &json!({"restore": restore}), &mut conditions);
        let message = &conditions.get(Type::Ready).unwrap().message;
        assert_eq!(message.contains("no quorum"), is_blamed, "{message}");
        assert!(message.contains("not-started"), "{message}");
    }
}

#[test]
fn a_lost_writer_is_a_failover_and_a_restarted_one_a_switchover() {
    let mut cluster = galera_cluster::fixture::cluster().settled();
    cluster.lose_host(0);
    cluster.rounds(4);
    cluster.cut.clear();
    cluster.settle();
    assert!(
        cluster.told.has("Failover", "shop-1 replaced shop-0 as the writer"),
        "{:?}",
        cluster.told.events
    );

    cluster.change(|spec| spec.image = Some("other:1".to_owned()));
    cluster.settle();
    assert_eq!(cluster.told.reasons(), ["Failover", "Switchover"]);
}

#[test]
fn a_server_that_hangs_is_told_from_one_that_is_cut_off() {
    let cluster = galera_cluster::fixture::cluster().settled();
    let mut seen = cluster.seen();
    for report in seen.reports.values_mut() {
        report.state = MemberState::NonPrimary;
    }
    seen.reports.get_mut(&0).unwrap().server = None;

    let message = causes::appended(".", &galera_cluster::GaleraClusters::health(&cluster.resource, &seen));
    assert!(message.contains("shop-0: MariaDB does not respond"), "{message}");
    assert!(message.contains("shop-1 and shop-2: not part of a Primary component"), "{message}");
}

#[test]
fn a_member_of_a_raft_group_that_lost_its_data_gets_a_full_copy() {
    let cluster = storage_cluster::tests::cluster().three_members().wiped(1).settled();
    assert_eq!(cluster.told.reasons(), ["FullCopy"]);
    assert!(cluster.told.has("FullCopy", "files-1"));
}

#[test]
fn a_database_that_was_created_again_is_announced_while_that_is_news() {
    let cluster = galera_cluster::fixture::cluster().settled();
    let seen = cluster.seen();
    let mut pods = galera_cluster::GaleraClusters::health(&cluster.resource, &seen);
    let at = Timestamp::from_second(cluster.second).unwrap();
    pods[0].journal.last_recreation =
        Some(quartet_client::journal::Recreation { at, databases: vec!["beauty".into()] });
    let status = json!(cluster.resource.status);
    let news = |minutes| {
        super::complete(
            &pods,
            false,
            &status,
            &mut status.clone(),
            at + jiff::SignedDuration::from_mins(minutes),
        )
    };

    assert_eq!(news(1)[0].reason, "DatabaseDropped");
    assert!(news(1)[0].note.contains("the database beauty"));
    assert_eq!(news(2), news(1), "equal notes are published once");
    assert_eq!(news(10), []);
}

#[test]
fn degraded_does_not_deny_that_backups_fail() {
    let condition = |name, status, reason| json!({"type": name, "status": status, "reason": reason, "message": "", "lastTransitionTime": Timestamp::UNIX_EPOCH});
    for (degraded, backed_up, reason, points) in [
        ("Healthy", "False", "BackupFailed", true),
        ("Healthy", "False", "BackupPending", false),
        ("Healthy", "True", "BackupCurrent", false),
        ("MembersUnready", "False", "BackupFailed", false),
    ] {
        let mut status = json!({"conditions": [
            condition("Degraded", "False", degraded), condition("BackedUp", backed_up, reason)]});
        super::complete(&[], false, &json!({}), &mut status, Timestamp::UNIX_EPOCH);
        assert_eq!(status["conditions"][0].to_string().contains("BackedUp"), points, "{status}");
    }
}
