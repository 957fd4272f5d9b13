//! Finds and runs PostgreSQL's programs.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use quartet_supervise::Children;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use tokio::process::Command;

#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("PostgreSQL is not installed: {program} not found in {directories}")]
    NotFound { program: &'static str, directories: String },
    #[error("PostgreSQL {0} is not installed")]
    Version(String),
    #[error("PostgreSQL cannot run as root, and the users postgres and nobody do not exist")]
    NoUser,
    #[error("cannot run {program}: {source}")]
    Run { program: &'static str, source: io::Error },
    #[error("{program} failed ({how}): {output}")]
    Failed { program: &'static str, how: String, output: String },
}

/// Length of the error output that is kept. The end is kept.
const OUTPUT_CHARS_MAX: usize = 500;
/// Directory of the Debian packages, with one directory per version.
const DEBIAN: &str = "/usr/lib/postgresql";

#[derive(Clone, Debug)]
pub struct Programs {
    folder: PathBuf,
    /// User and group of PostgreSQL, if the manager runs as root.
    user: Option<(u32, u32)>,
}

impl Programs {
    /// `folder`: the directory of the programs. By default, `PATH` and Debian's directory are searched.
    pub fn find(folder: Option<&Path>) -> Result<Self, ToolError> {
        let directories = folder.map_or_else(directories, |folder| vec![folder.to_owned()]);
        // `postgres` may be a link, as in /usr/local/bin. The other programs are next to its target.
        let found = directories.iter().find_map(|directory| directory.join("postgres").canonicalize().ok());
        let Some(folder) = found.as_deref().and_then(Path::parent).map(Path::to_owned) else {
            let directories: Vec<_> =
                directories.iter().map(|directory| directory.display().to_string()).collect();
            return Err(ToolError::NotFound { program: "postgres", directories: directories.join(", ") });
        };
        let user =
            if geteuid().is_root() { Some(unprivileged_user().ok_or(ToolError::NoUser)?) } else { None };
        Ok(Self { folder, user })
    }

    /// The first directory with the programs of this major version. `folder`: as for [`Self::find`].
    pub fn of_version(folder: Option<&Path>, major: &str) -> Result<PathBuf, ToolError> {
        let has_it = |directory: &PathBuf| {
            let output = std::process::Command::new(directory.join("postgres")).arg("--version").output();
            output
                .is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(&format!(") {major}.")))
        };
        let directories = folder.map_or_else(directories, |folder| vec![folder.to_owned()]);
        directories.into_iter().find(has_it).ok_or_else(|| ToolError::Version(major.to_owned()))
    }

    pub(crate) fn path(&self, program: &str) -> PathBuf {
        self.folder.join(program)
    }

    /// Runs the program as the user that owns the data, and without variables of a shell such as `PGPASSWORD`.
    pub(crate) fn set_user(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG")) {
            command.env_remove(name);
        }
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
    }

    /// Makes PostgreSQL the owner of a file.
    pub(crate) fn set_owner(&self, path: &Path) -> io::Result<()> {
        self.user.map_or(Ok(()), |(user, group)| chown(path, Some(user), Some(group)))
    }

    /// Replaces a file with one that only PostgreSQL can read. libpq ignores other password files.
    pub(crate) fn write_private(&self, path: &Path, text: &str) -> io::Result<()> {
        let partial = path.with_extension("new");
        fs::write(&partial, "")?;
        fs::set_permissions(&partial, fs::Permissions::from_mode(0o600))?;
        fs::write(&partial, text)?;
        self.set_owner(&partial)?;
        fs::rename(&partial, path)
    }

    /// Runs a program to its end and returns its output. The program is killed if the future is dropped.
    pub(crate) async fn run(
        &self,
        children: &Children,
        program: &'static str,
        arguments: &[&str],
    ) -> Result<String, ToolError> {
        let failed = |source| ToolError::Run { program, source };
        let mut command = Command::new(self.path(program));
        command.args(arguments).current_dir("/");
        self.set_user(&mut command);
        // `pg_rewind` turns `transaction_timeout` off by itself.
        command.env("PGOPTIONS", crate::sql::OPTIONS);
        let (status, output, errors) = output(children, &mut command).await.map_err(failed)?;
        if status.success() {
            return Ok(output);
        }
        let output = errors.trim();
        let skip = output.chars().count().saturating_sub(OUTPUT_CHARS_MAX);
        let output = output.chars().skip(skip).collect();
        Err(ToolError::Failed { program, how: status.to_string(), output })
    }
}

/// The exit status, standard output and standard error. The program is killed if the future is dropped.
pub(crate) async fn output(
    children: &Children,
    command: &mut Command,
) -> io::Result<(ExitStatus, String, String)> {
    command.env("LC_ALL", "C").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = children.spawn(command)?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (mut output, mut errors) = (child.stdout.take(), child.stderr.take());
    let (output, errors) = tokio::join!(read(&mut output), read(&mut errors));
    group.0.take();
    Ok((children.wait(&mut child).await?, output, errors))
}

/// Kills a program's workers with it. Those of pgBackRest would keep its lock.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

pub(crate) async fn read(from: &mut Option<impl tokio::io::AsyncRead + Unpin>) -> String {
    let mut output = Vec::new();
    if let Some(from) = from {
        // Use what was read before an error.
        let _ = tokio::io::AsyncReadExt::read_to_end(from, &mut output).await;
    }
    String::from_utf8_lossy(&output).into_owned()
}

/// The directories to search, with newer versions first.
fn directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir(DEBIAN).into_iter().flatten().flatten();
    let mut versions: Vec<(u32, PathBuf)> = versions
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .collect();
    versions.sort();
    std::env::split_paths(&path).chain(versions.into_iter().rev().map(|(_, directory)| directory)).collect()
}

fn unprivileged_user() -> Option<(u32, u32)> {
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let find = |name: &str| {
        let mut fields =
            users.lines().map(|line| line.split(':')).find(|line| line.clone().next() == Some(name))?;
        Some((fields.nth(2)?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    find("postgres").or_else(|| find("nobody"))
}
