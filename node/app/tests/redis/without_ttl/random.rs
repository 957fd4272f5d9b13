//! Clients write keys in random ways while members are killed. No acknowledged key without a TTL may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quartet_test_support::{MEMBERS, random, sized, until_true};

use super::{crash_leader, start};
use crate::redis::client::Client;

const CLIENTS: usize = 9;
const WRITES_BEFORE_KILL: usize = 150;

#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    is_over: AtomicBool,
}

/// One client, with what it knows of its own keys.
struct Writer {
    number: usize,
    rng: fastrand::Rng,
    /// The keys that were acknowledged without a TTL, with their values. A key leaves when its outcome is in doubt.
    durable: BTreeMap<String, String>,
    /// What it was told when it incremented the counter of all clients.
    sums: Vec<u64>,
}

impl Writer {
    fn run(mut self, ports: &[u16], progress: &Progress) -> Self {
        while !progress.is_over.load(Ordering::Relaxed) {
            let Ok(mut client) = Client::connect(ports[self.rng.usize(..MEMBERS)]) else {
                // The member is starting.
                std::thread::sleep(Duration::from_millis(10));
                continue;
            };
            while !progress.is_over.load(Ordering::Relaxed) && matches!(self.write(&mut client), Ok(true)) {
                progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
        }
        self
    }

    /// Whether the write was acknowledged. If not, it may still take effect, so its key is not used again.
    fn write(&mut self, client: &mut Client) -> io::Result<bool> {
        let value = self.rng.u64(..).to_string();
        let known = self.durable.keys().nth(self.rng.usize(..=2 * self.durable.len())).cloned();
        let key = known.unwrap_or_else(|| format!("key:{}:{value}", self.number));
        self.durable.remove(&key);

        let set = format!("SET {key} {value}");
        let expire = format!("EXPIRE {key} 600");
        let (mut commands, has_ttl) = match self.rng.u8(..8) {
            0 => (vec![set], false),
            1 => (vec![format!("MSET {key} {value} other:{} 1", self.number)], false),
            2 => (vec![format!("{set} EX 600"), format!("PERSIST {key}")], false),
            3 => (vec![format!("DEL {key}"), format!("APPEND {key} {value}")], false),
            4 => (vec![format!("EVAL redis.call('set',KEYS[1],ARGV[1]) 1 {key} {value}")], false),
            5 => (vec![format!("{set} EX 600"), set], false),
            6 => (vec![set, expire], true),
            _ => (vec![format!("{set} EX 600")], true),
        };

        // A crash between two separate commands may drop the value that `PERSIST` was meant for.
        let is_transaction = self.rng.bool() || commands.iter().any(|command| command.starts_with("PERSIST"));
        commands.push("INCR sum".into());
        let replies = if is_transaction {
            client.try_multi(&commands)?
        } else {
            client.write(&commands)?;
            commands.iter().map(|_| client.read()).collect::<io::Result<Vec<_>>>()?.concat()
        };
        if replies.iter().any(|reply| reply.starts_with('-')) {
            return Ok(false);
        }

        self.sums.push(replies.last().unwrap()[1..].parse().unwrap());
        if !has_ttl {
            self.durable.insert(key, value);
        }
        Ok(true)
    }
}

#[tokio::test]
async fn no_acknowledged_key_without_a_ttl_is_lost_while_members_are_killed() {
    let mut rng = random();
    let mut cluster = start("64Mi").await;
    let progress = Arc::new(Progress::default());
    let start_writer = |number| {
        let writer = Writer { number, rng: rng.fork(), durable: BTreeMap::new(), sums: Vec::new() };
        let ports = cluster.redis.clone();
        let progress = Arc::clone(&progress);
        std::thread::spawn(move || writer.run(&ports, &progress))
    };
    let threads: Vec<_> = (0..CLIENTS).map(start_writer).collect();

    for _ in 0..sized(3, 30) {
        let goal = progress.acknowledged.load(Ordering::Relaxed) + WRITES_BEFORE_KILL;
        until_true("the clients are busy", async || progress.acknowledged.load(Ordering::Relaxed) >= goal)
            .await;
        match rng.usize(..=MEMBERS) {
            MEMBERS => cluster.start_all(),
            member => cluster.start_member(member),
        }
        cluster.all_ready().await;
    }
    let mut client = crash_leader(&mut cluster).await;
    progress.is_over.store(true, Ordering::Relaxed);

    let mut sums = BTreeSet::new();
    let mut checked = 0;
    for writer in threads.into_iter().map(|thread| thread.join().unwrap()) {
        let reads: Vec<_> = writer.durable.keys().map(|key| format!("GET {key}")).collect();
        assert_eq!(client.send(&reads), writer.durable.into_values().collect::<Vec<_>>());
        assert!(writer.sums.into_iter().all(|sum| sums.insert(sum)), "an increment was lost");
        checked += reads.len();
    }
    assert!(client.ask("GET sum").parse::<u64>().unwrap() >= *sums.last().unwrap());
    assert!(checked > 100, "{checked} keys");
}
