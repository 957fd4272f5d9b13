//! A cluster whose room for durable keys is full.

use quartet_client::partition_of;
use quartet_test_support::Cluster;

use crate::redis::client::Client;

/// Above the size of a lock, so that it gets no reserve.
pub(super) const FILLER_BYTES: usize = 3000;

/// Writes durable keys until each partition refuses one. Returns the keys of each partition.
pub(super) fn fill_room(client: &mut Client, partitions: u16) -> Vec<Vec<String>> {
    let value = "0".repeat(FILLER_BYTES);
    let mut fill = |partition| {
        let mut written = Vec::new();
        for key in keys_in("key:filler", partition, partitions) {
            match client.ask(&format!("SET {key} {value}")).as_str() {
                "+OK" => written.push(key),
                reply if reply.starts_with("-OOM") => break,
                reply => println!("while filling the room: {reply}"),
            }
        }
        written
    };
    (0..partitions).map(&mut fill).collect()
}

/// Names of one length.
pub(super) fn keys_in(prefix: &str, partition: u16, partitions: u16) -> impl Iterator<Item = String> {
    let keys = (0..100_000).map(move |number| format!("{prefix}{number:05}"));
    keys.filter(move |key| partition_of(key, partitions) == partition)
}

/// The keys `key:*` are durable.
pub(super) async fn small_cluster(partitions: u16) -> Cluster {
    let partitions = partitions.to_string();
    Cluster::start(&[
        "sync",
        "--partitions",
        &partitions,
        "--cache-max-bytes",
        "1Mi",
        "--durable-keys",
        "key:*",
    ])
    .await
}
