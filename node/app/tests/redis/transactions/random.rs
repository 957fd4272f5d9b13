//! Random transactions in an almost full room, while members are killed. The history checker judges the replies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use quartet_client::partition_of;
use quartet_history::linear::Verdict;
use quartet_history::pipeline::KeyCommand;
use quartet_history::transaction::{self, Transaction, TransactionOperation};
use quartet_history::{Operation, Outcome};
use quartet_test_support::{Cluster, MEMBERS, random, sized, until_true};

use super::room::{FILLER_BYTES, fill_room, small_cluster};
use crate::redis::client::Client;

const KEYS: u8 = 4;
/// Each group of clients has its own keys and history, so that one kill interrupts many transactions.
const GROUPS: usize = 4;
const TRANSACTIONS_BEFORE_KILL: usize = 120;

/// What the clients of a round share.
struct Round {
    number: usize,
    partitions: u16,
    began: Instant,
    sent: AtomicUsize,
    refused_for_room: AtomicUsize,
    is_over: AtomicBool,
}

#[derive(Debug, Default)]
struct Counts {
    answered: usize,
    failed: usize,
    refused_for_room: usize,
    unknown: usize,
}

#[tokio::test]
async fn transactions_in_one_partition_are_atomic_through_kills_and_a_full_room() {
    check_rounds(1).await;
}

#[tokio::test]
async fn transactions_over_partitions_are_isolated_and_ordered_through_kills_and_a_full_room() {
    check_rounds(3).await;
}

async fn check_rounds(partitions: u16) {
    let mut rng = random();
    let mut cluster = small_cluster(partitions).await;
    let mut client = Client::new(&cluster, 0);
    // About a third of the keys of a round fit.
    for fillers in fill_room(&mut client, partitions) {
        let freed = &fillers[..GROUPS.div_ceil(partitions.into())];
        client.ask(&format!("DEL {}", freed.join(" ")));
    }

    let mut counts = Counts::default();
    for number in 0..sized(4, 40) {
        let (sent, refused_for_room, is_over) = Default::default();
        let round =
            Arc::new(Round { number, partitions, began: Instant::now(), sent, refused_for_room, is_over });
        for history in run_round(&mut cluster, &round, &mut rng).await {
            assert_eq!(transaction::check(&history, 5_000_000), Verdict::Linearizable, "{history:?}");
            for operation in history {
                match operation.outcome {
                    Outcome::Answered(_) => counts.answered += 1,
                    Outcome::Failed => counts.failed += 1,
                    Outcome::Unknown => counts.unknown += 1,
                }
            }
        }
        counts.refused_for_room += round.refused_for_room.load(Ordering::Relaxed);
    }
    println!("{counts:?}");
    assert!(counts.answered > 100 && counts.refused_for_room > 10 && counts.unknown > 0, "{counts:?}");
}

/// Returns the history of each group.
async fn run_round(
    cluster: &mut Cluster,
    round: &Arc<Round>,
    rng: &mut fastrand::Rng,
) -> Vec<Vec<TransactionOperation>> {
    let mut threads = Vec::new();
    for number in 0..GROUPS * MEMBERS {
        let (client, round, rng) = (Client::new(cluster, number), Arc::clone(round), rng.fork());
        threads.push(std::thread::spawn(move || round.run_client(client, number / MEMBERS, rng)));
    }
    let has_sent_enough = async || {
        round.sent.load(Ordering::Relaxed) >= TRANSACTIONS_BEFORE_KILL
            || threads.iter().all(std::thread::JoinHandle::is_finished)
    };
    until_true("the clients are busy", has_sent_enough).await;

    match round.number % (MEMBERS + 1) {
        MEMBERS => cluster.start_all(),
        member => cluster.start_member(member),
    }
    cluster.all_ready().await;
    round.is_over.store(true, Ordering::Relaxed);

    let by_client: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    let mut histories: Vec<_> = by_client.chunks(MEMBERS).map(<[_]>::concat).collect();
    let mut client = Client::new(cluster, 0);
    for (group, history) in histories.iter_mut().enumerate() {
        // It also frees the room for the next round.
        let last: Vec<_> =
            (0..KEYS).flat_map(|key| [KeyCommand::Get(key), KeyCommand::Set(key, None)]).collect();
        until_true("the keys are read and deleted", async || {
            history.push(round.send(&mut client, group, last.clone(), rng));
            history.last().is_some_and(|operation| operation.answer().is_some())
        })
        .await;
    }
    histories
}

impl Round {
    /// Stops at an unknown outcome, because each one makes the check slower.
    fn run_client(
        &self,
        mut client: Client,
        group: usize,
        mut rng: fastrand::Rng,
    ) -> Vec<TransactionOperation> {
        let mut history: Vec<TransactionOperation> = Vec::new();
        while !self.is_over.load(Ordering::Relaxed)
            && history.last().is_none_or(|it| it.outcome != Outcome::Unknown)
        {
            let commands = (0..rng.u8(1..6)).map(|_| random_command(&mut rng)).collect();
            history.push(self.send(&mut client, group, commands, &mut rng));
            self.sent.fetch_add(1, Ordering::Relaxed);
        }
        history
    }

    fn send(
        &self,
        client: &mut Client,
        group: usize,
        commands: Vec<KeyCommand>,
        rng: &mut fastrand::Rng,
    ) -> TransactionOperation {
        let name = |key: u8| format!("key:{}-{group}-{key}", self.number);
        let mut padded =
            |value: u64| format!("{value:0width$}", width = rng.usize(FILLER_BYTES / 2..FILLER_BYTES));
        let mut written = Vec::new();
        let mut lines = Vec::new();
        for command in &commands {
            let (line, keys) = match *command {
                KeyCommand::Get(key) => (format!("GET {}", name(key)), vec![]),
                KeyCommand::Set(key, None) => (format!("DEL {}", name(key)), vec![key]),
                KeyCommand::Set(key, Some(value)) => {
                    (format!("SET {} {}", name(key), padded(value)), vec![key])
                }
                KeyCommand::GetSet(key, value) => {
                    (format!("GETSET {} {}", name(key), padded(value)), vec![key])
                }
                KeyCommand::Rename(from, to) => {
                    (format!("RENAME {} {}", name(from), name(to)), vec![from, to])
                }
            };
            lines.push(line);
            written.extend(keys);
        }
        let partitions: BTreeSet<_> =
            written.into_iter().map(|key| partition_of(&name(key), self.partitions)).collect();

        let now_us = || u64::try_from(self.began.elapsed().as_micros()).unwrap();
        let start_us = now_us();
        let replies = match &lines[..] {
            [line] => client.try_ask(line),
            _ => client.try_multi(&lines),
        };
        if replies.as_ref().is_ok_and(|replies| replies[0].starts_with("-OOM")) {
            self.refused_for_room.fetch_add(1, Ordering::Relaxed);
        }

        let outcome = replies.map_or(Outcome::Unknown, |replies| outcome(&replies));
        let end_us = (outcome != Outcome::Unknown).then(now_us);
        let request = Transaction { commands, is_atomic: partitions.len() <= 1 };
        Operation { client: 0, start_us, end_us, request, outcome }
    }
}

fn random_command(rng: &mut fastrand::Rng) -> KeyCommand {
    let (key, value) = (rng.u8(..KEYS), rng.u64(2..));
    match rng.u8(..10) {
        0..2 => KeyCommand::Get(key),
        2..4 => KeyCommand::Set(key, None),
        4 => KeyCommand::Rename(key, rng.u8(..KEYS)),
        5..7 => KeyCommand::Set(key, Some(value)),
        _ => KeyCommand::GetSet(key, value),
    }
}

fn outcome(replies: &[String]) -> Outcome<Vec<Option<u64>>> {
    let all_begin_with = |error: &str| replies.iter().all(|reply| reply.starts_with(error));
    if ["-OOM", "-TRYAGAIN", "-EXECABORT"].into_iter().any(all_begin_with) {
        return Outcome::Failed;
    }
    if all_begin_with("-ERR outcome unknown") {
        return Outcome::Unknown;
    }

    assert!(
        replies.iter().all(|reply| !reply.starts_with('-') || reply == "-ERR no such key"),
        "{replies:?}"
    );
    Outcome::Answered(
        replies.iter().map(|reply| if reply == "+OK" { Some(1) } else { reply.parse().ok() }).collect(),
    )
}
