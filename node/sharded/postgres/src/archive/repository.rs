//! Runs pgBackRest.

use std::path::{Path, PathBuf};

use quartet_archive::{Base, REPOSITORY, Stanza};
use quartet_backup::{Bucket, Error, Folder};
use quartet_client::database::INTERNAL_USER;
use quartet_supervise::Children;
use serde_json::Value;
use tokio::process::Command;

use super::relay::Relay;
use crate::sql::{self, Local};
use crate::tools::Programs;

const PROGRAM: &str = "pgbackrest";
const ERROR_CHARS_MAX: usize = 400;

/// The manager archives WAL and checks the archive itself, and the routers decide which backups are kept.
const OPTIONS: &str = "repo1-type=s3
repo1-s3-uri-style=path
repo1-storage-host=127.0.0.1
repo1-storage-verify-tls=n
repo1-bundle=y
repo1-retention-full=9999999
repo1-retention-history=0
archive-check=n
expire-auto=n
resume=n
start-fast=y
compress-type=zst
compress-level=1
process-max=2
io-timeout=30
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

pub(crate) struct Repository {
    instance: Instance,
    relay: Relay,
    /// Has the bucket's keys. Deleted when this is dropped.
    config: PathBuf,
}

impl Repository {
    /// `cluster`: the cluster's folder in `s3`.
    pub(crate) async fn open(instance: Instance, s3: &Bucket, cluster: &Folder) -> Result<Self, Error> {
        let (relay, run_dir) = (Relay::start(s3).await?, &instance.local.run_dir);
        let work = run_dir.join("pgbackrest").display().to_string();
        let settings = [
            ("repo1-path", format!("/{}", cluster.child(REPOSITORY).path())),
            ("repo1-s3-endpoint", relay.host().to_owned()),
            ("repo1-storage-port", relay.port.to_string()),
            ("repo1-s3-region", s3.region.clone()),
            ("repo1-s3-bucket", s3.bucket.clone()),
            ("repo1-s3-key", s3.access_key_id.clone()),
            ("repo1-s3-key-secret", s3.secret_access_key.clone()),
            ("lock-path", work.clone()),
            ("spool-path", work),
        ];
        let mut text = format!("[global]\n{OPTIONS}");
        for (name, value) in
            settings.into_iter().chain(s3.session_token.clone().map(|it| ("repo1-s3-token", it)))
        {
            if value.contains(char::is_control) {
                return Err(Error::new(format!(
                    "pgBackRest's option {name} must not contain control characters"
                )));
            }
            text.extend([name, "=", &value, "\n"]);
        }
        let config = run_dir.join("pgbackrest.conf");
        let written = instance.programs.write_private(&config, &text);
        written.map_err(|error| Error::caused(format!("cannot write {}", config.display()), &error))?;
        Ok(Self { instance, relay, config })
    }

    pub(super) async fn create(&self, stanza: &Stanza) -> Result<(), Error> {
        self.run(stanza, "stanza-create", &self.server()).await.map(drop)
    }

    /// A segment of WAL, or the history of a timeline.
    pub(super) async fn push(&self, stanza: &Stanza, file: &Path) -> Result<(), Error> {
        self.run(stanza, "archive-push", &[self.data(), file.display().to_string()]).await.map(drop)
    }

    pub(super) async fn back_up(&self, stanza: &Stanza) -> Result<Base, Error> {
        self.run(stanza, "backup", &[self.server(), vec!["--type=full".into()]].concat()).await?;
        self.list(stanza).await?.pop().ok_or_else(|| Error::new("pgBackRest does not list its backup"))
    }

    /// See [`quartet_archive::Task::Keep`].
    pub(super) async fn keep(&self, stanza: &Stanza, labels: &[String]) -> Result<(), Error> {
        let is_old = |base: &Base| !labels.contains(&base.label) && Some(&base.label) < labels.iter().max();
        let (old, kept): (Vec<_>, Vec<_>) = self.list(stanza).await?.into_iter().partition(is_old);
        for base in old {
            self.run(stanza, "expire", &[format!("--set={}", base.label)]).await?;
        }
        self.run(stanza, "expire", &[format!("--repo1-retention-full={}", kept.len().max(1))]).await.map(drop)
    }

    /// Checks every file, and writes no settings for the recovery.
    pub(crate) async fn restore(&self, stanza: &Stanza, base: &Base) -> Result<(), Error> {
        let arguments = [self.data(), format!("--set={}", base.label), "--type=preserve".into()];
        self.run(stanza, "restore", &arguments).await.map(drop)
    }

    /// The value of PostgreSQL's `restore_command`.
    pub(crate) fn restore_command(&self, stanza: &Stanza) -> String {
        let quoted = |word: &String| format!("'{}'", word.replace('\'', r"'\''").replace('%', "%%"));
        let words: Vec<_> = self.common(stanza).iter().chain([&self.data()]).map(quoted).collect();
        format!("{PROGRAM} {} archive-get %f \"%p\"", words.join(" "))
    }

    /// Oldest first.
    async fn list(&self, stanza: &Stanza) -> Result<Vec<Base>, Error> {
        let info = self.run(stanza, "info", &["--output=json".into()]).await?;
        let info: Value = serde_json::from_str(&info).unwrap_or_default();
        let base = |backup: &Value| {
            let bytes = backup["info"]["repository"]["delta"].as_u64().unwrap_or_default();
            Some(Base { label: backup["label"].as_str()?.to_owned(), bytes })
        };
        Ok(info[0]["backup"].as_array().into_iter().flatten().filter_map(base).collect())
    }

    async fn run(&self, stanza: &Stanza, name: &str, arguments: &[String]) -> Result<String, Error> {
        let Instance { programs, children, data, .. } = &self.instance;
        let mut command = Command::new(PROGRAM);
        programs.set_user(&mut command);
        command
            .args(self.common(stanza))
            .arg(name)
            .args(arguments)
            .env("PGOPTIONS", sql::OPTIONS)
            .current_dir(data);
        let ended = crate::tools::output(children, &mut command).await;
        let (status, output, errors) =
            ended.map_err(|error| Error::caused("cannot run pgbackrest", &error))?;
        if status.success() {
            return Ok(output);
        }
        let why = self.relay.error().or_else(|| cause(&errors)).unwrap_or_else(|| status.to_string());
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
pub(crate) fn cause(output: &str) -> Option<String> {
    let lines = output.split_once("ERROR: ")?.1.lines().take(2).map(str::trim);
    let lines = lines.take_while(|line| !line.starts_with("***") && !line.starts_with("HINT"));
    Some(lines.collect::<Vec<_>>().join(" ").chars().take(ERROR_CHARS_MAX).collect())
}
