//! Long pipelines and transactions of plain writes, which go to all partitions at once.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use quartet_client::partition_of;
use quartet_test_support::{Cluster, MEMBERS, Signal, sized, until, until_true};

use crate::redis::client::Client;

const PARTITIONS: u16 = 8;
const KEYS: usize = 100;

async fn start() -> Cluster {
    start_with(Vec::new()).await
}

async fn start_with(environment: Vec<(&str, PathBuf)>) -> Cluster {
    let role = ["sync", "--partitions", &PARTITIONS.to_string(), "--durable-keys", "durable:*"];
    Cluster::start_with(&role, environment).await
}

/// Even rounds are transactions.
fn send(client: &mut Client, round: u64, commands: &[String]) -> io::Result<Vec<String>> {
    if round.is_multiple_of(2) {
        return client.try_multi(commands);
    }
    client.write(commands)?;
    Ok(commands.iter().map(|_| client.read()).collect::<io::Result<Vec<_>>>()?.concat())
}

/// One writer sets all keys to the number of its round, in their order. Readers check that no earlier key is behind a later one.
#[derive(Default)]
struct Load {
    is_stopped: AtomicBool,
    /// The last round whose writes were all acknowledged.
    acknowledged: AtomicU64,
    /// From now on, keys may be missing.
    may_lose: AtomicBool,
    compared: AtomicU64,
}

impl Load {
    /// Calls `work` again and again. After an error, it connects to the next member.
    fn spawn(
        self: &Arc<Self>,
        ports: Vec<u16>,
        first: usize,
        mut work: impl FnMut(&Self, &mut Client) -> io::Result<()> + Send + 'static,
    ) -> JoinHandle<()> {
        let load = Arc::clone(self);
        std::thread::spawn(move || {
            let is_running = || !load.is_stopped.load(Ordering::SeqCst);
            for port in ports.iter().cycle().skip(first).take_while(|_| is_running()) {
                let Ok(mut client) = Client::connect(*port) else { continue };
                while is_running() && work(&load, &mut client).is_ok() {}
            }
        })
    }

    fn write(&self, client: &mut Client, round: u64) -> io::Result<()> {
        let commands: Vec<_> = (0..KEYS).map(|key| format!("SET {key} {round}")).collect();
        if send(client, round, &commands)?.iter().all(|reply| reply == "+OK") {
            self.acknowledged.store(round, Ordering::SeqCst);
        }
        Ok(())
    }

    fn compare(&self, client: &mut Client, rng: &mut fastrand::Rng) -> io::Result<()> {
        let later = rng.usize(1..KEYS);
        let mut floor = self.acknowledged.load(Ordering::SeqCst);
        for key in [later, rng.usize(..later)] {
            let reply = client.try_ask(&format!("GET {key}"))?.remove(0);
            if let Ok(round) = reply.parse::<u64>() {
                assert!(round >= floor, "key {key} has round {round}, after round {floor} was seen");
                floor = round;
                self.compared.fetch_add(1, Ordering::SeqCst);
            } else if reply == "$-1" {
                assert!(floor == 0 || self.may_lose.load(Ordering::SeqCst), "key {key} is lost");
            }
        }
        Ok(())
    }

    /// Returns early if a thread has failed, so that joining it shows why.
    async fn makes_progress(&self, threads: &[JoinHandle<()>]) {
        let rounds = self.acknowledged.load(Ordering::SeqCst) + 6;
        let compared = self.compared.load(Ordering::SeqCst) + 100;
        let has_advanced = || {
            self.acknowledged.load(Ordering::SeqCst) >= rounds
                && self.compared.load(Ordering::SeqCst) >= compared
        };
        let is_over = async || (has_advanced() || threads.iter().any(JoinHandle::is_finished)).then_some(());
        until("writes and reads succeed", is_over).await;
    }
}

#[tokio::test]
async fn long_pipelines_keep_their_order_through_restarts_and_crashes_and_restarts_lose_nothing() {
    let mut cluster = start().await;
    let load = Arc::new(Load::default());
    let mut round = 0;
    let mut threads = vec![load.spawn(cluster.redis.clone(), 0, move |load, client| {
        round += 1;
        load.write(client, round)
    })];
    for reader in 0..MEMBERS {
        let mut rng = fastrand::Rng::with_seed(reader as u64);
        threads.push(
            load.spawn(cluster.redis.clone(), reader, move |load, client| load.compare(client, &mut rng)),
        );
    }

    // The writer moves on to the member that fails next.
    for member in 0..MEMBERS {
        load.makes_progress(&threads).await;
        cluster.members[member].signal(Signal::TERM);
        assert!(cluster.members[member].ended().await.success());
        cluster.start_member(member);
        cluster.all_ready().await;
    }
    load.makes_progress(&threads).await;

    load.may_lose.store(true, Ordering::SeqCst);
    for crash in 0..sized(3, 30) {
        cluster.kill(crash % MEMBERS);
        let size = Client::new(&cluster, crash + 1).ask("DBSIZE");
        assert!(size.starts_with(':') || size.starts_with("-TRYAGAIN"), "{size}");
        load.makes_progress(&threads).await;
        cluster.start_member(crash % MEMBERS);
        cluster.all_ready().await;
        load.makes_progress(&threads).await;
    }

    load.is_stopped.store(true, Ordering::SeqCst);
    for thread in threads {
        thread.join().unwrap();
    }
}

/// A flush goes through the partitions in order. So with a key, it deletes all earlier ones in the same and in later partitions.
#[tokio::test]
async fn a_flush_does_not_delete_a_later_write_of_a_long_pipeline_and_miss_an_earlier_one() {
    let cluster = start().await;
    let mut rng = fastrand::Rng::with_seed(1);
    for round in 0..sized(40, 600) {
        let mut writer = Client::new(&cluster, rng.usize(..MEMBERS));
        let mut flusher = Client::new(&cluster, rng.usize(..MEMBERS));
        let keys: Vec<_> = (0..KEYS).map(|key| format!("{round}:{key}")).collect();
        let commands: Vec<_> = keys.iter().map(|key| format!("SET {key} v")).collect();
        let listings_before = rng.usize(..4);

        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(send(&mut writer, round, &commands).unwrap(), ["+OK"; KEYS]));
            for _ in 0..listings_before {
                flusher.ask("DBSIZE");
            }
            assert_eq!(flusher.ask("FLUSHDB"), "+OK");
        });

        let values = flusher.try_ask(&format!("MGET {}", keys.join(" "))).unwrap();
        let mut highest_kept = None;
        for (key, value) in keys.iter().zip(&values) {
            let partition = Some(partition_of(key, PARTITIONS));
            if value == "v" {
                highest_kept = highest_kept.max(partition);
            } else {
                assert!(partition > highest_kept, "{key} is deleted, but an earlier key is not: {values:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_durable_keys_of_a_long_pipeline_survive_the_crash_of_all_members() {
    let log_bursts = ("RUST_LOG", "info,quartet_sync::service::cache::runtime::locks=debug".into());
    let mut cluster = start_with(vec![log_bursts]).await;
    let mut client = Client::new(&cluster, 0);
    assert_eq!(client.ask("SETNX lock 0"), ":1");

    // A member tries no burst until it knows that all members can take part.
    until_true("a burst is tried and refused", async || {
        for (round, durable) in (1..).zip(["lock", "durable:1", "durable:2"]) {
            let mut commands: Vec<_> = (0..KEYS).map(|key| format!("SET {key} 1")).collect();
            commands[KEYS / 2] = format!("SET {durable} 1");
            assert_eq!(send(&mut client, round, &commands).unwrap(), ["+OK"; KEYS]);
        }
        cluster.members[0].output().contains("a burst did not get its locks")
    })
    .await;

    (0..MEMBERS).for_each(|member| cluster.kill(member));
    cluster.start_all();
    cluster.all_ready().await;
    let values = Client::new(&cluster, 0).try_ask("MGET lock durable:1 durable:2 0").unwrap();
    assert_eq!(values, ["1", "1", "1", "$-1"]);
}
