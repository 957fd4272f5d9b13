//! SyncCluster: locks, queues and durable keys.

use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;

use quartet_client::SyncClient;
use quartet_client::lock::{Acquire, Grant, Mode};
use quartet_client::queue::{Consume, Publish, Published};
use quartet_sync::partition::LEVEL;
use quartet_test_support::installed::run;
use quartet_test_support::{loopback, until};

use super::archive::{Archive, CLIENT_PORT, ITEMS, Unpacked};
use super::levels;
use crate::bucket::Server;

const ROLE: &[&str] = &["sync", "--durable-keys=set:*"];
/// Every accepted member supports this level, so a leader need not wait for the others.
const LEVEL_WITH_A_MEMBER_DOWN: u32 = 5;
/// The letters at the end of each message in the queue `large`.
const PADDING_BYTES: usize = 220_000;

#[tokio::test(flavor = "multi_thread")]
async fn volumes_have_all_that_was_acknowledged_and_get_todays_level() {
    for archive in Archive::find("sync", &["222746ee", "663fc257", "10a591e6", "58cef181"]) {
        let volumes = archive.volumes().await;
        let partitions = partitions(&volumes);
        let mut members = [0, 1, 2].map(|ordinal| {
            let redis = format!("--redis={}", volumes.port(CLIENT_PORT + ordinal));
            volumes.member(&[ROLE, &[&redis, &format!("--partitions={partitions}")]].concat(), ordinal)
        });

        members[0].start();
        members[1].start();
        volumes.await_ready(0).await;
        levels::SYNC.await_level(&volumes.path("0"), partitions, LEVEL_WITH_A_MEMBER_DOWN).await;
        let client = SyncClient::new(&volumes.url(0)).unwrap();
        check_locks(&volumes, &client).await;
        check_keys(&volumes, volumes.port(CLIENT_PORT));

        members[2].start();
        volumes.await_ready(2).await;
        levels::SYNC.await_level(&volumes.path("2"), partitions, LEVEL).await;
        let client = SyncClient::new(&volumes.url(2)).unwrap();
        check_locks(&volumes, &client).await;
        release_locks(&volumes, &client).await;
        check_new_tokens(&volumes, &client).await;
        check_keys(&volumes, volumes.port(CLIENT_PORT + 2));
        check_queues(&volumes, &client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_have_all_messages_and_durable_keys() {
    let server = Server::start().await;
    for backups in
        Archive::find("sync", &["663fc257", "10a591e6", "58cef181"]).iter().filter_map(Archive::backups)
    {
        let restore = backups.upload(&server, "synccluster").await;
        let partitions = format!("--partitions={}", partitions(&backups));
        let cluster = backups.restore(&[ROLE, &[&partitions]].concat(), &restore).await;

        // A restore releases all locks.
        check_new_tokens(&backups, &cluster.sync(0)).await;
        check_keys(&backups, loopback(cluster.redis[0]));
        check_queues(&backups, &cluster.sync(0)).await;
    }
}

/// The archives of releases without lists have two.
fn partitions(written: &Unpacked) -> usize {
    written.acknowledged("partitions").map_or(2, |text| text.trim().parse().unwrap())
}

fn acquire(resource: &str) -> Acquire {
    let (resource, owner) = (resource.into(), "new".into());
    Acquire { resource, owner, mode: Mode::Exclusive, ttl_ms: None, wait_ms: None }
}

pub(super) async fn check_locks(written: &Unpacked, client: &SyncClient) {
    for grant in written.answers::<Grant>("locks").unwrap() {
        let lock = until("the partition answers", async || client.lock(&grant.resource).await.ok()).await;
        let holders: Vec<_> = lock.holders.iter().map(|it| (&it.owner, it.fencing_token)).collect();
        assert_eq!(holders, [(&grant.owner, grant.fencing_token)]);
        assert_eq!(client.acquire(&acquire(&grant.resource)).await.unwrap_err().code(), Some("held"));
    }
}

/// The next holder of each lock gets a higher token. The locks must be free.
async fn check_new_tokens(written: &Unpacked, client: &SyncClient) {
    for old in written.answers::<Grant>("locks").unwrap() {
        let new =
            until("the lock is free", async || client.acquire(&acquire(&old.resource)).await.ok()).await;
        assert!(new.fencing_token > old.fencing_token, "{new:?} follows {old:?}");
    }
}

async fn release_locks(written: &Unpacked, client: &SyncClient) {
    for grant in written.answers::<Grant>("locks").unwrap() {
        client.release_owner(&grant.owner).await.unwrap();
    }
}

/// Receives the messages, so it works only once.
async fn check_queues(written: &Unpacked, client: &SyncClient) {
    let Some(jobs) = written.answers::<Published>("jobs") else { return };
    let duplicate = Publish { dedup_id: Some("id-1".into()), ..Publish::one("jobs", "again") };
    assert_eq!(client.publish(&duplicate).await.unwrap(), jobs[0]);

    for (queue, padding) in [("jobs", String::new()), ("large", "x".repeat(PADDING_BYTES))] {
        let visibility_timeout_ms = Some(600_000);
        let consume = Consume { queue: queue.into(), visibility_timeout_ms, ..Consume::default() };
        let published: Vec<Published> = written.answers(queue).unwrap();

        for (published, number) in published.into_iter().zip(1..) {
            let message = client.consume(&consume).await.unwrap().messages.remove(0);
            assert_eq!(Some(message.msg_id), published.msg_id);
            assert!(message.body == Some(format!("message {number}{padding}")), "{number} of {queue}");
        }
        let status = client.queue(queue).await.unwrap();
        assert_eq!((status.ready, status.in_flight), (0, ITEMS as u64), "{queue}");
    }
}

fn check_keys(written: &Unpacked, member: SocketAddr) {
    let Some(replies) = written.acknowledged("replies") else { return };
    let redis = || {
        let mut command = Command::new("redis-cli");
        command.args(["--csv", "-u", &format!("redis://{member}")]);
        command
    };

    let reads = written.acknowledged("reads").unwrap();
    let found = run(redis().stdin(File::open(written.path("acknowledged/reads")).unwrap()));
    assert_eq!(found.lines().count(), replies.lines().count());
    for ((found, reply), read) in found.lines().zip(replies.lines()).zip(reads.lines()) {
        assert_eq!(found, reply, "{read}");
    }

    // They were set to expire after ten days. The time without a leader does not count.
    for key in ["expiring:1", "expiring:20"] {
        let seconds: u64 = run(redis().args(["TTL", key])).trim().parse().unwrap();
        assert!((860_000..=864_000).contains(&seconds), "{key} expires in {seconds} s");
    }
}
