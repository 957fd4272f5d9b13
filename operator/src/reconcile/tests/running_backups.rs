//! Updates wait for a running backup.

use std::sync::Arc;

use jiff::Timestamp;
use quartet_client::backup::{self, Report};
use serde_json::{Value, json};

use super::{
    api::Fault,
    namespace::Namespace,
    serving::{INSTANCE, MEMBER},
};
use crate::{fixture::random, reconcile::updates::Turns};

const FIRST: &str = "demo-20270101-110000";
const SECOND: &str = "demo-20270101-120000";

fn spec() -> Value {
    json!({"backup": {"s3": {"bucket": "backups", "secretRef": {"name": "s3"}}}})
}

impl Namespace {
    fn run_backup(&self, name: Option<&str>) {
        self.answer(backup::PATH, &json!(Report::default()));
        self.answer(backup::PATH, &json!({"running": name}));
    }

    fn change_pods(&self, value: &str) {
        self.change(&json!({"spec": {"imagePullSecrets": [value]}}));
    }

    /// Whether the operator replaces a pod within some reconciliations.
    async fn restarts(&self) -> bool {
        let before = self.pod_uids();
        for _ in 0..4 {
            self.round().await;
            self.run_pods();
        }
        self.pod_uids() != before
    }

    async fn assert_waits(&self, reason: &str, name: &str) {
        assert!(!self.restarts().await, "{}", self.path);
        let ready = self.condition("Ready");
        assert!(
            ready.starts_with(reason) && ready.contains(&format!("waiting for the backup {name}")),
            "{ready}"
        );
        assert!(self.round().await, "it writes while it waits");
    }

    async fn waiting_for_first(self) -> Self {
        self.run_backup(Some(FIRST));
        self.change_pods("first");
        self.assert_waits("WaitingForBackup", FIRST).await;
        self
    }
}

#[tokio::test]
async fn an_update_of_any_kind_waits_until_the_backup_has_ended() {
    let spec = spec();
    for namespace in [
        Namespace::serving_sync(&spec).await,
        Namespace::serving_storage(&spec).await,
        Namespace::serving_galera(&spec).await,
        Namespace::serving_sharded(&spec).await,
    ] {
        let namespace = namespace.waiting_for_first().await;
        assert_eq!(namespace.notes("WaitingForBackup").len(), 1);
        assert!(namespace.condition("BackedUp").contains("is running now"));

        namespace.run_backup(None);
        if namespace.path.contains("galera") {
            namespace.answer(MEMBER, &json!({"draining": true, "server": {"connections": 0}}));
        }
        assert!(namespace.restarts().await, "{}", namespace.condition("Ready"));
    }
}

#[tokio::test]
async fn a_restart_for_a_parameter_waits_too() {
    let namespace = Namespace::serving_sharded(&spec()).await;
    namespace.run_backup(Some(FIRST));
    namespace.answer(INSTANCE, &json!({"pendingRestart": true}));
    namespace.assert_waits("WaitingForBackup", FIRST).await;
}

#[tokio::test]
async fn each_update_waits_for_one_backup_and_for_six_hours_despite_crashes_and_silence() {
    let mut namespace = Namespace::serving_sync(&spec()).await.waiting_for_first().await;
    namespace.run_backup(Some(SECOND));
    assert!(namespace.restarts().await);

    namespace.change_pods("second");
    let pods = namespace.pod_uids();
    let mut random = random(0);
    for _ in 0..12 {
        namespace.api.fail(usize::try_from(random(60)).unwrap(), Fault::After);
        namespace.watches.delay(random(u64::MAX));
        namespace.round().await;
    }
    namespace.api.state().fault = None;
    namespace.settle().await;
    assert_eq!(namespace.pod_uids(), pods);

    namespace.answers.lock().unwrap().remove(backup::PATH);
    namespace.pass_minutes(359);
    namespace.assert_waits("WaitingForBackup", SECOND).await;
    namespace.pass_minutes(1);
    assert!(namespace.restarts().await);
}

#[tokio::test]
async fn a_request_a_repair_and_a_hibernation_do_not_wait() {
    let waiting = async || Namespace::serving_sync(&spec()).await.waiting_for_first().await;

    let namespace = waiting().await;
    namespace.change(&json!({"metadata": {"annotations": {"quartet.dev/restart": "now"}}}));
    assert!(namespace.restarts().await);
    namespace.change_pods("second");
    namespace.assert_waits("WaitingForBackup", FIRST).await;

    let pod = &namespace.api.paths("/pods/")[0];
    namespace.api.edit(pod, |pod| pod["status"]["conditions"][0]["status"] = json!("False"));
    assert!(namespace.restarts().await);

    let namespace = waiting().await;
    namespace.change(&json!({"spec": {"hibernated": true}}));
    namespace.round().await;
    assert!(namespace.all("/statefulsets/").values().all(|set| set["spec"]["replicas"] == 0));
}

#[tokio::test]
async fn a_new_operator_waits_without_a_turn_and_still_begins_inside_the_window() {
    for backup_ends in [true, false] {
        let mut spec = spec();
        spec["updates"] = json!({"window": {"schedule": "0 12 * * *", "duration": "1h"}});
        let mut namespace = Namespace::serving_sync(&spec).await;
        namespace.ctx.turns = Arc::new(Turns::new(1, Timestamp::UNIX_EPOCH));
        namespace.ctx.settings.node_image = "quartet/node:2".into();
        namespace.run_backup(Some(FIRST));
        namespace.pass_minutes(54);
        namespace.assert_waits("AllMembersReady", FIRST).await;
        assert!(namespace.ctx.turns.take("other", namespace.now()));
        namespace.ctx.turns.observe("other", 0, true, namespace.now());

        if backup_ends {
            namespace.run_backup(None);
        } else {
            namespace.pass_minutes(1);
        }
        assert!(namespace.restarts().await, "{}", namespace.condition("Ready"));
    }
}
