//! Backups and restores of SyncClusters and StorageClusters, as separate processes.

mod model;
mod options;
mod recovery;
mod storage;
mod sync;

use quartet_backup::{Bucket, Folder, Restore, Target, catalog};
use quartet_client::admin::MemberClient;
use quartet_client::journal::LongTask;
use quartet_test_support::{Cluster, Founder, loopback, random, until};
use serde_json::json;

use crate::bucket::{Server, back_up, choose, set_restore, start_backup};
use crate::faulty_bucket::FaultyBucket;
use crate::listed_backups::Run;

const SECRET: &str = "a-secret-of-the-test";

/// The bucket. Members reach it through the proxy.
struct Remote {
    server: Server,
    proxy: FaultyBucket,
    kind: &'static str,
}

impl Remote {
    async fn start(kind: &'static str) -> Self {
        let server = Server::start().await;
        Self { proxy: FaultyBucket::before(&server.s3).await, server, kind }
    }

    fn s3(&self) -> Bucket {
        self.proxy.s3.clone()
    }

    fn target(&self, cluster: &str) -> Target {
        Target { s3: self.s3(), ..self.server.target(self.kind, cluster) }
    }

    fn restore(&self, backup: &str) -> Restore {
        Restore { s3: self.s3(), ..self.server.restore(self.kind, backup) }
    }

    fn folder(&self, path: &str) -> Folder {
        self.server.prefix().child(path)
    }

    fn run<'a>(&'a self, old: &'a Cluster) -> Run<'a> {
        let Self { server, proxy, .. } = self;
        Run {
            server,
            proxy,
            member: old.admin(0),
            folder: old.folder(),
            target: self.target("old"),
            random: random(),
        }
    }

    /// Restarts the member that takes the first backup of the cluster `old`, after it has sent this much.
    async fn interrupt_backup(&self, old: &mut Cluster, bytes: u64) {
        self.proxy.hold_after(bytes);
        start_backup(&old.admin(2), &self.target("old")).await;
        self.proxy.holds().await;
        assert!(crate::bucket::progress(&old.admin(2), LongTask::Backup).await.bytes > Some(0));
        old.start_member(2);
        self.proxy.release();
        old.all_ready().await;
        let offered = catalog::list(&self.folder("old")).await.unwrap();
        assert!(offered.is_empty(), "an incomplete backup is offered");
    }
}

/// Does not wait for the members. A StorageCluster has the bucket `data`.
fn launch(role: &[&str], count: usize, founder: Founder, restore: Option<&Restore>) -> Cluster {
    let mut cluster = Cluster::stopped(role, count, founder);
    let s3 = json!({"buckets": ["data"], "keys": [{"accessKeyId": "app", "secretAccessKey": SECRET}]});
    std::fs::write(cluster.s3_settings(), s3.to_string()).unwrap();
    if let Some(restore) = restore {
        set_restore(cluster.folder(), restore);
    }
    cluster.manage();
    cluster.start_all();
    cluster
}

fn own_bucket(cluster: &Cluster, member: usize) -> Bucket {
    Bucket {
        endpoint: format!("http://{}", loopback(cluster.s3[member])),
        region: "us-east-1".into(),
        bucket: "data".into(),
        access_key_id: "app".into(),
        secret_access_key: SECRET.into(),
        ..Bucket::default()
    }
}

/// Returns the settings with the choice.
async fn choose_backup(cluster: &Cluster, restore: &Restore) -> Restore {
    let chosen = choose(&cluster.admin(0), cluster.folder(), restore).await.unwrap();
    Restore { chosen: Some(chosen), ..restore.clone() }
}

async fn restored(run: &mut Run<'_>, role: &'static [&'static str], restore: &Restore) -> Cluster {
    run.disturb_restore();
    let new = launch(role, 1, Founder::Peers, Some(restore));
    run.proxy.has_recovered().await;
    new.all_ready().await;
    new
}

fn with_wrong_key(s3: &Bucket) -> Bucket {
    Bucket { secret_access_key: "wrong".into(), ..s3.clone() }
}

/// Names have whole seconds, so that of an interrupted backup may come again.
async fn back_up_again(member: &MemberClient, target: &Target) -> String {
    let is_taken = |why: &String| why.contains("already exists");
    let backup = async || Some(back_up(member, target).await).filter(|it| !it.as_ref().is_err_and(is_taken));
    until("a backup", backup).await.unwrap()
}

async fn restore_error(member: &MemberClient, words: &[&str]) -> Option<String> {
    member.backups().await.ok()?.restore?.error.filter(|error| words.iter().all(|word| error.contains(word)))
}
