//! Builds the Deployment of the proxies: HAProxy and its manager.

use k8s_openapi::{
    api::{
        apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment},
        core::v1::{Container, EmptyDirVolumeSource, PodSpec, PodTemplateSpec, Volume},
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use quartet_client::galera::CHECK_PORT;

use super::{
    super::{BALANCED_PORT, CLIENT_PORT, PROXY, STATS_PORT, WRITER_PORT, validate::Valid},
    SETTINGS, user,
};
use crate::{
    children::pod::{self, NODE, mount, port, read_only, variable},
    names,
};

/// The name of [`BALANCED_PORT`].
pub(super) const BALANCED: &str = "balanced";
const CREDENTIALS: &str = "/etc/quartet/stats";
const RUN: &str = "/run/haproxy";
/// Longer than the proxy continues to serve after SIGTERM.
const GRACE_SECONDS: i64 = 45;

pub fn deployment(valid: &Valid) -> Deployment {
    let count = |count: i32| Some(IntOrString::Int(count));
    // A hibernated cluster has no members to connect to.
    let replicas = if valid.spec.common.hibernated { 0 } else { i32::from(valid.proxies) };
    Deployment {
        metadata: valid.parent.metadata(names::proxy(&valid.parent.name)),
        spec: Some(DeploymentSpec {
            replicas: Some(replicas),
            selector: valid.parent.selector(Some(PROXY)),
            strategy: Some(DeploymentStrategy {
                type_: Some("RollingUpdate".to_owned()),
                rolling_update: Some(RollingUpdateDeployment {
                    max_surge: count(1),
                    max_unavailable: count(0),
                }),
            }),
            template: template(valid),
            ..DeploymentSpec::default()
        }),
        status: None,
    }
}

fn template(valid: &Valid) -> PodTemplateSpec {
    let parent = &valid.parent;
    let memory =
        EmptyDirVolumeSource { medium: Some("Memory".to_owned()), ..EmptyDirVolumeSource::default() };
    let main = proxy(valid);
    let spec = PodSpec {
        init_containers: Some(vec![pod::installer(&valid.node_image, &main)]),
        containers: vec![main],
        volumes: Some(vec![
            pod::empty_dir("node"),
            Volume { name: "run".to_owned(), empty_dir: Some(memory), ..Volume::default() },
            pod::empty_dir("tmp"),
            pod::config("settings", names::settings(&parent.name)),
            pod::secret("stats", names::proxy_stats(&parent.name)),
        ]),
        ..pod::spec(user(valid), &parent.selector(Some(PROXY)), &valid.spec.common, GRACE_SECONDS)
    };
    // A proxy applies new settings without a restart, so the restart hash is constant.
    pod::template(&valid.spec.common, parent.labels(Some(PROXY)), "none".to_owned(), spec)
}

fn proxy(valid: &Valid) -> Container {
    Container {
        name: "proxy".to_owned(),
        image: Some(valid.haproxy_image.clone()),
        image_pull_policy: pod::pull_policy(&valid.pull_policy),
        command: Some(vec![format!("{NODE}/quartet-node"), "galera-proxy".to_owned()]),
        env: Some(vec![
            variable("QUARTET_SETTINGS", format!("{SETTINGS}/settings.json")),
            variable("QUARTET_STATS_CREDENTIALS", CREDENTIALS),
            variable("QUARTET_HTTP", format!("0.0.0.0:{CHECK_PORT}")),
            variable("QUARTET_LOG_FORMAT", "json"),
        ]),
        ports: Some(vec![
            port("mysql", CLIENT_PORT),
            port("writer", WRITER_PORT),
            port(BALANCED, BALANCED_PORT),
            port("stats", STATS_PORT),
            port("checks", CHECK_PORT),
        ]),
        startup_probe: Some(pod::probe("/healthz", CHECK_PORT, 1, 60)),
        liveness_probe: Some(pod::probe("/healthz", CHECK_PORT, 10, 6)),
        readiness_probe: Some(pod::probe("/readyz", CHECK_PORT, 1, 2)),
        resources: Some(pod::resources(&valid.spec.proxy.resources, "50m", "64Mi")),
        security_context: Some(pod::restricted()),
        volume_mounts: Some(vec![
            read_only("node", NODE),
            mount("run", RUN),
            mount("tmp", "/tmp"),
            read_only("settings", SETTINGS),
            read_only("stats", CREDENTIALS),
        ]),
        ..Container::default()
    }
}
