//! Which kind a file or a test is about.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    Sync,
    Storage,
    Galera,
    Sharded,
    /// Counts as every kind.
    Shared,
}

/// Parts of the names of folders and modules. The first that matches decides.
const NAMES: &[(Area, &[&str])] = &[
    (Area::Galera, &["galera"]),
    (Area::Sharded, &["sharded", "tests/shard/", "tests/sql_"]),
    (Area::Storage, &["storage_cluster", "storagecluster", "node/storage/", "tests/s3/"]),
    (
        Area::Sync,
        &["sync_cluster", "synccluster", "node/sync/", "tests/redis/", "tests/sqs/", "applications/sync"],
    ),
];

impl Area {
    /// `path`: of a file, or of a Rust function.
    pub fn of(path: &str) -> Self {
        let found = NAMES.iter().find(|(_, names)| names.iter().any(|name| path.contains(name)));
        found.map_or(Self::Shared, |(area, _)| *area)
    }

    /// Whether a change in this area can break a test of the other one.
    pub fn affects(self, tested: Self) -> bool {
        self == Self::Shared || self == tested
    }
}
