//! Validates a spec, and derives the members from it.

use std::collections::BTreeMap;

use quartet_client::{
    additions::Additions,
    storage::{
        admin::{MEMBERS_MAX, voters},
        s3,
    },
};
use quartet_console::fleet::Kind;
use quartet_crds::{
    common::{ResourceAmounts, Resources},
    duration::Duration,
    quantity,
    storage_cluster::{S3Spec, StorageCluster, StorageClusterSpec},
};

use super::{BLOCKS_PORT, CLIENT_PORT, LABEL, Observed, PEER_PORT, mysql};
use crate::{
    children::{Parent, pod},
    console::access::User,
    names,
    raft::Desired,
    reconcile::{Fault, Inputs},
    spec::faults::{of_members, of_service, valid_or_faults},
};

/// Keys of the Secret that members mount. Members read both files again without a restart.
pub(super) const S3_SETTINGS: &str = "s3.json";
pub(super) const MYSQL_URL: &str = "mysql-url";
/// The volume of that Secret.
const CREDENTIALS: &str = "credentials";
/// Default number of copies of each file.
const COPIES: u16 = 3;
/// Default request. Enough for about as many files as a volume of the default size has inodes.
const MEMORY: &str = "512Mi";
/// What a member without a limit may use. Enough for the largest number of files.
const UNLIMITED_MEMORY: &str = "2Gi";

#[derive(Clone, Debug, PartialEq)]
pub struct Valid {
    /// The members, as in the spec. Members that still hold copies are kept in addition.
    pub members: Desired,
    /// Copies of each file.
    pub copies: u16,
    pub additions: Additions,
    pub s3: S3Spec,
    pub mysql: Option<mysql::Target>,
    /// The console's key, if the console is enabled.
    pub console: Option<User>,
}

pub(super) fn validate(obj: &StorageCluster, seen: &Observed, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
    let spec = &obj.spec;
    let (resources, image) = (&spec.resources, spec.image.as_deref());
    let mut found = of_members(obj, &spec.storage, spec.replicas, resources, image, &seen.cluster.members);
    found.extend(of_service("spec.service", spec.service.as_ref()));
    let allowed = "replicas must be between 1 and 32, and copies at most as many";
    valid_or_faults(restore(obj, inputs), found, "spec.replicas", allowed)
}

pub(super) fn restore(obj: &StorageCluster, inputs: &Inputs) -> Option<Valid> {
    let spec = &obj.spec;
    let set = Parent::of(obj, LABEL).set(None);
    let members = u16::try_from(spec.replicas).ok().filter(|members| (1..=MEMBERS_MAX).contains(members))?;
    let copies = match spec.copies {
        None => COPIES.min(members),
        Some(copies) => u16::try_from(copies).ok().filter(|copies| (1..=members).contains(copies))?,
    };
    let mysql = mysql::Target::of(obj);
    let console = inputs.settings.console(Kind::Storage, &set.parent);
    let members = Desired {
        members,
        voters: voters(members),
        followers: 0,
        groups: 1,
        groups_word: "Raft groups",
        field: "spec.replicas",
        // Two members may have two of a file's copies.
        budget_keeps_quorum: false,
        subcommand: "storage",
        image: spec.image.clone().unwrap_or_else(|| inputs.settings.node_image.clone()),
        pull_policy: inputs.settings.pull_policy(spec.common.image_pull_policy),
        user_ids: inputs.settings.user_ids,
        common: spec.common.clone(),
        service: spec.service.clone(),
        storage: spec.storage.clone(),
        resources: spec.resources.clone(),
        requests: ("100m", MEMORY),
        client_ports: vec![("http".to_owned(), CLIENT_PORT), ("s3".to_owned(), s3::PORT)],
        peer_ports: vec![("peer".to_owned(), PEER_PORT), ("blocks".to_owned(), BLOCKS_PORT)],
        // The rule for a URL needs its port, which is in a Secret.
        egress: Vec::new(),
        settings: settings(&set.name, spec, copies, mysql.is_some()),
        files: vec![pod::secret(CREDENTIALS, names::credentials(&set.name))],
        set,
    };

    let mut additions = Additions::default();
    let replace_after = spec.recovery.replace_after.as_ref().and_then(Duration::length);
    additions.replace_after_seconds = replace_after.map(|time| time.as_secs());
    Some(Valid { members, copies, additions, s3: spec.s3.clone(), mysql, console })
}

fn settings(
    name: &str,
    spec: &StorageClusterSpec,
    copies: u16,
    mysql: bool,
) -> BTreeMap<&'static str, String> {
    let (recovery, file) = (&spec.recovery, |name| format!("/etc/quartet/{CREDENTIALS}/{name}"));
    let mut settings = BTreeMap::from([
        ("QUARTET_CLUSTER", name.to_owned()),
        ("QUARTET_BLOCKS", format!("0.0.0.0:{BLOCKS_PORT}")),
        ("QUARTET_COPIES", copies.to_string()),
        ("QUARTET_RECOVERY_INTERVAL", recovery.interval.to_string()),
        ("QUARTET_HEALTH_TIMEOUT", recovery.health_timeout.to_string()),
        ("QUARTET_REPLICATION_TIMEOUT", recovery.replication_timeout.to_string()),
        ("QUARTET_MEMORY_LIMIT", memory_bytes(&spec.resources).to_string()),
        ("QUARTET_SCRUB_INTERVAL", spec.scrub.interval.to_string()),
        ("QUARTET_S3", format!("0.0.0.0:{}", s3::PORT)),
        ("QUARTET_S3_SETTINGS", file(S3_SETTINGS)),
        ("QUARTET_S3_UPLOAD_EXPIRY", spec.s3.upload_expiry.to_string()),
    ]);
    settings.extend(mysql.then(|| ("QUARTET_MYSQL_URL_FILE", file(MYSQL_URL))));
    settings
}

/// What a member may use: its limit. Without a limit, its request, but at least [`UNLIMITED_MEMORY`].
fn memory_bytes(resources: &Resources) -> u128 {
    let of = |amounts: &Option<ResourceAmounts>| quantity::milli(&amounts.as_ref()?.memory.as_ref()?.0);
    of(&resources.limits).or(of(&resources.requests).max(quantity::milli(UNLIMITED_MEMORY))).unwrap_or(0)
        / 1000
}
