//! Runs pgBackRest.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_archive::store::Store;
use quartet_archive::{Base, REPOSITORY, Stanza};
use quartet_backup::{Bucket, Error, Folder};
use quartet_client::database::INTERNAL_USER;
use quartet_supervise::Children;
use tokio::process::Command;

use super::relay::Relay;
use super::upstream::Upstream;
use crate::sql::{self, Local};
use crate::tools::Programs;

const PROGRAM: &str = "pgbackrest";
const RESTORE: &str = "restore";
const ERROR_CHARS_MAX: usize = 400;
/// How long a job may run without a successful request. A checkpoint can take minutes.
const IDLE_MAX: Duration = Duration::from_mins(15);

/// The manager archives WAL and checks the archive itself, and the routers decide which backups are kept. The relay
/// signs and repeats requests, and gives up before `io-timeout`.
const OPTIONS: &str = "repo1-type=s3
repo1-s3-uri-style=path
repo1-s3-endpoint=127.0.0.1
repo1-s3-region=relay
repo1-s3-key-secret=unused
repo1-storage-host=127.0.0.1
repo1-storage-verify-tls=n
repo1-bundle=y
repo1-retention-full=9999999
archive-check=n
expire-auto=n
resume=n
start-fast=y
compress-type=zst
compress-level=1
process-max=2
io-timeout=900
log-level-file=off
log-level-console=off
log-level-stderr=error
log-timestamp=n
";

/// The instance that pgBackRest works on.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) programs: Programs,
    pub(crate) children: Children,
    pub(crate) local: Local,
    /// PostgreSQL's data. pgBackRest runs in this directory, so that it is killed together with the server.
    pub(crate) data: PathBuf,
}

/// Useless after a request to the bucket was given up.
pub(crate) struct Repository {
    instance: Instance,
    cluster: Folder,
    upstream: Upstream,
    _relay: Relay,
    /// Has the relay's key. Deleted when this is dropped.
    config: PathBuf,
}

impl Repository {
    /// `cluster`: the cluster's folder in `s3`. It has the keys, and decides how long a request is repeated.
    pub(crate) async fn open(instance: Instance, s3: &Bucket, cluster: &Folder) -> Result<Self, Error> {
        let upstream = Upstream::new(cluster.clone());
        let (relay, run_dir) = (Relay::start(upstream.clone()).await?, &instance.local.run_dir);
        let work = run_dir.join("pgbackrest").display().to_string();
        let settings = [
            ("repo1-path", format!("/{}", cluster.child(REPOSITORY).path())),
            ("repo1-storage-port", relay.port.to_string()),
            ("repo1-s3-bucket", s3.bucket.clone()),
            ("repo1-s3-key", relay.key.clone()),
            ("lock-path", work.clone()),
            ("spool-path", work),
        ];
        let mut text = format!("[global]\n{OPTIONS}");
        for (name, value) in settings {
            if value.contains(char::is_control) {
                return Err(Error::new(format!(
                    "pgBackRest's option {name} must not contain control characters"
                )));
            }
            text.extend([name, "=", &value, "\n"]);
        }
        let config = run_dir.join(format!("pgbackrest-{}.conf", relay.port));
        let written = instance.programs.write_private(&config, &text);
        written.map_err(|error| Error::caused(format!("cannot write {}", config.display()), &error))?;
        Ok(Self { instance, cluster: cluster.clone(), upstream, _relay: relay, config })
    }

    pub(super) async fn create(&self, stanza: &Stanza) -> Result<(), Error> {
        self.run(stanza, "stanza-create", &self.server()).await
    }

    /// A segment of WAL, or the history of a timeline.
    pub(super) async fn push(&self, stanza: &Stanza, file: &Path) -> Result<(), Error> {
        self.run(stanza, "archive-push", &[self.data(), file.display().to_string()]).await
    }

    pub(super) async fn back_up(&self, stanza: &Stanza, differential: bool) -> Result<Base, Error> {
        let store = Store::new(&self.cluster, stanza);
        let before = store.labels().await?.pop_last();
        // Retention tries again, and reports its errors.
        if let Err(error) = store.remove_unfinished().await {
            tracing::warn!(%error, "cannot remove the rest of a failed backup");
        }
        let kind = if differential { "--type=diff" } else { "--type=full" };
        self.run(stanza, "backup", &[self.server(), vec![kind.into()]].concat()).await?;
        let label = store.labels().await?.pop_last().filter(|label| Some(label) > before.as_ref());
        let label = label.ok_or_else(|| Error::new("pgBackRest does not list its backup"))?;
        Ok(Base { bytes: store.contents(&label).await?.restored_bytes(), label })
    }

    /// Checks every file, downloads only those that differ, and writes no settings for the recovery.
    pub(crate) async fn restore(&self, stanza: &Stanza, base: &Base) -> Result<(), Error> {
        // No server needs the CPUs yet, and each process mostly waits for the bucket.
        let processes = std::thread::available_parallelism().map_or(0, |cpus| 2 * cpus.get()).clamp(4, 8);
        let arguments = [
            self.data(),
            format!("--set={}", base.label),
            format!("--process-max={processes}"),
            "--type=preserve".into(),
            "--delta".into(),
        ];
        self.run(stanza, RESTORE, &arguments).await
    }

    async fn run(&self, stanza: &Stanza, name: &str, arguments: &[String]) -> Result<(), Error> {
        let Instance { programs, children, data, .. } = &self.instance;
        let mut command = Command::new(PROGRAM);
        programs.set_user(&mut command);
        command.args(self.common(stanza)).arg(name).args(arguments).current_dir(data);
        // Missing during a restore, which needs no session.
        if let Ok(version) = std::fs::read_to_string(data.join("PG_VERSION")) {
            command.env("PGOPTIONS", sql::options(&version));
        }
        // A restore can compare files for hours without a request. pgBackRest itself ends a process that hangs.
        let idle_max = if name == RESTORE { Duration::MAX } else { IDLE_MAX };
        let why = tokio::select! {
            biased;
            error = self.upstream.fails(idle_max) => error.to_string(),
            ended = crate::tools::output(children, &mut command) => match ended {
                Ok((status, ..)) if status.success() => return Ok(()),
                Ok((status, _, errors)) => cause(&errors).unwrap_or_else(|| status.to_string()),
                Err(error) => return Err(Error::caused("cannot run pgbackrest", &error)),
            },
        };
        Err(Error::new(format!("pgbackrest {name} failed: {why}")))
    }

    fn common(&self, stanza: &Stanza) -> [String; 2] {
        [format!("--config={}", self.config.display()), format!("--stanza={}", stanza.as_str())]
    }

    fn data(&self) -> String {
        format!("--pg1-path={}", self.instance.data.display())
    }

    fn server(&self) -> Vec<String> {
        let Local { run_dir, port } = &self.instance.local;
        let socket = format!("--pg1-socket-path={}", run_dir.display());
        vec![self.data(), socket, format!("--pg1-port={port}"), format!("--pg1-user={INTERNAL_USER}")]
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.config);
    }
}

/// The first error in pgBackRest's output, without the requests and responses that follow it.
fn cause(output: &str) -> Option<String> {
    let lines = output.split_once("ERROR: ")?.1.lines().take(2).map(str::trim);
    let lines = lines.take_while(|line| !line.starts_with("***") && !line.starts_with("HINT"));
    Some(lines.collect::<Vec<_>>().join(" ").chars().take(ERROR_CHARS_MAX).collect())
}
