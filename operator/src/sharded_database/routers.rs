//! The routers: their pods, Services and NetworkPolicy.

use k8s_openapi::api::{core::v1::Service, networking::v1::NetworkPolicy};
use quartet_client::admin;
use quartet_crds::{common::StorageSpec, quantity::Bytes, sharded_database::ShardedDatabaseSpec};
use quartet_security::resolver::IDENTITY_PORT;

use super::{
    PASSWORDS, PEER_PORT, POSTGRES_PORT, ROUTER, SETTINGS, SHARD_PORTS, TOPOLOGY_PORT, settings, shard,
    validate::Valid,
};
use crate::{
    args::Settings,
    children::{
        Parent,
        network::{allow_from, allow_to, pods, policy, tcp},
        pod,
        services::{exposed, port, service, to},
    },
    members::{
        Members,
        volumes::{is_pending, requested},
    },
    names,
    raft::Desired,
};

/// The number of routers that decide which instance is a primary. The others only route.
pub(super) const VOTERS: u16 = 3;

pub fn desired(spec: &ShardedDatabaseSpec, parent: &Parent, defaults: &Settings, routers: u16) -> Desired {
    let members = routers.min(VOTERS);
    // The first port is for probes and instances, the second for the whole database, and the others for single shards.
    let ports = [("http".to_owned(), TOPOLOGY_PORT), ("postgres".to_owned(), POSTGRES_PORT)];
    // All of them, so that a move restarts no router.
    let of_shards = (0..16).map(|number| (format!("shard-{number}"), SHARD_PORTS + number));
    Desired {
        set: parent.part(ROUTER),
        members,
        voters: members,
        followers: routers - members,
        groups: 1,
        groups_word: "Raft groups",
        field: "spec.router.replicas",
        budget_keeps_quorum: false,
        subcommand: "router",
        image: spec.router.image.clone().unwrap_or_else(|| defaults.node_image.clone()),
        pull_policy: defaults.pull_policy(spec.common.image_pull_policy),
        user_ids: defaults.user_ids,
        common: spec.common.clone(),
        // That Service has all ports of the routers. `spec.service` is for `clients_service`.
        service: None,
        storage: storage(spec),
        resources: spec.router.resources.clone(),
        requests: ("100m", "128Mi"),
        client_ports: ports.into_iter().chain(of_shards).collect(),
        peer_ports: vec![("peer".to_owned(), PEER_PORT)],
        egress: Vec::new(),
        settings: [
            ("QUARTET_CLUSTER", parent.name.clone()),
            ("QUARTET_POSTGRES", format!("0.0.0.0:{POSTGRES_PORT}")),
            ("QUARTET_SHARD_BASE", SHARD_PORTS.to_string()),
            ("QUARTET_SETTINGS", format!("{SETTINGS}/{}", settings::ROUTERS)),
            ("QUARTET_PASSWORDS", PASSWORDS.to_owned()),
        ]
        .into(),
        files: vec![
            pod::config("settings", names::settings(&parent.name)),
            pod::secret("passwords", names::passwords(&parent.name)),
        ],
    }
}

/// The volume of a new router. The topology's log is small, but some disks have a minimum size, which the instances'
/// volumes are known to have.
pub fn storage(spec: &ShardedDatabaseSpec) -> StorageSpec {
    let own = spec.router.storage.clone().unwrap_or_default();
    let mut sizes = [Bytes::new("1Gi"), spec.storage.size.clone(), Bytes::new("10Gi")];
    sizes.sort_by_key(Bytes::bytes);
    let [_, default, _] = sizes;
    let storage_class_name = own.storage_class_name.or_else(|| spec.storage.storage_class_name.clone());
    StorageSpec { size: own.size.unwrap_or(default), max_size: None, storage_class_name }
}

/// Without a size in the spec, routers that have volumes keep theirs.
pub(super) fn storage_of(spec: &ShardedDatabaseSpec, members: &Members) -> StorageSpec {
    let (new, is_set) = (storage(spec), spec.router.storage.as_ref().is_some_and(|it| it.size.is_some()));
    let sizes = members.claims.values().filter(|claim| !is_set && !is_pending(claim)).filter_map(requested);
    StorageSpec { size: sizes.map(Bytes::new).min_by_key(Bytes::bytes).unwrap_or(new.size), ..new }
}

/// In addition to the policy that all members of Raft groups have: instances report to the topology, and routers send
/// statements and requests for backups to instances.
pub fn network_policy(valid: &Valid) -> NetworkPolicy {
    let (parent, set) = (&valid.parent, &valid.routers.set);
    let ours = || Some(vec![pods(parent.selector(None))]);
    let ingress = vec![allow_from(ours(), vec![tcp(TOPOLOGY_PORT), tcp(IDENTITY_PORT)])];
    let ports = [TOPOLOGY_PORT, POSTGRES_PORT, IDENTITY_PORT]
        .into_iter()
        .chain(valid.routers_call_managers().then_some(admin::PORT));
    let egress = vec![allow_to(ours(), ports.map(tcp).collect())];
    policy(parent, names::topology(&parent.name), set.selector(), ingress, egress)
}

/// The Service for the whole database. Routers know the primaries.
pub fn clients_service(valid: &Valid) -> Service {
    let ports = vec![port("postgres", POSTGRES_PORT)];
    let service =
        service(&valid.parent, valid.parent.name.clone(), valid.routers.set.selector_labels(), ports);
    exposed(service, valid.spec.service.as_ref())
}

/// The Service for the primary of one shard. It keeps its name in a move.
pub fn shard_service(valid: &Valid, number: u16) -> Service {
    let ports = vec![to("postgres", i32::from(POSTGRES_PORT), SHARD_PORTS + number)];
    service(&valid.parent, shard(&valid.parent, 0, number).name, valid.routers.set.selector_labels(), ports)
}
