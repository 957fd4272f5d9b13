//! A resource is deleted and created again while its old pods are still stopping.

use serde_json::json;

use super::namespace::Namespace;

#[tokio::test]
async fn a_stateful_set_is_written_whenever_the_name_of_a_pod_becomes_free() {
    for namespace in Namespace::of_each_kind(&json!({})).await {
        namespace.settle().await;
        let old_pods = namespace.api.paths("/pods/");
        assert!(!old_pods.is_empty(), "{}", namespace.path);

        let set_of = |pod: &str| pod.rsplit('/').next().unwrap().rsplit_once('-').unwrap().0.to_owned();
        for path in &old_pods {
            let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": set_of(path), "uid": "old", "controller": true});
            namespace.api.edit(path, |pod| pod["metadata"]["ownerReferences"] = json!([owner]));
        }
        for path in namespace.api.paths("/statefulsets/") {
            namespace.api.remove(&path);
        }
        namespace.settle().await;

        for path in &old_pods {
            namespace.api.remove(path);
            namespace.api.state().attempts.clear();
            namespace.operate().await;

            let patch = format!("PATCH /apis/apps/v1/namespaces/default/statefulsets/{}", set_of(path));
            assert!(namespace.api.state().attempts.contains(&patch), "{path}");
        }
    }
}
