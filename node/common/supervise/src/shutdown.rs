//! Judges the shutdown of a server by its progress, because its length depends on how much it has to write.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::procfs;

const STALLED_AFTER: Duration = Duration::from_mins(1);
/// A server that hangs may still write lines to its log.
const PROGRESS_BYTES: u64 = 256 << 10;
/// What is sent from a file shows as `rchar`. Asynchronous writes show only as `write_bytes`.
const COUNTERS: [&str; 3] = ["rchar", "wchar", "write_bytes"];

/// A shutdown advances while the server reads or writes data, or waits for its disk, as it does in `fsync`.
#[derive(Debug)]
pub struct Shutdown {
    advanced_at: Instant,
    /// Bytes read and written since then.
    bytes: u64,
    /// The last sum of the counters, by thread. Those of a whole process would include its ended children.
    threads: HashMap<PathBuf, u64>,
}

impl Shutdown {
    pub fn new(now: Instant) -> Self {
        Self { advanced_at: now, bytes: 0, threads: HashMap::new() }
    }

    /// True if the server's processes have not advanced for a minute. Call this about once a second.
    pub fn has_stalled(&mut self, processes: &[Pid], now: Instant) -> bool {
        let lists = processes.iter().flat_map(|process| fs::read_dir(format!("/proc/{process}/task")));
        let earlier = std::mem::take(&mut self.threads);
        let mut waits_for_disk = false;
        for thread in lists.flatten().flatten().map(|entry| entry.path()) {
            let total = transferred_bytes(&thread);
            // A new thread may only be refusing a client.
            if let Some(before) = earlier.get(&thread) {
                self.bytes += total.saturating_sub(*before);
                waits_for_disk |= procfs::field(&thread, 0).is_ok_and(|state| state == "D");
            }
            self.threads.insert(thread, total);
        }

        if waits_for_disk || self.bytes >= PROGRESS_BYTES {
            self.advanced_at = now;
            self.bytes = 0;
        }
        now - self.advanced_at >= STALLED_AFTER
    }
}

/// 0 if the thread has ended, or the kernel does not count.
fn transferred_bytes(thread: &Path) -> u64 {
    let text = fs::read_to_string(thread.join("io")).unwrap_or_default();
    let counters = text.lines().filter_map(|line| line.split_once(": "));
    counters
        .filter(|(name, _)| COUNTERS.contains(name))
        .filter_map(|(_, bytes)| bytes.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_shutdown_continues_while_it_writes_and_stalls_a_minute_later() {
        let mut command = Command::new("bash");
        command.args(["-c", r#"while read bytes; do printf "%${bytes}s"; done"#]);
        let mut server = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let started = Instant::now();
        let mut shutdown = Shutdown::new(started);
        let mut has_stalled = |second: u64, written: usize| {
            writeln!(server.stdin.as_mut().unwrap(), "{written}").unwrap();
            server.stdout.as_mut().unwrap().read_exact(&mut vec![0; written]).unwrap();
            while procfs::field(Path::new(&format!("/proc/{}", server.id())), 0).unwrap() != "S" {
                std::thread::yield_now();
            }
            shutdown.has_stalled(&[Pid::from_child(&server)], started + Duration::from_secs(second))
        };

        for second in (0..=500).step_by(50) {
            assert!(!has_stalled(second, 300_000));
        }
        assert!(!has_stalled(559, 100));
        assert!(has_stalled(560, 100), "lines of a log are no progress");
        server.wait().unwrap();
    }
}
