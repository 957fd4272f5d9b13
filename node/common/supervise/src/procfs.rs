//! Reads /proc.

use std::fs;
use std::path::Path;

use rustix::process::Pid;

pub(crate) fn parent(process: i32) -> Option<i32> {
    field(&Path::new("/proc").join(process.to_string()), 1)?.parse().ok()
}

/// True if one of its threads is running or ready to run.
pub fn works(process: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else { return false };
    threads.flatten().any(|thread| field(&thread.path(), 0).as_deref() == Some("R"))
}

/// A field after the process name: 0 is the state, 1 the parent. The name is in parentheses and can contain anything.
fn field(process: &Path, number: usize) -> Option<String> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.split_whitespace().nth(number)?.to_owned())
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[test]
    fn only_running_processes_work() {
        assert!(works(getpid()), "it runs this");
        let state = |script: &str, expected: bool| {
            let mut child = Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
            let process = Pid::from_child(&child);
            assert_eq!(parent(process.as_raw_nonzero().get()), Some(getpid().as_raw_nonzero().get()));
            while works(process) != expected {
                std::thread::yield_now();
            }
            kill_process(process, Signal::STOP).unwrap();
            while works(process) {
                std::thread::yield_now();
            }
            child.kill().unwrap();
            child.wait().unwrap();
            assert!(!works(process), "it has ended");
        };
        state("while :; do :; done", true);
        state("read line", false);
    }
}
