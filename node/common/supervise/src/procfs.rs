//! Reads /proc.

use std::path::Path;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::Pid;

/// `root`: where /proc is mounted.
pub(crate) fn children(root: &Path, parent: i32) -> io::Result<Vec<i32>> {
    let (parent, mut children) = (parent.to_string(), Vec::new());
    // If nothing is mounted, the directory is empty.
    field(&root.join(&parent), 1)?;
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let Ok(process) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        match field(&entry.path(), 1) {
            Ok(found) => children.extend((found == parent).then_some(process)),
            Err(error) => match Errno::from_io_error(&error) {
                // It has ended, or belongs to another user.
                Some(Errno::NOENT | Errno::SRCH | Errno::PERM | Errno::ACCESS) => {}
                _ => return Err(error),
            },
        }
    }
    Ok(children)
}

/// True if one of its threads is running or ready to run.
pub fn works(process: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else { return false };
    threads.flatten().any(|thread| field(&thread.path(), 0).is_ok_and(|state| state == "R"))
}

/// A field after the process name: 0 is the state, 1 the parent. The name is in parentheses and can contain anything.
pub(crate) fn field(process: &Path, number: usize) -> io::Result<String> {
    let stat = fs::read(process.join("stat"))?;
    let stat = String::from_utf8_lossy(&stat);
    let field = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(number));
    field.map(str::to_owned).ok_or_else(|| io::ErrorKind::InvalidData.into())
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
            let own = children(Path::new("/proc"), getpid().as_raw_nonzero().get()).unwrap();
            assert!(own.contains(&process.as_raw_nonzero().get()));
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

    #[test]
    fn without_a_mounted_proc_the_children_are_unknown() {
        let other = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(children(other, 1).is_err() && children(&other.join("missing"), 1).is_err());
    }
}
