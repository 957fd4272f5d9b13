//! A copy goes on after a connection was closed only on the receiving side, as by a NAT.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use quartet_client::import::Phase;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};

use super::import::Import;
use super::oracle::rows;
use super::{Cluster, Layout, Move};

const DATA: &str = "CREATE TABLE data (id int PRIMARY KEY); INSERT INTO data VALUES (1), (2)";

/// The slots whose first connection was closed.
type Closed = Arc<Mutex<HashSet<String>>>;

/// Passes connections on to a port. Returns its own port.
async fn start_nat(port: u16, closed: Closed) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(pass_on(client, port, closed.clone()));
        }
    });
    own
}

async fn pass_on(mut client: TcpStream, port: u16, closed: Closed) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    [&client, &server].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let (count, is_request) = tokio::select! {
            count = client.read(&mut request) => (count?, true),
            count = server.read(&mut response) => (count?, false),
        };
        if count == 0 {
            return Ok(());
        }
        if !is_request {
            client.write_all(&response[..count]).await?;
            continue;
        }

        server.write_all(&request[..count]).await?;
        let text = String::from_utf8_lossy(&request[..count]);
        let slot =
            text.split_once("START_REPLICATION SLOT").and_then(|(_, rest)| rest.split_once(" LOGICAL"));
        if slot.is_some_and(|(slot, _)| closed.lock().unwrap().insert(slot.to_owned())) {
            // The sender has the slot when it answers.
            server.read_u8().await?;
            drop(client);
            return copy(&mut server, &mut sink()).await.map(drop);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_ends_the_sender_of_a_half_closed_connection() {
    let closed = Closed::default();
    let mut import = Import::new(DATA, 1).await;
    let port = start_nat(import.source.port, closed.clone()).await;
    import.ask(|request| (request.source.port, request.finish) = (port, true));
    import.cluster.start_all().await;

    let end = import.until(|it| matches!(it.phase, Phase::Done | Phase::Failed)).await;
    assert_eq!(end.phase, Phase::Done, "{end:?}");
    assert_eq!(rows(&import.cluster.session().await, "TABLE data").await.unwrap().len(), 2);
    assert_eq!(closed.lock().unwrap().len(), 2, "the slots of the stream and of the table");
    import.leaves_nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_ends_the_sender_of_a_half_closed_connection() {
    let closed = Closed::default();
    let mut cluster = Cluster::new(&Layout { shards: vec![1], init_sql: DATA, ..Layout::default() });
    let old = &mut cluster.shards[0][0];
    old.advertised = start_nat(old.port, closed.clone()).await;
    cluster.start_all().await;
    cluster.session().await.batch_execute("TABLE data").await.unwrap();

    assert!(Move::ask(&mut cluster, 1, json!({"shards": 1})).create().end(false).await);
    assert_eq!(rows(&cluster.session().await, "TABLE data").await.unwrap().len(), 2);
    assert!(closed.lock().unwrap().len() >= 2, "the slots of the stream and of the table");
}
