//! Tests of the routes, with one member in memory.

mod deadlocks;
mod openapi;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use quartet_member::fixture::{ID, Single};
use quartet_member::{About, Role, Shell};
use quartet_replica::wire::Failure;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tower::ServiceExt;

use super::{QueueSettings, Service, Settings};
use crate::{Gauges, Partition};

const PARTITIONS: u16 = 4;

fn settings() -> Settings {
    let cache = quartet_cache::Limits { bytes_max: 8 << 20, lease: Duration::from_secs(2) };
    let queue = QueueSettings { visibility_timeout_ms: 15_000, deliveries_max: 2, bytes_max: 10_000 };
    Settings { lock_default_ttl_ms: 30_000, queue, cache, upload_bytes_max: 8 << 20, redis: None }
}

pub(super) struct Bench {
    pub(super) member: Single<Partition>,
    pub(super) shell: Shell,
    service: Arc<Service>,
    router: Router,
}

impl Bench {
    pub(super) fn new() -> Self {
        let gauges: Vec<Arc<Gauges>> = (0..PARTITIONS).map(|_| Arc::default()).collect();
        let member =
            Single::new(PARTITIONS, |group| Partition::with_gauges(gauges[usize::from(group.0)].clone()));
        let about = About { cluster: "demo".into(), ordinal: ID.ordinal, version: "1.2.3".into() };
        let shell = Shell::new(about, Arc::new(member.clone()));
        let service = Service::new(settings(), shell.clone(), gauges);
        let router = quartet_member::router(shell.clone(), service.clone());
        Self { member, shell, service, router }
    }

    /// Starts the background tasks of the member, until the test ends.
    pub(super) fn work(&self) {
        tokio::spawn(Arc::clone(&self.service).work());
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Response<Body> {
        self.router.clone().oneshot(request).await.unwrap()
    }

    pub(super) async fn ask(&self, method: &str, path: &str, body: impl Into<Body>) -> (u16, Value) {
        let request = Request::builder().method(method).uri(path).body(body.into()).unwrap();
        read(self.send(request).await).await
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.ask("POST", path, body.to_string()).await
    }

    pub(super) async fn keyed(&self, key: &str, path: &str, body: Value) -> (u16, Value) {
        let request = Request::post(path).header("idempotency-key", key).body(Body::from(body.to_string()));
        read(self.send(request.unwrap()).await).await
    }

    /// Requests a lock that another owner holds. Returns when the request waits.
    async fn wait(&self, owner: &str) -> JoinHandle<(u16, Value)> {
        self.poll("/lock/acquire", acquire_waiting("r", owner)).await
    }

    /// Sends a request and returns when it waits.
    pub(super) async fn poll(&self, path: &str, body: Value) -> JoinHandle<(u16, Value)> {
        let before = self.member.waiting();
        let request = Request::post(path).body(Body::from(body.to_string())).unwrap();
        let answer = self.router.clone().oneshot(request);
        let waiting = tokio::spawn(async move { read(answer.await.unwrap()).await });
        self.until(|bench| bench.member.waiting() == before + 1).await;
        waiting
    }

    pub(super) async fn until(&self, condition: impl Fn(&Self) -> bool) {
        for _ in 0..100_000 {
            if condition(self) {
                return;
            }
            tokio::task::yield_now().await;
        }
        panic!("the condition was not met");
    }
}

async fn read(response: Response<Body>) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
    let text = String::from_utf8_lossy(&body).into_owned();
    (status, serde_json::from_slice(&body).unwrap_or(Value::String(text)))
}

fn acquire(resource: &str, owner: &str) -> Value {
    json!({"resource": resource, "owner": owner, "mode": "exclusive", "ttl_ms": 1000})
}

fn acquire_waiting(resource: &str, owner: &str) -> Value {
    json!({"resource": resource, "owner": owner, "mode": "exclusive", "ttl_ms": 1000, "wait_ms": 5000})
}

/// A resource that is in another partition than these names.
fn in_another_partition(than: &[&str]) -> String {
    let taken: Vec<_> = than.iter().map(|name| quartet_client::partition_of(name, PARTITIONS)).collect();
    let mut names = (0..1000).map(|number| format!("in_another_partition-{number}"));
    names.find(|name| !taken.contains(&quartet_client::partition_of(name, PARTITIONS))).unwrap()
}

#[tokio::test]
async fn a_lock_is_acquired_renewed_shown_and_released() {
    let bench = Bench::new();
    let granted = json!({"acquired": true, "resource": "r", "owner": "a", "mode": "exclusive",
        "fencing_token": 1, "expires_in_ms": 1000});
    assert_eq!(bench.post("/lock/acquire", acquire("r", "a")).await, (200, granted.clone()));
    bench.member.pass(400);
    let holder = json!({"owner": "a", "mode": "exclusive", "fencing_token": 1, "expires_in_ms": 600});
    let status = json!({"resource": "r", "mode": "exclusive", "waiters": [], "holders": [holder]});
    assert_eq!(bench.ask("GET", "/lock?resource=r", "").await, (200, status));
    let (status, body) = bench.post("/lock/acquire", acquire("r", "b")).await;
    assert_eq!(
        (status, &body["error"]["code"], &body["error"]["retryable"]),
        (409, &json!("held"), &json!(true))
    );
    assert_eq!(body["holders"], json!([holder]));
    let renew = json!({"resource": "r", "owner": "a", "fencing_token": 1, "ttl_ms": 1000});
    assert_eq!(bench.post("/lock/renew", renew).await, (200, granted));
    let release = json!({"resource": "r", "owner": "a", "fencing_token": 1});
    assert_eq!(bench.post("/lock/release", release.clone()).await, (200, json!({"released": true})));
    let (status, body) = bench.post("/lock/release", release).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("not_held")));
    let free = json!({"resource": "r", "mode": null, "holders": [], "waiters": []});
    assert_eq!(bench.ask("GET", "/lock?resource=r", "").await, (200, free));
    let (_, body) =
        bench.post("/lock/acquire", json!({"resource": "r", "owner": "a", "mode": "shared"})).await;
    assert_eq!(body["expires_in_ms"], 30_000, "the cluster's default");
}

#[tokio::test]
async fn a_waiter_gets_the_lock_when_the_lease_expires_and_the_old_owner_cannot_renew() {
    let bench = Bench::new();
    bench.post("/lock/acquire", acquire("r", "a")).await;
    let waiting = bench.wait("b").await;
    bench.member.pass(1000);
    let (status, body) = waiting.await.unwrap();
    assert_eq!((status, &body["fencing_token"]), (200, &json!(2)));
    let (status, body) =
        bench.post("/lock/renew", json!({"resource": "r", "owner": "a", "fencing_token": 1})).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("lost")));
}

#[tokio::test]
async fn the_wait_of_a_disconnected_client_is_cancelled() {
    let bench = Bench::new();
    bench.post("/lock/acquire", acquire("r", "a")).await;
    let waiting = bench.wait("b").await;
    waiting.abort();
    bench.until(|bench| bench.member.waiting() == 0).await;
    let (_, body) = bench.ask("GET", "/lock?resource=r", "").await;
    assert_eq!(body["waiters"], json!([]));
}

#[tokio::test]
async fn a_draining_member_is_not_ready_and_ends_waits_with_a_retryable_error() {
    let bench = Bench::new();
    assert_eq!(bench.ask("GET", "/readyz", "").await.0, 200);
    bench.post("/lock/acquire", acquire("r", "a")).await;
    let waiting = bench.wait("b").await;
    assert!(!bench.shell.is_quiet(Duration::ZERO), "a request is under way");
    bench.shell.drain();
    let (status, body) = waiting.await.unwrap();
    assert_eq!((status, &body["error"]["code"]), (503, &json!("wait_ended")));
    assert_eq!(body["error"]["retryable"], true);
    assert_eq!(bench.ask("GET", "/readyz", "").await.0, 503);
    assert_eq!(bench.ask("GET", "/healthz", "").await.0, 200);
    let request = Request::get("/lock?resource=r").body(Body::empty()).unwrap();
    let served = bench.send(request).await;
    assert_eq!(
        (served.status(), &served.headers()["connection"]),
        (StatusCode::OK, &"close".parse().unwrap())
    );
    read(served).await;
    assert!(bench.shell.is_quiet(Duration::ZERO));
}

#[tokio::test]
async fn a_temporary_drain_ends_and_a_final_one_does_not() {
    let bench = Bench::new();
    let ready = || bench.ask("GET", "/readyz", "");
    bench.post("/lock/acquire", acquire("r", "a")).await;
    let waiting = bench.wait("b").await;
    bench.shell.drain_for(Duration::from_hours(1));
    assert_eq!(waiting.await.unwrap().0, 503);
    assert_eq!(ready().await.0, 503);
    bench.shell.drain_for(Duration::ZERO);
    assert_eq!(ready().await.0, 200);
    bench.shell.drain();
    bench.shell.drain_for(Duration::ZERO);
    assert_eq!(ready().await.0, 503, "a stopping member stays unready");
}

#[tokio::test]
async fn a_drain_waits_once_for_clients_that_have_not_noticed_it() {
    let bench = Bench::new();
    let quiet = Duration::from_millis(50);
    let until_quiet = async || {
        while !bench.shell.is_quiet(quiet) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    until_quiet().await;
    bench.shell.drain_for(Duration::from_hours(1));
    assert!(!bench.shell.is_quiet(quiet), "a new drain always waits once");
    until_quiet().await;
    bench.shell.drain_for(Duration::from_hours(1));
    assert!(bench.shell.is_quiet(quiet), "the same drain continues");
    bench.shell.drain();
    assert!(!bench.shell.is_quiet(quiet), "stopping is a new drain");
}

#[tokio::test]
async fn an_owner_is_released_in_all_partitions() {
    let bench = Bench::new();
    for number in 0..20 {
        bench.post("/lock/acquire", acquire(&format!("r{number}"), "a b/c")).await;
    }
    let outcome = bench.ask("DELETE", "/lock/owner/a%20b%2Fc", "").await;
    assert_eq!(outcome, (200, json!({"released": 20, "cancelled": 0})));
}

#[tokio::test]
async fn a_second_upgrade_is_a_deadlock_that_names_the_cycle() {
    let bench = Bench::new();
    for owner in ["a", "b"] {
        bench.post("/lock/acquire", json!({"resource": "r", "owner": owner, "mode": "shared"})).await;
    }
    let _waiting = bench.wait("a").await;
    let (status, body) = bench.post("/lock/acquire", acquire_waiting("r", "b")).await;
    assert_eq!((status, &body["error"]["code"]), (409, &json!("deadlock")));
    assert_eq!(body["cycle"], json!(["b", "a"]));
}

#[tokio::test]
async fn errors_name_the_invalid_field_and_the_allowed_values() {
    let bench = Bench::new();
    let good = json!({"resource": "r", "owner": "a", "mode": "shared"});
    let mut wrong = vec![
        (String::new(), "EOF"),
        ("{".to_owned(), "EOF"),
        (r#"["r", "a", "exclusive", 1000, 0]"#.to_owned(), "must be an object"),
        (json!({"owner": "a", "mode": "shared"}).to_string(), "missing field `resource`"),
        (good.to_string() + "x", "trailing"),
    ];
    for (field, value, expected) in [
        ("resource", json!(5), "resource: invalid type"),
        ("mode", json!("both"), "expected `exclusive` or `shared`"),
        ("ttl", json!(5), "unknown field `ttl`"),
        ("ttl_ms", json!(-5), "ttl_ms: invalid"),
        ("ttl_ms", json!(0), "from 1 to 86400000"),
        ("wait_ms", json!(600_001), "0 to 600000"),
        ("resource", json!(""), "resource: must have 1 to 512"),
        ("owner", json!("x".repeat(513)), "owner: must have 1 to 512"),
        ("owner", json!(".."), "owner: must not be"),
    ] {
        let mut body = good.clone();
        body[field] = value;
        wrong.push((body.to_string(), expected));
    }
    for (body, expected) in wrong {
        let (status, answer) = bench.ask("POST", "/lock/acquire", body.clone()).await;
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert_eq!((status, &answer["error"]["code"]), (400, &json!("bad_request")), "{body}");
        assert_eq!(answer["error"]["retryable"], false);
        assert!(message.contains(expected), "{body}: {message:?}");
    }
}

#[tokio::test]
async fn wrong_paths_methods_queries_and_sizes_get_the_same_error_format() {
    let bench = Bench::new();
    let large = "x".repeat(quartet_serve::body::BYTES_MAX + 1);
    for (method, path, body, status, code) in [
        ("GET", "/nothing", "", 404, "no_such_path"),
        ("GET", "/lock/acquire", "", 405, "method_not_allowed"),
        ("POST", "/lock/acquire", large.as_str(), 413, "too_large"),
        ("GET", "/lock", "", 400, "bad_request"),
        ("GET", "/lock?resource=r&x=1", "", 400, "bad_request"),
        ("DELETE", "/lock/owner/%FF", "", 400, "bad_request"),
    ] {
        let (got, answer) = bench.ask(method, path, body.to_owned()).await;
        assert_eq!(
            (got, answer["error"]["code"].as_str()),
            (status, Some(code)),
            "{method} {path}: {answer}"
        );
    }
}

#[tokio::test]
async fn a_repeated_request_with_the_same_key_gets_the_first_answer() {
    let bench = Bench::new();
    let first = bench.keyed("k", "/lock/acquire", acquire("r", "a")).await;
    bench.post("/lock/release", json!({"resource": "r", "owner": "a"})).await;
    assert_eq!(bench.keyed("k", "/lock/acquire", acquire("r", "a")).await, first);
    let (_, free) = bench.ask("GET", "/lock?resource=r", "").await;
    assert_eq!(free["holders"], json!([]), "the lock was not acquired again");
}

#[tokio::test]
async fn a_key_cannot_be_reused_for_another_request_in_any_partition() {
    let bench = Bench::new();
    assert_eq!(bench.keyed("k", "/lock/acquire", acquire("r", "a")).await.0, 200);
    let resource = in_another_partition(&["k", "r"]);
    for (path, body) in [
        ("/lock/acquire", acquire("r", "b")),
        ("/lock/acquire", acquire(&resource, "a")),
        ("/lock/release", json!({"resource": "r", "owner": "a"})),
    ] {
        let (status, answer) = bench.keyed("k", path, body).await;
        assert_eq!((status, &answer["error"]["code"]), (409, &json!("key_reused")));
    }
    let (status, _) = bench.keyed("k k", "/lock/acquire", acquire("r", "a")).await;
    assert_eq!(status, 400, "a key consists of visible ASCII characters");
}

#[tokio::test]
async fn on_a_full_disk_locks_can_be_renewed_and_released_with_a_key() {
    let bench = Bench::new();
    let held = in_another_partition(&["renews", "releases", "takes"]);
    let (_, grant) = bench.post("/lock/acquire", acquire(&held, "a")).await;
    bench.member.fill_disk();
    let (status, answer) = bench.keyed("takes", "/lock/acquire", acquire("another", "a")).await;
    assert_eq!((status, &answer["error"]["code"]), (429, &json!("no_space")));
    let token = &grant["fencing_token"];
    let renew = json!({"resource": held, "owner": "a", "fencing_token": token});
    assert_eq!(bench.keyed("renews", "/lock/renew", renew).await.0, 200);
    let release = json!({"resource": held, "owner": "a"});
    assert_eq!(bench.keyed("releases", "/lock/release", release).await.0, 200);
}

#[tokio::test]
async fn replica_failures_report_whether_the_command_was_applied() {
    let bench = Bench::new();
    for (failure, status, code, retryable) in [
        (Failure::NotMember, 503, "unavailable", true),
        (Failure::Unavailable, 503, "unavailable", true),
        (Failure::Unknown, 504, "outcome_unknown", true),
        (Failure::Full, 429, "full", true),
        (Failure::NoSpace, 429, "no_space", true),
    ] {
        bench.member.fail(Some(failure));
        let (got, answer) = bench.post("/lock/acquire", acquire("r", "a")).await;
        assert_eq!((got, answer["error"]["code"].as_str()), (status, Some(code)));
        assert_eq!(answer["error"]["retryable"], retryable);
    }
    let request = Request::post("/lock/acquire").body(Body::from(acquire("r", "a").to_string())).unwrap();
    assert_eq!(bench.send(request).await.headers()["retry-after"], "1");
    bench.member.fail(Some(Failure::Unavailable));
    let (status, answer) = bench.ask("GET", "/readyz", "").await;
    assert_eq!((status, &answer["error"]["code"]), (503, &json!("not_ready")));
}

#[tokio::test]
async fn a_new_cluster_is_ready_only_when_it_has_queues() {
    let bench = Bench::new();
    bench.work();
    bench.until(|bench| bench.service.is_awaiting_level()).await;
    assert_eq!(bench.ask("GET", "/readyz", "").await.0, 503);

    let ready = async {
        while bench.ask("GET", "/readyz", "").await.0 != 200 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), ready).await.unwrap();
    assert_eq!(bench.post("/queue/publish", json!({"queue": "jobs", "body": "x"})).await.0, 200);
}

/// While this member is ready, Kubernetes may stop another one.
#[tokio::test]
async fn a_learner_serves_requests_but_is_not_ready() {
    let bench = Bench::new();
    bench.member.learn();
    assert_eq!(bench.post("/lock/acquire", acquire("r", "a")).await.0, 200);
    let (status, answer) = bench.ask("GET", "/readyz", "").await;
    assert_eq!(
        (status, answer["error"]["message"].as_str()),
        (503, Some("partition 0: the member cannot vote yet"))
    );
}

#[tokio::test]
async fn a_damaged_member_names_the_file() {
    let bench = Bench::new();
    bench.member.damage("pack-1: wrong checksum");
    let (status, answer) = bench.ask("GET", "/readyz", "").await;
    assert_eq!(
        (status, answer["error"]["message"].as_str()),
        (503, Some("the volume is damaged: pack-1: wrong checksum"))
    );
}

#[tokio::test]
async fn a_member_without_a_cluster_is_alive_and_unavailable() {
    let bench = Bench::new();
    bench.member.empty();
    let (status, answer) = bench.post("/lock/acquire", acquire("r", "a")).await;
    assert_eq!((status, &answer["error"]["code"]), (503, &json!("unavailable")));
    assert_eq!(bench.ask("GET", "/readyz", "").await.0, 503);
    assert_eq!(bench.ask("GET", "/healthz", "").await.0, 200);
    assert_eq!(bench.ask("GET", "/status", "").await.1["ready"], false);
}

#[tokio::test]
async fn status_lists_members_partitions_and_leaders() {
    let bench = Bench::new();
    let (status, body) = bench.ask("GET", "/status", "").await;
    assert_eq!((status, &body["cluster"], &body["ready"]), (200, &json!("demo"), &json!(true)));
    assert_eq!(body["members"], json!([{"id": 0, "address": "localhost:1", "reachable": true}]));
    assert_eq!(body["partitions"][3], json!({"id": 3, "leader": 0, "term": 3}));
    let (_, body) = bench.ask("GET", "/raft/status", "").await;
    assert_eq!(body["groups"][0]["role"], "LEADER");
    assert_eq!(body["groups"][0]["members"], json!([{"id": 0, "voter": true}]));
}

#[tokio::test]
async fn metrics_cover_roles_locks_latencies_and_the_process() {
    let bench = Bench::new();
    bench.post("/lock/acquire", acquire("r", "a")).await;
    bench.post("/lock/acquire", acquire("r", "b")).await;
    bench.post("/lock/acquire", acquire("s", "a")).await;
    bench.post("/lock/release", json!({"resource": "s", "owner": "a"})).await;
    let (_, text) = bench.ask("GET", "/metrics", "").await;
    let text = text.as_str().unwrap();
    let partition = quartet_client::partition_of("r", PARTITIONS);
    for line in [
        "raft_role{partition=\"3\"} 2",
        "raft_append_entries_total 11",
        "raft_request_vote_total 0",
        "lock_acquire_total{result=\"granted\"} 2",
        "lock_acquire_total{result=\"held\"} 1",
        "lock_release_total 1",
        &format!("lock_held{{partition=\"{partition}\"}} 1"),
        "request_seconds_count{operation=\"lock_acquire\"} 3",
        "fsync_seconds_bucket{le=\"+Inf\"} 0",
        "process_cpu_seconds_total ",
        "process_resident_memory_bytes ",
        "# EOF",
    ] {
        assert!(text.lines().any(|found| found.starts_with(line)), "{line} is not in\n{text}");
    }
}

#[tokio::test]
async fn locks_are_listed_by_name_over_all_partitions() {
    let bench = Bench::new();
    for resource in ["orders-3", "orders-1", "stock", "orders-2", "<b>"] {
        let body = json!({"resource": resource, "owner": "me", "mode": "exclusive"});
        assert_eq!(bench.post("/lock/acquire", body).await.0, 200);
    }
    for (query, expected) in [
        ("", vec!["<b>", "orders-1", "orders-2", "orders-3", "stock"]),
        ("?prefix=orders&limit=2", vec!["orders-1", "orders-2"]),
        ("?prefix=orders&after=orders-2", vec!["orders-3"]),
        ("?after=stock", vec![]),
    ] {
        let (status, answer) = bench.ask("GET", &format!("/locks{query}"), Body::empty()).await;
        let locks = answer["locks"].as_array().unwrap();
        let names: Vec<_> = locks.iter().map(|lock| lock["resource"].as_str().unwrap()).collect();
        assert_eq!((status, names), (200, expected), "{query}");
        assert!(locks.iter().all(|lock| lock["holders"][0]["owner"] == "me"));
    }
    let (status, answer) = bench.ask("GET", "/locks?limit=0", Body::empty()).await;
    assert_eq!(status, 400);
    assert!(answer["error"]["message"].as_str().unwrap().contains("from 1 to 1000"), "{answer}");
}
