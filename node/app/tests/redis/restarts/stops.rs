//! Planned stops of members whose clients never pause.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{self, JoinHandle};

use quartet_client::partition_of;
use quartet_test_support::{Cluster, MEMBERS, Signal, pause, sized, until_true};

use crate::redis::client::Client;

const KEYS: usize = 1000;
/// A stop that waits for this timeout fails the test.
const ENDLESS: &str = "1h";

async fn start(partitions: &str, drain_timeout: &str) -> Cluster {
    let keys = ["--durable-keys=durable:*", "--evictable-keys=cached:*"];
    let role = ["sync", "--partitions", partitions, "--drain-timeout", drain_timeout, keys[0], keys[1]];
    Cluster::start(&role).await
}

async fn stop(cluster: &mut Cluster, member: usize) {
    cluster.members[member].signal(Signal::TERM);
    assert!(cluster.members[member].ended().await.success());
}

async fn advances(count: &AtomicUsize, by: usize) {
    let before = count.load(Relaxed);
    until_true("the clients make progress", async || count.load(Relaxed) >= before + by).await;
}

#[tokio::test]
async fn a_stream_of_writes_ends_between_two_commands_and_loses_no_key() {
    for partitions in ["1", "8"] {
        let mut cluster = start(partitions, ENDLESS).await;
        for member in (0..MEMBERS).cycle().take(sized(1, 2 * MEMBERS)) {
            let answered = Arc::new(AtomicUsize::new(0));
            let stream = stream_writes(cluster.redis[member], Arc::clone(&answered));
            advances(&answered, 2 * KEYS).await;
            stop(&mut cluster, member).await;
            let replies = stream.join().unwrap();

            let reads: Vec<_> = (0..KEYS).map(|key| format!("GET cached:{key}")).collect();
            for (key, value) in Client::new(&cluster, member + 1).send(&reads).into_iter().enumerate() {
                let writes = (key..replies.len()).step_by(KEYS);
                let acknowledged = writes.rev().find(|number| replies[*number] == "+OK").unwrap();
                // A write without a reply has had no effect.
                let possible = acknowledged..replies.len();
                let is_possible = value.parse().is_ok_and(|number| possible.contains(&number));
                assert!(is_possible, "{partitions} partitions: key {key} has {value}, not {possible:?}");
            }

            cluster.start_member(member);
            cluster.all_ready().await;
        }
    }
}

/// Writes the number of each command to the next key, as `redis-cli --pipe` would, until the member closes the connection.
/// Returns the replies.
fn stream_writes(port: u16, answered: Arc<AtomicUsize>) -> JoinHandle<Vec<String>> {
    let connection = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut writer = connection.try_clone().unwrap();
    thread::spawn(move || {
        for first in (0..).step_by(KEYS) {
            let write = |key| format!("SET cached:{key} {} EX 3600\r\n", first + key);
            if writer.write_all((0..KEYS).map(write).collect::<String>().as_bytes()).is_err() {
                break;
            }
        }
    });

    thread::spawn(move || {
        let replies = BufReader::new(connection).lines().map_while(Result::ok);
        replies.inspect(|_| _ = answered.fetch_add(1, Relaxed)).collect()
    })
}

#[tokio::test]
async fn a_rolling_restart_splits_no_transaction() {
    for partitions in ["1", "8"] {
        let mut cluster = start(partitions, ENDLESS).await;
        let transfers = Transfers::start(&cluster);
        for member in (0..MEMBERS).cycle().take(sized(MEMBERS, 4 * MEMBERS)) {
            advances(&transfers.done, 50).await;
            stop(&mut cluster, member).await;
            cluster.start_member(member);
            cluster.all_ready().await;
        }
        transfers.check(&cluster, 0);
    }
}

#[tokio::test]
async fn a_stop_at_its_deadline_splits_no_transaction() {
    let mut cluster = start("8", "10s").await;
    let transfers = Transfers::start(&cluster);
    advances(&transfers.done, 50).await;

    // Requests over HTTP keep the member from stopping early.
    let client = cluster.sync(0);
    let requests = tokio::spawn(async move {
        loop {
            let _ = client.lock("any").await;
            pause().await;
        }
    });
    stop(&mut cluster, 0).await;
    requests.abort();

    transfers.check(&cluster, 1);
}

/// Clients that move amounts between two keys, and connect to the same member again when it closes their connection.
struct Transfers {
    accounts: [[String; 2]; 3],
    done: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Transfers {
    fn start(cluster: &Cluster) -> Self {
        let prefixes = [("cached:a", "cached:b"), ("durable:c", "durable:d"), ("durable:e", "cached:f")];
        let accounts = prefixes.map(|(from, to)| {
            let mut names = (0..).map(|number| format!("{to}{number}"));
            [from.to_owned(), names.find(|name| partition_of(name, 8) != partition_of(from, 8)).unwrap()]
        });
        let mut transfers =
            Self { accounts, done: Arc::default(), is_over: Arc::default(), clients: Vec::new() };

        for port in &cluster.redis {
            for [from, to] in &transfers.accounts {
                let commands = [format!("DECR {from}"), format!("INCR {to}")];
                let (port, done, is_over) =
                    (*port, Arc::clone(&transfers.done), Arc::clone(&transfers.is_over));
                transfers.clients.push(thread::spawn(move || repeat(port, &commands, &done, &is_over)));
            }
        }
        transfers
    }

    fn check(self, cluster: &Cluster, member: usize) {
        self.is_over.store(true, Relaxed);
        self.clients.into_iter().for_each(|client| client.join().unwrap());

        let mut client = Client::new(cluster, member);
        for [from, to] in &self.accounts {
            let amounts = client.multi_until_run(&[format!("GET {from}"), format!("GET {to}")]);
            assert_eq!(amounts[0], format!("-{}", amounts[1]), "{from} and {to}");
        }
    }
}

fn repeat(port: u16, commands: &[String], done: &AtomicUsize, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        if let Ok(mut client) = Client::connect(port) {
            while !is_over.load(Relaxed) && client.try_multi(commands).is_ok() {
                done.fetch_add(1, Relaxed);
            }
        }
        // Paces the attempts while the member is down.
        thread::sleep(std::time::Duration::from_millis(5));
    }
}
