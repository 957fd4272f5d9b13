//! Runs programs with a deadline. Their output is returned or appended to a log file. When a program ends or is killed,
//! all processes that it started are killed too.

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions, Permissions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

pub use quartet_start::in_path;
use quartet_start::is_cargo_package_variable;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use thiserror::Error;
use tokio::process::Child;

const DEFAULT_DEADLINE: Duration = Duration::from_mins(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const TAIL_LINES: usize = 25;
const TAIL_BYTES: u64 = 16 * 1024;

#[derive(Debug, Error)]
pub enum Error {
    #[error("cannot run `{command}`")]
    Start {
        command: String,
        #[source]
        source: std::io::Error,
    },
    #[error("`{command}` timed out after {deadline:?}\n{tail}")]
    Deadline { command: String, deadline: Duration, tail: String },
    #[error("`{command}` failed: {status}\n{tail}")]
    Failed { command: String, status: ExitStatus, tail: String },
    #[error("cannot write the output of `{command}` to {path}")]
    Log {
        command: String,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// A program with its arguments.
#[must_use = "a command does nothing until it is run"]
#[derive(Debug)]
pub struct Command {
    inner: tokio::process::Command,
    words: Vec<OsString>,
    deadline: Duration,
    temporary: Option<TempDir>,
}

impl Command {
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        let mut inner = tokio::process::Command::new(program.as_ref());
        inner.kill_on_drop(true).stdin(Stdio::null());
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_cargo_package_variable(name)) {
            inner.env_remove(name);
        }
        Self { inner, words: vec![program.as_ref().to_owned()], deadline: DEFAULT_DEADLINE, temporary: None }
    }

    /// With the lowest priority, so that it does not slow down work that has deadlines.
    pub fn in_background(program: impl AsRef<OsStr>) -> Self {
        Self::new("nice").args(["-n", "19"]).arg(program)
    }

    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.words.push(arg.as_ref().to_owned());
        self.inner.arg(arg.as_ref());
        self
    }

    pub fn args<I: IntoIterator<Item = S>, S: AsRef<OsStr>>(self, args: I) -> Self {
        args.into_iter().fold(self, Command::arg)
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.inner.env(name, value);
        self
    }

    pub fn dir(mut self, dir: impl AsRef<Path>) -> Self {
        self.inner.current_dir(dir);
        self
    }

    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Deletes the program's temporary files when it ends. A killed process cannot do that itself.
    pub fn without_leftovers(mut self) -> std::io::Result<Self> {
        let folder = tempfile::tempdir()?;
        // Like /tmp, because PostgreSQL and MariaDB run as other users.
        std::fs::set_permissions(folder.path(), Permissions::from_mode(0o1777))?;
        self.inner.env("TMPDIR", folder.path());
        self.temporary = Some(folder);
        Ok(self)
    }

    /// Returns the standard output.
    pub async fn text(mut self) -> Result<String, Error> {
        self.inner.stdout(Stdio::piped()).stderr(Stdio::piped());
        let command = self.line();
        let (child, group) = self.spawn()?;
        match group.ended(self.deadline, child.wait_with_output()).await {
            None => Err(Error::Deadline { command, deadline: self.deadline, tail: String::new() }),
            Some(Err(source)) => Err(Error::Start { command, source }),
            Some(Ok(output)) if output.status.success() => {
                Ok(String::from_utf8_lossy(&output.stdout).into_owned())
            }
            Some(Ok(Output { status, stdout, stderr })) => {
                let output = [stdout, stderr].concat();
                Err(Error::Failed { command, status, tail: tail(&String::from_utf8_lossy(&output)) })
            }
        }
    }

    /// Appends all output to a file. Its end is part of the error.
    pub async fn logged(mut self, log: &Path) -> Result<(), Error> {
        let command = self.line();
        let kept = |source| Error::Log { command: command.clone(), path: log.to_path_buf(), source };
        let (file, from) = open_log(log, &command).map_err(kept)?;
        self.inner.stdout(file.try_clone().map_err(kept)?).stderr(file);
        let (mut child, group) = self.spawn()?;
        let ended = group.ended(self.deadline, child.wait()).await;
        let tail = || format!("{}\n(full output: {})", tail_of(log, from), log.display());
        match ended {
            None => Err(Error::Deadline { deadline: self.deadline, tail: tail(), command }),
            Some(Err(source)) => Err(Error::Start { command, source }),
            Some(Ok(status)) if status.success() => Ok(()),
            Some(Ok(status)) => Err(Error::Failed { status, tail: tail(), command }),
        }
    }

    /// Like [`Self::logged`], and prints the log's last line now and then.
    pub async fn with_progress(self, log: &Path) -> Result<(), Error> {
        let (started, mut running) = (Instant::now(), Box::pin(self.logged(log)));
        loop {
            if let Ok(ended) = tokio::time::timeout(PROGRESS_INTERVAL, &mut running).await {
                return ended;
            }
            let (name, tail) = (log.file_stem().unwrap_or_default().display(), tail_of(log, 0));
            let last = tail.lines().last().unwrap_or_default().trim_start_matches([' ', '|']);
            println!("    … {name}, {:.0?}: {last:.100}", started.elapsed());
        }
    }

    /// Replaces this process. Returns only if that fails.
    pub fn exec(mut self) -> Error {
        let source = self.inner.stdin(Stdio::inherit()).as_std_mut().exec();
        Error::Start { command: self.line(), source }
    }

    /// Runs it in our terminal, so that Ctrl-C reaches it. Returns the exit code, or 128 after a signal.
    pub async fn passed_through(mut self) -> Result<u8, Error> {
        let command = self.line();
        self.inner.stdin(Stdio::inherit());
        let status = self.inner.status().await.map_err(|source| Error::Start { command, source })?;
        Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(128))
    }

    /// Whether the program could be started and exited with 0.
    pub async fn succeeds(self) -> bool {
        self.text().await.is_ok()
    }

    fn spawn(&mut self) -> Result<(Child, Group), Error> {
        let child = self.inner.process_group(0).spawn();
        let child = child.map_err(|source| Error::Start { command: self.line(), source })?;
        let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        Ok((child, Group(id)))
    }

    fn line(&self) -> String {
        let words: Vec<_> = self.words.iter().map(|word| word.to_string_lossy()).collect();
        let line = words.join(" ").replace('\n', " ");
        match line.char_indices().nth(200) {
            Some((cut, _)) => format!("{}…", &line[..cut]),
            None => line,
        }
    }
}

/// The process group of a program. Killed when dropped, unless the program has ended.
struct Group(Option<Pid>);

impl Group {
    /// Returns None if the deadline passes.
    async fn ended<T>(mut self, deadline: Duration, program: impl Future<Output = T>) -> Option<T> {
        let ended = tokio::time::timeout(deadline, program).await.ok()?;
        // The kernel may have reused the process ID.
        self.0 = None;
        Some(ended)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

/// Also returns the position at which the output of this command begins.
fn open_log(log: &Path, command: &str) -> std::io::Result<(File, u64)> {
    if let Some(dir) = log.parent() {
        std::fs::create_dir_all(dir)?;
    }
    let mut file = OpenOptions::new().create(true).append(true).open(log)?;
    let from = file.metadata()?.len();
    writeln!(file, "$ {command}")?;
    Ok((file, from))
}

pub fn tail_of(log: &Path, from: u64) -> String {
    let read = || -> std::io::Result<String> {
        let mut file = File::open(log)?;
        let end = file.metadata()?.len();
        file.seek(SeekFrom::Start(from.max(end.saturating_sub(TAIL_BYTES))))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().map_or_else(|error| error.to_string(), |text| tail(&text))
}

fn tail(text: &str) -> String {
    let lines: Vec<_> = text.lines().collect();
    let from = lines.len().saturating_sub(TAIL_LINES);
    lines[from..].iter().map(|line| format!("  | {line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("quartet-{}-{name}.log", uuid::Uuid::new_v4()));
        assert!(!path.exists());
        path
    }

    #[tokio::test]
    async fn output_is_returned() {
        assert_eq!(Command::new("echo").arg("a b").text().await.unwrap(), "a b\n");
    }

    #[tokio::test]
    async fn a_nested_cargo_does_not_see_variables_of_this_package() {
        assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some(), "it is set for tests");
        let given = Command::new("env").text().await.unwrap();
        assert!(!given.contains("CARGO_PKG_") && !given.contains("CARGO_MANIFEST_"), "{given}");
    }

    #[tokio::test]
    async fn a_failure_shows_the_command_and_the_end_of_its_own_output() {
        let path = log("failure");
        std::fs::write(&path, "of an earlier run\n").unwrap();
        let error = Command::new("sh").args(["-c", "seq 100; exit 3"]).logged(&path).await.unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains("sh -c") && message.contains("exit status: 3") && message.contains("| 100"),
            "{message}"
        );
        assert!(!message.contains("earlier") && !message.contains("| 50\n"), "{message}");
        std::fs::remove_file(path).unwrap();
    }

    #[tokio::test]
    async fn child_processes_are_killed_too() {
        let path = log("group");
        let script = format!("tail -f /dev/null & echo $! > {}; wait", path.display());
        let run = Command::new("sh").args(["-c", &script]);
        let started = crate::wait::until("the child process to start", DEFAULT_DEADLINE, async || {
            Ok(std::fs::read_to_string(&path)?.trim().parse::<u32>()?)
        });
        let pid = tokio::select! {
            ended = run.text() => panic!("{ended:?}"),
            pid = started => pid.unwrap(),
        };
        let stat = PathBuf::from(format!("/proc/{pid}/stat"));
        crate::wait::until("the child process to end", DEFAULT_DEADLINE, async || {
            // A zombie is dead.
            let stat = std::fs::read_to_string(&stat).unwrap_or_default();
            anyhow::ensure!(stat.is_empty() || stat.contains(") Z "), "{stat}");
            Ok(())
        })
        .await
        .unwrap();
        std::fs::remove_file(path).unwrap();
    }

    #[tokio::test]
    async fn temporary_files_are_deleted() {
        let created = Command::new("mktemp").without_leftovers().unwrap().text().await.unwrap();
        assert!(created.starts_with('/') && !Path::new(created.trim()).exists(), "{created}");
    }

    #[tokio::test]
    async fn a_program_ends_at_its_deadline() {
        let run = Command::new("tail").args(["-f", "/dev/null"]).deadline(Duration::from_millis(50));
        assert!(matches!(run.text().await, Err(Error::Deadline { .. })));
    }
}
