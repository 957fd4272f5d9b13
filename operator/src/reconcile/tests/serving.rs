//! Resources of each kind that are Ready. They have one member, which reports what that of the kind's model does.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::namespace::Namespace;
use crate::{
    galera_cluster::{self, GaleraClusters},
    sharded_database::ShardedDatabases,
    storage_cluster::{self, StorageClusters},
    sync_cluster::SyncClusters,
};

pub(super) const MEMBER: &str = "/v1/member";
pub(super) const INSTANCE: &str = "/v1/instance";

impl Namespace {
    pub(super) async fn serving_sync(spec: &Value) -> Self {
        Self::new::<SyncClusters>(json!({"replicas": 1, "partitions": 1})).await.on_raft(spec).await
    }

    pub(super) async fn serving_storage(spec: &Value) -> Self {
        Self::new::<StorageClusters>(json!({"replicas": 1})).await.on_raft(spec).await
    }

    pub(super) async fn serving_sharded(spec: &Value) -> Self {
        let small = json!({"shards": 1, "replicasPerShard": 0, "router": {"replicas": 1}});
        let namespace = Self::new::<ShardedDatabases>(small).await;
        let lsn = quartet_client::database::Lsn(1);
        let primary = json!({"shard": 0, "ordinal": 0, "incarnation": "a", "version": "0.1.0", "term": 1, "timeline": 1,
            "state": quartet_client::database::InstanceState::Primary, "received": lsn, "replayed": lsn});
        namespace.answer(INSTANCE, &primary);
        namespace.on_raft(spec).await
    }

    pub(super) async fn serving_galera(spec: &Value) -> Self {
        let model = galera_cluster::fixture::cluster().with_spec(|spec| spec.replicas = 1).settled();
        let mut stored = model.resource.spec.clone();
        stored.common.tls.enabled = false;
        let namespace = Self::new::<GaleraClusters>(json!(stored)).await;
        namespace.answer(MEMBER, &json!(model.reports()[&0]));
        namespace.start(spec).await
    }

    async fn on_raft(self, spec: &Value) -> Self {
        let model = storage_cluster::tests::cluster().scaled(1).settled();
        self.answer(MEMBER, &json!(model.reports()[&0]));
        self.start(spec).await
    }

    async fn start(mut self, spec: &Value) -> Self {
        self.ctx.fixed_time = Some("2027-01-01T12:00:00Z".parse().unwrap());
        self.answer(MEMBER, &json!({"name": "demo"}));
        self.change(&json!({"spec": spec}));
        self.round().await;
        self.run_pods();
        self.settle().await;
        assert!(self.is_ready(), "{}: {}", self.path, self.condition("Ready"));
        self
    }

    /// Starts the containers of new pods.
    pub(super) fn run_pods(&self) {
        self.connect();
        let running = json!({"status": {"phase": "Running", "containerStatuses": [
            {"name": "member", "ready": true, "started": true, "state": {"running": {}}}]}});
        for path in self.api.paths("/pods/") {
            self.api.edit(&path, |pod| json_patch::merge(pod, &running));
        }
        for path in self.api.paths("/deployments/") {
            self.api.edit(&path, |proxies| {
                let all = proxies["spec"]["replicas"].clone();
                proxies["status"] = json!({"observedGeneration": 1, "replicas": all, "updatedReplicas": all,
                    "readyReplicas": all, "availableReplicas": all});
            });
        }
    }

    /// Changes what the members answer on this path.
    pub(super) fn answer(&self, path: &'static str, change: &Value) {
        json_patch::merge(self.answers.lock().unwrap().entry(path).or_default(), change);
    }

    pub(super) fn is_ready(&self) -> bool {
        self.condition("Ready").starts_with("AllMembersReady")
    }

    pub(super) fn now(&self) -> Timestamp {
        self.ctx.fixed_time.unwrap()
    }

    pub(super) fn pass_minutes(&mut self, minutes: i64) {
        self.ctx.fixed_time = Some(self.now() + SignedDuration::from_mins(minutes));
    }

    pub(super) fn pod_uids(&self) -> Vec<Value> {
        self.all("/pods/").into_values().map(|mut pod| pod["metadata"]["uid"].take()).collect()
    }

    /// The notes of the events with this reason.
    pub(super) fn notes(&self, reason: &str) -> Vec<String> {
        let events = self.all("/events/").into_values().filter(|event| event["reason"] == reason);
        events.map(|event| event["note"].as_str().unwrap().to_owned()).collect()
    }
}
