//! The findings of members reach the API server, and the annotation about repaired damage reaches the members.

use quartet_client::findings::{PATH, REPAIRED_PATH};
use serde_json::{Value, json};

use super::{namespace::Namespace, serving::MEMBER};
use crate::{galera_cluster::GaleraClusters, reconcile::prepare};

impl Namespace {
    fn report_findings(&self, kinds: &[&str]) {
        let of_kind = |kind: &&str| json!({"kind": kind, "cause": format!("the cause of {kind}")});
        self.answer(PATH, &json!({"findings": kinds.iter().map(of_kind).collect::<Vec<Value>>()}));
    }

    fn problem(&self) -> Value {
        self.api.get(&self.path).unwrap()["status"]["problem"].take()
    }

    async fn reconcile_until(&self, is_reached: impl Fn() -> bool) {
        for _ in 0..30 {
            self.round().await;
            self.run_pods();
            if is_reached() {
                return;
            }
        }
        panic!("{}: {} {}", self.path, self.condition("Ready"), self.condition("Degraded"));
    }

    async fn shows(&self, kinds: &[&str]) {
        self.report_findings(kinds);
        self.reconcile_until(|| self.problem() == json!(kinds.first())).await;
    }

    fn was_told_of_repair(&self) -> bool {
        self.asked.lock().unwrap().remove(REPAIRED_PATH)
    }
}

#[tokio::test]
async fn a_failing_volume_of_any_kind_is_shown_while_it_lasts_and_holds_up_no_update() {
    let spec = json!({});
    for mut namespace in [
        Namespace::serving_sync(&spec).await,
        Namespace::serving_storage(&spec).await,
        Namespace::serving_galera(&spec).await,
        Namespace::serving_sharded(&spec).await,
    ] {
        namespace.report_findings(&["VolumeFailing"]);
        let is_sharded = namespace.path.contains("sharded");
        let pods = if is_sharded { "demo-router-0 and demo-shard-0-0" } else { "demo-0" };
        let cause = format!("{pods}: the cause of VolumeFailing. Repair the disk");
        namespace.reconcile_until(|| namespace.condition("Degraded").contains(&cause)).await;
        for name in ["Degraded", "Ready", "Available"] {
            let condition = namespace.condition(name);
            assert!(condition.starts_with("VolumeFailing") && condition.contains(&cause), "{condition}");
        }
        assert_eq!(namespace.problem(), "VolumeFailing");
        assert_eq!(namespace.condition("Stalled"), "");

        namespace.pass_minutes(1);
        namespace.settle().await;
        namespace.pass_minutes(1);
        namespace.answer(PATH, &json!({"repaired": ["unreadable"]}));
        assert!(namespace.round().await, "a steady state, with a lost answer, writes");
        namespace.answer(PATH, &json!({"repaired": null}));

        namespace.shows(&[]).await;
        assert!(namespace.is_ready());
        namespace.shows(&["VolumeFailing"]).await;

        let before = namespace.pod_uids();
        namespace.change(&json!({"metadata": {"annotations": {"quartet.dev/restart": "now"}}}));
        if namespace.path.contains("galera") {
            namespace.answer(MEMBER, &json!({"draining": true, "server": {"connections": 0}}));
        }
        namespace.reconcile_until(|| namespace.pod_uids() != before).await;
    }
}

#[tokio::test]
async fn a_member_that_falls_silent_keeps_only_the_findings_about_its_volume() {
    let namespace = Namespace::serving_sync(&json!({})).await;
    namespace.answers.lock().unwrap().remove(MEMBER);
    namespace.shows(&["VolumeFailing", "RequestsFailing"]).await;

    namespace.answer(PATH, &json!({"repaired": ["unreadable"]}));
    namespace.round().await;
    let degraded = namespace.condition("Degraded");
    assert!(degraded.starts_with("VolumeFailing") && !degraded.contains("RequestsFailing"), "{degraded}");
}

#[tokio::test]
async fn a_paused_or_hibernated_resource_shows_no_findings() {
    for field in ["paused", "hibernated"] {
        let namespace = Namespace::serving_sync(&json!({})).await;
        namespace.shows(&["RequestsFailing"]).await;
        assert!(namespace.is_ready());

        namespace.change(&json!({"spec": {field: true}}));
        namespace.round().await;
        assert!(!namespace.condition("Degraded").contains("RequestsFailing"), "{field}");
    }
}

#[tokio::test]
async fn a_member_is_told_of_a_repair_until_it_has_stored_the_value() {
    let namespace = Namespace::serving_galera(&json!({})).await;
    namespace.answer(PATH, &json!({"repaired": "old"}));
    namespace.shows(&["DataDamaged"]).await;
    assert!(!namespace.was_told_of_repair(), "there is no annotation");

    namespace.change(&json!({"metadata": {"annotations": {"quartet.dev/damage-repaired": "new"}}}));
    let situation = Box::pin(prepare::<GaleraClusters>(&namespace.ctx, "default", "demo")).await;
    Box::pin(situation.unwrap().unwrap().describe(&namespace.ctx)).await.unwrap();
    assert!(!namespace.was_told_of_repair(), "a dry run");

    namespace.change(&json!({"spec": {"paused": true}}));
    namespace.settle().await;
    assert!(!namespace.was_told_of_repair(), "it is paused");

    // The member refuses the command, which is no failure of the reconciliation.
    namespace.change(&json!({"spec": {"paused": false}}));
    namespace.settle().await;
    for _ in 0..2 {
        namespace.reconcile_until(|| namespace.was_told_of_repair()).await;
    }
    assert_eq!(namespace.problem(), "DataDamaged");

    // Null: it keeps no record of damage.
    for stored in [json!("new"), Value::Null] {
        namespace.answer(PATH, &json!({"repaired": stored}));
        namespace.round().await;
        assert!(!namespace.was_told_of_repair(), "{stored}");
    }
}
