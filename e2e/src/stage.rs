//! The environment of a scenario: a namespace, the Kubernetes API, and addresses of pods.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Pod, Secret, Service};
use kube::api::{AttachParams, DeleteParams, DynamicObject, ListParams, LogParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

use crate::cluster::images::Images;
use crate::cluster::ready::pod_is_ready;
use crate::cluster::servers::Server;
use crate::cluster::{OPERATOR_NAMESPACE, routes};
use crate::faults::target::Target;
use crate::objects;
use crate::wait::until;
use crate::witness::Witness;

/// Kubernetes checks an emptied namespace again only after half of its pods' grace period (5 minutes for databases),
/// or soon after the namespace was changed.
const GONE: Duration = Duration::from_mins(4);

/// Replaces a limit on speed in the default run.
const ANY_SPEED: Duration = Duration::from_mins(2);
const HTTP_DEADLINE: Duration = Duration::from_secs(5);
const EXEC_DEADLINE: Duration = Duration::from_mins(1);

const CONSOLE: &str = "quartet-console";
/// Label of the namespaces of scenarios.
pub const LABEL: &str = "quartet.dev/scenario";

#[derive(Clone)]
pub struct Stage {
    pub client: Client,
    pub namespace: String,
    /// None with `--existing`.
    pub images: Option<Images>,
    /// See [`crate::scenarios::Scenario::server`].
    pub server: Option<Server>,
    /// See [`Self::speed_limit`].
    pub checks_speed: bool,
    pub witness: Witness,
    http: reqwest::Client,
}

impl Stage {
    fn new(client: Client, namespace: String, images: Option<Images>) -> Result<Self> {
        Ok(Self {
            client,
            namespace,
            images,
            server: None,
            checks_speed: true,
            witness: Witness::default(),
            http: quartet_client::http().timeout(HTTP_DEADLINE).build()?,
        })
    }

    /// Creates the namespace `e2e-<scenario>`. Deletes an old one first.
    pub async fn create(client: Client, scenario: &str, images: Option<Images>) -> Result<Self> {
        let stage = Self::new(client, format!("e2e-{scenario}"), images)?;
        stage.clear().await?;
        objects::ensure_namespace(&stage.client, &stage.namespace, json!({LABEL: scenario})).await?;
        routes::allow_external_clients(&stage.client, &stage.namespace).await?;
        Ok(stage)
    }

    /// Deletes the namespaces of failed and interrupted runs. Their pods would slow down all other scenarios.
    pub async fn clear_all(client: &Client) -> Result<()> {
        let left = Api::<Namespace>::all(client.clone()).list(&ListParams::default().labels(LABEL)).await?;
        for namespace in left {
            Self::new(client.clone(), namespace.name_any(), None)?.clear().await?;
        }
        Ok(())
    }

    pub async fn clear(&self) -> Result<()> {
        let namespaces = Api::<Namespace>::all(self.client.clone());
        if namespaces.get_opt(&self.namespace).await?.is_none() {
            return Ok(());
        }
        namespaces.delete(&self.namespace, &DeleteParams::default()).await?;
        // No data is needed any more, so the members need not hand over their work.
        let at_once = DeleteParams::default().grace_period(1);
        self.api::<Pod>().delete_collection(&at_once, &ListParams::default()).await?;
        let mut is_empty = false;
        until(&format!("namespace {} to be deleted", self.namespace), GONE, async || {
            if !is_empty && self.pods("").await?.is_empty() {
                let empty = Patch::Merge(json!({"metadata": {"annotations": {"quartet.dev/empty": "true"}}}));
                namespaces.patch(&self.namespace, &PatchParams::default(), &empty).await.ok();
                is_empty = true;
            }
            let left = namespaces.get_opt(&self.namespace).await?;
            let conditions = left.as_ref().and_then(|left| left.status.as_ref()?.conditions.as_ref());
            ensure!(left.is_none(), "it still exists: {conditions:?}");
            Ok(())
        })
        .await
    }

    /// The time that the docs promise, or a generous one with unoptimized programs, which must pass on any machine.
    pub fn speed_limit(&self, promised: Duration) -> Duration {
        if self.checks_speed { promised } else { ANY_SPEED }
    }

    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Untyped API of one of Quartet's kinds.
    pub fn resources(&self, kind: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &objects::resource(kind))
    }

    /// Server-side applies YAML in the scenario's namespace.
    pub async fn apply(&self, yaml: &str) -> Result<Vec<DynamicObject>> {
        objects::apply(&self.client, &self.namespace, yaml).await
    }

    pub async fn pods(&self, labels: &str) -> Result<Vec<Pod>> {
        Ok(self.api::<Pod>().list(&ListParams::default().labels(labels)).await?.items)
    }

    /// The pod's current container, for faults.
    pub async fn target(&self, pod: &str) -> Result<Target> {
        Target::find(&self.client, &self.namespace, pod).await
    }

    /// Waits until the pod is Ready, and, if `after` is given, until its container has restarted since.
    pub async fn wait_pod(&self, name: &str, after: Option<&Target>, deadline: Duration) -> Result<Target> {
        let pods = self.api::<Pod>();
        until(&format!("pod {name} to be Ready"), deadline, async || {
            let pod = pods.get(name).await?;
            let target = Target::of(&pod)?;
            let restarted = after.is_none_or(|before| before.container_id != target.container_id);
            ensure!(restarted, "its container has not restarted");
            ensure!(
                pod_is_ready(&pod),
                "not Ready: {:?}",
                pod.status.and_then(|status| status.container_statuses)
            );
            Ok(target)
        })
        .await
    }

    /// Waits until the pod with UID `old` is replaced by a pod whose container runs.
    pub async fn wait_replaced(&self, name: &str, old: &str, deadline: Duration) -> Result<()> {
        let pods = self.api::<Pod>();
        until(&format!("pod {name} to be replaced"), deadline, async || {
            let pod = pods.get_opt(name).await?.context("not found")?;
            ensure!(pod.uid().as_deref() != Some(old), "the old pod still exists");
            let status = pod.status.and_then(|status| status.container_statuses).unwrap_or_default();
            let runs = status
                .iter()
                .any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()));
            ensure!(runs, "its container is not running yet");
            Ok(())
        })
        .await
    }

    /// Runs a command in a pod and returns its standard output.
    pub async fn exec(&self, pod: &str, command: &[&str]) -> Result<String> {
        let parameters = AttachParams::default().stdout(true).stderr(true);
        let mut process = self.api::<Pod>().exec(pod, command.to_vec(), &parameters).await?;
        let (mut out, mut errors) = (process.stdout(), process.stderr());
        let ended = process.take_status().context("exec returned no status")?;
        let work = async {
            let (mut text, mut error) = (String::new(), String::new());
            if let Some(out) = &mut out {
                out.read_to_string(&mut text).await?;
            }
            if let Some(errors) = &mut errors {
                errors.read_to_string(&mut error).await?;
            }
            let status = ended.await.and_then(|status| status.status).unwrap_or_default();
            ensure!(status == "Success", "{command:?} in {pod} failed: {error}");
            Ok(text)
        };
        tokio::time::timeout(EXEC_DEADLINE, work).await.with_context(|| format!("{command:?} in {pod}"))?
    }

    /// The log of the pod's current container.
    pub async fn log(&self, pod: &str) -> Result<String> {
        Ok(self.api::<Pod>().logs(pod, &LogParams::default()).await?)
    }

    /// The log lines written after `since`. Uses this machine's clock, which the hosts of a kind cluster share.
    pub async fn log_since(&self, pod: &str, since: Timestamp) -> Result<String> {
        let parameters = LogParams { timestamps: true, ..LogParams::default() };
        let text = self.api::<Pod>().logs(pod, &parameters).await?;
        let is_later = |line: &&str| {
            let written = line.split_whitespace().next().and_then(|word| word.parse::<Timestamp>().ok());
            written.is_some_and(|written| written > since)
        };
        Ok(text.lines().filter(is_later).collect::<Vec<_>>().join("\n"))
    }

    pub async fn service_address(&self, name: &str) -> Result<String> {
        let service = self.api::<Service>().get(name).await?;
        let address = service.spec.and_then(|spec| spec.cluster_ip).filter(|address| address != "None");
        address.with_context(|| format!("service {name} has no address"))
    }

    /// `http://ADDRESS:PORT` of a Service, with its cluster IP.
    pub async fn service_url(&self, name: &str, port: u16) -> Result<String> {
        Ok(format!("http://{}:{port}", self.service_address(name).await?))
    }

    /// `http://ADDRESS:PORT` of a pod.
    pub async fn pod_url(&self, name: &str, port: u16) -> Result<String> {
        let status = self.api::<Pod>().get(name).await?.status;
        let address =
            status.and_then(|status| status.pod_ip).with_context(|| format!("pod {name} has no address"))?;
        Ok(format!("http://{address}:{port}"))
    }

    /// Returns JSON, or an error if the status is not 2xx.
    pub async fn get_json(&self, url: &str) -> Result<Value> {
        self.get_json_with(url, None).await
    }

    pub async fn get_json_with(&self, url: &str, token: Option<&str>) -> Result<Value> {
        let mut request = self.http.get(url);
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }

        let answer = request.send().await?;
        let (status, text) = (answer.status(), answer.text().await?);
        if !status.is_success() {
            bail!("{url} returned {status}: {text}");
        }
        serde_json::from_str(&text).with_context(|| format!("{url} did not return JSON: {text}"))
    }

    /// Succeeds if the URL returns 2xx within the deadline.
    pub async fn responds(&self, url: &str, deadline: Duration) -> Result<()> {
        // Use a new connection. An idle one may have been cut without notice.
        let client = quartet_client::http().timeout(deadline).build()?;
        client.get(url).send().await?.error_for_status()?;
        Ok(())
    }

    /// The URL of the chart's console, and its login token.
    pub async fn console(&self) -> Result<(String, String)> {
        let service =
            Api::<Service>::namespaced(self.client.clone(), OPERATOR_NAMESPACE).get(CONSOLE).await?;
        let address = service.spec.and_then(|spec| spec.cluster_ip).context("the console has no address")?;
        let secret = Api::<Secret>::namespaced(self.client.clone(), OPERATOR_NAMESPACE).get(CONSOLE).await?;
        Ok((format!("http://{address}:8080"), text_of(&secret, "token")?))
    }
}

pub fn text_of(secret: &Secret, key: &str) -> Result<String> {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    let ByteString(value) =
        value.with_context(|| format!("Secret {} has no key {key}", secret.name_any()))?;
    Ok(String::from_utf8(value.clone())?)
}
