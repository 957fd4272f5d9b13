//! The causes, the events and the members' journals reach the API server.

use jiff::Timestamp;
use quartet_client::{galera::MemberReport, journal};
use serde_json::json;

use super::namespace::Namespace;
use crate::galera_cluster::GaleraClusters;

#[tokio::test]
async fn a_container_without_enough_memory_is_named_with_its_limit_and_its_field() {
    for namespace in Namespace::of_each_kind(&json!({})).await {
        namespace.settle().await;
        let (path, pod) = namespace.all("/pods/").pop_first().unwrap();
        let now = Timestamp::now();
        let killed = json!({"name": pod["spec"]["containers"][0]["name"], "restartCount": 1,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"reason": "OOMKilled", "exitCode": 137, "finishedAt": now}}});
        namespace.api.edit(&path, |pod| {
            pod["spec"]["containers"][0]["resources"]["limits"] = json!({"memory": "16Mi"});
            pod["status"] = json!({"containerStatuses": [killed],
                "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": now}]});
        });
        namespace.settle().await;

        let name = pod["metadata"]["name"].as_str().unwrap();
        let spec = if name.contains("router") { "spec.router" } else { "spec" };
        let cause = format!("{name}: out of memory at the limit of 16Mi ({spec}.resources.limits.memory)");
        assert!(namespace.condition("Ready").contains(&cause), "{}", namespace.condition("Ready"));

        let events = namespace.all("/events/");
        let crashes: Vec<_> = events.values().filter(|event| event["reason"] == "ServerCrashed").collect();
        assert!(crashes.len() == 1 && crashes[0]["type"] == "Warning", "{events:?}");
    }
}

#[tokio::test]
async fn the_journal_of_a_member_is_written_to_the_status() {
    let namespace = Namespace::new::<GaleraClusters>(json!({})).await;
    namespace.settle().await;
    let at = "2026-01-01T00:00:00.5Z";
    let work = json!({"task": "Restore", "startedAt": at, "bytes": 1, "totalBytes": 4});
    let failure = json!({"at": at, "message": "MariaDB exited", "outOfMemory": false, "recovered": true});
    namespace.answers.lock().unwrap().extend([
        ("/v1/member", json!(MemberReport::default())),
        (journal::PATH, json!({"progress": [work], "lastFailure": failure})),
    ]);
    namespace.connect();
    namespace.settle().await;

    let status = namespace.api.get(&namespace.path).unwrap()["status"].take();
    assert!(status["progress"][0]["pod"] == "demo-0" && status["progress"][0]["totalBytes"] == 4, "{status}");
    assert_eq!(
        status["members"][0]["lastFailure"],
        json!({"at": "2026-01-01T00:00:00Z", "message": "MariaDB exited"})
    );
}
