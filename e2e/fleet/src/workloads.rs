//! What Kubernetes' controllers and kubelets do for a new StatefulSet or Deployment. Pods are never replaced.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::ready;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::{WatchStreamExt, watcher};
use serde_json::{Value, json};

use crate::api::{Api, text};
use crate::members::{Role, Set};

const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 1);
const REVISION: &str = "first";

pub(crate) struct Workloads {
    api: Api,
    sets: RefCell<Vec<Arc<Set>>>,
    pods: Cell<u32>,
}

impl Workloads {
    pub(crate) fn new(api: Api) -> Self {
        Self { api, sets: RefCell::default(), pods: Cell::default() }
    }

    pub(crate) async fn run(&self) -> Result<()> {
        let watches =
            [ApiResource::erase::<StatefulSet>(&()), ApiResource::erase::<Deployment>(&())].map(|kind| {
                let api = kube::Api::<DynamicObject>::all_with(self.api.0.clone(), &kind);
                watcher(api, watcher::Config::default()).default_backoff().applied_objects().boxed()
            });
        let mut known = BTreeSet::new();
        let objects = stream::select_all(watches).filter_map(|object| ready(object.ok()));
        let work = objects.map(|object| self.control(json!(object), known.insert(object.metadata.uid)));
        work.buffer_unordered(8).try_collect::<()>().await?;
        bail!("the watches have ended")
    }

    /// Silences every third member, except in so many GaleraClusters, which are returned. The pods stay ready, so the
    /// operator waits longest for them.
    pub(crate) fn silence_a_third(&self, count: usize) -> Vec<Arc<Set>> {
        let (mut spared, mut before) = (Vec::new(), 0);
        for set in self.sets.borrow().iter() {
            if matches!(set.role, Role::Galera { .. }) && spared.len() < count {
                spared.push(Arc::clone(set));
            } else {
                set.silence((0..set.size).filter(|ordinal| (before + ordinal) % 3 == 0).collect());
                before += set.size;
            }
        }
        spared
    }

    pub(crate) async fn set_ready(&self, set: &Set, is_ready: bool) -> Result<()> {
        for ordinal in 0..set.size {
            self.api.set_status(&format!("{}-{ordinal}", set.pods), pod_status(is_ready)).await?;
        }
        Ok(())
    }

    async fn control(&self, object: Value, is_new: bool) -> Result<()> {
        let (generation, size) = (&object["metadata"]["generation"], &object["spec"]["replicas"]);
        if object["status"]["observedGeneration"] == *generation {
            return Ok(());
        }
        let mut status = json!({
            "observedGeneration": generation,
            "replicas": size, "readyReplicas": size, "availableReplicas": size, "updatedReplicas": size,
        });
        let is_set = object["spec"]["serviceName"].is_string();
        if is_set {
            status["updateRevision"] = json!(REVISION);
        }
        if is_new {
            self.create_pods(&object, is_set).await?;
        }
        let (namespace, name) = (text(&object, "/metadata/namespace"), text(&object, "/metadata/name"));
        let plural = if is_set { "statefulsets" } else { "deployments" };
        self.api
            .set_status(&format!("/apis/apps/v1/namespaces/{namespace}/{plural}/{name}"), status)
            .await
            .map(drop)
    }

    async fn create_pods(&self, object: &Value, is_set: bool) -> Result<()> {
        let core = format!("/api/v1/namespaces/{}", text(object, "/metadata/namespace"));
        let (name, spec) = (text(object, "/metadata/name"), &object["spec"]);
        let (size, mut set) = (spec["replicas"].as_u64().unwrap_or(0), None);
        if is_set {
            let role = self.role(&core, name, &spec["template"]["metadata"]["labels"]).await?;
            set = Some(Set::new(format!("{core}/pods/{name}"), role, size));
            self.sets.borrow_mut().extend(set.clone());
        }
        for ordinal in 0..size {
            let (mut pod, name) = (spec["template"].clone(), format!("{name}-{ordinal}"));
            let number = self.pods.replace(self.pods.get() + 1);
            let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number);
            (pod["metadata"]["name"], pod["spec"]["nodeName"]) =
                (json!(name), json!(format!("host-{}", number % 50)));
            if let (Some(set), Some(volumes)) = (&set, pod["spec"]["volumes"].as_array_mut()) {
                let claim = format!("data-{name}");
                volumes.push(json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}}));
                pod["metadata"]["labels"]["controller-revision-hash"] = json!(REVISION);
                self.create_claim(&core, &claim, spec["volumeClaimTemplates"][0].clone()).await?;
                set.serve(ordinal, address).await?;
            }
            self.api.create(&format!("{core}/pods"), &pod).await?;
            let mut status = pod_status(true);
            status["podIP"] = json!(address);
            self.api.set_status(&format!("{core}/pods/{name}"), status).await?;
        }
        Ok(())
    }

    async fn create_claim(&self, core: &str, name: &str, mut claim: Value) -> Result<Value> {
        (claim["metadata"]["name"], claim["spec"]["volumeName"]) = (json!(name), json!(name));
        let path = format!("{core}/persistentvolumeclaims");
        self.api.create(&path, &claim).await?;
        let status = json!({"phase": "Bound", "capacity": claim["spec"]["resources"]["requests"]});
        self.api.set_status(&format!("{path}/{name}"), status).await
    }

    async fn role(&self, core: &str, name: &str, labels: &Value) -> Result<Role> {
        Ok(match labels["app.kubernetes.io/name"].as_str() {
            Some("galeracluster") => {
                let files = self.api.get(&format!("{core}/configmaps/{name}-settings")).await?;
                let mut settings: Value = serde_json::from_str(text(&files, "/data/settings.json"))?;
                Role::Galera { schema: settings["schema"].take() }
            }
            Some("synccluster") => Role::Raft { groups: 8 },
            _ => Role::Raft { groups: 1 },
        })
    }
}

fn pod_status(is_ready: bool) -> Value {
    let status = if is_ready { "True" } else { "False" };
    json!({
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": status}, {"type": "ContainersReady", "status": status}],
        "containerStatuses": [{
            "name": "member", "image": "none", "imageID": "none", "ready": is_ready, "started": true, "restartCount": 0,
            "state": {"running": {}},
        }],
    })
}
