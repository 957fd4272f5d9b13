//! Members at the limits of their memory and disks.

use quartet_client::storage::StorageClient;
use quartet_test_support::until_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::common::{Cluster, content};

/// More than the kernel buffers for a client that does not read.
const LONG: usize = 16 << 20;

/// A client that sends this and then neither reads nor writes.
async fn stalled(cluster: &Cluster, request: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let address = cluster.url(0).trim_start_matches("http://").parse().unwrap();
    let mut connection = socket.connect(address).await.unwrap();
    connection.write_all(request.as_bytes()).await.unwrap();
    connection
}

async fn status(connection: &mut TcpStream) -> String {
    let mut line = [0; 12];
    connection.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line[9..]).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_delay_no_other_request() {
    let cluster = Cluster::stopped(1).started().await;
    let long = cluster.put(0, "long", &content(LONG)).await.file_key;
    let download = format!("GET /files/{long} HTTP/1.1\r\nHost: a\r\n\r\n");
    let upload = format!(
        "POST /files?filename=a HTTP/1.1\r\nHost: a\r\nContent-Length: {LONG}\r\nExpect: 100-continue\r\n\r\n"
    );
    let mut slow = Vec::new();
    for (request, expected) in [(&download, "200"), (&upload, "100")].repeat(60) {
        let mut connection = stalled(&cluster, request).await;
        assert_eq!(status(&mut connection).await, expected, "after {} slow clients", slow.len());
        slow.push(connection);
    }
    let byte = cluster.put(0, "byte", b"x").await.file_key;
    assert_eq!(cluster.get(0, byte).await, b"x");
    assert!(cluster.get(0, long).await == content(LONG));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_refused_before_their_records_outgrow_the_memory() {
    let mut cluster = Cluster::stopped(1);
    cluster.memory_bytes = 512 << 10;
    let mut cluster = cluster.started().await;
    let fill = async |client: StorageClient, name: &str| {
        let mut keys = Vec::new();
        loop {
            match client.put(name, "x").await {
                Ok(stored) => keys.push(stored.file_key),
                Err(error) => {
                    assert_eq!(
                        (error.status(), error.code()),
                        (Some(429), Some("too_many_files")),
                        "{error}"
                    );
                    return keys;
                }
            }
            assert!(keys.len() < 400, "the records are larger than the memory");
        }
    };
    let long_names = fill(cluster.client(0), &"n".repeat(1024)).await;
    cluster.stop_node(0).await;
    let cluster = cluster.started().await;
    assert_eq!(cluster.get(0, long_names[0]).await, b"x");
    assert!(fill(cluster.client(0), "n").await.is_empty());
    for key in &long_names {
        assert!(cluster.client(0).delete(*key).await.unwrap());
    }
    assert!(fill(cluster.client(0), "n").await.len() > 5 * long_names.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_still_sends_gets_the_refusal() {
    let mut cluster = Cluster::stopped(1);
    cluster.reserve_bytes = u64::MAX / 2;
    let cluster = cluster.started().await;
    let head = format!("POST /files?filename=a HTTP/1.1\r\nHost: a\r\nContent-Length: {LONG}\r\n\r\n");
    let mut connection = stalled(&cluster, &head).await;
    connection.write_all(&vec![0; LONG]).await.unwrap();
    assert_eq!(status(&mut connection).await, "507");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_stores_files_on_the_others_and_a_file_that_fits_nowhere_is_refused_at_once() {
    let mut cluster = Cluster::stopped(3);
    cluster.copies = Some(1);
    for (node, reserve_bytes) in [(0, u64::MAX / 2), (1, 0), (2, 0)] {
        cluster.reserve_bytes = reserve_bytes;
        cluster.start_node(node).await;
    }
    cluster.all_ready().await;
    let client = cluster.client(0);
    until_true("the member knows the others", async || {
        client.check_nodes().await.is_ok_and(|it| it.nodes.len() == 3)
    })
    .await;
    let stored = cluster.put(0, "a", b"elsewhere").await;
    assert_eq!(cluster.get(0, stored.file_key).await, b"elsewhere");
    let head =
        format!("POST /files?filename=a HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", 1_u64 << 60);
    assert_eq!(status(&mut stalled(&cluster, &head).await).await, "507");
}
