//! The requests that the shards get for a transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use memchr::memmem::find;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{Cluster, shared};
use crate::pool::tiny_pool_of;
use crate::sessions::{ids, refused, run, test};

/// Sees the connections of the user `app`.
#[derive(Default)]
struct Relay {
    requests: AtomicUsize,
    describes: AtomicUsize,
    spoils_begin: AtomicBool,
}

impl Relay {
    async fn before(cluster: &Cluster) -> Arc<Self> {
        let relay = Arc::new(Self::default());
        for (shard, server) in cluster.shards.iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (address, server, relay) =
                (listener.local_addr().unwrap().to_string(), server.address(), relay.clone());
            cluster.view.send_modify(|view| view.shards[shard].primary.as_mut().unwrap().address = address);
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(relay.clone().pass_on(client, server.clone()));
                }
            });
        }
        relay
    }

    async fn pass_on(self: Arc<Self>, client: TcpStream, server: String) -> std::io::Result<()> {
        let ((mut requests, mut client), (mut responses, mut server)) =
            (client.into_split(), TcpStream::connect(server).await?.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut client).await });
        let (mut buffer, mut is_user) = (vec![0; 1 << 16], false);
        while let count @ 1.. = requests.read(&mut buffer).await? {
            let request = &mut buffer[..count];
            is_user |= find(request, b"user\0app\0").is_some();
            self.requests.fetch_add(is_user.into(), SeqCst);
            self.describes.fetch_add(find(request, b"D\0\0\0\x06P\0").is_some().into(), SeqCst);
            if let Some(at) =
                find(request, b"BEGIN\0").filter(|_| is_user && self.spoils_begin.swap(false, SeqCst))
            {
                request[at] = b'X';
            }
            server.write_all(request).await?;
        }
        Ok(())
    }
}

#[test]
fn begin_needs_no_request_of_its_own_and_nothing_runs_if_it_fails() {
    test(async |cluster| {
        let (relay, client) = (Relay::before(&cluster).await, cluster.client().await);
        run(&client, "INSERT INTO data VALUES (1), (9)").await;
        for (keys, expected) in [(&[2][..], 2), (&[3, 8], 6)] {
            relay.requests.store(0, SeqCst);
            for (begin, key) in ["BEGIN;", ""].iter().zip(keys) {
                run(&client, &format!("{begin} INSERT INTO data VALUES ({key})")).await;
            }
            run(&client, "COMMIT").await;
            assert_eq!(relay.requests.load(SeqCst), expected);
        }

        for write in
            ["DELETE FROM data WHERE id = 1", "DELETE FROM data", "INSERT INTO data VALUES (7, now())"]
        {
            relay.spoils_begin.store(true, SeqCst);
            assert_eq!(refused(&client, &format!("BEGIN; {write}")).await, "40001", "{write}");
            run(&client, "COMMIT").await;
            assert_eq!(ids(&client).await, [1, 2, 3, 8, 9], "{write}");
        }
    });
}

#[test]
fn a_prepared_statement_is_one_request_and_is_described_only_once() {
    test(async |cluster| {
        let (relay, client) = (Relay::before(&cluster).await, cluster.client().await);
        run(&client, "INSERT INTO data VALUES (9)").await;

        for sql in ["SELECT * FROM data WHERE id = $1", "UPDATE data SET value = 'a' WHERE id = $1"] {
            let statement = client.prepare(sql).await.unwrap();
            client.execute(&statement, &[&9_i64]).await.unwrap();
            relay.requests.store(0, SeqCst);
            relay.describes.store(0, SeqCst);

            assert_eq!(client.execute(&statement, &[&9_i64]).await.unwrap(), 1);
            assert_eq!((relay.requests.load(SeqCst), relay.describes.load(SeqCst)), (1, 0), "{sql}");
        }
    });
}

/// The requests for the second of two runs, in a database with one shard.
async fn requests_on_one_shard(messages: &[&str]) -> usize {
    let cluster = tiny_pool_of(1).await;
    let relay = Relay::before(&cluster).await;
    let client = cluster.client().await;
    for _ in 0..2 {
        relay.requests.store(0, SeqCst);
        for sql in messages {
            run(&client, sql).await;
        }
    }
    relay.requests.load(SeqCst)
}

#[test]
fn one_shard_reads_the_settings_of_a_transaction_only_at_its_end() {
    let messages = ["BEGIN", "SELECT set_config('app.tenant', '7', true)", "TABLE data", "COMMIT"];
    assert_eq!(shared().block_on(requests_on_one_shard(&messages)), messages.len() + 1);
}

#[test]
fn further_commands_of_a_migration_on_one_shard_are_one_request_each() {
    let requests = |rounds| {
        let commands = [
            "ALTER TABLE plain ADD FOREIGN KEY (x) REFERENCES data",
            "ALTER TABLE plain DISABLE TRIGGER USER",
        ];
        let messages = [&["BEGIN"][..], &commands.repeat(rounds), &["ROLLBACK"]].concat();
        shared().block_on(requests_on_one_shard(&messages))
    };
    assert_eq!(requests(6) - requests(1), 10);
}
