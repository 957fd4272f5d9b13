//! A spec that validation or the API server rejects never takes effect, and members are still repaired.

use std::mem::take;

use serde_json::json;

use super::{
    api::{Api, Fault},
    resource::{
        CHILD, MAX_RECONCILIATIONS, REVISIONS, assert_settled, child_size, cluster, context, once, set_spec,
        settle, status,
    },
    toy::ToyKind,
};
use crate::{
    failure::Class,
    reconcile::{Done, reconcile},
};

#[tokio::test]
async fn nothing_is_created_for_an_invalid_first_spec() {
    let api = cluster(99);
    settle(&api).await;
    assert_eq!(status(&api)["reason"], "ResourcesImpossible spec.size");
    assert_eq!(child_size(&api), None);
    assert!(api.paths(REVISIONS).is_empty());
}

#[tokio::test]
async fn repair_continues_with_an_invalid_spec() {
    let api = cluster(3);
    settle(&api).await;
    set_spec(&api, &json!({"size": 99, "paused": false}));
    api.remove(CHILD);
    settle(&api).await;
    assert_eq!(child_size(&api), Some("3".into()));
    assert_eq!(status(&api)["reason"], "ResourcesImpossible spec.size");
    assert!(once(&api).await.refused);

    set_spec(&api, &json!({"size": 4, "paused": false}));
    settle(&api).await;
    assert_settled(&api, 4, "corrected");
}

#[tokio::test]
async fn repair_continues_with_a_spec_that_cannot_be_parsed() {
    let api = cluster(3);
    settle(&api).await;
    set_spec(&api, &json!({"size": "large"}));
    api.edit(CHILD, |child| child["data"]["size"] = json!("7"));
    settle(&api).await;
    assert_eq!(child_size(&api), Some("3".into()));
    assert_eq!(status(&api)["reason"], "SpecInvalid spec");

    set_spec(&api, &json!({"size": "large", "paused": true}));
    api.remove(CHILD);
    settle(&api).await;
    assert_eq!(child_size(&api), None, "unless it is paused");
}

#[tokio::test]
async fn nothing_is_created_if_the_api_server_rejects_a_child_of_the_first_spec() {
    let api = cluster(5);
    api.refuse(r#""size":"5""#, "data.size");
    settle(&api).await;
    assert_eq!(status(&api)["reason"], "SpecInvalid spec.size");
    assert!(api.paths(REVISIONS).is_empty() && api.operations().is_empty());
}

/// Validation accepts the spec, but the API server, a policy or a quota rejects one of its children. Retries would fail
/// too.
#[tokio::test]
async fn a_spec_with_a_rejected_child_never_takes_effect_and_repair_continues() {
    let of_five = r#""size":"5""#;
    for refuse in [|api: &Api, part| api.refuse(part, "data.size"), |api: &Api, part| api.deny(part)] {
        let api = cluster(3);
        settle(&api).await;
        refuse(&api, of_five);
        set_spec(&api, &json!({"size": 5, "paused": false}));
        api.remove(CHILD);
        settle(&api).await;
        assert!(status(&api)["reason"].as_str().unwrap().starts_with("SpecInvalid"), "{}", status(&api));
        assert_eq!(child_size(&api), Some("3".into()));
        assert_eq!(api.operations().len(), 1, "no member got a command");
        assert_eq!(api.paths(REVISIONS), ["/apis/apps/v1/namespaces/default/controllerrevisions/demo-toy-1"]);
        set_spec(&api, &json!({"size": 4, "paused": false}));
        settle(&api).await;
        assert_settled(&api, 4, "corrected");
    }
}

#[tokio::test]
async fn a_spec_waits_while_its_dry_run_fails_and_repair_continues() {
    let api = cluster(3);
    settle(&api).await;
    api.break_webhook(r#""size":"5""#);
    set_spec(&api, &json!({"size": 5, "paused": false}));
    api.remove(CHILD);
    settle(&api).await;
    assert_eq!(status(&api)["reason"], "StepFailed spec");
    assert_eq!((child_size(&api), api.operations().len()), (Some("3".into()), 1));
    api.break_webhook("for no object");
    settle(&api).await;
    assert_settled(&api, 5, "the webhook answers");
}

/// A child of an accepted spec is rejected later, by a newer API server or by a policy.
#[tokio::test]
async fn members_get_commands_even_if_a_child_is_rejected() {
    let api = cluster(3);
    settle(&api).await;
    api.refuse(r#""kind":"ConfigMap""#, "data");
    api.remove(CHILD);
    api.remove("/api/v1/namespaces/default/configmaps/member");
    let mut last = Done::default();
    for _ in 0..MAX_RECONCILIATIONS {
        last = once(&api).await;
    }
    assert_eq!(api.operations().len(), 2);
    assert_eq!(status(&api)["size"], 3);
    assert_eq!(last.failure.map(|failure| failure.class), Some(Class::Invalid));
    assert!(last.recheck_after.is_some(), "the interval does not grow");
}

/// For example, an administrator has removed permissions from the operator.
#[tokio::test]
async fn missing_permissions_are_reported_and_ready_becomes_unknown() {
    let api = cluster(3);
    settle(&api).await;
    let healthy = status(&api);
    // The first request reads the resource, the second one the accepted specs.
    api.fail(2, Fault::Status(403));
    assert_eq!(once(&api).await.failure.map(|failure| failure.class), Some(Class::Blocked));
    let condition = |kind: &str| {
        let conditions = status(&api)["conditions"].as_array().cloned().unwrap_or_default();
        let condition = conditions.into_iter().find(|condition| condition["type"] == kind).unwrap();
        (
            condition["status"].clone(),
            condition["reason"].clone(),
            condition["message"].as_str().unwrap().to_owned(),
        )
    };
    let (ready, degraded) = (condition("Ready"), condition("Degraded"));
    assert_eq!((ready.0, ready.1), (json!("Unknown"), json!("StepFailed")));
    assert!(degraded.0 == "True" && degraded.2.contains("injected"), "{}", degraded.2);
    settle(&api).await;
    assert_eq!(status(&api), healthy);
}

/// For example, a webhook changes images to those of a mirror. The object must not be written again and again.
#[tokio::test]
async fn an_object_that_a_webhook_changes_is_written_only_once() {
    let api = cluster(3);
    settle(&api).await;
    api.state().webhook = Some((CHILD.to_owned(), "/data/size", json!("its own")));
    let context = context(&api);
    let again = async || {
        reconcile::<ToyKind>(&context, "default", "demo").await.unwrap();
        take(&mut api.state().attempts).iter().filter(|attempt| attempt.contains(CHILD)).count()
    };
    let edit = |value: &str| api.edit(CHILD, |child| child["data"]["size"] = json!(value));
    edit("edited");
    assert!(again().await > 0);
    assert_eq!((child_size(&api), again().await), (Some("its own".into()), 0));
    assert_eq!(status(&api)["reason"], "Settled");
    edit("edited again");
    assert!(again().await > 0 && again().await == 0);
    set_spec(&api, &json!({"size": 4, "paused": false}));
    assert!(again().await > 0 && again().await == 0);
}
