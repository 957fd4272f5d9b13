//! Members that only answer the operator. Each has its own address on loopback.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};
use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use uuid::Uuid;

const ADMIN_PORT: u16 = 8199;
const VERSION: &str = env!("CARGO_PKG_VERSION");
const DISK_BYTES: u64 = 1 << 30;

pub(crate) enum Role {
    /// Also for instances of PostgreSQL, which are asked on another path.
    Raft {
        groups: u64,
    },
    Galera {
        schema: Value,
    },
}

/// The members of one StatefulSet.
pub(crate) struct Set {
    /// The path of the pods, without their ordinals.
    pub(crate) pods: String,
    pub(crate) role: Role,
    pub(crate) size: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The command that has started the cluster, and its time.
    start: Option<(Value, Instant)>,
    has_crashed: bool,
    silent: Vec<u64>,
}

impl Set {
    pub(crate) fn new(pods: String, role: Role, size: u64) -> Arc<Self> {
        Arc::new(Self { pods, role, size, state: Mutex::default() })
    }

    pub(crate) async fn serve(self: &Arc<Self>, ordinal: u64, address: Ipv4Addr) -> Result<()> {
        let listener =
            TcpListener::bind((address, ADMIN_PORT)).await.with_context(|| format!("listen on {address}"))?;
        let set = Arc::clone(self);
        let answer = move |uri: Uri, body: String| async move {
            if set.state().silent.contains(&ordinal) {
                std::future::pending::<()>().await;
            }
            set.answer(ordinal, uri.path(), &body).map(Json).ok_or(StatusCode::NOT_FOUND)
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
        Ok(())
    }

    pub(crate) fn silence(&self, ordinals: Vec<u64>) {
        self.state().silent = ordinals;
    }

    pub(crate) fn crash(&self) {
        *self.state() = State { has_crashed: true, ..State::default() };
    }

    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.state().start.as_ref().map(|(_, time)| *time)
    }

    fn answer(&self, ordinal: u64, path: &str, body: &str) -> Option<Value> {
        let mut report = match (path, &self.role) {
            ("/v1/found" | "/v1/bootstrap", _) => {
                self.state().start.get_or_insert((body.parse().ok()?, Instant::now()));
                return Some(json!({}));
            }
            ("/v1/storage/warnings" | "/v1/move", _) => return Some(json!({})),
            ("/v1/member", Role::Raft { groups }) => self.raft(ordinal, *groups),
            ("/v1/member", Role::Galera { schema }) => self.galera(ordinal, schema),
            ("/v1/instance", _) => json!({
                "shard": self.pods.rsplit('-').next()?.parse::<u32>().ok()?,
                "state": if ordinal == 0 { "Primary" } else { "Standby" },
                "term": 1, "timeline": 1, "received": "0/1", "replayed": "0/1",
            }),
            _ => return None,
        };
        let common = json!({
            "name": self.pods.rsplit('/').next(), "ordinal": ordinal, "incarnation": id(1, ordinal), "version": VERSION,
            "draining": false, "diskFreeBytes": DISK_BYTES, "diskTotalBytes": DISK_BYTES,
        });
        report.as_object_mut()?.extend(common.as_object()?.clone());
        Some(report)
    }

    fn raft(&self, ordinal: u64, groups: u64) -> Value {
        let state = self.state();
        let Some((found, _)) = &state.start else { return json!({"state": "Empty", "groups": []}) };
        let peer = |ordinal: u64| json!({"ordinal": ordinal, "incarnation": id(1, ordinal)});
        let leader = (0..self.size).find(|it| !state.silent.contains(it));
        let followers = (0..self.size).filter(|it| *it != ordinal && leader == Some(ordinal));
        let progress: Value = followers
            .map(|it| json!({"peer": peer(it), "matchedIndex": 1, "active": !state.silent.contains(&it), "caughtUp": true}))
            .collect();
        let group = |number: u64| {
            json!({
                "group": number, "role": if leader == Some(ordinal) { "LEADER" } else { "FOLLOWER" }, "term": 1,
                "leader": leader.map(peer), "lastIndex": 1, "commitIndex": 1, "appliedIndex": 1, "progress": progress,
                "configuration": {"index": 1, "committed": true, "voters": (0..self.size).map(peer).collect::<Value>()},
            })
        };
        json!({
            "state": "Serving", "cluster": found["cluster"], "groups": (0..groups).map(group).collect::<Value>(),
            "storage": {"upgraded": true, "members": self.size},
        })
    }

    fn galera(&self, ordinal: u64, schema: &Value) -> Value {
        let state = self.state();
        let (run, position) = (id(2 + u64::from(state.has_crashed), ordinal), format!("{}:1", id(4, 0)));
        match &state.start {
            None if state.has_crashed => json!({"state": "Waiting", "run": run, "position": position}),
            None => json!({"state": "Empty", "run": run}),
            Some((permission, _)) => json!({
                "state": "Synced", "run": run, "position": position, "schema": {"settings": schema},
                "granted": (permission["run"] == json!(run)).then(|| &permission["operation"]), "writes": ordinal == 0,
                "server": {
                    "node": run, "clusterStatus": "Primary", "clusterSize": self.size, "localStateComment": "Synced",
                    "ready": true, "connections": 0, "version": "10.11.14",
                },
            }),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn id(purpose: u64, ordinal: u64) -> Uuid {
    Uuid::from_u64_pair(purpose, ordinal)
}
