//! The operator's port with a single member in memory.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use quartet_replica::engine::MemberCommand;
use serde_json::{Value, json};
use tower::ServiceExt;
use uuid::Uuid;

use super::router;
use crate::fixture::{ID, Nothing, Single};
use crate::{About, Role, Shell};

struct Holding;

impl Role for Holding {
    fn routes(self: Arc<Self>) -> Router {
        Router::new()
    }

    fn operation(&self, _: &str) -> Option<&'static str> {
        None
    }

    fn hold(&self) -> Option<String> {
        Some("Copies are missing.".to_owned())
    }
}

struct Bench {
    member: Single<Nothing>,
    shell: Shell,
    router: Router,
    _token: tempfile::NamedTempFile,
}

impl Bench {
    fn new() -> Self {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(token.path(), "secret\n").unwrap();
        let member = Single::new(1, |_| Nothing);
        let about = About { cluster: "demo".into(), ordinal: ID.ordinal, version: "1.2.3".into() };
        let shell = Shell::new(about, Arc::new(member.clone()));
        let router =
            router(token.path().to_owned(), Duration::ZERO, shell.clone(), Arc::new(Holding), Router::new());
        Self { member, shell, router, _token: token }
    }

    async fn ask(&self, method: &str, path: &str, token: Option<&str>, body: Value) -> (u16, Value) {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.ask("POST", path, Some("secret"), body).await
    }
}

fn uuid(number: u128) -> String {
    Uuid::from_u128(number).to_string()
}

fn address(incarnation: u128) -> Value {
    json!({"peer": {"ordinal": 0, "incarnation": uuid(incarnation)}, "address": "a:1"})
}

#[tokio::test]
async fn the_report_contains_the_identity_and_the_groups() {
    let bench = Bench::new();
    assert_eq!(bench.ask("GET", "/v1/member", None, Value::Null).await.0, 401);
    let (status, body) = bench.ask("GET", "/v1/member", Some("secret"), Value::Null).await;
    let report: quartet_client::admin::MemberReport = serde_json::from_value(body).unwrap();
    assert_eq!((status, report.ordinal, report.incarnation), (200, 0, Uuid::from_u128(ID.incarnation)));
    assert_eq!((report.disk_free_bytes, report.disk_total_bytes), (1000, 4000));
    assert_eq!(report.groups[0].configuration.voters.len(), 1);
    assert_eq!(report.state, quartet_client::admin::MemberState::Serving);
    assert_eq!(report.hold.as_deref(), Some("Copies are missing."));
}

#[tokio::test]
async fn creating_a_cluster_is_idempotent_and_needs_this_member() {
    let bench = Bench::new();
    let found = |cluster, incarnation| json!({"operation": uuid(1), "cluster": uuid(cluster), "members": [address(incarnation)]});
    assert_eq!(bench.post("/v1/found", found(9, ID.incarnation)).await, (200, json!({})));
    assert_eq!(bench.member.commands().len(), 1, "only the member knows whether it can create the cluster");
    let (status, body) = bench.post("/v1/found", found(5, 8)).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("refused")));
    let (status, body) = bench.post("/v1/found", found(5, ID.incarnation)).await;
    assert_eq!((status, &body["error"]["message"]), (409, &json!("it already belongs to a cluster")));
}

#[tokio::test]
async fn a_membership_change_is_answered_per_group() {
    let bench = Bench::new();
    let change = json!({"operation": uuid(1), "cluster": uuid(9), "groups": [
        {"group": 0, "expectedIndex": 12, "voters": [address(7)], "learners": []}]});
    let outcome = json!({"groups": {"0": {"accepted": false, "refusal": "a change is under way"}}});
    assert_eq!(bench.post("/v1/membership", change).await, (200, outcome));
    let commands = bench.member.commands();
    let [MemberCommand::Change { cluster: 9, groups }] = commands.as_slice() else { panic!("{commands:?}") };
    assert_eq!((groups[0].expected.0, groups[0].voters[0].0), (12, ID));
}

#[tokio::test]
async fn a_reset_needs_the_right_incarnation_and_no_unknown_fields() {
    let bench = Bench::new();
    let reset = |incarnation| json!({"operation": uuid(1), "incarnation": uuid(incarnation)});
    assert_eq!(bench.post("/v1/reset", reset(8)).await.0, 409);
    assert_eq!(bench.post("/v1/reset", reset(ID.incarnation)).await.0, 200);
    let (status, body) = bench.post("/v1/reset", json!({"operation": uuid(1), "to": 1})).await;
    assert_eq!((status, &body["error"]["code"]), (400, &json!("bad_request")));
}

#[tokio::test]
async fn a_draining_member_moves_its_leaderships_to_the_remaining_members() {
    let bench = Bench::new();
    let state = async || {
        let (_, body) = bench.ask("GET", "/v1/member", Some("secret"), Value::Null).await;
        (body["draining"].clone(), body["quiet"].clone())
    };
    assert_eq!(state().await, (json!(false), json!(true)));
    let leaving = json!([{"ordinal": 0, "incarnation": uuid(7)}, {"ordinal": 2, "incarnation": uuid(8)}]);
    let drain = |cluster| json!({"operation": uuid(1), "cluster": uuid(cluster), "leaving": leaving});
    assert_eq!(bench.post("/v1/drain", drain(8)).await.0, 409, "another cluster's operation");
    assert!(!bench.shell.is_draining());
    assert_eq!(bench.post("/v1/drain", drain(9)).await.0, 200);
    assert_eq!(state().await, (json!(true), json!(true)));
    let commands = bench.member.commands();
    let Some(MemberCommand::Handover { except, .. }) = commands.last() else { panic!("{commands:?}") };
    assert_eq!(except.iter().map(|id| id.ordinal).collect::<Vec<_>>(), [0, 2]);
}
