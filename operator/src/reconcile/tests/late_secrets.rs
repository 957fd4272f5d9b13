//! A Secret that another tool creates after the resource.

use jiff::SignedDuration;
use serde_json::{Value, json};

use super::namespace::{CORE, Namespace};

const TWO_MINUTES: SignedDuration = SignedDuration::from_mins(2);

fn tls() -> Value {
    json!({"tls": {"enabled": true, "secretName": "late"}})
}

async fn never_accepted(spec: &Value) -> [Namespace; 4] {
    Namespace::of_each_kind(spec).await.map(|mut namespace| {
        namespace.ctx.fixed_time = Some("2027-01-01T12:00:00Z".parse().unwrap());
        namespace
    })
}

/// Lets time pass only until the operator wants to run again.
async fn time_until_stalled(namespace: &mut Namespace) -> SignedDuration {
    let start = namespace.now();
    namespace.settle().await;
    // Off the beat of the operator's usual intervals.
    namespace.ctx.fixed_time = Some(start + SignedDuration::from_secs(87));

    for _ in 0..60 {
        namespace.watches.deliver(namespace);
        let done = (namespace.reconcile)(&namespace.ctx).await.unwrap();
        let ready = namespace.condition("Ready");
        assert!(ready.starts_with("SecretNotFound") && ready.contains("\"late\""), "{ready}");
        if namespace.condition("Stalled") == ready {
            break;
        }
        namespace.ctx.fixed_time = Some(namespace.now() + done.recheck_after.unwrap());
    }
    namespace.now().duration_since(start)
}

#[tokio::test]
async fn a_missing_secret_stalls_a_new_or_running_resource_after_two_minutes() {
    let mut running = Namespace::serving_sync(&json!({})).await;
    running.pass_minutes(10);
    running.change(&json!({"spec": tls()}));

    for mut namespace in never_accepted(&tls()).await.into_iter().chain([running]) {
        assert_eq!(time_until_stalled(&mut namespace).await, TWO_MINUTES, "{}", namespace.path);
    }
}

/// A GaleraCluster reports it without refusing the spec.
#[tokio::test]
async fn a_missing_password_stalls_a_resource_from_then_until_it_arrives() {
    let mut namespace = Namespace::serving_galera(&json!({})).await;
    let reference = json!({"name": "late", "key": "password"});
    let user = json!({"name": "app", "database": "app", "passwordSecretRef": reference});
    namespace.pass_minutes(10);
    namespace.change(&json!({"spec": {"databases": [{"name": "app"}], "users": [user]}}));
    assert_eq!(time_until_stalled(&mut namespace).await, TWO_MINUTES);

    let secret = json!({"metadata": {"name": "late"}, "data": {"password": "c2VjcmV0"}});
    namespace.api.put(&format!("{CORE}/secrets/late"), secret);
    namespace.settle().await;
    assert_eq!(namespace.condition("Stalled"), "");
}

#[tokio::test]
async fn another_fault_beside_a_missing_secret_stalls_a_resource_at_once() {
    let mut spec = tls();
    spec["image"] = json!("not an image");
    for namespace in never_accepted(&spec).await {
        namespace.settle().await;
        let stalled = namespace.condition("Stalled");
        assert!(stalled.starts_with("ImageInvalid") && stalled.contains("\"late\""), "{stalled}");
    }
}
