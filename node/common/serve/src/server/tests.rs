use std::net::Ipv4Addr;

use axum::routing::{get, post};
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::body::BYTES_MAX;

const SHORT: Duration = Duration::from_millis(200);
const SHORT_TIMEOUTS: Timeouts = Timeouts { head: SHORT, body: SHORT, answer: SHORT };
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

async fn start(router: Router, connections_max: usize, timeouts: Timeouts) -> (Server, SocketAddr) {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let listener = Bounded::bind(any, connections_max).await.unwrap();
    let address = listener.listener.local_addr().unwrap();
    (Server::with_timeouts(listener, router, timeouts), address)
}

async fn connect(address: SocketAddr, sends: &[u8]) -> TcpStream {
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(sends).await.unwrap();
    connection
}

async fn status(connection: &mut TcpStream) -> String {
    let mut head = [0; 12];
    connection.read_exact(&mut head).await.unwrap();
    String::from_utf8_lossy(&head).into_owned()
}

/// Everything up to the end of the connection.
async fn rest(connection: &mut TcpStream) -> String {
    let mut rest = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(20), connection.read_to_end(&mut rest));
    read.await.unwrap().unwrap();
    String::from_utf8_lossy(&rest).into_owned()
}

fn hello() -> Router {
    Router::new().route("/", get(|| async { "hello" })).route("/", post(|body: String| async { body }))
}

#[tokio::test]
async fn a_request_has_the_client_address() {
    let echo = async |ConnectInfo(from): ConnectInfo<SocketAddr>| from.to_string();
    let (_server, address) = start(Router::new().route("/", get(echo)), 1, SHORT_TIMEOUTS).await;
    let mut connection = connect(address, GET).await;
    let own = connection.local_addr().unwrap().to_string();
    assert!(rest(&mut connection).await.ends_with(&own));
}

#[tokio::test]
async fn a_connection_beyond_the_limit_waits_until_another_ends() {
    let (_server, address) = start(hello(), 1, Timeouts::DEFAULT).await;
    let mut first = connect(address, GET).await;
    assert_eq!(status(&mut first).await, "HTTP/1.1 200");
    let mut second = connect(address, GET).await;
    let early = tokio::time::timeout(Duration::from_millis(200), status(&mut second)).await;
    assert!(early.is_err(), "there was no room for it");
    drop(first);
    assert_eq!(status(&mut second).await, "HTTP/1.1 200");
}

#[tokio::test]
async fn idle_connections_and_incomplete_headers_time_out() {
    let (_server, address) = start(hello(), 3, SHORT_TIMEOUTS).await;
    for sends in [&b""[..], b"GET / HT", &GET[..GET.len() - 2]] {
        assert_eq!(rest(&mut connect(address, sends).await).await, "");
    }
    let answered = rest(&mut connect(address, GET).await).await;
    assert!(answered.starts_with("HTTP/1.1 200") && answered.ends_with("hello"), "{answered}");
}

#[tokio::test]
async fn an_incomplete_body_is_answered_with_408() {
    let (_server, address) = start(hello(), 1, SHORT_TIMEOUTS).await;
    let half = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nhello";
    let answered = rest(&mut connect(address, half).await).await;
    assert!(answered.starts_with("HTTP/1.1 408") && answered.contains("body_timeout"), "{answered}");
    let whole = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello";
    let answered = rest(&mut connect(address, whole).await).await;
    assert!(answered.starts_with("HTTP/1.1 200") && answered.ends_with("hello"), "{answered}");
}

#[tokio::test]
async fn a_body_that_arrives_too_slowly_is_answered_with_408() {
    let (_server, address) = start(hello(), 1, SHORT_TIMEOUTS).await;
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n";
    let (mut answers, mut drip) = connect(address, head).await.into_split();
    let mut piece = tokio::time::interval(SHORT / 10);
    let dripping = async {
        while drip.write_all(b"x").await.is_ok() {
            piece.tick().await;
        }
        std::future::pending::<()>().await;
    };
    let mut head = [0; 12];
    let head_bytes = head.len();
    let answered = tokio::time::timeout(Duration::from_secs(20), answers.read_exact(&mut head));
    tokio::select! {
        answered = answered => assert_eq!(answered.unwrap().unwrap(), head_bytes),
        () = dripping => {}
    }
    assert_eq!(&head, b"HTTP/1.1 408");
}

#[tokio::test]
async fn a_body_that_arrives_steadily_does_not_time_out() {
    let (_server, address) = start(hello(), 1, SHORT_TIMEOUTS).await;
    let (piece, pieces) = ([b'x'; 512], 40);
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", piece.len() * pieces);
    let mut client = connect(address, head.as_bytes()).await;
    let mut beat = tokio::time::interval(SHORT / 10);
    for _ in 0..pieces {
        beat.tick().await;
        client.write_all(&piece).await.unwrap();
    }
    assert_eq!(status(&mut client).await, "HTTP/1.1 200", "after four times the timeout");
}

#[tokio::test]
async fn a_body_that_is_too_large_is_not_read_to_its_end() {
    let (_server, address) = start(crate::routes::only(hello()), 1, Timeouts::DEFAULT).await;
    let mut long = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000000\r\n\r\n".to_vec();
    long.resize(long.len() + BYTES_MAX + 1, b'x');
    let answered = tokio::time::timeout(Duration::from_secs(20), async {
        status(&mut connect(address, &long).await).await
    });
    assert_eq!(answered.await.unwrap(), "HTTP/1.1 413");
}

#[tokio::test]
async fn a_slow_answer_does_not_time_out() {
    let slow = || async {
        tokio::time::sleep(5 * SHORT).await;
        "after all"
    };
    let (_server, address) = start(Router::new().route("/", get(slow)), 1, SHORT_TIMEOUTS).await;
    let answered = rest(&mut connect(address, GET).await).await;
    assert!(answered.starts_with("HTTP/1.1 200") && answered.ends_with("after all"), "{answered}");
}

#[tokio::test]
async fn a_client_whose_host_has_disappeared_is_detected() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    prepare(&stream, Timeouts::DEFAULT).unwrap();
    assert!(sockopt::socket_keepalive(&stream).unwrap());
    let asks_for = sockopt::tcp_keepidle(&stream).unwrap() + sockopt::tcp_keepintvl(&stream).unwrap();
    assert!(asks_for < Timeouts::DEFAULT.answer);
    let gives_up_ms = sockopt::tcp_user_timeout(&stream).unwrap();
    assert_eq!(Duration::from_millis(gives_up_ms.into()), Timeouts::DEFAULT.answer);
}

#[tokio::test]
async fn a_shutdown_answers_requests_and_closes_idle_connections() {
    let (started, go) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (tell, wait) = (Arc::clone(&started), Arc::clone(&go));
    let slow = move || async move {
        tell.notify_one();
        wait.notified().await;
        "done"
    };
    let router = hello().route("/slow", get(slow));
    let (server, address) = start(router, 2, Timeouts::DEFAULT).await;
    let mut idle = connect(address, GET).await;
    assert_eq!(status(&mut idle).await, "HTTP/1.1 200");
    let mut waits = connect(address, b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").await;
    started.notified().await;
    let stopped = tokio::spawn(server.stop(Duration::from_secs(20)));
    rest(&mut idle).await;
    go.notify_one();
    let answered = rest(&mut waits).await;
    assert!(answered.starts_with("HTTP/1.1 200") && answered.ends_with("done"), "{answered}");
    stopped.await.unwrap();
}

#[tokio::test]
async fn a_shutdown_aborts_requests_that_take_too_long() {
    let started = Arc::new(Notify::new());
    let tell = Arc::clone(&started);
    let never = move || async move {
        tell.notify_one();
        std::future::pending::<()>().await;
    };
    let (server, address) = start(Router::new().route("/", get(never)), 1, Timeouts::DEFAULT).await;
    let mut waits = connect(address, GET).await;
    started.notified().await;
    server.stop(Duration::from_millis(50)).await;
    assert_eq!(rest(&mut waits).await, "");
}
