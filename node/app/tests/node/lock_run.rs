//! `quartet-node lock run`, and with it the client's guard.

use std::path::Path;

use quartet_client::SyncClient;
use quartet_client::lock::{Acquire, Mode};
use quartet_test_support::{Cluster, MEMBERS, Process, Signal, node, until};

const ROLE: &[&str] = &["sync", "--partitions", "1"];
/// Starts a process that ignores SIGTERM, and writes its ID to the file `started`.
const STUBBORN: &str = "sh -c 'trap \"\" TERM; echo $$ > new; mv new started; exec sleep 600' & wait";

fn lock_run(server: &str, folder: &Path, options: &str, script: &str) -> Process {
    let mut command = node();
    command.args(["lock", "run", "job", "--server", server]).args(options.split_whitespace());
    command.args(["--", "sh", "-c", script]).current_dir(folder);
    Process::spawn(command)
}

async fn exit_code(mut process: Process) -> Option<i32> {
    process.ended().await.code()
}

/// The ID in the file `started`.
async fn started(folder: &Path) -> String {
    let file = folder.join("started");
    let id = until("the command starts", async || std::fs::read_to_string(&file).ok()).await;
    std::fs::remove_file(file).unwrap();
    id.trim().to_owned()
}

fn is_running(id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[tokio::test]
async fn commands_run_one_at_a_time_with_growing_tokens_while_members_are_killed() {
    let (mut cluster, folder) = (Cluster::start(ROLE).await, tempfile::tempdir().unwrap());
    let script = "echo $QUARTET_FENCING_TOKEN >> log; sleep 0.05; echo $QUARTET_FENCING_TOKEN >> log; exit 3";
    let log = || std::fs::read_to_string(folder.path().join("log")).unwrap_or_default();
    for member in 0..MEMBERS {
        let before = log().len();
        let start = |number: usize| {
            lock_run(&cluster.url((member + 1 + number % 2) % MEMBERS), folder.path(), "", script)
        };
        let commands: Vec<_> = (0..6).map(start).collect();
        until("a command runs", async || (log().len() > before).then_some(())).await;
        cluster.kill(member);
        for command in commands {
            assert_eq!(exit_code(command).await, Some(3));
        }
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    let tokens: Vec<u64> = log().lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(tokens.len(), 2 * 6 * MEMBERS);
    assert!(tokens.is_sorted() && tokens.chunk_by(u64::eq).all(|run| run.len() == 2), "{tokens:?}");
}

#[tokio::test]
async fn a_command_keeps_its_lock_and_never_outlives_it() {
    let (mut cluster, folder) = (Cluster::start(ROLE).await, tempfile::tempdir().unwrap());
    let (url, folder) = (cluster.url(0), folder.path());
    let client = SyncClient::new(&url).unwrap();
    let holders = async || client.lock("job").await.unwrap().holders;

    // It outlasts its TTL, until somebody takes its lock away.
    let command = lock_run(&url, folder, "--ttl 3s", STUBBORN);
    let id = started(folder).await;
    assert_eq!(exit_code(lock_run(&url, folder, "--wait 3500ms", "true")).await, Some(75));
    assert!(is_running(&id));
    client.release_owner(&holders().await[0].owner).await.unwrap();
    assert_eq!((exit_code(command).await, is_running(&id)), (Some(76), false));

    // Tests may have been started with nohup, so SIGTERM follows.
    for name in [Signal::TERM, Signal::HUP] {
        let command = lock_run(&url, folder, "--ttl 3s", STUBBORN);
        let id = started(folder).await;
        command.signal(name);
        command.signal(Signal::TERM);
        let ended = (exit_code(command).await, is_running(&id), holders().await);
        assert!(matches!(ended, (Some(129 | 143), false, ref holders) if holders.is_empty()), "{ended:?}");
    }

    // A guard that is dropped releases its lock.
    let (resource, owner) = ("job".into(), "guard".into());
    let acquire = Acquire { resource, owner, mode: Mode::Exclusive, ttl_ms: Some(3_600_000), wait_ms: None };
    let guard = client.hold(&acquire).await.unwrap();
    assert_eq!(guard.run(holders()).await.unwrap()[0].fencing_token, guard.fencing_token());
    drop(guard);

    let command = lock_run(&url, folder, "--shared", "echo $$ > new; mv new started; exec sleep 600");
    let id = started(folder).await;
    drop(command);
    until("the command ends with quartet-node", async || (!is_running(&id)).then_some(())).await;

    // Without a quorum, it cannot renew.
    let command = lock_run(&url, folder, "--ttl 3s --shared --wait 0s", STUBBORN);
    let id = started(folder).await;
    (1..MEMBERS).for_each(|member| cluster.kill(member));
    assert_eq!((exit_code(command).await, is_running(&id)), (Some(76), false));
}
