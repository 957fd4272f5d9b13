//! Finds and unpacks the archives, and starts members on their volumes.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quartet_backup::{Bucket, Folder, Restore};
use quartet_client::SyncClient;
use quartet_client::backup::LATEST;
use quartet_test_support::installed::{installed, run, tests_folder};
use quartet_test_support::{Cluster, Founder, Process, node, until, until_true};
use serde::de::DeserializeOwned;
use serde_json::json;
use tempfile::TempDir;

use crate::bucket::{Server, choose, set_restore, write};

const ARCHIVES: &str = "released/archives";
/// Only a few of their archives are committed.
const LARGE_KINDS: [&str; 2] = ["sharded", "galera"];
/// Written to each kind: half of them before its snapshot, and half after it.
pub(super) const ITEMS: usize = 20;
/// The ports of member 0 in `write`. The other members have the following ones.
const RAFT_PORT: u16 = 31000;
pub(super) const HTTP_PORT: u16 = 31010;
/// For Redis, S3 or PostgreSQL.
pub(super) const CLIENT_PORT: u16 = 31020;
pub(super) const S3_KEY: &str = "app";
pub(super) const S3_SECRET: &str = "a-secret-of-the-test";

/// What one release has written for one kind.
pub(super) struct Archive {
    release: String,
    file: PathBuf,
}

pub(super) struct Unpacked {
    release: String,
    /// The loopback address of all members.
    pub(super) address: Ipv4Addr,
    folder: TempDir,
    /// Keeps other runs of the tests away from the address.
    reservation: Option<UdpSocket>,
}

impl Archive {
    /// The archives of the `sample` of releases. With the feature `long`, those of all releases that have this kind.
    ///
    /// `kind`: the name of a script in `kinds/`.
    pub(super) fn find(kind: &str, sample: &[&str]) -> Vec<Self> {
        if !cfg!(feature = "long") {
            return sample.iter().map(|release| Self::committed(release, kind)).collect();
        }

        let mut archives = Vec::new();
        for entry in fs::read_dir(tests_folder(ARCHIVES)).unwrap() {
            let release = entry.unwrap().file_name().into_string().unwrap();
            let mut archive = Self::committed(&release, kind);
            if !archive.file.exists() && LARGE_KINDS.contains(&kind) {
                archive = Self::write(&release, kind);
            }
            if archive.file.exists() {
                archives.push(archive);
            }
        }

        assert!(!archives.is_empty(), "no release has an archive of {kind}");
        archives.sort_by(|one, other| one.release.cmp(&other.release));
        archives
    }

    pub(super) fn committed(release: &str, kind: &str) -> Self {
        Self::in_folder(&tests_folder(ARCHIVES), release, kind)
    }

    fn in_folder(folder: &Path, release: &str, kind: &str) -> Self {
        Self { release: release.to_owned(), file: folder.join(format!("{release}/{kind}.tar.xz")) }
    }

    /// Compiles the release, and keeps its archive until the kind's script changes. There is no file if the release
    /// did not have this kind.
    fn write(release: &str, kind: &str) -> Self {
        let cache = installed(&tests_folder(&format!("released/kinds/{kind}.sh")), |_, _| ());
        let lock = File::create(cache.join("lock")).unwrap();
        lock.lock().unwrap();

        let archive = Self::in_folder(&cache, release, kind);
        if !archive.file.exists() {
            run(Command::new(tests_folder("released/write")).arg("--into").arg(&cache).args([release, kind]));
        }
        archive
    }

    /// Waits until no other test uses the address of the volumes.
    pub(super) async fn volumes(&self) -> Unpacked {
        let mut unpacked = self.unpack(&["--exclude=bucket"]);
        let reserve = async || UdpSocket::bind(unpacked.port(RAFT_PORT)).ok();
        unpacked.reservation = Some(until("the address is free", reserve).await);
        unpacked
    }

    /// None if the release had no backups.
    pub(super) fn backups(&self) -> Option<Unpacked> {
        let unpacked = self.unpack(&["--exclude=[0-9]", "--exclude=shard-*"]);
        unpacked.path("bucket").exists().then_some(unpacked)
    }

    fn unpack(&self, exclusions: &[&str]) -> Unpacked {
        // The output of a failed test ends with its release.
        println!("{}", self.file.display());

        let folder = tempfile::tempdir().unwrap();
        // PostgreSQL runs as another user, which needs access.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--anchored"]).args(exclusions).arg("--file");
        run(tar.arg(&self.file).current_dir(&folder));

        let address = fs::read_to_string(folder.path().join("address"));
        let address = address.map_or(Ipv4Addr::LOCALHOST, |text| text.trim().parse().unwrap());
        Unpacked { release: self.release.clone(), address, folder, reservation: None }
    }
}

impl Unpacked {
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    pub(super) fn port(&self, port: u16) -> SocketAddr {
        (self.address, port).into()
    }

    /// A file in `acknowledged/`. None if the release did not have that feature.
    pub(super) fn acknowledged(&self, name: &str) -> Option<String> {
        let path = self.path("acknowledged").join(name);
        path.exists().then(|| fs::read_to_string(path).unwrap())
    }

    /// The same for a file with one answer for each item.
    pub(super) fn answers<T: DeserializeOwned>(&self, name: &str) -> Option<Vec<T>> {
        let text = self.acknowledged(name)?;
        let answers: Vec<T> =
            serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap).collect();
        assert_eq!(answers.len(), ITEMS, "{name}");
        Some(answers)
    }

    /// One of the three members of a Raft group. It does not run yet. `role`: with options.
    pub(super) fn member(&self, role: &[&str], ordinal: u16) -> Process {
        let peers = [0, 1, 2].map(|peer| format!("{peer}={}", self.port(RAFT_PORT + peer)));
        let mut command = node();
        command.current_dir(self.folder()).args(role);
        command.args([
            format!("--id={ordinal}"),
            format!("--data={}", self.path(&ordinal.to_string()).display()),
            format!("--peers={}", peers.join(",")),
            format!("--http={}", self.port(HTTP_PORT + ordinal)),
        ]);
        Process::logged(command, self.path(&format!("{ordinal}.log")))
    }

    pub(super) fn url(&self, ordinal: u16) -> String {
        format!("http://{}", self.port(HTTP_PORT + ordinal))
    }

    pub(super) async fn await_ready(&self, ordinal: u16) {
        // All roles have this route.
        let client = SyncClient::new(&self.url(ordinal)).unwrap();
        until_true("the member is ready", async || client.is_ready().await.unwrap_or(false)).await;
    }

    /// Copies the backups to the server. Returns the settings for a restore of the newest state.
    pub(super) async fn upload(&self, server: &Server, kind: &str) -> Restore {
        let s3 = Bucket { prefix: self.release.clone(), ..server.s3.clone() };
        let (source, target) = (self.path("bucket"), Folder::open(&s3).unwrap());
        let keys = run(Command::new("find").arg(&source).args(["-type", "f", "-printf", "%P\n"]));
        for key in keys.lines() {
            target.put(key, fs::read(source.join(key)).unwrap()).await.unwrap();
        }
        Restore { s3, ..server.restore(kind, LATEST) }
    }

    /// The name of the newest backup.
    pub(super) fn last_backup(&self) -> String {
        self.acknowledged("backups").unwrap().lines().last().unwrap().to_owned()
    }

    /// Starts a SyncCluster or StorageCluster of one member from the backup. `role`: with options.
    pub(super) async fn restore(&self, role: &[&str], restore: &Restore) -> Cluster {
        let mut cluster = Cluster::stopped(role, 1, Founder::Peers);
        write_s3_settings(&cluster.s3_settings());
        set_restore(cluster.folder(), restore);
        cluster.manage();
        cluster.start_all();

        let chosen = choose(&cluster.admin(0), cluster.folder(), restore).await.unwrap();
        assert_eq!(chosen.backup, self.last_backup());
        cluster.all_ready().await;
        cluster
    }
}

/// They declare no bucket, so a StorageCluster has only those of its data.
pub(super) fn write_s3_settings(file: &Path) {
    write(file, &json!({"keys": [{"accessKeyId": S3_KEY, "secretAccessKey": S3_SECRET}]}));
}
