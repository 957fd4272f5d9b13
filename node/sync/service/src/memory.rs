//! Divides the memory limit of a member among its uses.

use std::fs;
use std::path::Path;

/// The program, its threads and its connections.
const BASE_BYTES: u64 = 32 << 20;
/// The state is in memory once, and once more while a snapshot is sent, written or received. The third share is for
/// the log, requests and the allocator.
const SHARES: u64 = 3;
/// Locks work however low the limit is.
const STATE_BYTES_MIN: u64 = 2 << 20;
/// More would not make a member faster.
const REQUESTS_BYTES_MAX: u64 = 256 << 20;

/// Limits in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    pub(crate) cache: u64,
    /// Queues, locks and idempotency keys of all partitions.
    pub(crate) state: u64,
    /// Requests and answers of all protocols, with their copies.
    pub(crate) requests: u64,
}

impl Budget {
    /// `cache`: the size that the settings ask for.
    pub(crate) fn new(limit: Option<u64>, cache: u64) -> Self {
        let Some(limit) = limit else { return Self { cache, state: u64::MAX, requests: REQUESTS_BYTES_MAX } };
        let cache = cache.min(limit / 2);
        let state = (limit.saturating_sub(BASE_BYTES + cache) / SHARES).max(STATE_BYTES_MIN);
        Self { cache, state, requests: REQUESTS_BYTES_MAX.min(state / 2) }
    }
}

/// With transparent huge pages, the allocator keeps about a quarter more memory than it has handed out.
#[allow(unsafe_code, reason = "a system call")]
pub(crate) fn avoid_huge_pages() {
    #[cfg(target_os = "linux")]
    {
        let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
        // SAFETY: this operation takes no pointers.
        if unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, on, unused, unused, unused) } != 0 {
            tracing::warn!(error = %std::io::Error::last_os_error(), "cannot turn off transparent huge pages");
        }
    }
}

/// The memory limit of this process's container, if it has one.
pub(crate) fn container_limit() -> Option<u64> {
    cgroup_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// The lowest limit of the process's cgroup and its parents (cgroups(7)). A container may see only its own cgroup, at
/// the root.
fn cgroup_limit(cgroups: &str, root: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let read = |cgroup: &Path| fs::read_to_string(root.join(cgroup).join(file)).ok()?.trim().parse().ok();
        Path::new(path.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    // Version 1 has a number near 2^63 for no limit.
    cgroups.lines().filter_map(limit).min().filter(|bytes: &u64| *bytes < 1 << 62)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_the_lowest_one_of_the_cgroup_and_its_parents() {
        let v1 = "5:cpu,cpuacct:/pod/c\n4:memory:/pod/c\n0::/\n";
        let cases: [(&str, &[(&str, &str)], _); 6] = [
            ("0::/\n", &[("memory.max", "1024\n")], Some(1024)),
            ("0::/\n", &[("memory.max", "max\n")], None),
            ("0::/pod/c\n", &[("pod/memory.max", "512\n"), ("pod/c/memory.max", "max\n")], Some(512)),
            (v1, &[("memory/memory.limit_in_bytes", "2048\n")], Some(2048)),
            (v1, &[("memory/pod/c/memory.limit_in_bytes", "9223372036854771712\n")], None),
            ("", &[], None),
        ];
        for (cgroups, files, expected) in cases {
            let root = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let path = root.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            assert_eq!(cgroup_limit(cgroups, root.path()), expected, "{cgroups:?} {files:?}");
        }
    }

    #[test]
    fn the_default_memory_holds_the_default_cache_and_what_the_default_volume_allows() {
        let budget = Budget::new(Some(1 << 30), 64 << 20);
        let volume =
            quartet_replica::store::Space { total_bytes: 1 << 30, usable_bytes: 0, reserve_bytes: 0 };
        assert_eq!(budget.cache, 64 << 20);
        assert!(budget.state >= volume.state_bytes_max());
    }

    #[test]
    fn the_cache_gets_at_most_half_of_the_memory() {
        assert_eq!(Budget::new(Some(128 << 20), 1 << 30).cache, 64 << 20);
        assert_eq!(Budget::new(None, 1 << 30).cache, 1 << 30);
    }
}
