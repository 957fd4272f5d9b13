//! pgBackRest without Quartet, as the peer of backups and restores.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use jiff::Timestamp;
use quartet_archive::REPOSITORY;
use quartet_test_support::{Process, Signal};
use tempfile::TempDir;

use crate::recovery::{DistantBucket, finally, run_beside};
use crate::shard::instance::Instance;

pub(super) const NAME: &str = "pgBackRest";
pub(super) const SHARED_BUFFERS: &str = "512MB";
/// What its manual advises for speed with S3.
const TUNING: &str = "process-max=4\ncompress-type=zst\ncompress-level=1\nrepo1-bundle=y\nstart-fast=y\n\
    archive-async=y\narchive-get-queue-max=1GiB";

pub(super) struct PgBackRest<'a> {
    bucket: &'a DistantBucket,
    folder: TempDir,
}

impl<'a> PgBackRest<'a> {
    pub(super) fn new(bucket: &'a DistantBucket) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&folder, Permissions::from_mode(0o777)).unwrap();
        let (s3, path) = (&bucket.server.s3, folder.path().display());
        let config = format!(
            "[global]\n{TUNING}\narchive-check=n\nlog-level-file=off\nlock-path={path}/lock\nspool-path={path}/spool\n\
             repo1-type=s3\nrepo1-s3-uri-style=path\nrepo1-s3-endpoint=127.0.0.1\nrepo1-storage-port={}\n\
             repo1-storage-verify-tls=n\nrepo1-s3-region={}\nrepo1-s3-bucket={}\nrepo1-s3-key={}\nrepo1-s3-key-secret={}\n",
            bucket.port, s3.region, s3.bucket, s3.access_key_id, s3.secret_access_key
        );
        std::fs::write(folder.path().join("config"), config).unwrap();
        Self { bucket, folder }
    }

    pub(super) async fn create_stanza(&self, primary: &Instance) {
        self.run_on(primary, "stanza-create").await;
    }

    /// Returns the stored bytes.
    pub(super) async fn back_up(&self, primary: &Instance) -> u64 {
        self.run_on(primary, "backup").await;
        self.bucket.bytes("peer/").await
    }

    /// From the folder of a cluster, so that it has the same objects to read as Quartet.
    pub(super) async fn restore(&self, cluster: &str, time: Timestamp) {
        let repository = self.bucket.server.prefix().child(cluster).child(REPOSITORY);
        let stanza = repository.child("backup").folders().await.unwrap().into_iter().next().unwrap();
        let mut command = self.command(repository.path(), &stanza);
        command.arg("--pg1-path").arg(self.folder.path().join("data"));
        command.args(["restore", "--type=time", "--target-action=promote"]);
        command.arg(time.strftime("--target=%F %T%.6f+00").to_string());
        run_beside(command).await;
    }

    pub(super) async fn replay(&self, version: &str) {
        let mut command = self.as_postgres(&format!("/usr/lib/postgresql/{version}/bin/postgres"));
        command
            .args(["-D", "data", "-h", "", "--hot_standby=off", "-B", SHARED_BUFFERS, "-k"])
            .arg(self.folder.path());
        let mut server = Process::logged(command, self.folder.path().join("log"));
        server.kill_signal = Signal::QUIT;
        server.start();
        finally("the peer has replayed", async || {
            assert!(server.runs());
            server.output().find("ready to accept connections")
        })
        .await;
    }

    async fn run_on(&self, primary: &Instance, verb: &str) {
        let data = primary.data().join("pgdata");
        let lock_file = std::fs::read_to_string(data.join("postmaster.pid")).unwrap();
        let socket_folder = lock_file.lines().nth(4).unwrap();
        let mut command = self.command(&format!("{}/peer", self.bucket.server.s3.prefix), "peer");
        command.args([verb, "--pg1-user=quartet", "--pg1-socket-path", socket_folder]);
        command.arg(format!("--pg1-port={}", primary.port)).arg("--pg1-path").arg(data);
        run_beside(command).await;
    }

    fn command(&self, repository: &str, stanza: &str) -> Command {
        let mut command = self.as_postgres("pgbackrest");
        command.arg("--config").arg(self.folder.path().join("config"));
        command.args([format!("--repo1-path=/{repository}"), format!("--stanza={stanza}")]);
        command
    }

    fn as_postgres(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args(["--reuid=postgres", "--regid=postgres", "--clear-groups", program])
            .current_dir(&self.folder);
        command
    }
}
