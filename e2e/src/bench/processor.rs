//! CPU time and memory of processes. The pods of a kind cluster are processes on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use quartet_test_support::Process;

/// The unit of CPU time in /proc/PID/stat, in ticks per second.
const TICKS: f64 = 100.0;

/// Its folder in /proc.
pub(super) fn folder(process: &Process) -> Result<PathBuf> {
    Ok(format!("/proc/{}", process.id().context("a process has ended")?).into())
}

/// The CPU time that a process has used, in seconds. `folder` is its /proc/PID.
pub(super) fn of_process(folder: &Path) -> Result<f64> {
    let stat = std::fs::read_to_string(folder.join("stat"))?;
    Ok(Stat::parse(&stat).with_context(|| format!("no times in {stat}"))?.own_ticks / TICKS)
}

/// The CPU time that these processes and all their descendants have used, also those that have ended, in seconds.
pub(super) fn with_children(processes: &[&Process]) -> Result<f64> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir("/proc")? {
        // Some entries are not processes, or have ended.
        let Ok(text) = std::fs::read_to_string(entry?.path().join("stat")) else { continue };
        all.extend(Stat::parse(&text).map(|stat| (stat.id, stat)));
    }

    let mut pending: Vec<u32> = processes.iter().filter_map(|process| process.id()).collect();
    ensure!(pending.len() == processes.len(), "a process has ended");
    let mut ticks = 0.0;
    while let Some(id) = pending.pop() {
        let stat = all.get(&id).context("a process has ended")?;
        ticks += stat.own_ticks + stat.ended_children_ticks;
        pending.extend(all.values().filter(|child| child.parent == id).map(|child| child.id));
    }
    Ok(ticks / TICKS)
}

/// The CPU time that all processes in these containers have used, in seconds.
pub(super) fn of_containers(ids: &[String]) -> Result<f64> {
    let (mut sum, mut found) = (0.0, BTreeSet::new());
    for entry in std::fs::read_dir("/proc")? {
        let folder = entry?.path();
        // Some entries are not processes, or have ended.
        let Ok(groups) = std::fs::read_to_string(folder.join("cgroup")) else { continue };
        if let Some(id) = ids.iter().find(|id| groups.contains(*id)) {
            sum += of_process(&folder)?;
            found.insert(id);
        }
    }
    ensure!(found.len() == ids.len(), "{} of {} containers run on this machine", found.len(), ids.len());
    Ok(sum)
}

/// The largest value of this line of /proc/PID/status.
pub(super) fn memory_mib(folders: &[PathBuf], line: &str) -> Result<f64> {
    folders.iter().try_fold(0.0, |most: f64, folder| {
        let status = std::fs::read_to_string(folder.join("status"))?;
        let kib =
            status.split(line).nth(1).and_then(|rest| rest.split_whitespace().next()).context("no memory")?;
        Ok(most.max(kib.parse::<f64>()? / 1024.0))
    })
}

/// From /proc/PID/stat. Each time is the sum of user and system time.
#[derive(Debug, PartialEq)]
struct Stat {
    id: u32,
    parent: u32,
    own_ticks: f64,
    ended_children_ticks: f64,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The program's name is in parentheses, and may contain any character.
        let (id, _) = text.split_once(" (")?;
        let (_, fields) = text.rsplit_once(") ")?;
        let fields: Vec<&str> = fields.split(' ').collect();
        let ticks = |at: usize| fields.get(at)?.parse::<f64>().ok();

        Some(Self {
            id: id.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            own_ticks: ticks(11)? + ticks(12)?,
            ended_children_ticks: ticks(13)? + ticks(14)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_read_past_any_name() {
        let stat = "7 (a) b) c) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 8 2 20 0 5 0 1000";
        let expected = Stat { id: 7, parent: 1, own_ticks: 300.0, ended_children_ticks: 10.0 };
        assert_eq!(Stat::parse(stat), Some(expected));
    }

    #[test]
    fn an_unknown_container_is_an_error() {
        assert!(of_containers(&["no such container".to_owned()]).is_err());
    }
}
