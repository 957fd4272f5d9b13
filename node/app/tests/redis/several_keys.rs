//! Commands with several keys are atomic with one partition. With several, `MGET` reads from left to right.

use std::sync::atomic::{AtomicBool, Ordering};

use quartet_test_support::{Cluster, MEMBERS, sized};

use super::client::Client;

const KEYS: usize = 8;

/// The keys, each followed by the suffix.
fn keys(suffix: &str) -> String {
    (0..KEYS).map(|key| format!("key:{key}{suffix}")).collect::<Vec<_>>().join(" ")
}

/// Sends the reads to each member while one client writes. Returns their replies, except for errors.
fn race(cluster: &Cluster, writes: impl Fn(usize) -> Vec<String>, reads: &[String]) -> Vec<Vec<String>> {
    let is_over = AtomicBool::new(false);
    let read = |member| {
        let mut client = Client::new(cluster, member);
        let commands = reads.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        let replies = commands.map(|command| client.try_ask(command).unwrap());
        replies.filter(|reply| !reply[0].starts_with('-')).collect::<Vec<_>>()
    };

    let mut client = Client::new(cluster, 0);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..MEMBERS).map(|member| scope.spawn(move || read(member))).collect();
        for round in 0..sized(150, 3000) {
            client.send(&writes(round));
        }
        is_over.store(true, Ordering::Relaxed);
        readers.into_iter().flat_map(|reader| reader.join().unwrap()).collect()
    })
}

#[tokio::test]
async fn no_read_sees_half_of_a_command_with_one_partition() {
    let cluster = Cluster::start(&["sync", "--partitions", "1", "--durable-keys", "*"]).await;
    let writes = |round: usize| match round % 6 {
        2 => vec![format!("DEL {}", keys(""))],
        5 => vec![format!("UNLINK {}", keys(""))],
        _ => vec![format!("MSET {}", keys(&format!(" {round}")))],
    };
    let reads = [format!("MGET {}", keys("")), format!("EXISTS {}", keys(""))];

    let mut replies = race(&cluster, writes, &reads);
    for reply in &replies {
        match &reply[..] {
            [count] => assert!(*count == ":0" || *count == format!(":{KEYS}"), "{count}"),
            values => assert!(values.iter().all(|value| *value == values[0]), "{values:?}"),
        }
    }
    replies.sort();
    replies.dedup();
    assert!(replies.len() > 20, "{replies:?}");
}

#[tokio::test]
async fn mget_of_many_missing_keys_reads_from_left_to_right_with_several_partitions() {
    let cluster = Cluster::start(&["sync", "--partitions", "8", "--durable-keys", "*"]).await;
    let writes = |round| (0..KEYS).rev().map(|key| format!("SET key:{key} {round}")).collect();
    let reads = [format!("MGET {} {}", keys(""), keys(":missing"))];

    let replies = race(&cluster, writes, &reads);
    for reply in &replies {
        let rounds = reply[..KEYS].iter().map(|value| value.parse::<usize>().ok());
        assert!(rounds.is_sorted() && reply[KEYS..] == ["$-1"; KEYS], "{reply:?}");
    }
    assert!(replies.len() > 20, "{replies:?}");
}
