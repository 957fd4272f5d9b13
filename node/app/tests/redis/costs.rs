//! What commands cost between members: round trips and entries of the log for pipelines and scripts, and bytes for
//! collections and for reads over a slow link.

use std::time::Duration;

use quartet_test_support::{Cluster, Founder, Link, MEMBERS, Request, Speed, Traffic, sized, until};

use super::client::Client;

/// It is in every key and element, so that their traffic can be told from heartbeats.
const MARK: &str = "marked";

/// A cluster with a relay between the members.
struct Relayed {
    cluster: Cluster,
    link: Link,
}

impl Relayed {
    async fn start() -> Self {
        Self::with_options(&[]).await
    }

    async fn with_options(options: &[&str]) -> Self {
        Self::with_partitions("1", options).await
    }

    async fn with_partitions(partitions: &str, options: &[&str]) -> Self {
        let role = [&["sync", "--partitions", partitions, "--durable-keys", "durable:*"], options].concat();
        let mut cluster = Cluster::stopped(&role, MEMBERS, Founder::Peers);

        let mut link = Link::default();
        for member in 0..MEMBERS {
            cluster.relay_raft(member, &mut link).await;
        }
        link.set_delay(Duration::from_millis(1));

        cluster.start_all();
        cluster.all_ready().await;
        Self { cluster, link }
    }

    async fn home(&self) -> usize {
        let leader = async || self.cluster.sync(0).status().await.ok()?.partitions[0].leader;
        until("a leader", leader).await.into()
    }

    /// A client of a member that is not the home. That member has learned that all support runs.
    async fn remote_client(&self) -> Client {
        let mut client = Client::new(&self.cluster, self.home().await + 1);
        until("it takes writes", async || (client.ask("INCR started").starts_with(':')).then_some(())).await;
        client
    }

    async fn record(&self, client: &mut Client, commands: &[String]) -> (Vec<String>, Traffic) {
        let (replies, traffic) = self.link.record(async { client.send(commands) }).await;
        let is_marked =
            |request: &Request| request.bytes.windows(MARK.len()).any(|part| part == MARK.as_bytes());
        (replies, traffic.only(is_marked))
    }

    async fn log_entries(&self) -> u64 {
        let mut highest = 0;
        for member in 0..MEMBERS {
            highest =
                highest.max(self.cluster.sync(member).raft_status().await.unwrap().groups[0].commit_index);
        }
        highest
    }
}

/// Each member sends on its own connections, so the relay sees no answers. But a round trip needs a message, and each
/// message has a block with a key. So this is an upper limit.
fn round_trips(marked: &Traffic) -> usize {
    /// A block of this size continues in the next one.
    const FULL_BYTES: usize = 8 << 10;
    marked.requests().filter(|request| request.bytes.len() < FULL_BYTES).count()
}

fn thousand(command: impl Fn(usize) -> String) -> Vec<String> {
    (0..1000).map(command).collect()
}

#[tokio::test]
async fn a_pipeline_for_one_partition_takes_few_round_trips_and_syncs() {
    let relayed = Relayed::start().await;
    let mut client = relayed.remote_client().await;
    let mixed = |at: usize| match at % 4 {
        0 => format!("SET {MARK}:lock 1 NX"),
        1 => format!("HINCRBY durable:{MARK} {at} 1"),
        2 => format!("EXISTS {MARK}:lock"),
        _ => format!("DEL {MARK}:lock"),
    };

    for (commands, expected) in [
        (thousand(|at| format!("SET {MARK}:{at} v EX 600")), vec!["+OK"]),
        (thousand(|at| format!("SET {MARK}:kept:{at} v")), vec!["+OK"]),
        (thousand(|at| format!("SET {MARK}:new:{at} v NX")), vec!["+OK"]),
        (thousand(|at| format!("GET {MARK}:{at}")), vec!["v"]),
        (thousand(|at| format!("GET {MARK}:missing:{at}")), vec!["$-1"]),
        (thousand(mixed), vec!["+OK", ":1", ":1", ":1"]),
    ] {
        let entries_before = relayed.log_entries().await;
        let (replies, traffic) = relayed.record(&mut client, &commands).await;
        let entries = relayed.log_entries().await - entries_before;

        println!("{}: {} round trips at most, {entries} entries", commands[0], round_trips(&traffic));
        assert!(replies.chunks(expected.len()).all(|replies| replies == expected), "{replies:?}");
        assert!((1..=30).contains(&round_trips(&traffic)) && entries <= 30, "{}", commands[0]);
    }
}

/// A hundred keys, each followed by the suffix.
fn hundred_keys(prefix: &str, suffix: &str) -> String {
    (0..100).map(|at| format!("{MARK}:{prefix}:{at}{suffix}")).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn the_commands_of_a_cache_for_many_keys_take_one_round_trip() {
    let relayed = Relayed::start().await;
    let mut client = relayed.remote_client().await;
    let get_many = vec![format!("MGET {}", hundred_keys("page", ""))];
    // Django sends this for `set_many`.
    let mut set_many = vec!["MULTI".to_owned(), format!("MSET {}", hundred_keys("page", " v"))];
    set_many.extend((0..100).map(|at| format!("EXPIRE {MARK}:page:{at} 600")));
    set_many.push("EXEC".into());
    let mixed = (0..60).map(|at| match at % 4 {
        0 => format!("HSET {MARK}:hash:{at} a 1"),
        1 => format!("EXPIRE {MARK}:hash:{} 600", at - 1),
        2 => format!("GET {MARK}:missing:{at}"),
        _ => format!("SET {MARK}:string:{at} v EX 600"),
    });
    let delete_many = vec![format!("DEL {}", hundred_keys("page", ""))];

    for (commands, last_reply) in
        [(&get_many, "$-1"), (&set_many, ":1"), (&mixed.collect(), "+OK"), (&delete_many, ":100")]
    {
        let (replies, traffic) = relayed.record(&mut client, commands).await;
        assert_eq!(replies.last().unwrap(), last_reply);
        // The relay may read a long request in two blocks. An entry of the log would go to two more members.
        assert!((1..=2).contains(&round_trips(&traffic)), "{}: {}", commands[0], round_trips(&traffic));
    }

    client.send(&set_many);
    until("reads of keys with lines need no request", async || {
        let (replies, traffic) = relayed.record(&mut client, &get_many).await;
        assert_eq!(replies, ["v"; 100]);
        (traffic.request_bytes() == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn missing_keys_and_deletions_take_few_requests_for_each_of_eight_partitions() {
    let relayed = Relayed::with_partitions("8", &[]).await;
    let mut client = relayed.remote_client().await;
    let keys = ["a", "b", "c", "d"].map(|prefix| hundred_keys(prefix, "")).join(" ");

    for (command, last_reply, requests_max) in
        [("MGET", "v", 3 * 8), ("EXISTS", ":100", 3 * 8), ("DEL", ":100", 8)]
    {
        // Leaders still move for a moment after the start, and requests are then repeated.
        until("it takes few requests", async || {
            client.ask(&format!("MSET {}", hundred_keys("d", " v")));
            let (replies, traffic) = relayed.record(&mut client, &[format!("{command} {keys}")]).await;
            assert_eq!(replies.last().unwrap(), last_reply);
            (round_trips(&traffic) <= requests_max).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn many_plain_writes_for_sixteen_partitions_take_few_round_trips() {
    let relayed = Relayed::with_partitions("16", &[]).await;
    let mut client = relayed.remote_client().await;
    let write = |at: usize| match at % 4 {
        0 => format!("SET {MARK}:{at} v"),
        1 => format!("SET {MARK}:{at} v EX 600"),
        2 => format!("DEL {MARK}:{}", at - 2),
        _ => format!("DEL {MARK}:missing:{at}"),
    };
    let writes: Vec<_> = (0..200).map(write).collect();
    let as_multi = [&["MULTI".to_owned()], &writes[..], &["EXEC".to_owned()]].concat();

    for commands in [&writes, &as_multi] {
        // On a busy machine, the locks may take too long. The writes then go one after the other.
        until("the writes go together", async || {
            let (replies, traffic) = relayed.record(&mut client, commands).await;
            let replies = &replies[replies.len() - writes.len()..];
            assert!(replies.chunks(4).all(|replies| replies == ["+OK", "+OK", ":1", ":0"]), "{replies:?}");
            (round_trips(&traffic) <= 40).then_some(())
        })
        .await;
    }
    assert_eq!(client.ask("DBSIZE"), ":51");
    assert!(client.ask(&format!("TTL {MARK}:1"))[1..].parse::<u32>().unwrap() > 400);
}

#[tokio::test]
async fn each_command_of_a_pipeline_decides_its_own_durability_and_room() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1", "--cache-max-bytes", "1Mi"]).await;
    let mut client = Client::new(&cluster, 0);
    let lines = |text: &str| text.split(", ").map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(client.ask("SETNX was-durable 1"), ":1");
    client.send(&lines(
        "SETNX released 1, DEL released, SET released 2 EX 600, DEL was-durable, SET was-durable 2 EX 600, \
         SETNX kept 1, SET kept 2 EX 600, SET plain 2 EX 600, SET retaken 1, DEL retaken, SETNX retaken 2",
    ));

    // The room ends within this pipeline. Its later commands still run, and a deletion makes room for the next one.
    let value = "v".repeat(1000);
    let mut commands = thousand(|at| format!("SET filler:{at} {value} NX"));
    commands.extend(lines(&format!(
        "SET after 1 EX 600, DEL filler:0, SET filler:a {value} NX, SET filler:bbb {value} NX"
    )));
    let replies = client.send(&commands);
    let fitting = replies.iter().take_while(|reply| *reply == "+OK").count();
    assert!((300..1000).contains(&fitting), "{fitting}");
    assert!(replies[fitting..1000].iter().all(|reply| reply.starts_with("-OOM")), "{replies:?}");
    assert!(
        replies[1000..1003] == ["+OK", ":1", "+OK"] && replies[1003].starts_with("-OOM"),
        "{:?}",
        &replies[1000..]
    );

    let metrics =
        quartet_client::http().build().unwrap().get(format!("{}/metrics", cluster.url(0))).send().await;
    let metrics = metrics.unwrap().text().await.unwrap();
    assert!(
        metrics.contains(&format!("redis_errors_total{{code=\"OOM\"}} {}\n", 1001 - fitting)),
        "{metrics}"
    );

    cluster.start_all();
    cluster.all_ready().await;
    let reads = lines("GET released, GET was-durable, GET plain, GET kept, GET retaken");
    assert_eq!(Client::new(&cluster, 1).send(&reads), ["$-1", "$-1", "$-1", "2", "2"]);
}

/// Counts its call, and then does what its argument says. Tabs separate its words, because spaces separate arguments here.
const COUNTING_SCRIPT: &str = "local\tn=redis.call('HINCRBY',KEYS[1],'n',1);\
    if\tARGV[1]=='grow'\tthen\tredis.call('HSET',KEYS[1],n,('x'):rep(3000))\tend;\
    if\tARGV[1]=='fail'\tthen\terror({err='FAILED:'..n})\tend;\
    if\tARGV[1]=='exceed'\tthen\tlocal\ts='x';while\ttrue\tdo\ts=s..s\tend\tend;\
    return\tn";

#[tokio::test]
async fn scripts_on_one_key_share_entries_and_each_keeps_its_limits_and_room() {
    /// The counter keeps its number of digits, so that counting needs no room.
    const FIRST: u64 = 1_000_000;
    const CLIENTS: usize = 30;
    let mut relayed = Relayed::with_options(&["--cache-max-bytes", "1Mi"]).await;
    let seed = sized(1, fastrand::u64(..));
    let mut rng = fastrand::Rng::with_seed(seed);
    assert_eq!(relayed.remote_client().await.ask(&format!("HSET durable:h n {FIRST}")), ":1");
    let mut clients: Vec<_> = (0..CLIENTS).map(|number| Client::new(&relayed.cluster, number)).collect();

    let (mut counted, mut fields, mut refused) = (FIRST, 1, 0);
    let entries_before = relayed.log_entries().await;
    for _ in 0..sized(60, 600) {
        let choices = ["count", "count", "count", "grow", "grow", "fail", "exceed", "command"];
        let actions: Vec<_> = (0..CLIENTS).map(|_| rng.choice(choices).unwrap()).collect();
        for (client, action) in clients.iter_mut().zip(&actions) {
            let command = match *action {
                "command" => "HINCRBY durable:h n 1".to_owned(),
                _ => format!("EVAL {COUNTING_SCRIPT} 1 durable:h {action}"),
            };
            client.write(&[command]).unwrap();
        }

        let mut numbers = Vec::new();
        for (client, action) in clients.iter_mut().zip(actions) {
            let reply = client.read().unwrap().remove(0);
            match (action, reply.split_once(':')) {
                ("exceed", _) => assert!(reply.contains("16 MiB"), "seed {seed}: {reply}"),
                ("grow", _) if reply.starts_with("-OOM") => refused += 1,
                ("fail", Some(("-FAILED", number))) | ("count" | "grow" | "command", Some(("", number))) => {
                    numbers.push(number.parse::<u64>().unwrap());
                    fields += u64::from(action == "grow");
                }
                _ => panic!("seed {seed}: {action} got {reply}"),
            }
        }
        numbers.sort_unstable();
        let expected: Vec<_> = (counted + 1..).take(numbers.len()).collect();
        assert_eq!(numbers, expected, "seed {seed}");
        counted += numbers.len() as u64;
    }

    // A refused script also takes an entry.
    let entries = relayed.log_entries().await - entries_before;
    println!("{} writes and {refused} refusals in {entries} entries", counted - FIRST);
    assert!(refused > 0 && entries < counted - FIRST, "seed {seed}");

    relayed.cluster.start_all();
    relayed.cluster.all_ready().await;
    let replies =
        Client::new(&relayed.cluster, 0).send(&["HGET durable:h n".into(), "HLEN durable:h".into()]);
    assert_eq!(replies, [counted.to_string(), format!(":{fields}")], "seed {seed}");
}

#[tokio::test]
async fn transactions_on_one_counter_share_entries_and_each_gets_its_own_replies() {
    const CLIENTS: usize = 50;
    let mut relayed = Relayed::start().await;
    assert_eq!(relayed.remote_client().await.ask("SET durable:sum 0"), "+OK");
    let mut clients: Vec<_> = (0..CLIENTS).map(|number| Client::new(&relayed.cluster, number)).collect();

    let rounds = sized(20, 200);
    let entries_before = relayed.log_entries().await;
    for round in 0..rounds {
        for (number, client) in clients.iter_mut().enumerate() {
            let own = format!("INCR durable:client:{number}");
            client.write(&["MULTI".into(), "INCR durable:sum".into(), own, "EXEC".into()]).unwrap();
        }

        let mut sums = Vec::new();
        for client in &mut clients {
            let replies: Vec<_> = (0..4).flat_map(|_| client.read().unwrap()).collect();
            assert_eq!(replies[4], format!(":{}", round + 1), "{replies:?}");
            sums.push(replies[3][1..].parse::<usize>().unwrap());
        }
        sums.sort_unstable();
        assert_eq!(sums, (round * CLIENTS + 1..).take(CLIENTS).collect::<Vec<_>>());
    }

    let entries = relayed.log_entries().await - entries_before;
    println!("{} transactions in {entries} entries", rounds * CLIENTS);
    assert!(entries < (rounds * CLIENTS / 3) as u64, "{entries}");

    relayed.cluster.start_all();
    relayed.cluster.all_ready().await;
    let reads = ["GET durable:sum".into(), "GET durable:client:7".into()];
    assert_eq!(
        Client::new(&relayed.cluster, 0).send(&reads),
        [rounds * CLIENTS, rounds].map(|sum| sum.to_string())
    );
}

#[tokio::test]
async fn a_command_on_a_large_collection_moves_as_few_bytes_as_on_a_small_one() {
    let relayed = Relayed::start().await;
    let mut client = relayed.remote_client().await;
    // Each of the large ones has more than 1 MiB.
    let (many, digits) = sized((7500, 130), (100_000, 30));
    let member = |at: usize| format!("{MARK}:{at:0digits$}");

    let mut costs = Vec::new();
    for elements in [100, many] {
        let key = |kind: &str| format!("durable:{MARK}:{kind}:{elements:06}");
        for some in (0..elements).collect::<Vec<_>>().chunks(500) {
            let all = |element: &dyn Fn(usize) -> String| {
                some.iter().map(|at| element(*at)).collect::<Vec<_>>().join(" ")
            };
            for (command, kind, arguments) in [
                ("ZADD", "z", all(&|at| format!("{at} {}", member(at)))),
                ("SADD", "s", all(&member)),
                ("HSET", "h", all(&|at| format!("{} v", member(at)))),
            ] {
                assert_eq!(
                    client.ask(&format!("{command} {} {arguments}", key(kind))),
                    format!(":{}", some.len())
                );
            }
        }

        for (command, expected) in [
            (format!("ZADD {} 50.5 {MARK}", key("z")), ":1"),
            (format!("SADD {} {MARK}", key("s")), ":1"),
            (format!("HSET {} {MARK} v", key("h")), ":1"),
            (format!("PEXPIRE {} 9000000", key("h")), ":1"),
            (format!("HGET {} {}", key("h"), member(7)), "v"),
            (format!("ZRANK {} {}", key("z"), member(60)), ":61"),
        ] {
            let (replies, traffic) = relayed.record(&mut client, std::slice::from_ref(&command)).await;
            println!("{command}: {} bytes", traffic.request_bytes());
            assert_eq!(replies, [expected], "{command}");
            costs.push((command, traffic.request_bytes()));
        }
    }

    // Heartbeats can share a block with a command.
    let (small, large) = costs.split_at(costs.len() / 2);
    for ((command, small), (_, large)) in small.iter().zip(large) {
        assert!(
            (1..=2 * small).contains(large) && *large < 3000,
            "{command}: {small} bytes, and {large} if large"
        );
    }
}

#[tokio::test]
async fn reads_over_a_narrow_or_long_link_get_their_values() {
    const HUNDRED_MEGABITS: Speed = Speed::BytesPerSecond(12_500_000);
    let value = "v".repeat(50_000);

    for (speed, delay_ms, reads) in [(HUNDRED_MEGABITS, 1, 500), (Speed::Full, 160, 50)] {
        let relayed = Relayed::start().await;
        let home = relayed.home().await;
        let mut writer = Client::new(&relayed.cluster, home);
        for key in 0..reads {
            assert_eq!(writer.ask(&format!("SET {key} {value} EX 600")), "+OK");
        }
        relayed.link.set(speed);
        relayed.link.set_delay(Duration::from_millis(delay_ms));

        let mut readers: Vec<_> = (0..reads).map(|_| Client::new(&relayed.cluster, home + 1)).collect();
        let reading = async {
            for (key, reader) in readers.iter_mut().enumerate() {
                reader.write(&[format!("GET {key}")]).unwrap();
            }
            for reader in &mut readers {
                let reply = reader.read().unwrap().remove(0);
                assert!(reply == value, "{reply:.100}");
            }
        };
        let ((), traffic) = relayed.link.record(reading).await;

        // A member that stalls can cause one repetition of each read.
        let bytes = traffic.request_bytes();
        println!("{reads} reads with {speed:?} and {delay_ms} ms: {bytes} bytes");
        assert!(bytes < reads * value.len() * 5 / 2);
    }
}
