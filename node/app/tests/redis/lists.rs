//! Lists, blocking pops and `WATCH` beside other clients. The comparison with Redis has the replies of single commands.

pub(super) mod faults;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use quartet_test_support::{Cluster, MEMBERS, sized, until, until_true};

use super::cli;
use super::client::Client;

const NIL: &str = "$-1";
const NIL_ARRAY: &str = "*-1";

fn lines(lines: &[&str]) -> Vec<String> {
    lines.iter().map(|line| (*line).to_owned()).collect()
}

pub(super) async fn leader(cluster: &Cluster, asked: usize) -> usize {
    until("a leader", async || cluster.sync(asked).status().await.ok()?.partitions[0].leader).await.into()
}

async fn until_blocked(cluster: &Cluster, count: usize) {
    let blocked_on = |port: &u16| {
        let info = cli(*port, &["info", "clients"]);
        info.lines().find_map(|line| line.strip_prefix("blocked_clients:")?.parse::<usize>().ok()).unwrap()
    };
    until_true("the clients wait", async || cluster.redis.iter().map(blocked_on).sum::<usize>() == count)
        .await;
}

/// A client that has sent the command, and has not read its reply.
fn sent(cluster: &Cluster, member: usize, command: &str) -> Client {
    let mut client = Client::new(cluster, member);
    client.write(&lines(&[command])).unwrap();
    client
}

#[tokio::test]
async fn each_element_wakes_one_waiting_client_on_any_member() {
    const WAITERS: usize = 30;
    let cluster = Cluster::start(&["sync"]).await;
    let mut waiters: Vec<_> = (0..WAITERS).map(|at| sent(&cluster, at, "BRPOP urgent jobs 0")).collect();
    until_blocked(&cluster, WAITERS).await;

    let mut producer = Client::new(&cluster, 0);
    assert_eq!(producer.ask("LPUSH jobs 0"), ":1");
    until_blocked(&cluster, WAITERS - 1).await;
    assert_eq!(
        producer.multi(&lines(&["LPUSH urgent 1 2", "LPUSH other 3", "LMOVE other jobs LEFT LEFT"])).len(),
        3
    );
    until_blocked(&cluster, WAITERS - 4).await;
    let script = ["EVAL", "redis.call('rpush', KEYS[2], 4)", "2", "other", "jobs"];
    assert_eq!(producer.try_command(&script).unwrap(), [NIL]);
    until_blocked(&cluster, WAITERS - 5).await;
    let rest: Vec<_> = (5..WAITERS).map(|number| number.to_string()).collect();
    producer.send(&[format!("RPUSH other {}", rest.join(" ")), "RENAME other urgent".into()]);

    let mut got: Vec<usize> =
        waiters.iter_mut().map(|waiter| waiter.read().unwrap()[1].parse().unwrap()).collect();
    got.sort_unstable();
    assert_eq!(got, (0..WAITERS).collect::<Vec<_>>());
    assert_eq!(producer.ask("EXISTS urgent jobs other"), ":0");
}

#[tokio::test]
async fn a_client_that_has_left_takes_no_element_and_a_waiting_one_keeps_its_order() {
    let cluster = Cluster::start(&["sync"]).await;
    let mut gone: Vec<_> = (0..MEMBERS).map(|member| sent(&cluster, member, "BLPOP jobs 0")).collect();
    until_blocked(&cluster, MEMBERS).await;
    gone[0].write(&vec!["PING".to_owned(); 5000]).unwrap();
    drop(gone);
    until_blocked(&cluster, 0).await;

    let mut client = Client::new(&cluster, 1);
    assert_eq!(
        client.send(&lines(&["RPUSH jobs a", "BLPOP other 0.05", "LLEN jobs"])),
        [":1", NIL_ARRAY, ":1"]
    );

    client.write(&lines(&["SET before 1", "BLMOVE other taken LEFT LEFT 0", "SET after 1"])).unwrap();
    assert_eq!(client.read().unwrap(), ["+OK"]);
    let mut other = Client::new(&cluster, 2);
    assert_eq!(other.send(&lines(&["GET after", "RPUSH other b"])), [NIL, ":1"]);
    assert_eq!([client.read().unwrap(), client.read().unwrap()].concat(), ["b", "+OK"]);
}

#[tokio::test]
async fn a_list_survives_a_crash_with_its_ttl_and_waiting_clients_survive_that_of_the_leader() {
    let mut cluster = Cluster::start(&["sync"]).await;
    let first = leader(&cluster, 0).await;
    let mut client = Client::new(&cluster, first + 1);
    client.multi(&lines(&["RPUSH together a b", "EXPIRE together 3600"]));
    for command in
        ["RPUSH later a b", "EXPIRE later 3600", "RPUSH old a b", "EXPIRE old 3600", "RENAME old renamed"]
    {
        client.ask(command);
    }
    let mut waiter = sent(&cluster, first + 1, "BLPOP jobs 0");
    until_blocked(&cluster, 1).await;

    cluster.start_member(first);
    cluster.all_ready().await;
    assert_eq!(Client::new(&cluster, first).ask("RPUSH jobs c"), ":1");
    // A repetition of the pop that meets the crash ends its connection.
    let popped = waiter.read().or_else(|_| Client::new(&cluster, first).try_ask("BLPOP jobs 0"));
    assert_eq!(popped.unwrap(), ["jobs", "c"]);

    cluster.start_all();
    cluster.all_ready().await;
    let mut client = Client::new(&cluster, 0);
    for key in ["together", "later", "renamed"] {
        assert_eq!(client.try_ask(&format!("LRANGE {key} 0 -1")).unwrap(), ["a", "b"], "{key}");
        assert!(client.ask(&format!("TTL {key}"))[1..].parse::<i64>().unwrap() > 3000, "{key}");
    }
}

#[tokio::test]
async fn a_full_room_refuses_pushes_and_workers_still_empty_their_lists() {
    let cluster = Cluster::start(&["sync", "--cache-max-bytes", "1Mi"]).await;
    let mut client = Client::new(&cluster, 0);
    let push = format!("LPUSH jobs {}", "x".repeat(1000));
    let replies = client.send(&vec![push.clone(); 700]);
    let accepted = replies.iter().take_while(|reply| reply.starts_with(':')).count();
    assert!((400..500).contains(&accepted), "{accepted}");
    assert!(replies[accepted..].iter().all(|reply| reply.starts_with("-OOM")));
    assert!(client.multi(&[push.clone(), "SADD queues jobs".into()])[0].starts_with("-OOM"));

    // What a worker records about its job, and a move to a new list, need room too.
    let record = format!("HSET unacked tag {}", "x".repeat(5000));
    assert_eq!(client.multi(&[record, "ZADD index 1 tag".into()]), [":1", ":1"]);
    for _ in 0..accepted {
        assert_eq!(client.ask("BLMOVE jobs working RIGHT LEFT 0").len(), 1000);
        assert_eq!(client.ask("LPOP working").len(), 1000);
    }
    assert_eq!(client.ask(&push), ":1");
}

#[tokio::test]
async fn refused_pushes_do_not_keep_a_worker_from_its_pops() {
    const POPS: usize = 20;
    let cluster = Cluster::start(&["sync", "--cache-max-bytes", "1Mi"]).await;
    let mut worker = Client::new(&cluster, 0);
    worker.send(&vec![format!("LPUSH jobs {}", "x".repeat(1000)); 700]);

    // The pops free too little room for it.
    let push = format!("LPUSH jobs {}", "x".repeat(50_000));
    let (refusals, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let produce = |member: usize| {
        let mut producer = Client::new(&cluster, member);
        while !is_over.load(Ordering::SeqCst) {
            refusals.fetch_add(usize::from(producer.ask(&push).starts_with("-OOM")), Ordering::SeqCst);
        }
    };
    let popped = thread::scope(|scope| {
        (0..6).for_each(|member| drop(scope.spawn(move || produce(member))));
        let popped = (0..POPS).map_while(|_| worker.try_ask("BRPOP jobs 2").ok());
        let popped = popped.filter(|reply| reply[0] == "jobs").count();
        is_over.store(true, Ordering::SeqCst);
        popped
    });
    assert_eq!(popped, POPS);
    assert!(refusals.into_inner() > 0);
}

#[tokio::test]
async fn large_elements_neither_fill_the_memory_nor_vanish_in_a_reply_that_is_too_large() {
    let cluster = Cluster::start(&["sync"]).await;
    let mut client = Client::new(&cluster, 0);
    let element = "x".repeat(900_000);
    for key in ["a", "b"] {
        assert_eq!(client.send(&vec![format!("RPUSH {key} {element}"); 5]).last().unwrap(), ":5");
    }

    let pop_all = |key| format!("EVAL return(redis.call('lpop',KEYS[1],5)) 1 {key}");
    assert!(client.multi(&["a", "b"].map(pop_all))[0].contains("had no effect"));
    assert_eq!(client.send(&lines(&["LLEN a", "LLEN b"])), [":5", ":5"]);

    let in_loop = "for i = 1, 1e4 do redis.call('rpush', KEYS[1], ARGV[1]) end";
    assert!(client.try_command(&["EVAL", in_loop, "1", "a", &element]).unwrap()[0].starts_with('-'));
    assert_eq!(client.try_ask(&format!("BLPOP {}1", "a ".repeat(2000))).unwrap(), ["a", &element]);
    assert_eq!(client.ask("LLEN a"), ":4");
    for member in &cluster.members {
        assert!(member.memory_bytes("VmHWM") < 600 << 20);
    }
}

#[tokio::test]
async fn watch_loses_no_update_of_a_durable_an_evictable_or_a_missing_key() {
    const CLIENTS: usize = 6;
    let rounds = sized(30, 500);
    let cluster = Cluster::start(&["sync"]).await;
    for (key, options) in [("durable", ""), ("evictable", "EX 3600")] {
        let increment = |member: usize| {
            let mut client = Client::new(&cluster, member);
            let mut done = 0;
            while done < rounds {
                let value = client.send(&[format!("WATCH {key}"), format!("GET {key}")]).remove(1);
                let next = value.parse::<usize>().unwrap_or(0) + 1;
                done += usize::from(client.multi(&[format!("SET {key} {next} {options}")]) == ["+OK"]);
            }
        };
        thread::scope(|scope| (0..CLIENTS).for_each(|member| drop(scope.spawn(move || increment(member)))));
        assert_eq!(Client::new(&cluster, 0).ask(&format!("GET {key}")), (CLIENTS * rounds).to_string());
    }

    let mut client = Client::new(&cluster, 0);
    let mut other = Client::new(&cluster, 1);
    for (between, reply) in
        [(&["SET gone 1 EX 60", "DEL gone"][..], NIL_ARRAY), (&["DEL gone", "GET gone"], "+PONG")]
    {
        assert_eq!(client.ask("WATCH gone"), "+OK");
        other.send(&lines(between));
        assert_eq!(client.multi(&lines(&["PING"])), [reply], "{between:?}");
    }
}

#[tokio::test]
async fn without_a_quorum_only_a_cluster_with_lists_closes_connections() {
    for has_lists in [false, true] {
        let mut cluster = Cluster::start(&["sync"]).await;
        let survivor = leader(&cluster, 0).await;
        if has_lists {
            Client::new(&cluster, survivor).ask("RPUSH jobs a");
        }
        cluster.kill((survivor + 1) % MEMBERS);
        cluster.kill((survivor + 2) % MEMBERS);

        let [mut write, mut push] =
            ["HSET unacked a 1", "RPUSH other a"].map(|it| sent(&cluster, survivor, it));
        assert!(push.read().is_err());
        match write.read() {
            Ok(reply) => assert!(!has_lists && reply[0].starts_with('-'), "{reply:?}"),
            Err(error) => assert!(has_lists, "{error}"),
        }
    }
}

#[tokio::test]
async fn a_long_list_keeps_its_order_through_a_restart() {
    const AT_ONCE: usize = 1000;
    let length = sized(50_000, 1_000_000);
    let mut cluster = Cluster::start(&["sync"]).await;
    let mut client = Client::new(&cluster, 0);
    for first in (0..length).step_by(AT_ONCE) {
        let numbers: Vec<_> = (first..first + AT_ONCE).map(|number| number.to_string()).collect();
        assert_eq!(client.ask(&format!("LPUSH jobs {}", numbers.join(" "))), format!(":{}", first + AT_ONCE));
    }
    assert_eq!(
        client.send(&lines(&["LREM jobs -1 7", "LPUSH jobs 7"])),
        [":1".to_owned(), format!(":{length}")]
    );

    cluster.start_all();
    cluster.all_ready().await;
    let mut client = Client::new(&cluster, 1);
    let popped = (0..length / AT_ONCE).flat_map(|_| client.try_ask(&format!("RPOP jobs {AT_ONCE}")).unwrap());
    assert!(popped.eq((0..length).filter(|number| *number != 7).chain([7]).map(|number| number.to_string())));
}
