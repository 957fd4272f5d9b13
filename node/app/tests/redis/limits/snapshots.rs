//! The snapshot of a partition that has all of a member's capacity.

use std::time::{Duration, Instant};

use futures::future::join_all;
use quartet_client::ClientError;
use quartet_client::queue::{NewMessage, Publish};
use quartet_test_support::{Cluster, MEMBERS, pause, sized};

use crate::redis::client::Client;

const PUBLISHERS: usize = 4;

/// Small items cost a snapshot the most. The long form has the sizes of a resource with default settings.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_takes_its_snapshot_without_an_election() {
    let (memory, cache) = sized(("192Mi", "16Mi"), ("1Gi", "64Mi"));
    let role = ["sync", "--durable-keys=*", "--memory-limit", memory, "--cache-max-bytes", cache];
    let cluster = Cluster::start(&role).await;
    let status = cluster.sync(0).status().await.unwrap().partitions.remove(0);
    let leader = usize::from(status.leader.unwrap());

    let mut client = Client::new(&cluster, leader);
    assert_eq!(client.ask(&format!("SET large {}", "x".repeat(256 << 10))), "+OK");
    let keys = fill_durable_keys(&mut client);
    let publishers = (0..PUBLISHERS).map(|publisher| fill_queue(&cluster, leader, publisher));
    let messages: usize = join_all(publishers).await.into_iter().sum();

    // A snapshot is due when the log has grown by the size of the last one.
    let filled_at = cluster.sync(leader).raft_status().await.unwrap().groups[0].applied_index;
    let overwrite = format!("SET large {}", "y".repeat(256 << 10));
    let mut longest = Duration::ZERO;
    while (0..MEMBERS).any(|member| snapshot_index(&cluster, member) < filled_at) {
        let began = Instant::now();
        assert_eq!(client.ask(&overwrite), "+OK");
        longest = longest.max(began.elapsed());
    }

    println!("{keys} keys, {messages} messages: the longest write took {longest:?}");
    assert_eq!(cluster.sync(leader).status().await.unwrap().partitions[0].term, status.term);
}

/// The position in the log of the member's newest snapshot on disk.
fn snapshot_index(cluster: &Cluster, member: usize) -> u64 {
    let files = std::fs::read_dir(cluster.data(member)).unwrap().map(|file| file.unwrap().file_name());
    files.filter_map(|name| name.to_str()?.strip_prefix("snapshot-00000-")?.parse().ok()).max().unwrap_or(0)
}

/// Strings, and as many members of large sets. Returns their number.
fn fill_durable_keys(client: &mut Client) -> usize {
    let mut count = 0;
    loop {
        let names: Vec<_> = (count..count + 500).map(|number| number.to_string()).collect();
        let mut commands: Vec<_> = names.iter().map(|name| format!("SET {name} 1")).collect();
        commands.push(format!("SADD set:{} {}", count / 10_000, names.join(" ")));

        if let Some(error) = client.send(&commands).iter().find(|reply| reply.starts_with('-')) {
            assert!(error.starts_with("-OOM"), "{error}");
            return count;
        }
        count += names.len();
    }
}

/// Each message leaves an ID for deduplication. Returns how many have fitted.
async fn fill_queue(cluster: &Cluster, member: usize, publisher: usize) -> usize {
    let client = cluster.sync(member);
    let message = |number| NewMessage { dedup_id: Some(format!("{number}")), ..NewMessage::text("x") };
    let mut count = 0;
    loop {
        let batch = Publish::batch(format!("jobs-{publisher}"), (count..count + 100).map(message).collect());
        match client.publish(&batch).await {
            Ok(_) => count += 100,
            Err(ClientError::Refused { status: 429, .. }) => return count,
            Err(ClientError::Refused { status: 503, .. }) => pause().await,
            Err(error) => panic!("{error}"),
        }
    }
}
