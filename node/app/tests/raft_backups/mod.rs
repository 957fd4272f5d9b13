//! Backups and restores of SyncClusters and StorageClusters, as separate processes.

mod members;
mod model;
mod recovery;
mod storage;
mod sync;

use quartet_backup::{Bucket, Folder, Restore, Target, catalog};
use quartet_client::admin::MemberClient;

use crate::bucket::{Server, back_up, start_backup};
use crate::faulty_bucket::FaultyBucket;
use crate::listed_backups::Run;
use crate::processes::until;
use members::{Founder, Members};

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

    fn run<'a>(&'a self, old: &'a Members) -> Run<'a> {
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
    async fn interrupt_backup(&self, old: &mut Members, bytes: u64) {
        self.proxy.hold_after(bytes);
        start_backup(&old.admin(2), &self.target("old")).await;
        self.proxy.holds().await;
        old.restart(2);
        self.proxy.release();
        old.all_ready().await;
        let offered = catalog::list(&self.folder("old")).await.unwrap();
        assert!(offered.is_empty(), "an incomplete backup is offered");
    }
}

async fn restored(run: &mut Run<'_>, role: &'static [&'static str], restore: &Restore) -> Members {
    run.disturb_restore();
    let new = Members::start(role, 1, Founder::Peers, Some(restore));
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

pub(crate) fn is_long_run() -> bool {
    std::env::var_os("QUARTET_ALL").is_some()
}

/// Prints its seed.
pub(crate) fn random() -> fastrand::Rng {
    let seed = std::env::var("QUARTET_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("QUARTET_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}
