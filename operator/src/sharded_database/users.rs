//! What the users of the spec may do.

use quartet_client::{
    additions::Additions,
    rights::{self, UserAccess, UserRights},
};
use quartet_crds::{
    common::Access,
    sharded_database::{ShardedDatabaseSpec, User},
};

/// Only these users are in the members' settings. Older members would take all others for owners, too.
pub(super) fn owners(spec: &ShardedDatabaseSpec) -> impl Iterator<Item = &User> {
    spec.users.iter().filter(|user| user.access.is_owner())
}

/// The contents of the two files that describe all other users. The additions have nothing else yet.
pub(super) fn rights(spec: &ShardedDatabaseSpec) -> (UserRights, Additions) {
    let of_user = |user: &User| {
        let access = match user.access {
            Access::Owner => rights::Access::Owner,
            Access::ReadWrite => rights::Access::ReadWrite,
            Access::ReadOnly => rights::Access::ReadOnly,
            Access::Granted => rights::Access::Granted,
        };
        (user.name.clone(), UserAccess::new(&user.database, access, user.replication))
    };
    rights::split(spec.users.iter().map(of_user))
}
