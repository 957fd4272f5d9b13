//! The instances of a shard: PostgreSQL with its instance manager.

use k8s_openapi::api::{
    core::v1::{Container, EmptyDirVolumeSource, EnvVar, PodSpec, PodTemplateSpec, Probe, Service, Volume},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quartet_client::{
    admin,
    database::{self, CHECK_PORT, VERSIONS},
    moves::shard_id,
};
use quartet_crds::{common::Resources, quantity};
use quartet_security::resolver::IDENTITY_PORT;

use super::{PASSWORDS, POSTGRES_PORT, SETTINGS, TOPOLOGY_PORT, settings, validate::Valid};
use crate::{
    children::{
        Set,
        disruption_budget::max_unavailable,
        hash,
        network::{allow_from, allow_to, operator, pods, policy, prometheus, tcp},
        pod::{self, NODE, field, mount, ordinal, port, read_only, variable},
        services::{self, headless},
        stateful_set::Template,
        user::User,
    },
    members::observe::TOKEN,
    names,
};

/// The user `postgres` in the image.
const USER: i64 = 999;
const DATA: &str = "/data";
const ADMIN: &str = "/etc/quartet/admin";
const RUN: &str = "/run/postgresql";
const SHARED_MEMORY: &str = "/dev/shm";
/// The default request.
const MEMORY: &str = "512Mi";
/// A primary prepares its switchover for up to five minutes, and then shuts down.
const GRACE_SECONDS: i64 = 600;
/// A manager that fails its probes is unlikely to stop by itself.
const PROBE_GRACE_SECONDS: i64 = 60;

pub fn template<'a>(valid: &'a Valid, set: &'a Set, number: u16) -> Template<'a> {
    let (storage, policy) = (&valid.spec.storage, valid.spec.common.deletion_policy);
    Template { set, pod: pod(valid, set, number), storage, policy }
}

/// Shares of the memory limit, or else of the request.
pub fn memory_parameters(resources: &Resources) -> [(String, String); 4] {
    let mebibytes = memory_mebibytes(resources);
    [
        ("shared_buffers", (mebibytes / 4).max(16)),
        ("effective_cache_size", (mebibytes * 3 / 4).max(16)),
        ("maintenance_work_mem", (mebibytes / 16).clamp(16, 2048)),
        ("work_mem", (mebibytes / 256).clamp(4, 256)),
    ]
    .map(|(name, mebibytes)| (name.to_owned(), format!("{mebibytes}MB")))
}

/// The limit, or else the request.
fn memory_mebibytes(resources: &Resources) -> u128 {
    let mut given = [&resources.limits, &resources.requests].into_iter().flatten();
    let memory = given.find_map(|amounts| amounts.memory.as_ref()).map_or(MEMORY, |memory| &memory.0);
    (quantity::milli(memory).unwrap_or(0) / 1000) >> 20
}

/// Parallel queries need more than the 64 MB that a container has. This counts towards the memory limit, so it must leave
/// room for the processes, also when it is full.
pub(super) fn shared_memory(resources: &Resources) -> Volume {
    let has_limit = resources.limits.as_ref().is_some_and(|limits| limits.memory.is_some());
    let mebibytes = memory_mebibytes(resources);
    let size = if has_limit { (mebibytes / 2).max(16) } else { mebibytes.max(1024) };

    // As the API server would write it.
    let size = if size.is_multiple_of(1024) { format!("{}Gi", size / 1024) } else { format!("{size}Mi") };
    let size_limit = Some(Quantity(size));
    let memory = EmptyDirVolumeSource { medium: Some("Memory".to_owned()), size_limit };
    Volume { empty_dir: Some(memory), ..pod::empty_dir("shm") }
}

fn pod(valid: &Valid, set: &Set, number: u16) -> PodTemplateSpec {
    let (parent, common) = (&valid.parent, &valid.spec.common);
    let mut main = instance(valid, set, number);
    let user = User::new(USER, common, valid.routers.user_ids);
    let spec = PodSpec {
        init_containers: Some(vec![user.installer("postgres", &valid.routers.image, &mut main)]),
        containers: vec![main],
        volumes: Some(vec![
            pod::empty_dir("node"),
            pod::empty_dir("run"),
            pod::empty_dir("tmp"),
            shared_memory(&valid.spec.resources),
            pod::config("settings", names::settings(&parent.name)),
            pod::secret("passwords", names::passwords(&parent.name)),
            pod::secret("admin", names::admin(&parent.name)),
        ]),
        ..pod::spec(user, &set.selector(), common, GRACE_SECONDS)
    };
    // Instances watch their settings, so changes do not need a restart.
    pod::template(common, set.labels(), hash([number.to_string()]), spec)
}

fn instance(valid: &Valid, set: &Set, number: u16) -> Container {
    Container {
        name: "instance".to_owned(),
        image: Some(valid.postgres_image.clone()),
        image_pull_policy: pod::pull_policy(&valid.routers.pull_policy),
        command: Some(vec![format!("{NODE}/quartet-node"), "postgres".to_owned()]),
        env: Some(
            environment(set, shard_id(valid.generation, number)).into_iter().chain(programs(valid)).collect(),
        ),
        ports: Some(vec![
            port("postgres", POSTGRES_PORT),
            port("checks", CHECK_PORT),
            port("admin", admin::PORT),
        ]),
        // The manager handles the probes. It responds at once, even if its server takes long for a recovery or a copy.
        startup_probe: Some(health_probe(1, 60)),
        liveness_probe: Some(health_probe(10, 6)),
        readiness_probe: Some(pod::probe("/readyz", CHECK_PORT, 2, 2)),
        resources: Some(pod::resources(&valid.spec.resources, "100m", MEMORY)),
        security_context: Some(pod::restricted()),
        volume_mounts: Some(vec![
            mount(names::VOLUME, DATA),
            read_only("node", NODE),
            mount("run", RUN),
            mount("tmp", "/tmp"),
            mount("shm", SHARED_MEMORY),
            read_only("settings", SETTINGS),
            read_only("passwords", PASSWORDS),
            read_only("admin", ADMIN),
        ]),
        ..Container::default()
    }
}

fn health_probe(period_seconds: i32, failures: i32) -> Probe {
    Probe {
        termination_grace_period_seconds: Some(PROBE_GRACE_SECONDS),
        ..pod::probe("/healthz", CHECK_PORT, period_seconds, failures)
    }
}

/// The default version is in the `PATH` of the image.
fn programs(valid: &Valid) -> Option<EnvVar> {
    let version = &valid.spec.version;
    (version != VERSIONS[0]).then(|| variable("QUARTET_POSTGRES_BIN", database::programs(version)))
}

fn environment(set: &Set, id: u32) -> Vec<EnvVar> {
    let listen = |port: u16| format!("0.0.0.0:{port}");
    let (service, namespace) = (names::members(&set.name), &set.parent.namespace);
    vec![
        ordinal("QUARTET_ID"),
        variable("QUARTET_SHARD", id.to_string()),
        field("QUARTET_POD_NAME", "metadata.name"),
        variable("QUARTET_ADDRESS", format!("$(QUARTET_POD_NAME).{service}.{namespace}.svc:{POSTGRES_PORT}")),
        variable("QUARTET_LISTEN", listen(POSTGRES_PORT)),
        variable("QUARTET_DATA", DATA),
        variable("QUARTET_RUN_DIR", RUN),
        variable("QUARTET_SHARED_MEMORY", SHARED_MEMORY),
        variable("QUARTET_SETTINGS", format!("{SETTINGS}/{}", settings::INSTANCES)),
        variable("QUARTET_PASSWORDS", PASSWORDS),
        variable("QUARTET_HTTP", listen(CHECK_PORT)),
        variable("QUARTET_ADMIN", listen(admin::PORT)),
        variable("QUARTET_ADMIN_TOKEN_FILE", format!("{ADMIN}/{TOKEN}")),
        variable("QUARTET_TLS", ADMIN),
        variable("QUARTET_LOG_FORMAT", "json"),
        variable("QUARTET_DRAIN_TIMEOUT", "30s"),
    ]
}

pub fn service(set: &Set) -> Service {
    headless(
        set,
        vec![
            services::port("postgres", POSTGRES_PORT),
            services::port("checks", CHECK_PORT),
            services::port("identity", IDENTITY_PORT),
            services::port("admin", admin::PORT),
        ],
    )
}

/// Routers and other instances of the shard reach PostgreSQL, and during a move all instances.
/// Clients connect to the routers.
pub fn network_policy(valid: &Valid, set: &Set, operator_namespace: &str, is_moving: bool) -> NetworkPolicy {
    let (routers, ours) = (
        pods(valid.routers.set.selector()),
        pods(if is_moving { valid.parent.selector(None) } else { set.selector() }),
    );
    let mut ingress = vec![
        allow_from(Some(vec![routers.clone(), ours.clone()]), vec![tcp(POSTGRES_PORT), tcp(IDENTITY_PORT)]),
        allow_from(Some(vec![prometheus()]), vec![tcp(CHECK_PORT)]),
        allow_from(Some(vec![operator(operator_namespace)]), vec![tcp(admin::PORT)]),
    ];
    if valid.routers_call_managers() {
        ingress.push(allow_from(Some(vec![routers.clone()]), vec![tcp(admin::PORT)]));
    }
    let egress = vec![
        allow_to(Some(vec![ours]), vec![tcp(POSTGRES_PORT), tcp(IDENTITY_PORT)]),
        allow_to(Some(vec![routers]), vec![tcp(TOPOLOGY_PORT), tcp(IDENTITY_PORT)]),
    ];
    policy(&valid.parent, set.name.clone(), set.selector(), ingress, egress)
}

/// None for a single instance: a budget would block every drain of its host.
pub fn disruption_budget(valid: &Valid, set: &Set) -> Option<PodDisruptionBudget> {
    (valid.instances > 1).then(|| max_unavailable(&set.parent, set.name.clone(), set.selector(), 1))
}
