//! HTTP endpoints for the operator, on the authenticated port 8199. Contract and types are in `quartet_client::galera`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::routing::{get, post};
use axum::{Json, Router};
use quartet_client::admin::MEMBERS;
use quartet_client::galera::{Bootstrap, Drain, MemberReport};
use quartet_serve::body::{self, Body};
use quartet_serve::{Refusal, routes, token};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot, watch};

use crate::manager::{Answer, Command, Published};
use crate::peers::Peers;

#[derive(Debug)]
struct Admin {
    published: watch::Receiver<Arc<Published>>,
    commands: mpsc::Sender<Command>,
    peers: Peers,
}

pub fn router(
    token_file: PathBuf,
    published: watch::Receiver<Arc<Published>>,
    commands: mpsc::Sender<Command>,
    peers: Peers,
    backups: Router,
) -> Router {
    let routes = Router::new()
        .route("/v1/member", get(member))
        .route("/v1/bootstrap", post(bootstrap))
        .route("/v1/drain", post(drain))
        .with_state(Arc::new(Admin { published, commands, peers }))
        .merge(backups);
    token::required(routes::only(routes), token_file)
}

/// An older status is not returned, because the operator must not base decisions on it.
const FRESH: Duration = Duration::from_secs(5);

async fn member(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> Result<Json<MemberReport>, Refusal> {
    if let Some(members) = headers.get(MEMBERS).and_then(|members| members.to_str().ok()) {
        admin.peers.set_addresses(members);
    }
    let published = Arc::clone(&admin.published.borrow());
    if published.at.elapsed() > FRESH {
        return Err(Refusal::unavailable("stale", "the status of the member is outdated"));
    }

    let differing_tables = published.compared.differing.clone();
    Ok(Json(MemberReport { differing_tables, ..published.member.clone() }))
}

async fn bootstrap(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<Value>, Refusal> {
    let grant: Bootstrap = body::read(body)?;
    admin.send(|reply| Command::Bootstrap(grant, reply)).await
}

async fn drain(State(admin): State<Arc<Admin>>, body: Body) -> Result<Json<Value>, Refusal> {
    let drain: Drain = body::read(body)?;
    admin.send(|reply| Command::Drain(drain, reply)).await
}

impl Admin {
    async fn send(
        &self,
        command: impl FnOnce(oneshot::Sender<Answer>) -> Command,
    ) -> Result<Json<Value>, Refusal> {
        let (reply, answer) = oneshot::channel();
        let gone = || Refusal::unavailable("stopping", "the member is shutting down");
        self.commands.send(command(reply)).await.map_err(|_| gone())?;
        match answer.await.map_err(|_| gone())? {
            Ok(()) => Ok(Json(json!({}))),
            Err(why) => Err(Refusal::conflict("refused", why.to_string(), false)),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use tower::ServiceExt;
    use uuid::Uuid;

    use super::*;
    use crate::decide::grant::Refused;

    struct Fixture {
        router: Router,
        token: tempfile::NamedTempFile,
        commands: mpsc::Receiver<Command>,
        _published: watch::Sender<Arc<Published>>,
    }

    impl Fixture {
        fn new() -> Self {
            let token = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(token.path(), "secret\n").unwrap();
            let (sender, published) = watch::channel(Arc::new(Published::example()));
            let (commands, received) = mpsc::channel(1);
            Self {
                router: router(
                    token.path().to_owned(),
                    published,
                    commands,
                    Peers::new(0, quartet_security::Security::default()).unwrap(),
                    Router::new(),
                ),
                token,
                commands: received,
                _published: sender,
            }
        }

        async fn ask(&self, method: &str, path: &str, token: Option<&str>, body: Value) -> (u16, Value) {
            ask(self.router.clone(), method, path, token, body).await
        }
    }

    async fn ask(router: Router, method: &str, path: &str, token: Option<&str>, body: Value) -> (u16, Value) {
        let mut request =
            Request::builder().method(method).uri(path).header("content-type", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let response =
            router.oneshot(request.body(axum::body::Body::from(body.to_string())).unwrap()).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    fn grant() -> Value {
        json!({"operation": Uuid::from_u128(1), "incarnation": Uuid::from_u128(5), "run": Uuid::from_u128(3),
               "position": "6b1d3e2a-7c55-11f0-8de9-0242ac120002:7"})
    }

    #[tokio::test]
    async fn requests_without_the_current_token_are_rejected() {
        let fixture = Fixture::new();
        let ask = |token: Option<&'static str>| fixture.ask("GET", "/v1/member", token, Value::Null);
        assert_eq!(ask(None).await.0, 401);
        assert_eq!(ask(Some("secre")).await.0, 403);
        assert_eq!(ask(Some("")).await.0, 403);
        let (status, report) = ask(Some("secret")).await;
        assert_eq!((status, &report["incarnation"]), (200, &json!(Uuid::from_u128(5))));
        std::fs::write(fixture.token.path(), "\n").unwrap();
        assert_eq!(ask(Some("")).await.0, 403, "an empty token is never valid");
        assert_eq!(fixture.ask("POST", "/v1/bootstrap", None, grant()).await.0, 401);
    }

    #[tokio::test]
    async fn the_manager_receives_a_permission_and_can_refuse_it() {
        let mut fixture = Fixture::new();
        let asked =
            tokio::spawn(ask(fixture.router.clone(), "POST", "/v1/bootstrap", Some("secret"), grant()));
        let Some(Command::Bootstrap(given, reply)) = fixture.commands.recv().await else { panic!() };
        assert_eq!((given.run, given.position.unwrap().seqno), (Uuid::from_u128(3), 7));
        reply.send(Err(Refused::PrimaryVisible(1).into())).unwrap();
        let (status, body) = asked.await.unwrap();
        assert_eq!((status, &body["error"]["code"]), (409, &json!("refused")));
        let message = body["error"]["message"].as_str().unwrap();
        assert!(message.contains("member 1 is part of a Primary component"), "{message}");
    }

    #[tokio::test]
    async fn invalid_commands_do_not_reach_the_manager() {
        let mut fixture = Fixture::new();
        let mut unknown = grant();
        unknown["force"] = json!(true);
        for wrong in [unknown, json!({"operation": Uuid::from_u128(1)}), json!({})] {
            assert_eq!(fixture.ask("POST", "/v1/bootstrap", Some("secret"), wrong).await.0, 400);
        }
        assert!(fixture.commands.try_recv().is_err());
    }
}
