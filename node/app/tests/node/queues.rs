//! Queues of a SyncCluster of separate processes: consumers of lost members, and a limit of memory.

use std::time::Duration;

use futures::future::join_all;
use quartet_client::lock::{Acquire, Mode};
use quartet_client::queue::{Consume, Message, NewMessage, Publish, Settle};
use quartet_client::{ClientError, SyncClient};
use quartet_test_support::{Cluster, MEMBERS, Signal, pause, sized, until};
use tokio::task::JoinHandle;

const HOUR_MS: u64 = 3_600_000;

fn consume(queue: &str, max: u32, wait_ms: u64) -> Consume {
    Consume {
        queue: queue.into(),
        max: Some(max),
        wait_ms: Some(wait_ms),
        visibility_timeout_ms: Some(HOUR_MS),
    }
}

/// Repeats a request with one idempotency key until its outcome is known.
async fn once<T>(
    client: &SyncClient,
    ask: impl AsyncFn(&SyncClient) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let client = client.keyed(uuid::Uuid::new_v4());
    until("an answer", async || match ask(&client).await {
        Err(ClientError::Refused { status: 429 | 503 | 504, .. }) => None,
        answer => Some(answer),
    })
    .await
}

/// Starts a long poll through the member, and waits until the queue has `waiting` of them.
async fn poll(
    cluster: &Cluster,
    member: usize,
    queue: &'static str,
    waiting: u64,
) -> JoinHandle<Vec<Message>> {
    let (polling, client) = (cluster.sync(member), cluster.sync(member));
    let poll = tokio::spawn(async move {
        loop {
            match polling.consume(&consume(queue, 1, 300_000)).await {
                Err(ClientError::Refused { status: 503, .. }) => pause().await,
                consumed => return consumed.unwrap_or_default().messages,
            }
        }
    });
    until("the consumer waits", async || client.queue(queue).await.ok().filter(|now| now.waiting == waiting))
        .await;
    poll
}

async fn publish_and_receive(client: &SyncClient, queue: &str, poll: JoinHandle<Vec<Message>>) {
    once(client, async |client| client.publish(&Publish::one(queue, "hello")).await).await.unwrap();
    let received = tokio::time::timeout(Duration::from_secs(30), poll).await;
    assert_eq!(received.unwrap().unwrap().iter().map(|message| message.attempt).collect::<Vec<_>>(), [1]);
}

async fn leader(cluster: &Cluster) -> usize {
    let leader = until("a leader", async || cluster.sync(0).status().await.ok()?.partitions[0].leader).await;
    usize::from(leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_of_killed_members_take_no_messages() {
    let mut cluster = Cluster::start(&["sync", "--partitions", "1"]).await;
    for (queue, after_leader) in [("follower", 1), ("leader", 0)] {
        let victim = (leader(&cluster).await + after_leader) % MEMBERS;
        let other = (victim + 1) % MEMBERS;
        let _lost = [poll(&cluster, victim, queue, 1).await, poll(&cluster, victim, queue, 2).await];
        let living = poll(&cluster, other, queue, 3).await;
        cluster.kill(victim);
        // One round trip to the leader, which may be a moment behind in noticing the closed connection.
        once(&cluster.sync(other), async |client| client.queue(queue).await).await.unwrap();
        publish_and_receive(&cluster.sync(other), queue, living).await;
        cluster.start_member(victim);
        cluster.all_ready().await;
    }

    for (member, waiting) in (0..MEMBERS).zip(1..) {
        let _lost = poll(&cluster, member, "all", waiting).await;
    }
    // Paused first, so that none of them cancels the waits of another.
    cluster.members.iter().for_each(|member| member.signal(Signal::STOP));
    cluster.start_all();
    cluster.all_ready().await;
    let client = cluster.sync(0);
    once(&client, async |client| client.publish(&Publish::one("all", "hello")).await).await.unwrap();
    assert_eq!(once(&client, async |client| client.queue("all").await).await.unwrap().ready, 1);
}

const MEMORY_LIMIT_BYTES: u64 = 192 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn members_stay_within_their_memory_while_they_fill_restart_and_catch_up() {
    let mut cluster = Cluster::start(&["sync", "--memory-limit", "192Mi"]).await;
    let (first, body) = (cluster.sync(0), "x".repeat(16 << 10));
    // A new cluster accepts commands of queues when it has seen all members.
    once(&first, async |client| client.consume(&consume("q", 1, 0)).await).await.unwrap();
    cluster.kill(2);
    let batch = Publish::batch("q", vec![NewMessage::text(&body); 32]);
    // More than the 32 MiB that the state may use of this memory; in the long tier, more than all of it.
    let published = sized(48 << 6, 224 << 6);
    let fill = async || {
        for _ in 0..published / 8 / 32 {
            once(&first, async |client| client.publish(&batch).await).await.unwrap();
        }
    };
    join_all((0..8).map(|_| fill())).await;
    let lock = Acquire {
        resource: "a".into(),
        owner: "b".into(),
        mode: Mode::Exclusive,
        ttl_ms: None,
        wait_ms: None,
    };
    once(&first, async |client| client.acquire(&lock).await).await.unwrap();

    let mut peaks = vec![cluster.members[0].memory_bytes("VmHWM"), cluster.members[1].memory_bytes("VmHWM")];
    cluster.start_all();
    cluster.all_ready().await;
    let (last, mut consumed) = (cluster.sync(2), 0);
    while consumed < published {
        let messages =
            once(&last, async |client| client.consume(&consume("q", 100, 0)).await).await.unwrap().messages;
        assert!(!messages.is_empty() && messages.iter().all(|message| message.body.as_ref() == Some(&body)));
        once(&last, async |client| client.ack(&Settle::all("q", &messages)).await).await.unwrap();
        consumed += messages.len() as u64;
    }
    once(&last, async |client| client.publish(&batch).await).await.unwrap();
    peaks.extend((0..MEMBERS).map(|member| cluster.members[member].memory_bytes("VmHWM")));
    assert!(peaks.iter().all(|peak| *peak <= MEMORY_LIMIT_BYTES), "{peaks:?}");
    cluster.assert_no_findings().await;
}
