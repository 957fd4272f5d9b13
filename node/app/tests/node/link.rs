//! The relay with which other tests count round trips.

use std::time::Duration;

use futures::future::join_all;
use quartet_test_support::{Link, Speed, loopback};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

async fn connections_to_an_echo(link: &mut Link, count: usize) -> Vec<TcpStream> {
    let listener = TcpListener::bind(loopback(0)).await.unwrap();
    let address = link.to(listener.local_addr().unwrap()).await;

    let mut connections = Vec::new();
    for _ in 0..count {
        connections.push(TcpStream::connect(address).await.unwrap());
        let (mut from, mut to) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
    }
    connections
}

async fn echo(connection: &mut TcpStream, bytes: &[u8]) {
    let (mut from, mut to) = connection.split();
    let mut answer = vec![0; bytes.len()];

    tokio::try_join!(to.write_all(bytes), from.read_exact(&mut answer)).unwrap();
    assert!(answer == bytes);
}

#[tokio::test]
async fn requests_side_by_side_are_one_round_trip_and_those_in_turn_are_several() {
    let mut link = Link::default();
    link.set_delay(Duration::from_millis(200));
    let mut connections = connections_to_an_echo(&mut link, 3).await;

    let all = join_all(connections.iter_mut().map(|connection| echo(connection, b"together")));
    let (_, traffic) = link.record(all).await;
    assert_eq!((traffic.round_trips(), traffic.request_bytes(), traffic.answer_bytes()), (1, 24, 24));

    let in_turn = async {
        for (connection, text) in connections.iter_mut().zip([b"work", b"ping", b"work"]) {
            echo(connection, text).await;
        }
    };
    let ((), traffic) = link.record(in_turn).await;
    assert_eq!(traffic.round_trips(), 3);
    assert_eq!(traffic.only(|request| request.bytes == b"work").round_trips(), 2);
}

#[tokio::test]
async fn a_slow_link_passes_all_bytes_in_their_order() {
    let mut link = Link::default();
    link.set_delay(Duration::from_millis(2));
    link.set(Speed::BytesPerSecond(8 << 20));
    let mut connections = connections_to_an_echo(&mut link, 1).await;

    let bytes: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect();
    echo(&mut connections[0], &bytes).await;
    assert!(link.slow_bytes() > 0);
}
