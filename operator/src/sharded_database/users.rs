//! What the users of the spec may do.

use quartet_client::{
    additions::Additions,
    rights::{self, ExtraRights, UserAccess},
};
use quartet_crds::{
    common::Access,
    conditions::Reason,
    sharded_database::{ShardedDatabaseSpec, User},
};

use crate::{reconcile::Fault, spec::faults::fault};

/// Only these users are in the members' settings. Members would take all others for owners, too.
pub(super) fn owners(spec: &ShardedDatabaseSpec) -> impl Iterator<Item = &User> {
    spec.users.iter().filter(|user| user.access.is_owner())
}

/// The user's own database, and then the others.
pub(super) fn databases(user: &User) -> Vec<String> {
    extra_rights(user).databases(&user.database)
}

fn extra_rights(user: &User) -> ExtraRights {
    ExtraRights::new(&user.database, &user.also_databases, user.monitor)
}

/// The CRD has the other rules for `alsoDatabases`.
pub(super) fn fault_of_owners(spec: &ShardedDatabaseSpec) -> Option<Fault> {
    let owners = spec.users.iter().enumerate().filter(|(_, user)| user.access.is_owner());
    let owners: Vec<_> = owners.map(|(index, user)| (index, user.name.as_str(), databases(user))).collect();
    let (field, message) = rights::check_owners(&owners).err()?;
    Some(fault(field, Reason::SpecInvalid, message))
}

/// Additions that describe all other users, and extra rights. They have nothing else yet.
pub(super) fn rights(spec: &ShardedDatabaseSpec) -> Additions {
    let mut additions = Additions::default();
    for user in &spec.users {
        let access = match user.access {
            Access::Owner => rights::Access::Owner,
            Access::ReadWrite => rights::Access::ReadWrite,
            Access::ReadOnly => rights::Access::ReadOnly,
            Access::Granted => rights::Access::Granted,
        };
        additions.add_user(&user.name, UserAccess::new(&user.database, access, user.replication));
        additions.add_extra_rights(&user.name, extra_rights(user));
    }
    additions
}
