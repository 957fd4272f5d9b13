//! A process that a test starts, kills and starts again.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::wait::{PAUSE, WAIT_TIMEOUT, until};

/// How much of its log a process prints when a test fails.
const LOG_LINES: usize = 100;

/// `quartet-node`. Cargo builds it only for the tests of its own package.
pub fn node() -> Command {
    // A test's program is `PROFILE/build/PACKAGE/HASH/out/NAME`.
    let beside = || std::env::current_exe().unwrap().ancestors().nth(5).unwrap().join("quartet-node");
    let mut node =
        Command::new(std::env::var_os("CARGO_BIN_EXE_quartet-node").map_or_else(beside, PathBuf::from));
    node.stdin(Stdio::null());
    node
}

/// Does nothing if the process has ended.
pub fn signal(process: u32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(process.cast_signed()).unwrap(), signal);
}

/// Killed when dropped.
pub struct Process {
    /// Changes take effect at the next start.
    pub command: Command,
    /// SIGKILL by default.
    pub kill_signal: Signal,
    child: Option<Child>,
    log: Option<PathBuf>,
}

impl Process {
    pub fn spawn(command: Command) -> Self {
        let mut process = Self::stopped(command);
        process.start();
        process
    }

    pub fn stopped(command: Command) -> Self {
        Self { command, kill_signal: Signal::KILL, child: None, log: None }
    }

    /// Does not run yet. The output of all its runs goes to a new file.
    pub fn logged(mut command: Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { command, kill_signal: Signal::KILL, child: None, log: Some(log) }
    }

    /// Kills it first if it runs.
    pub fn start(&mut self) {
        self.kill();
        let child = self.command.spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("cannot start {:?}: {error}", self.command)));
    }

    /// Blocks until its log contains the text. False if it ends without it.
    pub fn start_until(&mut self, text: &str) -> bool {
        self.start();
        let began = Instant::now();
        while self.runs() && !self.output().contains(text) {
            assert!(began.elapsed() < 3 * WAIT_TIMEOUT, "{:?} has not printed {text:?}", self.command);
            std::thread::sleep(PAUSE);
        }
        self.output().contains(text)
    }

    /// Returns when it has ended.
    pub fn kill(&mut self) {
        if self.runs() {
            self.signal(self.kill_signal);
            let _ = self.child().wait();
        }
        self.child = None;
    }

    pub fn signal(&self, which: Signal) {
        if let Some(id) = self.id() {
            signal(id, which);
        }
    }

    /// None before the start, and after [`Self::kill`].
    pub fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    pub fn child(&mut self) -> &mut Child {
        self.child.as_mut().expect("the process was not started")
    }

    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    pub async fn ended(&mut self) -> ExitStatus {
        until("the process ends", async || self.child().try_wait().unwrap()).await
    }

    /// A line of `/proc/PID/status`, such as `VmHWM`.
    pub fn memory_bytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id().unwrap())).unwrap();
        let line = status.lines().find(|line| line.starts_with(name)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
    }

    pub fn log(&self) -> &Path {
        self.log.as_ref().expect("the process has no log")
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    pub fn print_end_of_log(&self) {
        let output = self.output();
        let mut lines: Vec<_> = output.lines().collect();
        // A server that waits can repeat one message every second, which would push the cause out of the end.
        lines.dedup_by_key(|line| line.split_once(' ').map_or(*line, |(_time, message)| message));
        println!(
            "--- {}\n{}",
            self.log().display(),
            lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() && self.log.is_some() {
            self.print_end_of_log();
        }
        self.kill();
    }
}
