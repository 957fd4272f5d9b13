//! Uploads and deletions of a StorageCluster.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use quartet_client::storage::{NodeState, QueueStatus, StoredFile};
use quartet_test_support::{
    Cluster, Founder, Link, MEMBERS, Speed, loopback, random, sized, until, until_true,
};
use serde_json::json;
use uuid::Uuid;

use super::{FAR, Host};
use crate::transfers::raft::leader;

const SMALL_BYTES: usize = 1000;
const LARGE_BYTES: usize = 30_000_000;
const WRONG_BY_SECONDS: i64 = 8 * 24 * 3600;
const SECRET: &str = "the-secret-of-the-test";

struct Files {
    cluster: Cluster,
    hosts: Vec<Host>,
    /// The relay in front of each member's port for blocks.
    links: Vec<Link>,
}

impl Files {
    async fn start(options: &[&str]) -> Self {
        let mut cluster = Cluster::stopped(&[&["storage"], options].concat(), MEMBERS, Founder::Peers);
        let hosts = Host::of_each(&mut cluster);
        let mut links = Vec::new();
        for member in 0..MEMBERS {
            let mut link = Link::default();
            cluster.relay_blocks(member, &mut link).await;
            links.push(link);
        }
        let settings =
            json!({"buckets": ["declared"], "keys": [{"accessKeyId": "app", "secretAccessKey": SECRET}]});
        std::fs::write(cluster.s3_settings(), settings.to_string()).unwrap();

        cluster.start_all();
        cluster.all_ready().await;
        let files = Self { cluster, hosts, links };
        files.heal().await;
        files
    }

    async fn put(&self, member: usize, case: &str, bytes: usize) -> StoredFile {
        let (client, content) = (self.cluster.storage(member), content(bytes));
        let began = Instant::now();
        let file = client.put(case, content).await.unwrap();
        println!("{case}: {bytes} bytes in {:.2?}, {:?}", began.elapsed(), file.replication);
        file
    }

    /// Ends all faults, and waits until all members are up and have their copies.
    async fn heal(&self) {
        for (host, link) in self.hosts.iter().zip(&self.links) {
            host.delay_syncs(0);
            link.set(Speed::Full);
        }
        for client in (0..MEMBERS).map(|member| self.cluster.storage(member)) {
            until_true("all members have their copies", async || {
                let nodes = client.check_nodes().await.map_or_default(|list| list.nodes);
                nodes.iter().filter(|node| node.status == NodeState::Up && node.pending == 0).count()
                    == MEMBERS
            })
            .await;
        }
    }

    fn block(&self, member: usize, key: Uuid) -> PathBuf {
        let name = key.to_string();
        self.cluster.data(member).join("blocks").join(&name[name.len() - 2..]).join(name)
    }

    /// A request for uploads, from a client whose clock is shifted like its member's. None unless it succeeds.
    async fn uploads(&self, member: usize, shift_seconds: i64, method: &str, path: &str) -> Option<String> {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        const BODY: &str = "UNSIGNED-PAYLOAD";
        let host = loopback(self.cluster.s3[member]);
        let now = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(shift_seconds);
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/us-east-1/s3/aws4_request", now.strftime("%Y%m%d"));

        let headers = format!("host:{host}\nx-amz-content-sha256:{BODY}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\nuploads=\n{headers}\n{SIGNED}\n{BODY}");
        let signature = quartet_client::signature::signature(SECRET, &time, &scope, canonical.as_bytes());
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential=app/{scope}, SignedHeaders={SIGNED}, Signature={signature}");

        let http = quartet_client::http().build().unwrap();
        let request = http
            .request(method.parse().unwrap(), format!("http://{host}{path}?uploads"))
            .header("x-amz-content-sha256", BODY)
            .header("x-amz-date", time)
            .header("authorization", authorization);
        request.send().await.ok()?.error_for_status().ok()?.text().await.ok()
    }
}

fn content(bytes: usize) -> Vec<u8> {
    // The length is a prime number, so that chunks differ.
    let pattern: Vec<u8> = (0..251).collect();
    let mut content = pattern.repeat(bytes.div_ceil(pattern.len()));
    content.truncate(bytes);
    content
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_leaves_a_slow_member_to_the_queue() {
    let files = Files::start(&["--recovery-interval=1s", "--replication-timeout=10m"]).await;
    for bytes in [SMALL_BYTES, LARGE_BYTES] {
        assert_eq!(files.put(0, "healthy", bytes).await.replication.failed, 0);
    }

    files.hosts[FAR].delay_syncs(3000);
    for member in [0, 0, FAR, FAR] {
        assert_eq!(files.put(member, "slow syncs", SMALL_BYTES).await.replication.failed, 1);
    }
    let client = files.cluster.storage(0);
    until_true("the growing queue is reported", async || {
        client.put("more", content(SMALL_BYTES)).await.unwrap();
        files.cluster.members.iter().any(|member| member.output().contains("queue keeps growing"))
    })
    .await;
    files.heal().await;

    let slow = Speed::SharedBytesPerSecond(1_000_000);
    for (case, speed, bytes) in [("slow link", slow, LARGE_BYTES), ("unreachable", Speed::Held, 8_000_000)] {
        files.links[FAR].set(speed);
        for _ in 0..2 {
            assert_eq!(files.put(1, case, bytes).await.replication.failed, 1);
        }
        files.heal().await;
    }
    until_true("uploads have all copies again", async || {
        files.put(1, "healed", LARGE_BYTES).await.replication.failed == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_random_slow_members_each_file_gets_all_copies_or_is_deleted() {
    let files = Files::start(&[]).await;
    let mut random = random();
    let mut kept = Vec::new();

    for _ in 0..sized(25, 150) {
        let slow = random.usize(..MEMBERS);
        files.hosts[slow].delay_syncs(random.choice([0, 0, 300]).unwrap());
        files.links[slow].set(random.choice([Speed::Full, Speed::SharedBytesPerSecond(1_000_000)]).unwrap());

        let bytes = random.usize(1..2_000_000) >> random.u32(..8);
        kept.push((files.put(random.usize(..MEMBERS), "random", bytes).await.file_key, bytes));
        if random.u8(..3) == 0 {
            let (key, _) = kept.remove(random.usize(kept.len().saturating_sub(3)..kept.len()));
            assert!(files.cluster.storage(0).delete(key).await.unwrap());
        }
    }

    files.heal().await;
    assert_eq!(files.cluster.storage(0).list("", None, 1000).await.unwrap().files.len(), kept.len());
    for (key, bytes) in kept {
        for member in 0..MEMBERS {
            let block = std::fs::read(files.block(member, key)).unwrap();
            assert!(block.starts_with(&content(bytes)), "member {member} has another content of {key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_copies_share_their_syncs() {
    const FILES: u64 = 400;
    let mut files = Files::start(&[]).await;
    files.cluster.kill(FAR);
    leader(&files.cluster).await;
    let client = files.cluster.storage(0);
    let puts = stream::iter(0..FILES).map(|_| client.put("missed", content(SMALL_BYTES)));
    puts.buffer_unordered(16).for_each(async |stored| drop(stored.unwrap())).await;

    let (began, before) = (Instant::now(), files.hosts[FAR].syncs());
    files.hosts[FAR].delay_syncs(200);
    files.cluster.start_member(FAR);
    until_true("the member has its copies", async || {
        client.replication_queue(Some(QueueStatus::Pending)).await.is_ok_and(|queue| queue.total == 0)
    })
    .await;

    let syncs = files.hosts[FAR].syncs() - before;
    println!("{FILES} copies with {syncs} syncs in {:.2?}", began.elapsed());
    assert!(syncs < FILES / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_copy_is_read_from_another_member() {
    // The member that does not send its copy still counts as up, as with a disk that hangs.
    let files = Files::start(&["--copies=2", "--health-timeout=10m"]).await;
    let key = until("a file has no copy on member 0", async || {
        let key = files.put(0, "healthy", SMALL_BYTES).await.file_key;
        (!files.block(0, key).exists()).then_some(key)
    })
    .await;

    for hanging in [1, FAR, 1] {
        files.links[hanging].set(Speed::Held);
        let began = Instant::now();
        let read = files.cluster.storage(0).get(key).await.unwrap().bytes().await.unwrap();
        println!("member {hanging} hangs: read in {:.2?}", began.elapsed());
        assert_eq!(read, content(SMALL_BYTES));
        files.links[hanging].set(Speed::Full);
    }
    assert!(
        !files.cluster.members[0].output().contains("cannot read a copy"),
        "a read waited for its timeout"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_do_not_wait_for_a_large_repair() {
    let mut files = Files::start(&[]).await;
    let small = files.put(0, "healthy", SMALL_BYTES).await.file_key;
    files.heal().await;
    files.cluster.kill(FAR);
    leader(&files.cluster).await;
    let large = files.put(0, "one is dead", LARGE_BYTES).await.file_key;

    for link in &files.links {
        link.set(Speed::BytesPerSecond(100_000));
    }
    files.cluster.start_member(FAR);
    let client = files.cluster.storage(0);
    let temporary = files.cluster.data(FAR).join("blocks/tmp");
    let is_copying = || std::fs::read_dir(&temporary).is_ok_and(|mut blocks| blocks.next().is_some());
    until_true("the repair has begun", async || is_copying()).await;

    let began = Instant::now();
    assert!(client.delete(small).await.unwrap());
    until_true("the small block is deleted", async || !files.block(FAR, small).exists()).await;
    println!("deleted after {:.2?}", began.elapsed());
    assert!(is_copying());

    assert!(client.delete(large).await.unwrap());
    until_true("the repair of the deleted file has ended", async || !is_copying()).await;
    assert!(!files.block(FAR, large).exists());
    assert_eq!(client.replication_queue(Some(QueueStatus::Pending)).await.unwrap().total, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_wrong_clock_aborts_no_upload_early() {
    const EXPIRY: Duration = Duration::from_secs(8);
    let files = Files::start(&[&format!("--s3-upload-expiry={}s", EXPIRY.as_secs())]).await;

    // The leader aborts uploads, and the member that begins one gives it its time.
    for (leader_shift, own_shift) in [(WRONG_BY_SECONDS, 0), (0, -WRONG_BY_SECONDS), (-WRONG_BY_SECONDS, 0)] {
        let leader = leader(&files.cluster).await.0;
        let own = (leader + 1) % MEMBERS;
        files.hosts[leader].shift_clock(leader_shift);
        files.hosts[own].shift_clock(own_shift);
        files.hosts[(leader + 2) % MEMBERS].shift_clock(0);
        files.heal().await;

        let began = Instant::now();
        until("an upload begins", async || files.uploads(own, own_shift, "POST", "/declared/new").await)
            .await;
        until_true("the upload has expired", async || {
            files
                .uploads(own, own_shift, "GET", "/declared")
                .await
                .is_some_and(|list| !list.contains("<Upload>"))
        })
        .await;

        // A slow machine only makes it later.
        let age = began.elapsed();
        println!("clocks shifted by {leader_shift} s and {own_shift} s: aborted after {age:.1?}");
        assert!(age > EXPIRY * 3 / 4);

        let client = files.cluster.storage(own);
        until("a file is stored", async || client.put("dated", vec![1]).await.ok()).await;
        for file in
            until("the files are listed", async || client.list("dated", None, 100).await.ok()).await.files
        {
            let off = jiff::Timestamp::now().duration_since(file.created_at).abs();
            assert!(off.as_secs() < WRONG_BY_SECONDS / 2, "a file was created at {}", file.created_at);
        }
    }
}
