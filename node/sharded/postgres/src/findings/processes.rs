//! Finds a process of the server that is stopped, or hangs in the kernel. The other processes still answer then.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use quartet_findings::{Finding, FindingKind};
use rustix::process::Pid;

use super::INTERVAL;
use crate::server::{processes_in, read_proc};

const HUNG_AFTER: Duration = Duration::from_secs(40);

/// A process that not even a request to cancel can wake, and how often it has gone to sleep. On a disk that is only slow,
/// that number keeps growing.
pub(super) type Blocked = (Pid, u64);

#[derive(Default)]
pub(super) struct Processes(HashMap<Blocked, Duration>);

impl Processes {
    pub(super) fn observe(&mut self, blocked: Vec<Blocked>) -> Option<Finding> {
        let duration =
            |process: &Blocked| self.0.get(process).map_or(Duration::ZERO, |known| *known + INTERVAL);
        self.0 = blocked.into_iter().map(|process| (process, duration(&process))).collect();

        let cause = "a process of PostgreSQL is stopped or hangs, and so does all work that needs it";
        let finding = Finding::new(FindingKind::RequestsFailing, cause)
            .with_remedy("Delete this pod, so that PostgreSQL starts again.");
        self.0.values().any(|duration| *duration >= HUNG_AFTER).then_some(finding)
    }
}

pub(super) fn blocked_in(pgdata: &Path) -> io::Result<Vec<Blocked>> {
    let blocked = |process: Pid| Some((process, sleeps_if_blocked(&read_proc(process, "status"))?));
    Ok(processes_in(pgdata)?.into_iter().filter_map(blocked).collect())
}

/// `status`: the text of `/proc/PID/status`.
fn sleeps_if_blocked(status: &str) -> Option<u64> {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    field("State:").filter(|state| state.starts_with(['T', 't', 'D']))?;
    field("voluntary_ctxt_switches:")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_waits_for_a_client_or_a_slow_disk_does_not_hang() {
        for (state, step, hangs) in
            [('S', 0, false), ('R', 0, false), ('D', 1, false), ('D', 0, true), ('T', 0, true)]
        {
            let mut processes = Processes::default();
            let found = (0..20).any(|check| {
                let status = format!("State:\t{state} (text)\nvoluntary_ctxt_switches:\t{}\n", check * step);
                let blocked = sleeps_if_blocked(&status).map(|sleeps| (Pid::INIT, sleeps));
                processes.observe(Vec::from_iter(blocked)).is_some()
            });
            assert_eq!(found, hangs, "{state}, {step}");
        }
    }
}
