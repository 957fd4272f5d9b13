//! A MULTI is isolated, its writes take effect in the order sent, and a full room refuses it before any effect.

mod random;
mod room;
mod scripts;

use quartet_test_support::{Cluster, MEMBERS, Signal, sized, until, until_true};

use super::client::Client;
use room::{FILLER_BYTES, fill_room, keys_in, small_cluster};

fn are_errors(replies: &[String], code: &str) -> bool {
    replies.iter().all(|reply| reply.starts_with(code))
}

#[tokio::test]
async fn a_full_room_refuses_a_whole_transaction_and_only_one_that_needs_room() {
    let cluster = small_cluster(2).await;
    let mut client = Client::new(&cluster, 0);
    let mut fillers = fill_room(&mut client, 2);
    let value = "1".repeat(FILLER_BYTES);
    let new_key = |prefix: &str, partition| keys_in(prefix, partition, 2).next().unwrap();

    for partition in [0, 1] {
        let (old, new) = (fillers[0].pop().unwrap(), new_key("key:rotate", partition));
        let evictable = new_key("page:", 1 - partition);
        let growing = [
            format!("SET {evictable} 1"),
            format!("HSET {new} a {value}"),
            format!("DEL {old}"),
            format!("HSET {new} b {value}"),
            format!("HSET {new} c {value}"),
            format!("EXPIRE {new} 900"),
            "SELECT 1".into(),
        ];
        let replies = client.multi_until_run(&growing);
        assert!(replies.len() == growing.len() && are_errors(&replies, "-OOM"), "{replies:?}");
        let exists = [&old, &new, &evictable].map(|key| format!("EXISTS {key}"));
        assert_eq!(client.multi_until_run(&exists), [":1", ":0", ":0"]);

        let replacing = [format!("SET {new} {value}"), format!("DEL {old}"), format!("EXPIRE {new} 900")];
        assert_eq!(client.multi_until_run(&replacing), ["+OK", ":1", ":1"]);
    }

    // Each small beginning would fit the reserve.
    let (growing, page) = (new_key("job", 0), new_key("page:", 1));
    let lines =
        [format!("SETNX {growing} 1"), format!("SET {page} 1"), format!("SETRANGE {growing} 500000 x")];
    assert!(are_errors(&client.multi_until_run(&lines), "-OOM"));

    let flushing =
        [format!("SET key:last {value}"), "FLUSHDB".into(), format!("SET key:only {value}"), "KEYS *".into()];
    assert_eq!(client.multi_until_run(&flushing), ["+OK", "+OK", "+OK", "key:only"]);
}

#[tokio::test]
async fn two_writers_of_evictable_keys_never_leave_a_mixed_pair() {
    let cluster = Cluster::start(&["sync", "--partitions", "2"]).await;
    let mut clients: Vec<_> = (0..MEMBERS).map(|member| Client::new(&cluster, member)).collect();
    let (rounds, mut compared) = (sized(300, 3000), 0);
    for round in 0..rounds {
        let read = [format!("GET body:{round}"), format!("GET etag:{round}")];
        let write = |writer| [format!("SET body:{round} {writer}"), format!("SET etag:{round} {writer}")];
        let written: Vec<_> = std::thread::scope(|scope| {
            let writers = clients.iter_mut().enumerate();
            let threads: Vec<_> =
                writers.map(|(at, client)| scope.spawn(move || client.multi(&write(at)))).collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });

        // An election on a busy machine can end a transaction halfway, and drop values.
        let pair = clients[round % MEMBERS].multi(&read);
        if written.iter().all(|reply| reply == "+OK") && pair.iter().all(|value| value.parse::<u8>().is_ok())
        {
            assert_eq!(pair[0], pair[1], "round {round}");
            compared += 1;
        }
    }
    assert!(compared > rounds * 3 / 4, "{compared} of {rounds} rounds had no error");
}

#[tokio::test]
async fn a_planned_stop_ends_no_transaction_halfway() {
    let mut cluster = small_cluster(2).await;
    let keys = [0, 1].map(|partition| keys_in("key:", partition, 2).next().unwrap());
    let increments: Vec<_> = keys.iter().cycle().take(20).map(|key| format!("INCR {key}")).collect();
    let reads = keys.map(|key| format!("GET {key}"));

    let (mut writer, mut reader) = (Client::new(&cluster, 0), Client::new(&cluster, 1));
    let writing = std::thread::spawn(move || {
        // An election on a busy machine can still end one, which its client is told.
        std::iter::from_fn(|| writer.try_multi(&increments).ok())
            .any(|replies| are_errors(&replies, "-ERR outcome unknown"))
    });
    until_true("a transaction has ended", async || reader.multi_until_run(&reads)[1] != "$-1").await;
    cluster.members[0].signal(Signal::TERM);
    assert!(cluster.members[0].ended().await.success());

    let was_told = writing.join().unwrap();
    let sums = reader.multi_until_run(&reads);
    assert!(was_told || (sums[0] == sums[1] && sums[0].ends_with('0')), "{sums:?}");
}

#[tokio::test]
async fn a_key_does_not_expire_between_the_commands_of_a_transaction() {
    let cluster = small_cluster(2).await;
    let mut client = Client::new(&cluster, 0);
    let other = keys_in("key:", 1, 2).next().unwrap();
    for prefix in ["key:limit", "limit"] {
        for counter in keys_in(prefix, 0, 2).take(20) {
            let lines = [
                format!("SET {counter} 5 PX 1"),
                format!("INCR {other}"),
                format!("INCR {counter}"),
                format!("PTTL {counter}"),
            ];
            assert_eq!(client.multi_until_run(&lines)[2..], [":6", ":1"]);
        }
    }
}

#[tokio::test]
async fn a_transaction_too_large_for_one_entry_of_the_log_has_no_effect() {
    let cluster = Cluster::start(&["sync", "--partitions", "1", "--durable-keys", "*"]).await;
    let mut client = Client::new(&cluster, 0);
    let megabytes = |count| (0..count).map(|key| format!("SETRANGE {key} 1000000 x")).collect::<Vec<_>>();

    for count in [13, 20] {
        let replies = client.multi_until_run(&megabytes(count));
        assert!(are_errors(&replies, "-ERR a transaction may"), "{replies:?}");
        assert_eq!(client.multi_until_run(&["DBSIZE".into()]), [":0"]);
    }
    assert_eq!(client.multi_until_run(&megabytes(12)), [":1000001"; 12]);
}

#[tokio::test]
async fn a_connection_knows_its_scripts_after_an_eviction_and_a_crash_until_they_are_flushed() {
    let mut cluster = small_cluster(1).await;
    let leader = until("a leader", async || cluster.sync(0).status().await.ok()?.partitions[0].leader).await;
    let leader = usize::from(leader);
    let mut client = Client::new(&cluster, leader + 1);
    let digest = client.multi_until_run(&["SCRIPT LOAD return(7)".into()]).remove(0);
    let call = [format!("EVALSHA {digest} 1 a"), format!("EVALSHA {digest} 1 b")];

    let mut other = Client::new(&cluster, leader + 2);
    let page = "x".repeat(10_000);
    for key in 0..500 {
        other.ask(&format!("SET page:{key} {page} EX 600"));
    }
    assert_eq!(other.multi_until_run(&[format!("SCRIPT EXISTS {digest}")]), [":0"]);
    assert_eq!(client.multi_until_run(&call), [":7"; 2]);

    cluster.start_member(leader);
    cluster.all_ready().await;
    // It returns when the new home has begun, and the copies of the old one have expired.
    other.multi_until_run(&["GET a".into(), "GET b".into()]);
    assert_eq!(client.multi_until_run(&call), [":7"; 2]);

    assert_eq!(other.multi_until_run(&["SCRIPT FLUSH".into()]), ["+OK"]);
    assert!(are_errors(&client.multi_until_run(&call), "-NOSCRIPT"));
}
