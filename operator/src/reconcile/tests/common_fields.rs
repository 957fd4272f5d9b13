//! Fields of all kinds that the control loop itself handles.

use serde_json::json;

use super::resource::{child_size, cluster, set_spec, settle, status};

const POLICY: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/demo";

#[tokio::test]
async fn disabled_network_policies_are_deleted_but_not_those_of_others() {
    let api = cluster(1);
    let spec = |enabled: bool| json!({"size": 1, "hasPolicy": true, "networkPolicy": {"enabled": enabled}});
    for enabled in [false, true, false] {
        set_spec(&api, &spec(enabled));
        settle(&api).await;
        assert_eq!(api.get(POLICY).is_some(), enabled);
    }
    api.put(
        POLICY,
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "demo"}}),
    );
    settle(&api).await;
    assert!(api.get(POLICY).is_some());
    assert_eq!(status(&api)["reason"], "Settled");
}

#[tokio::test]
async fn a_spec_waits_for_its_priority_class() {
    let api = cluster(1);
    settle(&api).await;
    set_spec(&api, &json!({"size": 2, "scheduling": {"priorityClassName": "high"}}));
    settle(&api).await;
    assert_eq!(status(&api)["reason"], "SpecInvalid spec.scheduling.priorityClassName");
    assert_eq!(child_size(&api).as_deref(), Some("1"));
    api.put(
        "/apis/scheduling.k8s.io/v1/priorityclasses/high",
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1}),
    );
    settle(&api).await;
    assert_eq!(child_size(&api).as_deref(), Some("2"));
}
