//! Scripts on one durable key share entries of the log. No reply may show a write that a kill can still undo.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use quartet_test_support::{Cluster, random, sized, until, until_true};

use super::room::small_cluster;
use crate::redis::client::Client;

const CLIENTS: usize = 24;
const WRITES_BEFORE_KILL: u64 = 200;
const KEY: &str = "key:counts";
/// Counts a call for its client and in the total. Returns the new total.
const COUNT: &str =
    "redis.call('HINCRBY', KEYS[1], ARGV[1], 1) return redis.call('HINCRBY', KEYS[1], 'total', 1)";
const READ_TOTAL: &str = "return tonumber(redis.call('HGET', KEYS[1], 'total') or 0)";

#[derive(Default)]
struct Shared {
    /// The highest total that any reply has shown.
    seen_total: AtomicU64,
    is_round_over: AtomicBool,
}

/// The writes of one client.
#[derive(Default)]
struct Writes {
    /// The total in each reply.
    confirmed: Vec<u64>,
    unknown: usize,
}

#[tokio::test]
async fn scripts_on_one_key_lose_and_repeat_no_count_while_its_leader_is_killed() {
    let mut rng = random();
    let mut cluster = small_cluster(1).await;
    let shared = Arc::new(Shared::default());

    let mut writes: Vec<_> = (0..CLIENTS).map(|_| Writes::default()).collect();
    for _ in 0..sized(4, 40) {
        writes = run_round(&mut cluster, &shared, writes, &mut rng).await;
    }

    let mut totals: Vec<_> = writes.iter().flat_map(|own| &own.confirmed).collect();
    totals.sort_unstable();
    assert!(totals.is_sorted_by(|one, next| one < next), "two writes got the same total");
    assert!(writes.iter().any(|own| own.unknown > 0), "no kill interrupted a write");

    let mut client = Client::new(&cluster, 0);
    let mut stored = async |field: &str| {
        let read = async || client.ask(&format!("HINCRBY {KEY} {field} 0")).strip_prefix(':')?.parse().ok();
        until("the count is read", read).await
    };
    let mut sum = 0;
    for (number, own) in writes.iter().enumerate() {
        let count: usize = stored(&number.to_string()).await;
        let possible = own.confirmed.len()..=own.confirmed.len() + own.unknown;
        assert!(possible.contains(&count), "client {number} has {count} instead of {possible:?}");
        sum += count;
    }
    assert_eq!(stored("total").await, sum, "a script took effect in part");
    assert!(sum as u64 >= shared.seen_total.load(Ordering::SeqCst), "a reply showed a write that is lost");
}

/// Kills the leader, or all members, while the clients are busy.
async fn run_round(
    cluster: &mut Cluster,
    shared: &Arc<Shared>,
    writes: Vec<Writes>,
    rng: &mut fastrand::Rng,
) -> Vec<Writes> {
    shared.is_round_over.store(false, Ordering::SeqCst);
    let enough = shared.seen_total.load(Ordering::SeqCst) + WRITES_BEFORE_KILL;

    let mut threads = Vec::new();
    for (number, own) in writes.into_iter().enumerate() {
        let (client, shared, rng) = (Client::new(cluster, number), Arc::clone(shared), rng.fork());
        threads.push(std::thread::spawn(move || shared.run_client(client, number, own, rng)));
    }
    let are_busy = async || {
        shared.seen_total.load(Ordering::SeqCst) >= enough || threads.iter().any(JoinHandle::is_finished)
    };
    until_true("the clients are busy", are_busy).await;

    let leader = until("a leader", async || cluster.sync(0).status().await.ok()?.partitions[0].leader).await;
    if rng.bool() {
        cluster.start_member(leader.into());
    } else {
        cluster.start_all();
    }
    cluster.all_ready().await;

    shared.is_round_over.store(true, Ordering::SeqCst);
    threads.into_iter().map(|thread| thread.join().unwrap()).collect()
}

impl Shared {
    /// Ends with the round, or when its member is killed.
    fn run_client(
        &self,
        mut client: Client,
        number: usize,
        mut own: Writes,
        mut rng: fastrand::Rng,
    ) -> Writes {
        while !self.is_round_over.load(Ordering::SeqCst) {
            let is_write = rng.bool();
            let script = if is_write { COUNT } else { READ_TOTAL };
            let at_least = self.seen_total.load(Ordering::SeqCst) + u64::from(is_write);

            let Ok(reply) = client.try_command(&["EVAL", script, "1", KEY, &number.to_string()]) else {
                own.unknown += usize::from(is_write);
                break;
            };
            match reply[0].as_str() {
                error if error.starts_with("-TRYAGAIN") => {}
                error if error.starts_with("-ERR outcome unknown") => own.unknown += usize::from(is_write),
                reply => {
                    let Some(Ok(total)) = reply.strip_prefix(':').map(str::parse::<u64>) else {
                        panic!("client {number} got {reply}");
                    };
                    assert!(
                        total >= at_least,
                        "client {number} got {total}, and expected at least {at_least}"
                    );
                    self.seen_total.fetch_max(total, Ordering::SeqCst);
                    if is_write {
                        own.confirmed.push(total);
                    }
                }
            }
        }
        own
    }
}
