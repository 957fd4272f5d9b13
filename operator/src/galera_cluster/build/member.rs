//! Builds the StatefulSet of the members: MariaDB and its manager.

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Container, EnvVar, PodSpec, PodTemplateSpec, Probe},
};
use quartet_client::{
    admin,
    galera::{CHECK_PORT, Privileges, Shape},
};

use super::{
    super::{
        CLIENT_PORT, GROUP_PORT, INCREMENTAL_PORT, LiveCluster, MEMBER, config, table_names, validate::Valid,
    },
    SETTINGS, settings, sizes, user,
};
use crate::{
    children::{
        pod::{self, NODE, field, mount, ordinal, port, read_only, variable},
        stateful_set::Template,
    },
    members::observe::TOKEN,
    names, security,
};

const DEFAULT_MEMORY_MIB: u128 = 384;
const DATA: &str = "/data";
const ADMIN: &str = "/etc/quartet/admin";
const PASSWORDS: &str = "/etc/quartet/passwords";
/// For a drain, and for writing a large buffer pool. A server that is killed recovers too, but this takes longer.
const GRACE_SECONDS: i64 = 600;
/// A manager that fails its probes is unlikely to stop by itself.
const PROBE_GRACE_SECONDS: i64 = 120;

pub fn stateful_set(valid: &Valid, replicas: u16, seen: &LiveCluster) -> StatefulSet {
    let set = valid.parent.set(Some(MEMBER));
    let (storage, policy) = (&valid.spec.storage, valid.spec.common.deletion_policy);
    let shape = Shape::of(security::mode(&seen.members, &valid.spec.common.tls));
    Template { set: &set, pod: template(valid, shape), storage, policy }.stateful_set(replicas, &seen.members)
}

fn template(valid: &Valid, shape: Shape) -> PodTemplateSpec {
    let parent = &valid.parent;
    let (mut main, user) = (member(valid), user(valid));
    let spec = PodSpec {
        init_containers: Some(vec![user.installer("mysql", &valid.node_image, &mut main)]),
        containers: vec![main],
        volumes: Some(vec![
            pod::empty_dir("node"),
            pod::empty_dir("run"),
            pod::empty_dir("tmp"),
            pod::config("settings", names::settings(&parent.name)),
            pod::secret("passwords", names::passwords(&parent.name)),
            pod::secret("admin", names::admin(&parent.name)),
        ]),
        ..pod::spec(user, &parent.selector(Some(MEMBER)), &valid.spec.common, GRACE_SECONDS)
    };
    let restarts = match shape {
        Shape::Plain => settings::restart_hash(valid),
        shape => format!("{}-{shape:?}", settings::restart_hash(valid)),
    };
    pod::template(&valid.spec.common, parent.labels(Some(MEMBER)), restarts, spec)
}

fn member(valid: &Valid) -> Container {
    Container {
        name: "member".to_owned(),
        image: Some(valid.mariadb_image.clone()),
        image_pull_policy: pod::pull_policy(&valid.pull_policy),
        command: Some(vec![format!("{NODE}/quartet-node"), "galera".to_owned()]),
        args: config::has_lower_case_names(&valid.server_config).then(|| vec![table_names::FLAG.to_owned()]),
        env: Some(environment(valid)),
        ports: Some(vec![
            port("mysql", CLIENT_PORT),
            port("group", GROUP_PORT),
            port("incremental", INCREMENTAL_PORT),
            port("checks", CHECK_PORT),
            port("admin", admin::PORT),
        ]),
        // These probes check the manager, which responds even while its server recovers or receives a transfer. That
        // may take long.
        // Before it first responds, it may test a new version of MariaDB for up to four minutes.
        startup_probe: Some(health_probe(1, 300)),
        liveness_probe: Some(liveness_probe()),
        // The operator notices by this probe that a server has stopped, so one failure is enough.
        readiness_probe: Some(pod::probe("/readyz", CHECK_PORT, 1, 1)),
        resources: Some(pod::resources(&valid.spec.resources, "100m", &format!("{DEFAULT_MEMORY_MIB}Mi"))),
        security_context: Some(pod::restricted()),
        volume_mounts: Some(vec![
            mount(names::VOLUME, DATA),
            read_only("node", NODE),
            mount("run", "/run/mysqld"),
            mount("tmp", "/tmp"),
            read_only("settings", SETTINGS),
            read_only("passwords", PASSWORDS),
            read_only("admin", ADMIN),
        ]),
        ..Container::default()
    }
}

fn environment(valid: &Valid) -> Vec<EnvVar> {
    let listen = |port: u16| format!("0.0.0.0:{port}");
    let memory_bytes = sizes::memory_bytes(&valid.spec).unwrap_or(DEFAULT_MEMORY_MIB << 20);
    let mut all = vec![
        ordinal("QUARTET_ID"),
        field("QUARTET_POD_NAME", "metadata.name"),
        field("QUARTET_POD_IP", "status.podIP"),
        variable("QUARTET_DATA", DATA),
        variable("QUARTET_SETTINGS", format!("{SETTINGS}/settings.json")),
        variable("QUARTET_PASSWORDS", PASSWORDS),
        variable("QUARTET_HTTP", listen(CHECK_PORT)),
        variable("QUARTET_ADMIN", listen(admin::PORT)),
        variable("QUARTET_ADMIN_TOKEN_FILE", format!("{ADMIN}/{TOKEN}")),
        variable("QUARTET_TLS", ADMIN),
        variable("QUARTET_LOG_FORMAT", "json"),
        variable("QUARTET_DRAIN_TIMEOUT", "30s"),
        variable("QUARTET_MEMORY_LIMIT", memory_bytes.to_string()),
    ];
    all.extend(server(valid).into_iter().map(|(name, value)| variable(name, value)));
    all
}

/// Settings that the server reads only when it starts.
pub(super) fn server(valid: &Valid) -> Vec<(&'static str, String)> {
    let server = &valid.spec.server;
    let has_consumers = valid.spec.users.iter().any(|user| user.replication);
    let replication = if has_consumers { Privileges::REPLICATION_CONFIG } else { "" };
    let mut all = vec![
        ("QUARTET_GCACHE_SIZE", sizes::gcache_bytes(&valid.spec).to_string()),
        ("QUARTET_BUFFER_POOL_SIZE", sizes::buffer_pool_bytes(&valid.spec).to_string()),
        ("QUARTET_SNAPSHOT_ISOLATION", server.snapshot_isolation.to_string()),
        // Kubernetes replaces `$$` in environment variables by `$`.
        ("QUARTET_SERVER_CONFIG", valid.server_config.replace('$', "$$") + replication),
    ];
    all.extend(valid.spec.common.backup.iter().map(|_| ("QUARTET_RESTORE_POINT_INTERVAL", "5s".to_owned())));
    all
}

/// Fails after five minutes without an answer. On an overloaded host, the manager answers late, and its member may be the
/// only one with data. Clients do not wait for this probe: proxies and the manager itself notice a server that hangs.
fn liveness_probe() -> Probe {
    Probe { timeout_seconds: Some(30), ..health_probe(30, 10) }
}

fn health_probe(period_seconds: i32, failures: i32) -> Probe {
    Probe {
        termination_grace_period_seconds: Some(PROBE_GRACE_SECONDS),
        ..pod::probe("/healthz", CHECK_PORT, period_seconds, failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::galera_cluster::{fixture::cluster, validate};

    #[test]
    fn a_slow_member_is_not_killed() {
        let cluster = cluster();
        let valid = validate::restore(&cluster.resource, &cluster.inputs()).unwrap();
        let pod = stateful_set(&valid, 3, &LiveCluster::default()).spec.unwrap().template.spec.unwrap();
        let probe = pod.containers[0].liveness_probe.as_ref().unwrap();

        assert!(probe.timeout_seconds >= Some(30));
        assert!(probe.period_seconds.unwrap() * probe.failure_threshold.unwrap() >= 300);

        assert_eq!(pod.termination_grace_period_seconds, Some(600));
        for probe in [probe, pod.containers[0].startup_probe.as_ref().unwrap()] {
            assert_eq!(probe.termination_grace_period_seconds, Some(120));
        }
    }
}
