//! A client may bind its unnamed statement again and again. Drivers rarely do, so the test writes the messages itself.

use bytes::BytesMut;
use postgres_protocol::message::{backend, frontend};
use postgres_protocol::{IsNull, types};
use quartet_test_support::sharded::PASSWORD;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::{Config, NoTls};

use super::{Cluster, Layout, Move};

const ROWS: i64 = 20;

/// Sends `messages`, and then runs the unnamed statement with `key`. Returns the number of rows.
async fn execute(stream: &mut TcpStream, mut messages: BytesMut, key: i64) -> usize {
    let write_key = |key, out: &mut BytesMut| {
        types::int8_to_sql(key, out);
        Ok(IsNull::No)
    };
    assert!(frontend::bind("", "", [1], [key], write_key, [], &mut messages).is_ok());
    frontend::execute("", 0, &mut messages).unwrap();
    frontend::sync(&mut messages);
    stream.write_all(&messages).await.unwrap();

    let mut received = BytesMut::new();
    let mut rows = 0;
    loop {
        match backend::Message::parse(&mut received).unwrap() {
            None => assert!(stream.read_buf(&mut received).await.unwrap() > 0, "the session has ended"),
            Some(backend::Message::DataRow(_)) => rows += 1,
            Some(backend::Message::ErrorResponse(_)) => panic!("the statement fails for the key {key}"),
            Some(backend::Message::ReadyForQuery(_)) => return rows,
            Some(_) => {}
        }
    }
}

/// One shard keeps such a statement without its syntax tree, but two shards need the tree to find the key.
#[tokio::test(flavor = "multi_thread")]
async fn an_unnamed_statement_of_one_shard_finds_its_rows_on_two() {
    let mut cluster = Cluster::start(Layout { shards: vec![1], ..Layout::default() }).await;
    let insert = format!("INSERT INTO data SELECT generate_series(1, {ROWS})");
    cluster.session().await.batch_execute(&insert).await.unwrap();

    let mut stream = TcpStream::connect(("127.0.0.1", cluster.ports()[0])).await.unwrap();
    let mut login = Config::new();
    login.user("app").password(PASSWORD).dbname("app");
    drop(login.connect_raw(&mut stream, NoTls).await.unwrap());

    let mut parse = BytesMut::new();
    frontend::parse("", "SELECT id FROM data WHERE id = $1", [], &mut parse).unwrap();
    assert_eq!(execute(&mut stream, parse, 1).await, 1);

    let shards = json!({"shards": 2, "sharding": [{"table": "data", "column": "id", "hash": {}}]});
    assert!(Move::ask(&mut cluster, 1, shards).create().end(false).await);
    for key in 1..=ROWS {
        assert_eq!(execute(&mut stream, BytesMut::new(), key).await, 1, "{key}");
    }
}
