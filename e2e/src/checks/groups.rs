//! Divides the tests that cargo builds into groups of a few minutes. Each group is a check.

use crate::area::Area::{self, Galera, Sharded, Shared, Storage, Sync};

pub struct Group {
    /// The name of the check with the sample sizes. None if all its tests are long ones.
    pub short: Option<&'static str>,
    /// The name of the check with the feature `long`.
    pub long: &'static str,
    pub area: Area,
    /// Whether it tests kills, access or applications.
    pub is_core: bool,
    /// A test belongs to the group with the longest prefix of `TARGET::TEST`.
    prefixes: &'static [&'static str],
}

/// Defines a list of groups: name, area, options, prefixes.
macro_rules! groups {
    ($($name:literal = $area:ident $(, $how:ident)*: $($prefix:literal),*;)*) => {
        &[$(Group {
            short: Some($name),
            long: concat!($name, "-long"),
            area: $area,
            is_core: false,
            prefixes: &[$($prefix),*],
        }$(.$how())*),*]
    };
}

/// All that `cargo test` runs.
pub const UNIT: Group =
    Group { short: Some("unit-tests"), long: "unit-tests-long", area: Shared, is_core: false, prefixes: &[] };

/// The targets with `test = false`.
pub const WITH_SERVERS: &[Group] = groups! {
    "server-tests/others" = Shared: "";
    "server-tests/chart" = Shared: "chart::";
    "server-tests/platform" = Shared: "platform::";
    "server-tests/recovery" = Shared, core: "servers::raft_backups::";
    "server-tests/transfers" = Shared: "servers::transfers::";
    "server-tests/slow-members" = Shared: "servers::transfers::slow::";
    "server-tests/redis" = Sync, core: "servers::redis::";
    "server-tests/redis-transactions" = Sync, core: "servers::redis::transactions::";
    "server-tests/redis-limits" = Sync: "servers::redis::limits::";
    "server-tests/redis-libraries" = Sync: "servers::redis::libraries::";
    "server-tests/sqs" = Sync: "servers::sqs::";
    "server-tests/sync-backups" = Sync: "servers::raft_backups::sync::";
    "server-tests/s3" = Storage, core: "servers::s3::";
    "server-tests/storage-backups" = Storage: "servers::raft_backups::storage::";
    "server-tests/storage-mysql" = Storage: "mysql::";
    "server-tests/same-answers" = Sharded: "same_answers::";
    "server-tests/sql-sessions" = Sharded: "sql_sessions::";
    "server-tests/sql-tools" = Sharded: "sql_tools::";

    "applications/sync" = Sync, core: "servers::applications::sync::";
    "applications/galera" = Galera, core: "servers::applications::galera::", "servers::applications::test_runners::galera::";
    "applications/sharded" = Sharded, core: "servers::applications::sharded::", "servers::applications::test_runners::sharded::",
        "sql_tools::django::", "sql_tools::sqlalchemy::";

    "mariadb-tests/others" = Galera: "servers::galera::", "sql_scripts::";
    "mariadb-tests/access" = Galera, core: "servers::galera::privileges::", "servers::galera::rights::";
    "mariadb-tests/ddl" = Galera: "servers::galera::corpus::";
    "mariadb-tests/transfers" = Galera, core: "servers::galera::transfers::";
    "mariadb-tests/platform" = Galera: "servers::galera::platform::";
    "mariadb-tests/recovery" = Galera: "servers::galera::recovery::";
    "mariadb-tests/busy" = Galera: "servers::galera::busy::";
    "mariadb-tests/votes" = Galera: "servers::galera::votes::";
    "mariadb-tests/waits" = Galera: "servers::galera::waits::", "servers::galera::logs::";
    "mariadb-tests/import" = Galera: "servers::galera::import::";
    "mariadb-tests/migrations" = Galera, only_long: "servers::galera::migrations::";
    "mariadb-tests/repairs" = Galera, only_long: "servers::galera::repairs::", "servers::galera::compared::";
    "mariadb-tests/restores" = Galera, only_long: "servers::galera::to_a_time::", "servers::galera::listed::";
    "mariadb-tests/streams" = Galera, only_long: "servers::galera::streams::";

    "postgres-tests/others" = Sharded: "servers::shard::";
    "postgres-tests/access" = Sharded, core: "servers::shard::users::", "servers::shard::tls::", "servers::shard::rights::";
    "postgres-tests/kills" = Sharded, core: "servers::shard::faults::", "servers::shard::commits::";
    "postgres-tests/transfers" = Sharded: "servers::shard::transfers::";
    "postgres-tests/elections" = Sharded: "servers::shard::elections::", "servers::shard::rebuild::";
    "postgres-tests/space" = Sharded: "servers::shard::space::", "servers::shard::streams::";
    "postgres-tests/recovery" = Sharded: "servers::shard::recovery::";
    "postgres-backup-tests" = Sharded: "servers::shard::backups::", "servers::shard::postgis::";
    "postgres-differential-tests" = Sharded: "servers::shard::backups::differential::";
    "move-tests/others" = Sharded: "servers::shard::moves::";
    "move-tests/faults" = Sharded, only_long: "servers::shard::moves::faults::";
    "move-tests/stalls" = Sharded: "servers::shard::moves::stalls::";
    "move-tests/import" = Sharded: "servers::shard::moves::import::";
};

pub fn all() -> impl Iterator<Item = &'static Group> {
    std::iter::once(&UNIT).chain(WITH_SERVERS)
}

impl Group {
    const fn core(mut self) -> Self {
        self.is_core = true;
        self
    }

    const fn only_long(mut self) -> Self {
        self.short = None;
        self
    }

    pub fn is_unit(&self) -> bool {
        self.prefixes.is_empty()
    }

    pub(super) fn is_of_applications(&self) -> bool {
        self.long.starts_with("applications/")
    }

    pub fn shortest(&self) -> &'static str {
        self.short.unwrap_or(self.long)
    }

    pub fn name(&self, is_long: bool) -> Option<&'static str> {
        if is_long { Some(self.long) } else { self.short }
    }

    /// The targets that cargo must build. `*` also selects those with `test = false`.
    pub(super) fn targets(&self) -> impl Iterator<Item = &'static str> {
        self.prefixes.iter().map(|prefix| prefix.split_once("::").map_or("*", |(target, _)| target))
    }

    /// `test`: the name of a test with servers, as `TARGET::TEST`.
    pub(super) fn contains(&self, test: &str) -> bool {
        let matched = |group: &Self| {
            group.prefixes.iter().filter(|prefix| test.starts_with(**prefix)).map(|prefix| prefix.len()).max()
        };
        matched(self) == WITH_SERVERS.iter().filter_map(matched).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_with_servers_is_in_exactly_one_group() {
        let groups_of = |test: &str| -> Vec<_> {
            WITH_SERVERS.iter().filter(|group| group.contains(test)).map(Group::shortest).collect()
        };
        assert_eq!(groups_of("servers::shard::moves::a"), ["move-tests/others"]);
        assert_eq!(groups_of("servers::shard::a"), ["postgres-tests/others"]);
        assert_eq!(groups_of("new_target::a"), ["server-tests/others"]);
        for prefix in WITH_SERVERS.iter().flat_map(|group| group.prefixes) {
            assert_eq!(groups_of(prefix).len(), 1, "{prefix}");
        }
    }
}
