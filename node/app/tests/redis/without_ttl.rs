//! With one partition, a key without a TTL is durable, or its write gets `OOM`.

mod random;

use quartet_client::cache::Put;
use quartet_test_support::{Cluster, sized, until};

use super::client::Client;

/// The room for durable keys is half of the cache.
async fn start(cache: &str) -> Cluster {
    Cluster::start(&["sync", "--partitions", "1", "--cache-max-bytes", cache, "--evictable-keys", "page:*"])
        .await
}

async fn leader(cluster: &Cluster) -> usize {
    until("a leader", async || cluster.sync(0).status().await.ok()?.partitions[0].leader).await.into()
}

/// Returns a client of the member after its restart.
async fn crash_leader(cluster: &mut Cluster) -> Client {
    let leader = leader(cluster).await;
    cluster.start_member(leader);
    cluster.all_ready().await;

    // It succeeds when the new home has begun, and the copies of the old one have expired.
    let mut client = Client::new(cluster, leader);
    until("a write succeeds", async || (client.ask("DEL nothing") == ":0").then_some(())).await;
    client
}

fn lines(text: &str) -> Vec<String> {
    text.split(", ").map(str::to_owned).collect()
}

/// Sends the commands until one gets `OOM`. Returns how many have succeeded.
fn until_refused(client: &mut Client, command: impl Fn(usize) -> String) -> usize {
    let replies = (0..100_000).map(|at| client.ask(&command(at)));
    let (count, refusal) = replies.enumerate().find(|(_, reply)| reply.starts_with('-')).unwrap();
    assert!(refusal.starts_with("-OOM"), "{refusal}");
    count
}

/// The pattern that the leader's status asks to add to `evictableKeys`.
async fn named_pattern(cluster: &Cluster) -> Option<String> {
    let url = format!("{}/metrics", cluster.url(leader(cluster).await));
    let answer = quartet_client::http().build().unwrap().get(url).send().await.unwrap();
    let metrics = answer.text().await.unwrap();
    let series = metrics.lines().find_map(|line| line.strip_prefix("cache_durable_full{pattern=\""))?;
    series.strip_suffix("\"} 1").map(str::to_owned)
}

#[tokio::test]
async fn counters_and_sets_survive_a_flood_of_pages_and_a_crash() {
    let mut cluster = start(sized("4Mi", "64Mi")).await;
    let mut client = Client::new(&cluster, 0);
    let each = |command: &str| (0..64).map(|at| command.replace('#', &at.to_string())).collect::<Vec<_>>();
    for command in each("INCR counter:#").iter().chain(&each("SADD set:# a")) {
        assert_eq!(client.ask(command), ":1");
    }

    let page = "p".repeat(100_000);
    for at in 0..sized(100, 1600) {
        assert_eq!(client.ask(&format!("SET cached:{at} {page} EX 600")), "+OK");
    }
    assert_eq!(client.ask("EXISTS cached:0"), ":0");
    assert_eq!(client.send(&each("INCR counter:#")), [":2"; 64]);

    let mut client = crash_leader(&mut cluster).await;
    assert_eq!(client.send(&each("INCR counter:#")), [":3"; 64]);
    assert_eq!(client.send(&each("SMEMBERS set:#")), ["a"; 64]);
}

#[tokio::test]
async fn a_key_is_durable_or_refused_in_a_full_room() {
    let mut cluster = start(sized("4Mi", "64Mi")).await;
    let mut client = Client::new(&cluster, 0);
    let value = "v".repeat(sized(8000, 100_000));
    let write = |at: usize| match at % 4 {
        0 => format!("SET data:{at} {value} NX"),
        1 => format!("SET data:{at} {value}"),
        2 => format!("MSETNX data:{at} {value}"),
        _ => format!(
            "EVAL redis.call('get',KEYS[1]);return\tredis.call('set',KEYS[1],ARGV[1]) 1 data:{at} {value}"
        ),
    };
    let replies: Vec<_> = (0..400).map(|at| client.ask(&write(at))).collect();
    let written = replies.iter().take_while(|reply| !reply.starts_with('-')).count();
    assert!((200..390).contains(&written), "{written}");
    assert!(replies[written..].iter().all(|reply| reply.starts_with("-OOM")), "{replies:?}");

    let mut client = crash_leader(&mut cluster).await;
    for at in 0..400 {
        let length = if at < written { value.len() } else { 0 };
        assert_eq!(client.ask(&format!("STRLEN data:{at}")), format!(":{length}"), "{at}");
    }
}

#[tokio::test]
async fn the_ttl_at_the_end_of_a_write_decides_what_survives() {
    let mut cluster = start("4Mi").await;
    let mut client = Client::new(&cluster, 0);
    let script = |key: &str, more: &str| format!("EVAL redis.call('incr',KEYS[1]);{more} 1 {key}");

    for command in lines(
        "SET kept:set 1, MSET kept:a 1 kept:b 1, HSET kept:hash a 1, SET kept:persisted 1 EX 600, PERSIST kept:persisted, \
         SET kept:overwritten 1 EX 600, SET kept:overwritten 2, SET old 1, RENAME old kept:renamed, \
         SETNX kept:lock 1, EXPIRE kept:lock 600, HSET kept:field a 1, HSETNX kept:field b 1, EXPIRE kept:field 600, \
         INCR lost:limit, EXPIRE lost:limit 600, INCR lost:limit, SET lost:set 1, SET lost:set 2 EX 600, \
         SET old 1, RENAME old lost:renamed, EXPIRE lost:renamed 600, SET page:declared 1, SET later 1, SETNX later-lock 1",
    ) {
        assert!(!client.ask(&command).starts_with('-'), "{command}");
    }
    client.ask(&script("kept:script", ""));
    client.ask(&script("lost:script", "redis.call('expire',KEYS[1],600)"));
    client.multi(&lines("HSET lost:multi a 1, SET kept:multi 1, EXPIRE lost:multi 600"));
    client.ask("SETNX lost:was-lock 1");
    client.send(&lines(
        "SET lost:run 1, SET kept:run 1, EXPIRE lost:run 600, DEL lost:was-lock, SET lost:was-lock 1",
    ));
    client.ask("EXPIRE lost:was-lock 600");
    cluster.sync(0).cache_put(&Put::text("lost:http", "1")).await.unwrap();

    let kept = client.try_ask("KEYS kept:*").unwrap();
    assert_eq!((kept.len(), client.try_ask("KEYS lost:*").unwrap().len()), (12, 8));

    let mut client = crash_leader(&mut cluster).await;
    assert_eq!(client.ask(&format!("EXISTS {}", kept.join(" "))), ":12");
    assert_eq!(client.ask("DBSIZE"), ":14", "{:?}", client.try_ask("KEYS *"));

    // The new home knows why each key is durable.
    assert_eq!(client.send(&lines("EXPIRE later 600, EXPIRE later-lock 600")), [":1", ":1"]);
    let mut client = crash_leader(&mut cluster).await;
    assert_eq!(client.try_ask("KEYS later*").unwrap(), ["later-lock"]);
}

#[tokio::test]
async fn a_cache_without_ttls_is_named_early_and_leaves_room_for_locks_and_sessions() {
    let cluster = start("1Mi").await;
    let mut client = Client::new(&cluster, 0);
    let value = "v".repeat(700);
    for at in 0..420 {
        assert_eq!(client.ask(&format!("SET books::{at} {value}")), "+OK");
    }
    assert_eq!(named_pattern(&cluster).await.as_deref(), Some("books:*"));
    assert!(until_refused(&mut client, |at| format!("SET books::new{at} {value}")) > 100);

    // Other caches take their part of the reserve.
    until_refused(&mut client, |at| format!("SET authors::{at} {value}"));
    for at in 0..200 {
        assert_eq!(client.ask(&format!("HSET session:{at} user {value}")), ":1");
        assert_eq!(client.ask(&format!("EXPIRE session:{at} 600")), ":1");
    }

    // So do keys that all have prefixes of their own and resemble locks, and keys that grow.
    let word = |at: usize| at.to_string().bytes().map(|digit| char::from(digit + 55)).collect::<String>();
    let token = "5f1c0a7e9b3d11f0a1b20242ac110002";
    until_refused(&mut client, |at| format!("SET {}:x {token}", word(at)));
    until_refused(&mut client, |at| format!("APPEND books::{at} {}", &value[..300]));
    for at in 0..100 {
        assert_eq!(client.ask(&format!("SET books::{at}~lock {token} NX EX 600")), "+OK");
        assert_eq!(client.ask(&format!("SET job:{at} 1 NX EX 600")), "+OK");
    }
}

#[tokio::test]
async fn a_refused_overwrite_leaves_no_old_cached_value() {
    let cluster = start("1Mi").await;
    let mut client = Client::new(&cluster, 0);
    let mut reader = Client::new(&cluster, 1);
    let value = "v".repeat(2000);
    until_refused(&mut client, |at| format!("SET data:{at} {value}"));

    for (refused, expected) in [
        (format!("SET data:x {value}"), "$-1"),
        (format!("MSET data:y 1 data:x {value}"), "$-1"),
        (format!("SET data:y 1 EX 600, SET data:x {value}"), "$-1"),
        ("PERSIST data:x".to_owned(), &value),
    ] {
        assert_eq!(client.ask(&format!("SET data:x {value} EX 600")), "+OK");
        assert_eq!(reader.ask("GET data:x"), value);
        assert!(client.send(&lines(&refused)).last().unwrap().starts_with("-OOM"), "{refused:.20}");
        assert!(reader.ask("GET data:x") == expected, "{refused:.20}");
    }

    assert!(client.ask(&format!("SET data:0 {}", value.repeat(100))).starts_with("-OOM"));
    assert_eq!(reader.ask("GET data:0"), value);
    // A TTL frees the room.
    assert_eq!(client.send(&lines("EXPIRE data:0 600, EXPIRE data:1 600, PERSIST data:x")), [":1"; 3]);
}
