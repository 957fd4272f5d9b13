//! The members that a kind needs, and the objects for them: pods that run `quartet-node`, their settings, Services and
//! NetworkPolicies.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{
        ConfigMap, ConfigMapEnvSource, Container, EnvFromSource, EnvVar, PodSpec, PodTemplateSpec, Service,
        ServicePort, Volume,
    },
    networking::v1::{NetworkPolicy, NetworkPolicyEgressRule},
    policy::v1::PodDisruptionBudget,
};
use quartet_client::{admin, security::TOKENS};
use quartet_crds::common::{CommonSpec, OuterService, Resources, StorageSpec};
use quartet_security::resolver::IDENTITY_PORT;

use super::quorum;
use crate::{
    args::UserIds,
    children::{
        Set,
        disruption_budget::{max_unavailable, min_available},
        hash,
        network::{allow_from, allow_to, clients, operator, pods, policy, tcp},
        pod::{self, mount, ordinal, probe, read_only, variable},
        services::{self, exposed, headless, service},
        stateful_set::Template,
        user::User,
    },
    members::{Members, observe::TOKEN},
    names,
};

const USER: i64 = 65532;
const DATA: &str = "/data";
const ADMIN: &str = "/etc/quartet/admin";
/// Longer than the drain: a member first leaves the Service, and then serves until its connections are closed.
const GRACE_SECONDS: i64 = 45;

#[derive(Clone, Debug, PartialEq)]
pub struct Desired {
    pub set: Set,
    pub members: u16,
    /// The number of members that vote, those with the lowest ordinals. The others stay learners.
    pub voters: u16,
    /// Additional pods of the same StatefulSet, with higher ordinals. They belong to no group.
    pub followers: u16,
    pub groups: u16,
    /// The kind's name for its groups, for example `partitions`.
    pub groups_word: &'static str,
    /// The field with the number of members: `spec.replicas`.
    pub field: &'static str,
    /// Whether pods may be evicted as long as a quorum remains, instead of one at a time.
    pub budget_keeps_quorum: bool,
    pub subcommand: &'static str,
    pub image: String,
    pub pull_policy: String,
    pub user_ids: UserIds,
    pub common: CommonSpec,
    /// Settings of the Service for clients.
    pub service: Option<OuterService>,
    pub storage: StorageSpec,
    pub resources: Resources,
    /// Default requests: CPU and memory.
    pub requests: (&'static str, &'static str),
    /// Ports for clients, with their names. The first one is for HTTP, and also serves the probes.
    pub client_ports: Vec<(String, u16)>,
    /// Ports for other members, with their names. The first one is for Raft.
    pub peer_ports: Vec<(String, u16)>,
    /// What members may reach besides each other.
    pub egress: Vec<NetworkPolicyEgressRule>,
    /// Environment variables that only this kind has.
    pub settings: BTreeMap<&'static str, String>,
    /// Volumes that are mounted read-only in `/etc/quartet/<name>`.
    pub files: Vec<Volume>,
}

impl Desired {
    pub fn pods(&self) -> u16 {
        self.members + self.followers
    }

    /// The environment variables of the members.
    pub fn config_map(&self) -> ConfigMap {
        let data = self.settings.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        ConfigMap {
            metadata: self.set.parent.metadata(names::settings(&self.set.name)),
            data: Some(data.collect()),
            ..ConfigMap::default()
        }
    }

    /// Part of the pod template, so that a change of the settings restarts the members.
    pub fn settings_hash(&self) -> String {
        hash(self.settings.iter().map(|(name, value)| format!("{name}={value}")))
    }

    /// The Service for clients. Any ready member handles any request.
    pub fn clients_service(&self) -> Service {
        let ports = numbered(&self.client_ports).collect();
        let service = service(&self.set.parent, self.set.name.clone(), self.set.selector_labels(), ports);
        exposed(service, self.service.as_ref())
    }

    pub fn members_service(&self) -> Service {
        let admin = services::port("admin", admin::PORT);
        let identity = services::port("identity", IDENTITY_PORT);
        headless(&self.set, numbered(&self.peer_ports).chain([identity, admin]).collect())
    }

    /// Clients, other members and the operator reach only the ports for them.
    pub fn network_policy(&self, operator_namespace: &str) -> NetworkPolicy {
        let numbers =
            |ports: &[(String, u16)]| ports.iter().map(|(_, number)| tcp(*number)).collect::<Vec<_>>();
        let members = pods(self.set.selector());
        let between_members = [numbers(&self.peer_ports), vec![tcp(IDENTITY_PORT)]].concat();
        let internal = [
            allow_from(Some(vec![members.clone()]), between_members.clone()),
            allow_from(Some(vec![operator(operator_namespace)]), vec![tcp(admin::PORT)]),
        ];
        let ingress =
            clients(&self.common, numbers(&self.client_ports)).into_iter().chain(internal).collect();
        let mut egress = vec![allow_to(Some(vec![members]), between_members)];
        egress.extend(self.egress.iter().cloned());
        policy(&self.set.parent, self.set.name.clone(), self.set.selector(), ingress, egress)
    }

    /// `pods`: the current or the desired number, whichever is larger. None for a single pod: a budget would block
    /// every drain of its host.
    pub fn disruption_budget(&self, pods: u16) -> Option<PodDisruptionBudget> {
        let (set, name) = (&self.set, self.set.name.clone());
        (pods > 1).then(|| {
            if self.budget_keeps_quorum {
                min_available(&set.parent, name, set.selector(), quorum(pods))
            } else {
                max_unavailable(&set.parent, name, set.selector(), 1)
            }
        })
    }

    pub fn stateful_set(&self, replicas: u16, members: &Members) -> StatefulSet {
        self.template().stateful_set(replicas, members)
    }

    pub(super) fn template(&self) -> Template<'_> {
        let (set, storage, policy) = (&self.set, &self.storage, self.common.deletion_policy);
        Template { set, pod: self.pod(), storage, policy }
    }

    fn pod(&self) -> PodTemplateSpec {
        let mut volumes = vec![pod::secret("admin", names::admin(&self.set.parent.name))];
        volumes.extend(self.files.iter().cloned());
        let user = User::new(USER, &self.common, self.user_ids);
        let pod = PodSpec {
            containers: vec![self.container()],
            volumes: Some(volumes),
            ..pod::spec(user, &self.set.selector(), &self.common, GRACE_SECONDS)
        };
        pod::template(&self.common, self.set.labels(), self.settings_hash(), pod)
    }

    fn container(&self) -> Container {
        let ports = self.client_ports.iter().chain(&self.peer_ports);
        let ports = ports.map(|(name, number)| pod::port(name, *number));
        let http = first(&self.client_ports);
        let mut mounts = vec![mount(names::VOLUME, DATA), read_only("admin", ADMIN)];
        let files = self.files.iter();
        mounts.extend(files.map(|file| read_only(&file.name, &format!("/etc/quartet/{}", file.name))));
        Container {
            name: "member".to_owned(),
            image: Some(self.image.clone()),
            image_pull_policy: pod::pull_policy(&self.pull_policy),
            args: Some(vec![self.subcommand.to_owned()]),
            env: Some(self.environment()),
            env_from: Some(vec![EnvFromSource {
                config_map_ref: Some(ConfigMapEnvSource {
                    name: names::settings(&self.set.name),
                    optional: None,
                }),
                ..EnvFromSource::default()
            }]),
            ports: Some(ports.chain([pod::port("admin", admin::PORT)]).collect()),
            // A member checks all its data first, and a restart would only begin that again.
            startup_probe: Some(probe("/healthz", http, 1, 24 * 60 * 60)),
            liveness_probe: Some(probe("/healthz", http, 10, 6)),
            readiness_probe: Some(probe("/readyz", http, 2, 2)),
            resources: Some(pod::resources(&self.resources, self.requests.0, self.requests.1)),
            security_context: Some(pod::restricted()),
            volume_mounts: Some(mounts),
            ..Container::default()
        }
    }

    fn environment(&self) -> Vec<EnvVar> {
        let listen = |port: u16| format!("0.0.0.0:{port}");
        vec![
            ordinal("QUARTET_ID"),
            variable("QUARTET_DATA", DATA),
            variable("QUARTET_HTTP", listen(first(&self.client_ports))),
            variable("QUARTET_LISTEN", listen(self.raft_port())),
            variable("QUARTET_ADMIN", listen(admin::PORT)),
            variable("QUARTET_ADMIN_TOKEN_FILE", format!("{ADMIN}/{TOKEN}")),
            variable("QUARTET_TLS", ADMIN),
            variable("QUARTET_TOKENS", format!("{ADMIN}/{TOKENS}")),
            variable("QUARTET_LOG_FORMAT", "json"),
            variable("QUARTET_DRAIN_TIMEOUT", "30s"),
        ]
    }

    /// The port for Raft traffic between members.
    pub(super) fn raft_port(&self) -> u16 {
        first(&self.peer_ports)
    }
}

fn first(ports: &[(String, u16)]) -> u16 {
    ports.first().map_or(0, |(_, number)| *number)
}

fn numbered(ports: &[(String, u16)]) -> impl Iterator<Item = ServicePort> {
    ports.iter().map(|(name, number)| services::port(name, *number))
}
