//! A resource of a real kind on the API server in memory, with a StatefulSet controller and volumes. Its members only
//! say what their volumes contain.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Json, Router,
    http::{StatusCode, Uri},
    routing::get,
};
use futures::{FutureExt, future::LocalBoxFuture};
use kube::Resource;
use quartet_client::{
    about::{self, About},
    admin::AdminClient,
    moves::{CONTENTS_PATH, Contents},
    security::{Applied, REVISION},
};
use serde_json::{Value, json};

use super::{api::Api, caches::Watches};
use crate::{
    children::hash,
    failure::Failure,
    fixture,
    galera_cluster::GaleraClusters,
    kube::{Context, cache::Cache},
    names,
    reconcile::{Done, Kind, reconcile},
    security::Files,
    sharded_database::ShardedDatabases,
    storage_cluster::StorageClusters,
    sync_cluster::SyncClusters,
};

pub(super) const CORE: &str = "/api/v1/namespaces/default";

pub(super) struct Namespace {
    pub(super) api: Api,
    pub(super) ctx: Context,
    /// The path of the resource, which is called `demo`.
    pub(super) path: String,
    /// The contents of the volumes, by the name of the pod.
    pub(super) volumes: Arc<Mutex<BTreeMap<String, Contents>>>,
    /// What all members with an address say about themselves, or the status of their answer.
    pub(super) about: Arc<Mutex<Result<Value, StatusCode>>>,
    /// Their answers on other paths.
    pub(super) answers: Arc<Mutex<BTreeMap<&'static str, Value>>>,
    /// Merge patches of these answers, by a member's address and the path.
    pub(super) differences: Arc<Mutex<BTreeMap<(String, String), Value>>>,
    /// Those of the other paths that were requested.
    pub(super) asked: Arc<Mutex<BTreeSet<String>>>,
    pub(super) watches: Watches,
    pub(super) reconcile: fn(&Context) -> LocalBoxFuture<'_, Result<Done, Failure>>,
}

impl Namespace {
    /// One resource of each kind, with these fields.
    pub(super) async fn of_each_kind(common: &Value) -> [Self; 4] {
        let with = |mut spec: Value| {
            json_patch::merge(&mut spec, common);
            spec
        };
        let mut database =
            json!({"databases": [{"name": "app"}], "users": [{"name": "app", "database": "app"}]});
        let galera = Self::new::<GaleraClusters>(with(database.clone())).await;
        (database["shards"], database["router"]) = (json!(1), json!({"replicas": 1}));
        [
            Self::new::<SyncClusters>(with(json!({"auth": {"tokens": [{"name": "app"}]}}))).await,
            Self::new::<StorageClusters>(with(json!({"s3": {"keys": [{"name": "app"}]}}))).await,
            galera,
            Self::new::<ShardedDatabases>(with(database)).await,
        ]
    }

    /// TLS is off unless the spec has `tls`, because the simulated members speak only plain HTTP.
    pub(super) async fn new<K: Kind>(mut spec: Value) -> Self {
        if spec.get("tls").is_none() {
            spec["tls"] = json!({"enabled": false});
        }

        let (api, volumes) = (Api::default(), Arc::<Mutex<BTreeMap<String, Contents>>>::default());
        let classes = json!({"metadata": {}, "items": [fixture::storage_class("standard", true, true)]});
        api.put("/apis/storage.k8s.io/v1/storageclasses", classes);
        let keys = json!({"AWS_ACCESS_KEY_ID": "YQ==", "AWS_SECRET_ACCESS_KEY": "YQ=="});
        api.put(&format!("{CORE}/secrets/s3"), json!({"metadata": {"name": "s3"}, "data": keys}));
        let (path, kind) = (K::Resource::url_path(&(), Some("default")) + "/demo", K::Resource::kind(&()));
        api.put(&path, json!({"apiVersion": "quartet.dev/v1alpha1", "kind": kind, "metadata": {"name": "demo"}, "spec": spec}));
        let known = volumes.clone();
        let contents = move |uri: Uri| {
            let all = known.lock().unwrap();
            let found = all.iter().find(|(pod, _)| uri.host() == Some(&address(pod)));
            std::future::ready(found.map(|(_, it)| Json(it.clone())).ok_or(StatusCode::BAD_GATEWAY))
        };
        // All requests to members go to this server.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = reqwest::Proxy::all(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let about = Arc::new(Mutex::new(Ok(json!(About { level: about::OLDEST_LEVEL, ..About::default() }))));
        let shared = about.clone();
        let describe = move || std::future::ready(shared.lock().unwrap().clone().map(Json));
        let answers = Arc::<Mutex<BTreeMap<&str, Value>>>::default();
        let shared = answers.clone();
        let differences = Arc::<Mutex<BTreeMap<(String, String), Value>>>::default();
        let patches = differences.clone();
        let asked = Arc::<Mutex<BTreeSet<String>>>::default();
        let paths = asked.clone();
        let answer = move |uri: Uri| {
            paths.lock().unwrap().insert(uri.path().to_owned());
            let mut found = shared.lock().unwrap().get(uri.path()).cloned();
            let place = (uri.host().unwrap_or_default().to_owned(), uri.path().to_owned());
            if let Some((found, patch)) = found.as_mut().zip(patches.lock().unwrap().get(&place)) {
                json_patch::merge(found, patch);
            }
            std::future::ready(found.map(Json).ok_or(StatusCode::NOT_FOUND))
        };
        // Members apply new tokens at once.
        let secrets = api.clone();
        let applied = move || {
            let revision = members_file(&secrets, REVISION).unwrap_or_default();
            std::future::ready(Json(Applied { revision }))
        };
        let routes = Router::new()
            .route("/v1/security", get(applied))
            .route(CONTENTS_PATH, get(contents))
            .route(about::PATH, get(describe))
            .fallback(answer);
        tokio::spawn(axum::serve(listener, routes).into_future());
        let members =
            AdminClient::with(quartet_client::http().proxy(proxy), "http", Duration::from_mins(1)).unwrap();
        let ctx = Context { members, cache: Cache::enabled(), ..fixture::context(api.client()) };
        Self {
            watches: Watches::start(&ctx.cache),
            about,
            answers,
            differences,
            asked,
            api,
            ctx,
            path,
            volumes,
            reconcile: |ctx| reconcile::<K>(ctx, "default", "demo").boxed_local(),
        }
    }

    /// Returns whether the operator has written nothing, and met no error.
    pub(super) async fn operate(&self) -> bool {
        self.watches.deliver(self);
        let is_done = (self.reconcile)(&self.ctx).await.is_ok_and(|done| done.failure.is_none());
        self.api.take_writes().iter().all(|write| write.contains("/events")) && is_done
    }

    pub(super) async fn round(&self) -> bool {
        let is_idle = self.operate().await;
        for (path, set) in self.all("/statefulsets/") {
            self.control(&path, &set);
        }
        self.watches.deliver(self);
        is_idle
    }

    pub(super) async fn settle(&self) {
        self.watches.delay(0);
        for _ in 0..30 {
            if self.round().await {
                return;
            }
        }
        let failure = (self.reconcile)(&self.ctx).await;
        panic!("never settles: {failure:?} {:?} {}", self.api.take_writes(), self.condition("Ready"));
    }

    /// Gives all pods an address.
    pub(super) fn connect(&self) {
        for path in self.api.paths("/pods/") {
            self.api
                .edit(&path, |pod| pod["status"]["podIP"] = json!(address(path.rsplit('/').next().unwrap())));
        }
    }

    /// Sets a field of what all members say about themselves.
    pub(super) fn tell_about(&self, field: &str, value: Value) {
        self.about.lock().unwrap().as_mut().unwrap()[field] = value;
    }

    /// A file of the members' Secret.
    pub(super) fn file(&self, name: &str) -> Option<String> {
        members_file(&self.api, name)
    }

    pub(super) fn all(&self, part: &str) -> BTreeMap<String, Value> {
        self.api
            .paths(part)
            .into_iter()
            .filter_map(|path| Some((path.clone(), self.api.get(&path)?)))
            .collect()
    }

    pub(super) fn change(&self, patch: &Value) {
        self.api.edit(&self.path, |resource| {
            json_patch::merge(resource, patch);
            resource["metadata"]["generation"] =
                json!(resource["metadata"]["generation"].as_i64().unwrap() + 1);
        });
    }

    /// Its reason and its message.
    pub(super) fn condition(&self, name: &str) -> String {
        let resource = self.api.get(&self.path).unwrap();
        let all = resource["status"]["conditions"].as_array().into_iter().flatten();
        let parts = all.filter(|it| it["type"] == name).flat_map(|it| [&it["reason"], &it["message"]]);
        parts.filter_map(Value::as_str).collect::<Vec<_>>().join(": ")
    }

    /// Creates the resource again without its status. Those other objects return that `returns` accepts, without owners.
    pub(super) fn restore(&self, mut returns: impl FnMut(&str, &mut Value) -> bool) {
        for (path, mut object) in self.all("/demo").into_iter().chain(self.all("/data-")) {
            self.api.remove(&path);
            json_patch::merge(
                &mut object,
                &json!({"metadata": {"uid": null, "ownerReferences": null, "generation": null}}),
            );
            if path == self.path {
                object.as_object_mut().unwrap().remove("status");
            }
            if path == self.path || returns(&path, &mut object) {
                self.api.put(&path, object);
            }
        }
    }

    fn control(&self, path: &str, set: &Value) {
        let (name, spec) = (set["metadata"]["name"].as_str().unwrap(), &set["spec"]);
        let revision = hash([spec["template"].to_string()]);
        self.api.edit(path, |set| {
            set["status"] = json!({"observedGeneration": 1, "updateRevision": revision, "replicas": 0});
        });
        let create = |plural: &str, name: String, template: &Value, more: Value| {
            let (path, mut object) = (format!("{CORE}/{plural}/{name}"), template.clone());
            json_patch::merge(&mut object, &more);
            object["metadata"]["name"] = json!(name);
            if self.api.get(&path).is_none() {
                self.api.put(&path, object);
            }
        };
        for ordinal in 0..spec["replicas"].as_u64().unwrap() {
            let (pod, claim) = (format!("{name}-{ordinal}"), &spec["volumeClaimTemplates"][0]);
            let bound = json!({"spec": {"volumeName": pod, "storageClassName": "standard"},
                "status": {"phase": "Bound", "capacity": claim["spec"]["resources"]["requests"]}});
            create("persistentvolumeclaims", format!("data-{pod}"), claim, bound);
            // Other pods have no address, so that no request leaves with a client for TLS.
            let ip = spec["template"].to_string().contains("QUARTET_EXAMINE").then(|| address(&pod));
            let status = json!({"podIP": ip, "conditions": [{"type": "Ready", "status": "True"}]});
            let running = json!({"metadata": {"labels": {(names::REVISION): revision}}, "status": status});
            self.volumes.lock().unwrap().entry(pod.clone()).or_default();
            create("pods", pod, &spec["template"], running);
        }
    }
}

fn members_file(api: &Api, name: &str) -> Option<String> {
    let admin = api.get(&format!("{CORE}/secrets/demo-admin"))?;
    Files::of(&serde_json::from_value(admin).unwrap()).get(name).map(str::to_owned)
}

pub(super) fn address(pod: &str) -> String {
    std::net::Ipv4Addr::from(127 << 24 | u32::from_str_radix(&hash([pod])[..6], 16).unwrap()).to_string()
}
