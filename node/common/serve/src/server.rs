//! An HTTP server with a maximum number of connections, timeouts and graceful shutdown. axum's own server has no such limits.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::{Router, middleware};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quartet_security::{Port, Security, Stream};
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl};
use tokio::io::AsyncRead;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::timeouts::{self, Timeouts};

/// For the operator's port. Only the operator uses it, with one request at a time.
pub const OPERATORS_CONNECTIONS_MAX: usize = 64;
/// How long a client may still send after the last answer.
const LINGER: Duration = Duration::from_secs(10);
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A listening port with a maximum number of connections. Others wait in the kernel's queue, or are refused by the kernel.
#[derive(Debug)]
pub struct Bounded {
    listener: TcpListener,
    places: Arc<Semaphore>,
    tls: (Security, Port),
}

impl Bounded {
    pub async fn bind(address: SocketAddr, connections_max: usize) -> Result<Self, ListenError> {
        let listener = TcpListener::bind(address).await.map_err(|source| ListenError { address, source })?;
        let places = Arc::new(Semaphore::new(connections_max));
        Ok(Self { listener, places, tls: (Security::default(), Port::Clients) })
    }

    /// Accepts TLS, too. [`access::guard`](crate::access::guard) refuses requests.
    #[must_use]
    pub fn with_tls(self, security: &Security, port: Port) -> Self {
        Self { tls: (security.clone(), port), ..self }
    }

    /// The port, also if it was chosen by the kernel.
    pub fn port(&self) -> u16 {
        // Cannot fail: the socket is bound.
        self.listener.local_addr().map_or(0, |address| address.port())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}")]
pub struct ListenError {
    address: SocketAddr,
    source: io::Error,
}

/// If dropped, it shuts down gracefully in the background.
#[derive(Debug)]
pub struct Server {
    finish: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Server {
    pub fn start(listener: Bounded, router: Router) -> Self {
        Self::with_timeouts(listener, router, Timeouts::DEFAULT)
    }

    fn with_timeouts(listener: Bounded, router: Router, timeouts: Timeouts) -> Self {
        let (finish, finishing) = watch::channel(false);
        let router = router.layer(middleware::from_fn_with_state(timeouts, timeouts::with_body));
        let task = tokio::spawn(serve(listener, router, timeouts, finishing));
        Self { finish, task }
    }

    /// Stops accepting connections and waits for requests in progress. After `within`, they are aborted.
    pub async fn stop(mut self, within: Duration) {
        self.finish.send_replace(true);
        if tokio::time::timeout(within, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

/// Runs until shutdown, and until all requests are answered. If dropped, it closes all connections.
async fn serve(bounded: Bounded, router: Router, timeouts: Timeouts, mut finish: watch::Receiver<bool>) {
    let Bounded { listener, places, tls } = bounded;
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let accepted = async {
            // The semaphore is never closed, so this cannot fail.
            let place = Arc::clone(&places).acquire_owned().await.ok();
            listener.accept().await.map(|(stream, from)| (stream, from, place))
        };
        let accepted = tokio::select! {
            accepted = accepted => accepted,
            () = finishes(&mut finish) => break,
        };
        match accepted {
            Ok((stream, from, place)) => {
                let connection =
                    connection(stream, from, tls.clone(), router.clone(), timeouts, finish.clone());
                connections.spawn(async move {
                    connection.await;
                    drop(place);
                });
            }
            // The connection ended before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn connection(
    stream: TcpStream,
    from: SocketAddr,
    (security, port): (Security, Port),
    router: Router,
    timeouts: Timeouts,
    mut finish: watch::Receiver<bool>,
) {
    if let Err(error) = prepare(&stream, timeouts) {
        tracing::debug!(%error, "cannot set up a connection");
    }
    let accepted = tokio::select! {
        biased;
        accepted = tokio::time::timeout(timeouts.head, security.accept(stream, port)) => accepted,
        () = finishes(&mut finish) => return,
    };
    let Stream { io: mut stream, peer } = match accepted.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => stream,
        Err(error) => return tracing::debug!(%error, %from, "no handshake"),
    };
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(from));
        request.extensions_mut().insert(peer);
        router.call(request)
    });
    let ended = {
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(timeouts.head)
            .serve_connection(TokioIo::new(&mut stream), service);
        let mut serving = std::pin::pin!(serving);
        tokio::select! {
            ended = &mut serving => ended,
            () = finishes(&mut finish) => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        }
    };
    match ended {
        Ok(()) => tokio::select! {
            _ = tokio::time::timeout(LINGER, discard_input(&mut stream)) => {}
            () = finishes(&mut finish) => {}
        },
        Err(error) => tracing::debug!(%error, "connection closed early"),
    }
}

/// A connection that is closed with unread data is reset. A client that still sends a refused body would lose the answer.
async fn discard_input(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
    tokio::io::copy(stream, &mut tokio::io::sink()).await
}

/// Waits for shutdown, or until the server was dropped.
async fn finishes(finish: &mut watch::Receiver<bool>) {
    let _ = finish.wait_for(|finish| *finish).await;
}

fn prepare(stream: &TcpStream, timeouts: Timeouts) -> io::Result<()> {
    // An answer is one small write: Nagle's algorithm would only delay it.
    stream.set_nodelay(true)?;
    // Detects clients whose host has disappeared while they wait for an answer: the kernel sends probes, and closes the
    // connection after the timeout below.
    set_socket_keepalive(stream, true)?;
    set_tcp_keepidle(stream, timeouts.answer / 3)?;
    set_tcp_keepintvl(stream, timeouts.answer / 3)?;
    #[cfg(target_os = "linux")]
    {
        let answer_ms = u32::try_from(timeouts.answer.as_millis()).unwrap_or(u32::MAX);
        rustix::net::sockopt::set_tcp_user_timeout(stream, answer_ms)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use axum::routing::{get, post};
    use rustix::net::sockopt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Notify;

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
}
