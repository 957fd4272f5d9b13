//! What the users of the spec may do.

use quartet_client::rights::{Level, Rights, UserRights};
use quartet_crds::{
    common::Access,
    sharded_database::{ShardedDatabaseSpec, User},
};

/// Only these users are in the members' settings. Older members would take all others for owners, too.
pub(super) fn owners(spec: &ShardedDatabaseSpec) -> impl Iterator<Item = &User> {
    spec.users.iter().filter(|user| user.access.is_owner())
}

pub(super) fn rights(spec: &ShardedDatabaseSpec) -> UserRights {
    let of_user = |user: &User| {
        let access = match user.access {
            Access::Owner => Level::Owner,
            Access::ReadWrite => Level::ReadWrite,
            Access::ReadOnly => Level::ReadOnly,
            // Members refuse a user who is neither an owner nor listed here.
            Access::Granted => return None,
        };
        Some((
            user.name.clone(),
            Rights { database: user.database.clone(), access, replication: user.replication },
        ))
    };
    spec.users.iter().filter_map(of_user).filter(|(_, rights)| rights.are_special()).collect()
}
