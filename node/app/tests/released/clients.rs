//! The Rust client of each release against today's members. Needs the history of the repository.

use std::fs;
use std::path::Path;
use std::process::Command;

use quartet_client::storage::QueueStatus;
use quartet_test_support::installed::{installed, run, tests_folder};
use quartet_test_support::{Cluster, loopback, until};

/// They stand in the program, so that a new one causes a new build.
fn releases() -> impl Iterator<Item = &'static str> {
    include_str!("client.rs").lines().next().unwrap().split_once(": ").unwrap().1.split(' ')
}

/// As an example of each release's crate, with its own dependencies.
fn compile(program: &Path, into: &Path) {
    let build = tempfile::tempdir_in(into).unwrap();
    let (archive, target) = (build.path().join("source.tar"), build.path().join("target"));
    for commit in releases() {
        let source = build.path().join(commit);
        fs::create_dir(&source).unwrap();
        run(Command::new("git")
            .args(["archive", commit, "-o"])
            .arg(&archive)
            .current_dir(tests_folder("../../..")));
        run(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source));
        let package = source.join("node/common/client");
        fs::create_dir_all(package.join("examples")).unwrap();
        fs::copy(program, package.join("examples/released.rs")).unwrap();
        let mut cargo = Command::new("nice");
        cargo.args(["cargo", "build", "--locked", "--example", "released", "--target-dir"]).arg(&target);
        run(cargo.current_dir(package));
        fs::copy(target.join("debug/examples/released"), into.join(commit)).unwrap();
    }
}

#[tokio::test]
async fn each_decodes_the_answers_of_todays_members() {
    let programs = installed(&tests_folder("released").join("client.rs"), compile);
    let sync = Cluster::start(&["sync", "--partitions", "2"]).await;
    let mut storage = Cluster::start(&["storage", "--replication-timeout", "10m"]).await;
    let (client, admin) = (storage.storage(0), loopback(storage.admin[2]).to_string());
    storage.kill(2);
    let key = until("a file is stored", async || client.put("a", "a").await.ok()).await.file_key.to_string();
    // The member waits for a writer of this pipe, so its copy stays in progress.
    run(Command::new("mkfifo").arg(storage.data(2).join("blocks").join(&key[key.len() - 2..]).join(&key)));
    storage.manage();
    storage.start_member(2);
    for commit in releases() {
        let started =
            async || client.replication_queue(Some(QueueStatus::InProgress)).await.ok()?.items.pop();
        until("a copy is in progress", started).await;
        run(Command::new(programs.join(commit)).args([&sync.url(0), &storage.url(0), &admin]));
    }
}
