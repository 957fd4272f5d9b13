//! Celery and Sidekiq run numbered jobs while members stop, crash and are cut off. `jobs/run.py` has the checks.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use quartet_test_support::installed::{python, tests_folder};
use quartet_test_support::{Cluster, MEMBERS, Process, loopback, sized, until_true};
use tokio::net::{TcpListener, TcpStream};

use super::lists::faults::Fault;
use super::lists::leader;

/// The patterns of the manual.
const ROLE: &[&str] = &["sync", "--durable-keys", "celery-task-meta-*,celery-taskset-meta-*"];

/// Passes each connection to the next member that is not left out, as a Service does.
struct Balancer {
    port: u16,
    left_out: Arc<AtomicUsize>,
}

impl Balancer {
    async fn start(cluster: &Cluster) -> Self {
        let listener = TcpListener::bind(loopback(0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let left_out = Arc::new(AtomicUsize::new(MEMBERS));

        let ports = cluster.redis.clone();
        let skipped = Arc::clone(&left_out);
        tokio::spawn(async move {
            let mut members = (0..MEMBERS).cycle();
            while let Ok((mut client, _)) = listener.accept().await {
                let address =
                    loopback(ports[members.find(|member| *member != skipped.load(Relaxed)).unwrap()]);
                tokio::spawn(async move {
                    let mut member = TcpStream::connect(address).await?;
                    client.set_nodelay(true).and(member.set_nodelay(true))?;
                    tokio::io::copy_bidirectional(&mut client, &mut member).await
                });
            }
        });
        Self { port, left_out }
    }
}

async fn jobs_advance(folder: &Path, program: &mut Process) {
    let done = || std::fs::read_to_string(folder.join("done")).unwrap_or_default().lines().count();
    let before = done();
    until_true("jobs run", async || done() >= before + 30 || !program.runs()).await;
    assert!(program.runs(), "{}", program.output());
}

/// `pops`: how many pops of the library can be under way at once.
async fn run(library: &str, pops: usize, faults: &[Fault]) {
    let mut cluster = Cluster::start(ROLE).await;
    let balancer = Balancer::start(&cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(python(&tests_folder("redis/frameworks")));
    command
        .arg(tests_folder("redis/jobs/run.py"))
        .args([library, &format!("redis://127.0.0.1:{}", balancer.port)]);
    command.arg(folder.path());
    let mut program = Process::logged(command, folder.path().join("log"));
    program.start();

    let faults = faults.repeat(sized(1, 4));
    for (round, fault) in faults.iter().enumerate() {
        jobs_advance(folder.path(), &mut program).await;
        // The leader, and every other time another member.
        let member = (leader(&cluster, 0).await + round % 2) % MEMBERS;
        balancer.left_out.store(member, Relaxed);
        fault.inject(&mut cluster, member).await;
        balancer.left_out.store(MEMBERS, Relaxed);
    }
    jobs_advance(folder.path(), &mut program).await;

    let failures = faults.iter().filter(|fault| !matches!(fault, Fault::Stop)).count();
    std::fs::write(folder.path().join("end"), (failures * pops).to_string()).unwrap();
    assert!(program.ended().await.success(), "{}", program.output());
    println!("{}", program.output());
}

const RESTARTS: [Fault; 3] = [Fault::Stop; 3];
const FAILURES: [Fault; 3] = [Fault::Crash, Fault::Crash, Fault::CutOff];

#[tokio::test(flavor = "multi_thread")]
async fn celery_loses_no_job_in_planned_restarts() {
    run("celery", 1, &RESTARTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn celery_keeps_working_through_failures() {
    run("celery", 1, &FAILURES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sidekiq_loses_no_job_in_planned_restarts() {
    run("sidekiq", 3, &RESTARTS).await;
}

/// Two threads pop jobs, and a third one moves those that are due.
#[tokio::test(flavor = "multi_thread")]
async fn sidekiq_keeps_working_through_failures() {
    run("sidekiq", 3, &FAILURES).await;
}
