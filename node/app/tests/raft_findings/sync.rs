//! The findings of a SyncCluster.

use std::cell::Cell;
use std::fs;

use futures::future::join_all;
use quartet_client::admin::{GroupRole, MemberState};
use quartet_client::findings::FindingKind::{
    ConnectionsExhausted, QueuesFull, ReplicaStalled, RequestsFailing,
};
use quartet_client::lock::{Acquire, Mode, Release};
use quartet_client::queue::{Consume, Publish, Settle};
use quartet_client::{SyncClient, partition_of};
use quartet_test_support::{Cluster, Link, Signal, Speed, loopback, until, until_true};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{all_clear, leak, limit_files, managed, reported, while_repeating};

fn acquire(resource: &str, owner: &str, wait_ms: u64) -> Acquire {
    Acquire {
        resource: resource.into(),
        owner: owner.into(),
        mode: Mode::Exclusive,
        ttl_ms: Some(600_000),
        wait_ms: Some(wait_ms),
    }
}

fn consume(queue: &str, wait_ms: u64) -> Consume {
    Consume { queue: queue.into(), max: Some(1), wait_ms: Some(wait_ms), visibility_timeout_ms: None }
}

async fn keep_waiting(client: &SyncClient, owner: String) {
    let wait = async || drop(client.acquire(&acquire("hot", &owner, 300_000)).await);
    while_repeating(wait, std::future::pending::<()>()).await;
}

/// The first line of the reply, or nothing if the connection fails.
async fn redis_set(cluster: &Cluster, member: usize, key: &str) -> String {
    redis(cluster, member, &["SET", key, "1"]).await
}

async fn redis(cluster: &Cluster, member: usize, words: &[&str]) -> String {
    let mut connection = TcpStream::connect(loopback(cluster.redis[member])).await.unwrap();
    let words: Vec<_> = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    let _ = connection.write_all(format!("*{}\r\n{}", words.len(), words.concat()).as_bytes()).await;

    let mut reply = String::new();
    let _ = BufReader::new(connection).read_line(&mut reply).await;
    reply.trim_end().to_owned()
}

async fn sqs_status(cluster: &Cluster, member: usize) -> u16 {
    let request = quartet_client::http().build().unwrap().post(cluster.url(member));
    let request = request.header("x-amz-target", "AmazonSQS.GetQueueUrl").body(r#"{"QueueName": "jobs"}"#);
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cut_off_reports_the_failing_requests_of_each_protocol() {
    let mut cluster = managed(&["sync", "--partitions", "4"]);
    cluster.start_all();
    cluster.all_ready().await;
    let name_in = |partition| {
        let mut names = (0..100).map(|number| format!("name-{number}"));
        names.find(|name| partition_of(name, 4) == partition).unwrap()
    };
    let lock = acquire(&name_in(1), "a", 0);
    let key = name_in(2);
    let client = cluster.sync(0);
    let requests = async || {
        let (granted, set, sqs) =
            tokio::join!(client.acquire(&lock), redis_set(&cluster, 0, &key), sqs_status(&cluster, 0));
        [granted.is_ok(), set == "+OK", sqs < 500]
    };
    until_true("all requests work", async || requests().await == [true; 3]).await;

    for member in [1, 2] {
        cluster.members[member].signal(Signal::STOP);
    }
    let scopes =
        ["reads from partition", "writes to partition 1", "writes to partition 2", "last with unavailable"];
    while_repeating(async || _ = requests().await, reported(&cluster, 0, RequestsFailing, &scopes)).await;

    for member in [1, 2] {
        cluster.members[member].signal(Signal::CONT);
    }
    until_true("all requests work again", async || requests().await == [true; 3]).await;
    all_clear(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaked_connections_and_too_many_waiters_are_reported_until_they_end() {
    const WAITERS_MAX: usize = 1024;
    let mut cluster = managed(&["sync", "--partitions", "1"]);
    for member in [0, 1] {
        limit_files(&mut cluster, member, 600);
    }
    cluster.start_all();
    cluster.all_ready().await;

    let leaked = [leak(cluster.http[0], 100), leak(cluster.redis[1], 150)];
    assert_eq!(redis_set(&cluster, 1, "key").await, "-ERR max number of clients reached");

    let client = cluster.sync(2);
    until("the lock is held", async || client.acquire(&acquire("hot", "holder", 0)).await.ok()).await;
    // One more than the limit, which is refused each time that it tries.
    let waiters = (0..=WAITERS_MAX).map(|number| keep_waiting(&client, format!("waiter-{number}")));
    let all_reported = async {
        reported(&cluster, 1, ConnectionsExhausted, &["limit of 150 Redis clients"]).await;
        reported(&cluster, 2, ConnectionsExhausted, &["1024 requests wait for one resource"]).await;
        let port = format!("port {} has reached its limit of 88 connections", cluster.http[0]);
        reported(&cluster, 0, ConnectionsExhausted, &[&port]).await;
    };
    tokio::select! {
        _ = join_all(waiters) => {}
        () = all_reported => {}
    }

    drop(leaked);
    until_true("Redis clients are accepted", async || redis_set(&cluster, 1, "key").await == "+OK").await;
    until_true("nobody waits", async || client.lock("hot").await.is_ok_and(|lock| lock.waiters.is_empty()))
        .await;
    client
        .release(&Release { resource: "hot".into(), owner: "holder".into(), fencing_token: None })
        .await
        .unwrap();
    cluster.sync(0).acquire(&acquire("hot", "next", 60_000)).await.unwrap();
    all_clear(&cluster).await;
}

/// The harmless load on members 1 and 2 begins first, so a finding about it would come first.
#[tokio::test(flavor = "multi_thread")]
async fn full_queues_without_a_consumer_are_reported_but_no_slow_consumer_and_no_slow_script() {
    let mut cluster = managed(&["sync", "--partitions=2", "--queue-max-bytes=1Mi"]);
    cluster.start_all();
    cluster.all_ready().await;
    let [stopped, slow] = [0, 1].map(|partition| {
        let mut names = (0..100).map(|number| format!("jobs-{number}"));
        names.find(|name| quartet_client::queue::partition_of_queue(name, 2) == partition).unwrap()
    });
    let clients = [0, 1, 2].map(|member| cluster.sync(member));
    let body = "x".repeat(300_000);
    let fill = async |member: usize, queue: &str| {
        let message = Publish::one(queue, &body);
        let is_refused =
            async || clients[member].publish(&message).await.is_err_and(|error| error.code() == Some("full"));
        until_true("the queues are full", is_refused).await;
    };

    let timed_out = Cell::new(0);
    let script = async || {
        // Few and slow steps, so that it runs into the limit of time.
        let reply = redis(&cluster, 2, &["EVAL", "while true do string.rep('x', 1e4) end", "1", "hot"]).await;
        timed_out.set(timed_out.get() + usize::from(reply.starts_with("-TRYAGAIN")));
    };
    let scripts = join_all((0..10).map(|_| while_repeating(&script, std::future::pending::<()>())));
    let slow_consumer = async || {
        fill(1, &slow).await;
        if let Ok(consumed) = clients[2].consume(&consume(&slow, 0)).await {
            let _ = clients[2].ack(&Settle::all(&slow, &consumed.messages)).await;
        }
        fill(1, &slow).await;
    };
    let no_consumer = async {
        until_true("scripts time out", async || timed_out.get() > 0).await;
        while_repeating(async || fill(0, &stopped).await, reported(&cluster, 0, QueuesFull, &[])).await
    };
    let finding = tokio::select! {
        _ = scripts => unreachable!(),
        finding = while_repeating(slow_consumer, no_consumer) => finding,
    };

    assert!(finding.remedy.unwrap().contains("spec.queue.maxBytes"));
    for member in [1, 2] {
        assert_eq!(cluster.raised(member).await, [""; 0]);
    }
    clients[0].delete_queue(&stopped).await.unwrap();
    clients[0].publish(&Publish::one(&stopped, &body)).await.unwrap();
    if cfg!(feature = "long") {
        all_clear(&cluster).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread")]
async fn too_many_queues_are_reported_until_one_is_emptied() {
    use futures::StreamExt;
    const QUEUES_MAX: usize = 16_384;
    let mut cluster = managed(&["sync", "--partitions", "1"]);
    cluster.start_all();
    cluster.all_ready().await;

    let client = &cluster.sync(0);
    let create = |number| async move {
        let message = Publish::one(format!("reply-{number}"), "unread");
        until("a message is published", async || client.publish(&message).await.ok()).await;
    };
    futures::stream::iter(0..QUEUES_MAX).for_each_concurrent(128, create).await;
    let refused =
        async || assert_eq!(client.consume(&consume("jobs", 100)).await.unwrap_err().code(), Some("full"));
    while_repeating(refused, reported(&cluster, 0, ConnectionsExhausted, &["limit of queues"])).await;

    let unread = client.consume(&consume("reply-0", 0)).await.unwrap().messages;
    client.ack(&Settle::all("reply-0", &unread)).await.unwrap();
    client.consume(&consume("jobs", 100)).await.unwrap();
    all_clear(&cluster).await;
}

/// The others cannot connect to this member, but it connects to them. So it knows the leader, and gets no snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_gets_no_snapshot_is_reported_until_the_network_is_repaired() {
    let mut cluster = managed(&["sync", "--partitions", "1"]);
    let mut link = Link::default();
    cluster.relay_raft(2, &mut link).await;
    cluster.start_all();
    cluster.all_ready().await;

    cluster.kill(2);
    fill_packs(&cluster).await;
    // A restarted member has no entries from before its snapshot.
    link.set(Speed::Held);
    cluster.start_all();
    let stalled = reported(&cluster, 2, ReplicaStalled, &[]).await;
    assert_eq!(stalled.cause, "it has applied nothing for two minutes, although the leader is ahead");
    for member in [0, 1] {
        assert_eq!(cluster.raised(member).await, [""; 0]);
    }

    link.set(Speed::Full);
    cluster.all_ready().await;
    all_clear(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_reads_a_damaged_message_is_blocked_and_another_one_delivers_it() {
    let mut cluster = managed(&["sync", "--partitions", "1"]);
    cluster.start_all();
    cluster.all_ready().await;
    let body = fill_packs(&cluster).await;

    let reports = cluster.reports().await;
    let leader = reports.iter().position(|report| report.groups[0].role == GroupRole::Leader).unwrap();
    let first_pack = until("a pack is written", async || {
        let files = fs::read_dir(cluster.data(leader)).unwrap().flatten().map(|entry| entry.path());
        let packs = files.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("pack-"));
        let packs: Vec<_> = packs.filter(|path| path.extension().is_none()).collect();
        // The messages of a pack stay in memory until its snapshot is complete, which a much later pack shows.
        (packs.len() > 4).then(|| packs.into_iter().min())?
    });
    let first_pack = first_pack.await;
    let mut damaged = fs::read(&first_pack).unwrap();
    damaged[body.len() / 2] ^= 1;
    fs::write(&first_pack, damaged).unwrap();

    let client = cluster.sync(leader + 1);
    let consumed =
        until("a message is delivered", async || client.consume(&consume("bulk", 0)).await.ok()).await;
    assert_eq!(consumed.messages[0].body.as_ref(), Some(&body));

    assert!(!cluster.members[leader].ended().await.success());
    cluster.start_member(leader);
    assert_eq!(cluster.report(leader).await.state, MemberState::Blocked);
}

/// Publishes more than the log keeps. Returns the body of the messages.
async fn fill_packs(cluster: &Cluster) -> String {
    let client = cluster.sync(0);
    let body = "x".repeat(1_000_000);
    for _ in 0..20 {
        until("a message is published", async || client.publish(&Publish::one("bulk", &body)).await.ok())
            .await;
    }
    body
}
