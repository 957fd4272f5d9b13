//! Divides the tests that cargo builds into groups, by which people choose them. Each group is a check.

pub struct Group {
    /// The name of the check with the sample sizes. None if all its tests are long ones.
    pub short: Option<&'static str>,
    /// The name of the check with the feature `long`.
    pub long: &'static str,
    /// Whether CI runs its long form at some commits. Otherwise that takes too long, and runs only before a release.
    pub takes_turns: bool,
    /// Whether its tests share servers through `shared()`, and so must run in one process.
    pub(super) is_one_process: bool,
    /// A test belongs to the group with the longest prefix of `TARGET::TEST`.
    prefixes: &'static [&'static str],
}

/// Defines a list of groups: name, options, prefixes.
macro_rules! groups {
    ($($name:literal $(, $how:ident)*: $($prefix:literal),*;)*) => {
        &[$(Group {
            short: Some($name),
            long: concat!($name, "-long"),
            takes_turns: true,
            is_one_process: false,
            prefixes: &[$($prefix),*],
        }$(.$how())*),*]
    };
}

/// All that `cargo test` runs.
pub const UNIT: Group = Group {
    short: Some("unit-tests"),
    long: "unit-tests-long",
    takes_turns: false,
    is_one_process: true,
    prefixes: &[],
};

/// The targets with `test = false`.
pub const WITH_SERVERS: &[Group] = groups! {
    "server-tests/others": "";
    "server-tests/released-databases", never_in_turn: "servers::released::sharded::", "servers::released::galera::";
    "server-tests/chart", one_process: "chart::";
    "server-tests/platform": "platform::";
    "server-tests/recovery": "servers::raft_backups::";
    "server-tests/transfers", never_in_turn: "servers::transfers::";
    "server-tests/slow-members": "servers::transfers::slow::";
    "server-tests/redis", never_in_turn: "servers::redis::";
    "server-tests/redis-transactions": "servers::redis::transactions::";
    "server-tests/redis-limits": "servers::redis::limits::";
    "server-tests/redis-libraries": "servers::redis::libraries::";
    "server-tests/redis-jobs": "servers::redis::lists::", "servers::redis::jobs::";
    "server-tests/sqs": "servers::sqs::";
    "server-tests/sync-backups": "servers::raft_backups::sync::";
    "server-tests/s3": "servers::s3::";
    "server-tests/storage-backups": "servers::raft_backups::storage::";
    "server-tests/storage-mysql": "mysql::";
    "server-tests/same-answers", one_process, never_in_turn: "same_answers::";
    "server-tests/sql-sessions", never_in_turn: "sql_sessions::";
    "server-tests/sql-tools", one_process: "sql_tools::";

    "applications/sync": "servers::applications::sync::";
    "applications/galera", one_process: "servers::applications::galera::", "servers::applications::test_runners::galera::";
    "applications/sharded", one_process: "servers::applications::sharded::", "servers::applications::test_runners::sharded::",
        "sql_tools::django::", "sql_tools::sqlalchemy::";

    "mariadb-tests/others": "servers::galera::", "sql_scripts::";
    "mariadb-tests/access": "servers::galera::privileges::", "servers::galera::rights::";
    "mariadb-tests/ddl", never_in_turn: "servers::galera::corpus::";
    "mariadb-tests/transfers", never_in_turn: "servers::galera::transfers::";
    "mariadb-tests/platform": "servers::galera::platform::";
    "mariadb-tests/recovery": "servers::galera::recovery::";
    "mariadb-tests/busy", never_in_turn: "servers::galera::busy::";
    "mariadb-tests/votes": "servers::galera::votes::";
    "mariadb-tests/waits": "servers::galera::waits::", "servers::galera::logs::";
    "mariadb-tests/import": "servers::galera::import::";
    "mariadb-tests/migrations", only_long: "servers::galera::migrations::";
    "mariadb-tests/repairs", only_long: "servers::galera::repairs::", "servers::galera::compared::";
    "mariadb-tests/restores", only_long: "servers::galera::to_a_time::", "servers::galera::listed::";
    "mariadb-tests/streams", only_long: "servers::galera::streams::";

    "postgres-tests/others": "servers::shard::";
    "postgres-tests/access": "servers::shard::users::", "servers::shard::tls::", "servers::shard::rights::";
    "postgres-tests/kills": "servers::shard::faults::", "servers::shard::commits::";
    "postgres-tests/transfers", never_in_turn: "servers::shard::transfers::";
    "postgres-tests/elections": "servers::shard::elections::", "servers::shard::rebuild::";
    "postgres-tests/space": "servers::shard::space::", "servers::shard::streams::";
    "postgres-tests/kept-streams", never_in_turn: "servers::shard::streams::kept::";
    "postgres-tests/recovery": "servers::shard::recovery::";
    "postgres-backup-tests", never_in_turn: "servers::shard::backups::", "servers::shard::postgis::";
    "postgres-differential-tests": "servers::shard::backups::differential::";
    "move-tests/others": "servers::shard::moves::";
    "move-tests/faults", only_long: "servers::shard::moves::faults::";
    "move-tests/stalls": "servers::shard::moves::stalls::";
    "move-tests/import", never_in_turn: "servers::shard::moves::import::";
};

pub fn all() -> impl Iterator<Item = &'static Group> {
    std::iter::once(&UNIT).chain(WITH_SERVERS)
}

/// The names of all short tests with servers.
pub fn short_with_servers() -> impl Iterator<Item = &'static str> {
    WITH_SERVERS.iter().filter_map(|group| group.short)
}

impl Group {
    const fn never_in_turn(mut self) -> Self {
        self.takes_turns = false;
        self
    }

    const fn one_process(mut self) -> Self {
        self.is_one_process = true;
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
