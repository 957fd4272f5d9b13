//! A resource reaches its desired state, whatever happens between two requests.

use std::mem::take;

use serde_json::json;

use super::{
    api::Fault,
    resource::{CHILD, TOY, assert_settled, child_size, cluster, context, once, set_spec, settle, status},
    toy::ToyKind,
};
use crate::{
    failure::Class,
    reconcile::{prepare, reconcile},
};

#[tokio::test]
async fn a_settled_resource_causes_no_writes() {
    let api = cluster(3);
    settle(&api).await;
    assert_settled(&api, 3, "first");
    assert_eq!(api.operations().len(), 1);
    once(&api).await;
    assert_eq!(api.take_writes(), Vec::<String>::new(), "a new process changes nothing");
    let process = context(&api);
    reconcile::<ToyKind>(&process, "default", "demo").await.unwrap();
    take(&mut api.state().attempts);
    for _ in 0..5 {
        reconcile::<ToyKind>(&process, "default", "demo").await.unwrap();
    }
    assert_eq!(take(&mut api.state().attempts), Vec::<String>::new(), "the same process does not even try");
}

#[tokio::test]
async fn a_crash_or_error_at_any_request_loses_and_repeats_nothing() {
    let faults = [Fault::Before, Fault::After, Fault::Status(409), Fault::Status(500), Fault::Status(503)];
    for fault in faults {
        let mut request = 1;
        loop {
            let api = cluster(3);
            settle(&api).await;
            set_spec(&api, &json!({"size": 5, "paused": false}));
            api.fail(request, fault);
            settle(&api).await;
            let happened = format!("{fault:?} at request {request}");
            assert_settled(&api, 5, &happened);
            assert_eq!(api.operations().len(), 2, "{happened}: {:?}", api.operations());
            if api.state().fault.is_some() {
                break;
            }
            request += 1;
        }
        assert!(request > 15, "only {request} requests were tried");
    }
}

#[tokio::test]
async fn two_concurrent_operators_run_an_operation_only_once() {
    for lead in 0..40 {
        let api = cluster(3);
        let (one, other) = (context(&api), context(&api));
        let late = async {
            for _ in 0..lead {
                tokio::task::yield_now().await;
            }
            reconcile::<ToyKind>(&other, "default", "demo").await
        };
        let _ = tokio::join!(reconcile::<ToyKind>(&one, "default", "demo"), late);
        settle(&api).await;
        assert_settled(&api, 3, &format!("{lead} steps ahead"));
        assert_eq!(api.operations().len(), 1, "{lead} steps ahead: {:?}", api.operations());
    }
}

#[tokio::test]
async fn only_the_status_of_a_paused_resource_is_updated() {
    let api = cluster(3);
    settle(&api).await;
    set_spec(&api, &json!({"size": 5, "paused": true}));
    api.remove(CHILD);
    settle(&api).await;
    assert_eq!(child_size(&api), None);
    assert_eq!(status(&api), json!({"size": 3, "reason": "Paused"}));
}

#[tokio::test]
async fn nothing_is_written_for_a_resource_that_is_being_deleted() {
    let api = cluster(3);
    settle(&api).await;
    api.edit(TOY, |toy| toy["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    api.remove(CHILD);
    once(&api).await;
    assert_eq!(api.take_writes(), Vec::<String>::new());
    assert_eq!(child_size(&api), None);
}

#[tokio::test]
async fn a_plan_can_be_printed_without_executing_it() {
    let api = cluster(3);
    let situation = Box::pin(prepare::<ToyKind>(&context(&api), "default", "demo")).await.unwrap().unwrap();
    let text = situation.describe(&context(&api)).await.unwrap();
    assert!(text.contains("Resizing") && text.contains("apply ConfigMap/demo"), "{text}");
    assert!(text.contains("ConfigMap/demo: missing") && text.contains("call resize to 3"), "{text}");
    assert_eq!(api.take_writes(), Vec::<String>::new());

    settle(&api).await;
    let shown = async || {
        let situation =
            Box::pin(prepare::<ToyKind>(&context(&api), "default", "demo")).await.unwrap().unwrap();
        situation.describe(&context(&api)).await.unwrap()
    };
    assert!(!Box::pin(shown()).await.contains("ConfigMap"), "unchanged children are left out");
    api.edit(CHILD, |child| child["data"]["size"] = json!("8"));
    assert!(Box::pin(shown()).await.contains("ConfigMap/demo: differs in data.size"));
}

#[tokio::test]
async fn the_status_code_of_the_api_server_determines_the_class() {
    for (code, class) in [(409, Class::Conflict), (403, Class::Blocked), (500, Class::Transient)] {
        let api = cluster(3);
        api.fail(1, Fault::Status(code));
        assert_eq!(once(&api).await.failure.map(|failure| failure.class), Some(class));
    }
}
