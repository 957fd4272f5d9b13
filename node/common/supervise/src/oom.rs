//! Notices that the kernel has killed a process of this container for lack of memory. Kubernetes reports that only if
//! the container ends.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A killed server needs some seconds to free much memory. An earlier kill has hit another program.
const RECENT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct OomKills {
    /// The cgroup's file with the count. None if this system has none.
    file: Option<PathBuf>,
    count: u64,
    noticed: Option<Instant>,
}

impl OomKills {
    pub fn of_container() -> Self {
        Self::find(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
    }

    /// Must be called regularly, because the kernel does not record the time of a kill.
    pub fn poll(&mut self, now: Instant) {
        if let Some(count) = self.file.as_deref().and_then(read_count).filter(|count| *count > self.count) {
            self.count = count;
            self.noticed = Some(now);
        }
    }

    /// Whether a kill explains a failure that was just noticed. It explains no later one.
    pub fn take_recent(&mut self, now: Instant) -> bool {
        self.poll(now);
        self.noticed.take().is_some_and(|noticed| now.saturating_duration_since(noticed) < RECENT)
    }

    /// `memberships`: the content of /proc/self/cgroup.
    fn find(mount: &Path, memberships: &str) -> Self {
        let own = memberships.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
        // Versions 2 and 1. With the latter, a container has its own cgroup mounted as the root.
        let files = [mount.join(own).join("memory.events"), mount.join("memory/memory.oom_control")];
        let (count, file) = files.into_iter().find_map(|file| Some((read_count(&file)?, file))).unzip();
        Self { file, count: count.unwrap_or(0), noticed: None }
    }
}

fn read_count(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_explains_one_failure_that_follows_it_soon() {
        let mount = std::env::temp_dir().join(format!("quartet-cgroup-{}", std::process::id()));
        let now = Instant::now();
        for (memberships, file) in [
            ("0::/\n", "memory.events"),
            ("0::/pods/a\n", "pods/a/memory.events"),
            ("4:memory:/pods/a\n0::/\n", "memory/memory.oom_control"),
        ] {
            let file = mount.join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            let set =
                |count: u32| fs::write(&file, format!("oom_kill_disable 0\noom_kill {count}\n")).unwrap();
            set(3);
            let mut kills = OomKills::find(&mount, memberships);
            assert!(!kills.take_recent(now), "these were before the start");

            set(4);
            assert!(kills.take_recent(now), "{memberships}");
            assert!(!kills.take_recent(now));

            set(5);
            kills.poll(now);
            assert!(!kills.take_recent(now + RECENT));
            fs::remove_dir_all(&mount).unwrap();
        }
    }
}
