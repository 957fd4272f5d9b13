//! Reads from /proc whether the member's processes do any work.
//!
//! A process works if it moves more data than its log and its timers explain, or if one of its threads runs or waits
//! for a disk in several samples in a row. The second also holds on a machine that gives it hardly any time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process};

/// The least data between two samples that counts as work.
const BYTES_MIN: u64 = 16 << 10;
/// A thread that only answers the manager's polls is rarely busy in so many samples in a row.
const BUSY_SAMPLES_MIN: u32 = 3;
/// The names of MariaDB's scripts for state transfers begin with this.
const SCRIPT: &str = "wsrep_sst_";
/// These scripts poll in a loop while they wait.
const SHELLS: [&str; 3] = ["bash", "dash", "sh"];
/// Carries the stream of `mariadb-backup`.
const STREAMER: &str = "socat";

/// One sample of the manager's descendants.
#[derive(Debug, Default)]
pub(super) struct Activity {
    server: Vec<Process>,
    /// The script of a state transfer, and all that it has started.
    transfer: Vec<Process>,
    /// The manager's other programs.
    step: Vec<Process>,
}

#[derive(Debug)]
struct Process {
    id: Pid,
    program: String,
    /// Bytes of calls such as `read` and `write`. They include pipes, and the sockets of a transfer.
    read: u64,
    written: u64,
    /// Bytes of disks. They include asynchronous calls and mapped files.
    disk_read: u64,
    disk_written: u64,
    /// For each busy thread: the number of samples in a row in which it was busy.
    busy: BTreeMap<String, u32>,
}

impl Activity {
    /// Blocks.
    pub(super) fn read(server: Option<Pid>) -> io::Result<Self> {
        let family = Family::read()?;
        let mut activity = Self::default();

        for child in family.children(getpid()) {
            if Some(child) != server {
                family.add_tree(child, &mut activity.step)?;
                continue;
            }

            activity.server.extend(unless_ended(Process::read(child))?);
            for started in family.children(child) {
                let command = unless_ended(fs::read(folder(started).join("cmdline")))?.unwrap_or_default();
                if String::from_utf8_lossy(&command).contains(SCRIPT) {
                    family.add_tree(started, &mut activity.transfer)?;
                }
            }
        }
        Ok(activity)
    }

    /// Continues the count of busy samples.
    pub(super) fn follow(&mut self, before: &Self) {
        for process in self.server.iter_mut().chain(&mut self.transfer).chain(&mut self.step) {
            let Some(earlier) = before.find(process.id) else { continue };
            for (thread, samples) in &mut process.busy {
                *samples += earlier.busy.get(thread).unwrap_or(&0);
            }
        }
    }

    pub(super) fn has_transfer(&self) -> bool {
        !self.transfer.is_empty()
    }

    pub(super) fn has_step(&self) -> bool {
        !self.step.is_empty()
    }

    /// What it writes to disks does not count: Galera caches the group's transactions, also while the server is stuck.
    pub(super) fn server_works(&self, before: &Self) -> bool {
        before.any_works(&self.server, |process| process.read + process.written + process.disk_read)
    }

    /// While there is a stream, reading does not count: `mariadb-backup` polls the redo log, also while it sends nothing.
    pub(super) fn transfer_works(&self, before: &Self) -> bool {
        if self.transfer.iter().any(|process| process.program.starts_with(STREAMER)) {
            before.any_works(&self.transfer, |process| process.written)
        } else {
            before.any_works(&self.transfer, Process::all_bytes)
        }
    }

    pub(super) fn step_works(&self, before: &Self) -> bool {
        before.any_works(&self.step, Process::all_bytes)
    }

    pub(super) fn end_transfer(&self) {
        kill(&self.transfer);
    }

    pub(super) fn end_step(&self) {
        kill(&self.step);
    }

    fn find(&self, id: Pid) -> Option<&Process> {
        self.server.iter().chain(&self.transfer).chain(&self.step).find(|process| process.id == id)
    }

    /// Whether one of the processes of a `later` sample has worked since this one.
    fn any_works(&self, later: &[Process], bytes: impl Fn(&Process) -> u64) -> bool {
        later.iter().filter(|process| !SHELLS.contains(&process.program.as_str())).any(|process| {
            let moved =
                self.find(process.id).map_or(0, |earlier| bytes(process).saturating_sub(bytes(earlier)));
            moved >= BYTES_MIN || process.busy.values().any(|samples| *samples >= BUSY_SAMPLES_MIN)
        })
    }
}

impl Process {
    fn read(id: Pid) -> io::Result<Self> {
        let folder = folder(id);
        let program = fs::read_link(folder.join("exe"))?;
        let program = program.file_name().unwrap_or_default().to_string_lossy().into_owned();

        let counters = fs::read_to_string(folder.join("io"))?;
        let counter = |name: &str| {
            let value = counters.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
            value.and_then(|value| value.parse::<u64>().ok()).ok_or(io::ErrorKind::InvalidData)
        };

        let mut busy = BTreeMap::new();
        for thread in fs::read_dir(folder.join("task"))? {
            let thread = thread?;
            if unless_ended(Stat::read(&thread.path()))?.is_some_and(|stat| stat.is_busy) {
                busy.insert(thread.file_name().to_string_lossy().into_owned(), 1);
            }
        }

        Ok(Self {
            id,
            program,
            read: counter("rchar")?,
            written: counter("wchar")?,
            disk_read: counter("read_bytes")?,
            disk_written: counter("write_bytes")?,
            busy,
        })
    }

    fn all_bytes(&self) -> u64 {
        self.read + self.written + self.disk_read + self.disk_written
    }
}

/// The beginning of the file `stat` of a process or thread.
struct Stat {
    /// It runs, is ready to run, or waits for a disk.
    is_busy: bool,
    parent: Option<Pid>,
}

impl Stat {
    fn read(folder: &Path) -> io::Result<Self> {
        let text = fs::read(folder.join("stat"))?;
        let text = String::from_utf8_lossy(&text);

        // The name before these fields is in parentheses, and can contain anything.
        let (_, fields) = text.rsplit_once(')').ok_or(io::ErrorKind::InvalidData)?;
        let mut fields = fields.split_whitespace();
        let is_busy = matches!(fields.next(), Some("R" | "D"));
        Ok(Self { is_busy, parent: fields.next().and_then(parse_id) })
    }
}

/// All processes, each with its parent.
struct Family(Vec<(Pid, Pid)>);

impl Family {
    fn read() -> io::Result<Self> {
        // If nothing is mounted, the directory is empty.
        Stat::read(&folder(getpid()))?;

        let mut all = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let Some(id) = parse_id(&entry?.file_name().to_string_lossy()) else { continue };
            // The manager can read its own descendants. Others may have ended, or belong to another user.
            if let Ok(Stat { parent: Some(parent), .. }) = Stat::read(&folder(id)) {
                all.push((id, parent));
            }
        }
        Ok(Self(all))
    }

    fn children(&self, of: Pid) -> impl Iterator<Item = Pid> {
        self.0.iter().filter(move |(_, parent)| *parent == of).map(|(child, _)| *child)
    }

    fn add_tree(&self, root: Pid, processes: &mut Vec<Process>) -> io::Result<()> {
        processes.extend(unless_ended(Process::read(root))?);
        self.children(root).try_for_each(|child| self.add_tree(child, processes))
    }
}

fn folder(id: Pid) -> PathBuf {
    PathBuf::from(format!("/proc/{id}"))
}

fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

fn unless_ended<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => Ok(None),
        read => read.map(Some),
    }
}

fn kill(processes: &[Process]) {
    for process in processes {
        // It may have ended by itself.
        let _ = kill_process(process.id, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::process::{Command, Stdio};

    use super::*;

    /// Other tests start and end processes at the same time.
    fn sample(server: Pid, before: &Activity) -> Activity {
        let mut activity =
            std::iter::repeat_with(|| Activity::read(Some(server))).take(100).flatten().next().unwrap();
        activity.follow(before);
        activity
    }

    #[test]
    fn a_transfer_works_only_while_its_programs_move_data() {
        let script = "while [ -e /proc/$$ ]; do :; done & cat; : wsrep_sst_test";
        let mut server = Command::new("bash")
            .args(["-c", "bash -c \"$0\"; :", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let id = Pid::from_child(&server);
        let (mut input, mut output) = (server.stdin.take().unwrap(), server.stdout.take().unwrap());
        let mut pass = |bytes: usize| {
            input.write_all(&vec![0; bytes]).unwrap();
            output.read_exact(&mut vec![0; bytes]).unwrap();
        };

        pass(1);
        let mut before = sample(id, &Activity::default());
        while before.transfer.iter().any(|process| process.program == "cat" && !process.busy.is_empty()) {
            before = sample(id, &before);
        }
        for _ in 0..=BUSY_SAMPLES_MIN {
            let idle = sample(id, &before);
            assert!(idle.has_transfer() && !idle.transfer_works(&before), "only a shell is busy: {idle:?}");
            before = idle;
        }

        pass(32 << 10);
        let moving = sample(id, &before);
        assert!(moving.transfer_works(&before));

        moving.end_transfer();
        server.wait().unwrap();
    }
}
