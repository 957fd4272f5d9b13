//! Validation of a ShardedDatabase. Building objects from a valid spec cannot fail.
//!
//! This checks only what the schema cannot: syntax, and whether other objects exist.

use std::collections::BTreeMap;

use quartet_client::{database::VERSIONS, parameters, sharding};
use quartet_console::fleet::{ACTIVITY_USER, Kind};
use quartet_crds::{
    common::RestoreStatus,
    conditions::Reason,
    duration::Duration,
    sharded_database::{ReadsFrom, ShardSet, ShardedDatabase, ShardedDatabaseSpec},
};

use super::{LABEL, Observed, routers, standby, survey};
use crate::{
    children::{Parent, Set},
    console::access::{USER, User},
    names,
    raft::Desired,
    reconcile::{Fault, Inputs},
    spec::{
        faults::{self, fault},
        secrets,
    },
};

/// A spec that has passed every check, and values that are derived from it.
#[derive(Clone, Debug, PartialEq)]
pub struct Valid {
    pub parent: Parent,
    pub routers: Desired,
    /// See [`Self::on`].
    pub generation: u32,
    pub shards: u16,
    /// Per shard: the number of replicas plus one.
    pub instances: u16,
    /// The routers' settings for tables.
    pub sharding: sharding::Settings,
    /// Those of the spec, for `postgresql.conf`.
    pub parameters: BTreeMap<String, String>,
    pub postgres_image: String,
    pub console: Option<User>,
    pub spec: ShardedDatabaseSpec,
    /// Set for a standby, until its promotion is complete.
    pub standby: Option<RestoreStatus>,
}

impl Valid {
    /// Whether this is a standby whose promotion has not begun. It has no primaries, and its replicas are empty.
    pub(super) fn follows(&self) -> bool {
        self.standby.as_ref().is_some_and(RestoreStatus::is_following)
    }

    /// Whether routers use the authenticated port of the instances.
    pub(super) fn routers_call_managers(&self) -> bool {
        self.spec.common.backup.is_some() || self.standby.is_some()
    }

    /// The spec, as it applies to these shards.
    #[must_use]
    pub fn on(&self, set: &ShardSet, inputs: &Inputs) -> Self {
        let (layout, version) = (super::moves::layout(set), set.version.clone());
        Self {
            generation: layout.generation,
            shards: layout.shards,
            sharding: layout.settings(&self.sharding),
            postgres_image: if set.image.is_empty() {
                inputs.settings.postgres_image_of(&version)
            } else {
                set.image.clone()
            },
            spec: ShardedDatabaseSpec { version, ..self.spec.clone() },
            ..self.clone()
        }
    }

    pub fn shard(&self, number: u16) -> Set {
        super::shard(&self.parent, self.generation, number)
    }
}

pub fn validate(obj: &ShardedDatabase, seen: &Observed, inputs: &Inputs) -> Result<Valid, Vec<Fault>> {
    let spec = &obj.spec;
    let (resources, image) = (&spec.resources, spec.image.as_deref());
    let (storage, replicas) = (routers::storage_of(spec, &seen.routers.members), spec.router.replicas);
    let mut all = faults::of_members(obj, &storage, replicas, resources, image, &seen.routers.members);
    of_router_storage(spec, &mut all);
    all.extend(survey::too_few_replicas(obj, seen));
    for shard in &seen.shards {
        all.extend(faults::of_storage(&spec.storage, spec.replicas_per_shard + 1, &shard.members));
    }
    all.extend(faults::of_resources("spec.router.resources", &spec.router.resources));
    all.extend(faults::of_image("spec.router.image", spec.router.image.as_deref()));
    all.extend(faults::of_service("spec.service", spec.service.as_ref()));
    all.extend(of_reserved_names(spec));
    all.extend(of_users(spec));
    all.extend(super::streams::fault_of_parameters(spec));
    all.extend(super::users::fault_of_owners(spec));
    all.extend(standby::refuse_move(obj, &seen.moves.record).or_else(|| seen.moves.fault(spec)));
    all.extend(seen.moves.import.fault(spec));
    all.extend(of_secrets(spec, seen));
    let mut found = Vec::new();
    for fault in all {
        // Several shards may have the same fault.
        if !found.contains(&fault) {
            found.push(fault);
        }
    }
    if let Err(why) = sharding(spec).check() {
        found.push(fault("spec.sharding", Reason::SpecInvalid, why));
    }
    if let Err((name, why)) = parameters::read(&spec.parameters) {
        found.push(fault(format!("spec.parameters.{name}"), Reason::SpecInvalid, why));
    }
    let allowed = "version must be 15, 17 or 18, shards between 1 and 16, replicasPerShard between 0 and 4, and \
                   router.replicas 1 or 3 to 16";
    faults::valid_or_faults(restore(obj, inputs), found, "spec", allowed)
}

/// `found`: the faults of the routers. Those of `spec.router.storage` get its path.
fn of_router_storage(spec: &ShardedDatabaseSpec, found: &mut Vec<Fault>) {
    let Some(own) = &spec.router.storage else { return };
    for fault in found.iter_mut() {
        fault.field = fault.field.replace("spec.storage.", "spec.router.storage.");
    }
    if own.size.as_ref().is_some_and(|size| size.bytes() < Some(64 << 20)) {
        found.push(fault("spec.router.storage.size", Reason::SpecInvalid, "must be at least 64Mi"));
    }
}

/// The CRD refuses the other reserved names.
fn of_reserved_names(spec: &ShardedDatabaseSpec) -> impl Iterator<Item = Fault> {
    spec.users.iter().enumerate().filter_map(|(index, user)| {
        let holder = match user.name.as_str() {
            "none" => "PostgreSQL",
            USER | ACTIVITY_USER => "the console",
            _ => return None,
        };
        let message = format!("\"{}\" is reserved by {holder}; choose another name", user.name);
        Some(fault(format!("spec.users[{index}].name"), Reason::SpecInvalid, message))
    })
}

/// The generated Secret is named after the user, with `-` instead of `_`.
fn of_users(spec: &ShardedDatabaseSpec) -> impl Iterator<Item = Fault> {
    spec.users.iter().enumerate().filter_map(|(index, user)| {
        let secret = names::database_user("", &user.name);
        let other =
            spec.users[..index].iter().find(|other| names::database_user("", &other.name) == secret)?;
        let message = format!("\"{}\" and \"{}\" differ only in '_' and '-'", other.name, user.name);
        Some(fault(format!("spec.users[{index}].name"), Reason::SpecInvalid, message))
    })
}

fn of_secrets(spec: &ShardedDatabaseSpec, seen: &Observed) -> impl Iterator<Item = Fault> {
    spec.users.iter().enumerate().filter_map(|(index, user)| {
        let wanted = user.password_secret_ref.as_ref()?;
        let (reason, message) = secrets::value(&seen.user_secrets, &wanted.name, &wanted.key).err()?;
        Some(fault(format!("spec.users[{index}].passwordSecretRef"), reason, message))
    })
}

/// Checks a spec that was accepted before, even if objects that it refers to no longer exist.
pub fn restore(obj: &ShardedDatabase, inputs: &Inputs) -> Option<Valid> {
    let (spec, settings) = (&obj.spec, &inputs.settings);
    let within = |value: i32, least: u16, most: u16| {
        u16::try_from(value).ok().filter(|value| (least..=most).contains(value))
    };
    let routers = within(spec.router.replicas, 1, 16).filter(|routers| *routers != 2)?;
    let shards = within(spec.shards, 1, 16)?;
    let parent = Parent::of(obj, LABEL);
    VERSIONS.contains(&spec.version.as_str()).then_some(())?;
    Some(Valid {
        routers: routers::desired(spec, &parent, settings, routers),
        generation: 0,
        console: settings.console(Kind::Sharded, &parent),
        parent,
        shards,
        instances: within(spec.replicas_per_shard, 0, 4)? + 1,
        sharding: sharding(spec),
        parameters: parameters::read(&spec.parameters).unwrap_or_default(),
        postgres_image: spec.image.clone().unwrap_or_else(|| settings.postgres_image_of(&spec.version)),
        spec: spec.clone(),
        standby: standby::status(obj).cloned(),
    })
}

pub fn milliseconds(duration: &Duration) -> u64 {
    duration.length().map_or(0, |length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

fn sharding(spec: &ShardedDatabaseSpec) -> sharding::Settings {
    // Both types have the same JSON form.
    let tables = serde_json::to_value(&spec.sharding).and_then(serde_json::from_value).unwrap_or_default();
    sharding::Settings {
        shards: u16::try_from(spec.shards).unwrap_or(0),
        users: super::users::owners(spec).map(|user| user.name.clone()).collect(),
        topology: Vec::new(),
        routers: u16::try_from(spec.router.replicas).unwrap_or(0),
        tables,
        reference_tables: spec.reference_tables.clone(),
        reads: sharding::Reads {
            from: match spec.reads.from {
                ReadsFrom::Primary => sharding::Source::Primary,
                ReadsFrom::Replica => sharding::Source::Replica,
            },
            max_lag_ms: milliseconds(&spec.reads.max_lag),
            read_your_writes: spec.reads.read_your_writes,
        },
    }
}
