//! The Redis port of a SyncCluster with real clients, each with its defaults, and beside a real Redis.

mod client;
mod costs;
mod jobs;
mod large;
mod libraries;
mod limits;
mod lists;
mod order;
mod restarts;
mod several_keys;
mod transactions;
mod without_ttl;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use quartet_client::SyncClient;
use quartet_security::Mode;
use quartet_test_support::certificates::Certificates;
use quartet_test_support::installed::{node_modules, python, run, tests_folder};
use quartet_test_support::{Cluster, MEMBERS, Process, Signal, free_port, sized, until};
use serde_json::json;

fn script(name: &str, cluster: &Cluster) -> Command {
    let file = tests_folder("redis").join(name);
    let mut command = Command::new(python(file.parent().unwrap()));
    command.arg(file).args(cluster.redis.iter().map(u16::to_string));
    command.env("PYTHONDONTWRITEBYTECODE", "1").env("HTTP", cluster.url(0)).env("no_proxy", "*");
    command.env("MEMBERS", (0..MEMBERS).map(|member| cluster.url(member)).collect::<Vec<_>>().join(" "));
    command
}

/// A client that waits for a line of input before each of its steps, and answers it with `progress`.
struct Stepped(Process);

impl Stepped {
    fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(Process::spawn(command))
    }

    fn step(&mut self, input: &str) {
        let child = self.0.child();
        writeln!(child.stdin.as_mut().unwrap(), "{input}").unwrap();
        let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next();
        assert_eq!(line.map(Result::unwrap).as_deref(), Some("progress"), "{:?}", self.0.command);
    }

    fn finish(mut self) {
        assert!(self.0.child().wait().unwrap().success(), "{:?}", self.0.command);
    }
}

fn javascript(name: &str, cluster: &Cluster) -> Command {
    let (file, mut node) = (tests_folder("redis").join(name), Command::new("node"));
    node.arg(&file).args(cluster.redis.iter().map(u16::to_string));
    node.env("NODE_PATH", node_modules(file.parent().unwrap()));
    node
}

struct RealRedis {
    port: u16,
    _process: Process,
    _folder: tempfile::TempDir,
}

impl RealRedis {
    async fn start() -> Self {
        let (port, folder) = (free_port(), tempfile::tempdir().unwrap());
        // It is the server under another name. Debian's package redis-server adds only that name, and starts a service.
        let mut redis = Command::new("redis-check-rdb");
        redis.arg0("redis-server").args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]);
        redis.current_dir(&folder).stdout(Stdio::null());

        let process = Process::spawn(redis);
        until("Redis listens", async || TcpStream::connect(("127.0.0.1", port)).ok()).await;
        Self { port, _process: process, _folder: folder }
    }
}

/// Runs a script with the port of a real Redis in `REDIS`.
async fn beside_redis(script: &mut Command) {
    let redis = RealRedis::start().await;
    println!("{}", run(script.env("REDIS", redis.port.to_string())));
}

fn cli(port: u16, arguments: &[&str]) -> String {
    run(Command::new("redis-cli").args(["-p", &port.to_string()]).args(arguments)).trim().to_owned()
}

#[tokio::test]
async fn redis_cli_redis_py_ioredis_and_django_get_what_the_manual_promises() {
    let cluster = Cluster::start(&["sync", "--partitions", "4", "--cache-max-bytes", "8Mi"]).await;
    assert_eq!(cli(cluster.redis[0], &["set", "greeting", "hello"]), "OK");
    assert_eq!(cli(cluster.redis[1], &["-3", "get", "greeting"]), "hello");
    assert_eq!(cli(cluster.redis[2], &["--scan"]), "greeting");
    run(&mut script("clients.py", &cluster));
    run(&mut javascript("ioredis.js", &cluster));
}

#[tokio::test]
async fn generated_commands_get_the_replies_of_redis() {
    for partitions in ["1", "8"] {
        compare_with_redis(&["sync", "--partitions", partitions], "0.2").await;
    }
}

#[tokio::test]
async fn generated_transactions_get_the_replies_of_redis() {
    for partitions in ["1", "8"] {
        compare_with_redis(&["sync", "--partitions", partitions, "--durable-keys", "a*,z"], "1").await;
    }
}

/// `role` begins with the number of partitions. `transactions`: the share of the pipelines that are one transaction.
async fn compare_with_redis(role: &[&str], transactions: &str) {
    let cluster = Cluster::start(role).await;
    let size = [("SEED", sized(1, fastrand::u32(..))), ("ROUNDS", sized(800, 5000))]
        .map(|(name, it)| (name, it.to_string()));
    let mut generated = script("generated.py", &cluster);
    beside_redis(generated.envs(size).env("TRANSACTIONS", transactions).env("PARTITIONS", role[2])).await;
}

#[tokio::test]
async fn clients_need_tls_and_a_token_that_allows_the_command() {
    let folder = tempfile::tempdir().unwrap();
    let (tls, file) = (Certificates::new(folder.path(), Mode::Required), folder.path().join("tokens"));
    let tokens = json!([{"name": "a", "token": "full"}, {"name": "b", "token": "reads", "readOnly": true}]);
    std::fs::write(&file, json!({"tokens": tokens}).to_string()).unwrap();
    let environment = vec![("QUARTET_TLS", tls.folder.clone()), ("QUARTET_TOKENS", file.clone())];
    let cluster = Cluster::start_with(&["sync", "--partitions", "1"], environment).await;
    run(script("access.py", &cluster).env("CA", tls.file("ca.crt")).env("TOKENS", file));
}

#[tokio::test]
async fn a_lock_never_has_two_holders_while_leaders_are_killed() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1"]).await;
    let mut clients = Stepped::start(script("locks.py", &cluster));
    let leader_at =
        async |url: String| SyncClient::new(&url).unwrap().status().await.ok()?.partitions[0].leader;
    for round in 0..sized(4, 20) {
        clients.step("");
        let leader = usize::from(until("a leader", async || leader_at(cluster.url(0)).await).await);
        if round % 4 == 1 {
            let (process, other) = (&cluster.members[leader], cluster.url((leader + 1) % MEMBERS));
            process.signal(Signal::STOP);
            until("another leader", async || {
                leader_at(other.clone()).await.filter(|new| usize::from(*new) != leader)
            })
            .await;
            process.signal(Signal::CONT);
        } else {
            let killed = if round % 4 == 3 { 0..MEMBERS } else { leader..leader + 1 };
            killed.clone().for_each(|member| cluster.kill(member));
            killed.for_each(|member| cluster.start_member(member));
        }
        cluster.all_ready().await;
    }
    clients.step("");
    clients.finish();
}
