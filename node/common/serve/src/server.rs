//! An HTTP server with a maximum number of connections, timeouts and graceful shutdown. axum's own server has no such limits.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quartet_security::{Port, Security, Stream};
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl};
use tokio::io::AsyncRead;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::timeouts::{self, Timeouts};

/// The limit of connections for the operator's port. Only the operator uses it, with one request at a time.
pub const OPERATORS_CONNECTIONS_MAX: usize = 64;
/// How long a client may still send after the last answer.
const LINGER: Duration = Duration::from_secs(10);
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// A connection keeps its buffer while it is idle. Also limits the headers of a request.
const BUFFER_BYTES_MAX: usize = 128 << 10;
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// An extension of every request.
#[derive(Clone, Debug, Default)]
pub struct Hangup(Arc<Notify>);

impl Hangup {
    /// Closes the connection, and drops what it has not sent.
    pub fn close(&self) {
        self.0.notify_one();
    }
}

/// A listening port with a maximum number of connections. Others wait in the kernel's queue, or are refused by the kernel.
#[derive(Debug)]
pub struct Bounded {
    listener: TcpListener,
    places: Arc<Semaphore>,
    connections_max: usize,
    shortages: watch::Sender<Option<Shortage>>,
    tls: (Security, Port),
}

/// Why a port accepts no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The port has its maximum number of connections, which is this one.
    Connections(usize),
    /// The process or the system has its maximum number of open files.
    Files,
}

impl Bounded {
    pub async fn bind(address: SocketAddr, connections_max: usize) -> Result<Self, ListenError> {
        let listener = TcpListener::bind(address).await.map_err(|source| ListenError { address, source })?;
        let places = Arc::new(Semaphore::new(connections_max));
        let shortages = watch::Sender::new(None);
        Ok(Self { listener, places, connections_max, shortages, tls: (Security::default(), Port::Clients) })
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

    /// Notifies at least once a second while the port accepts no connection. The value is the latest reason.
    pub fn shortages(&self) -> watch::Receiver<Option<Shortage>> {
        self.shortages.subscribe()
    }

    /// Waits until the port may have another connection. The semaphore is never closed, so there is always a permit.
    async fn place(&self) -> Option<OwnedSemaphorePermit> {
        loop {
            if self.places.available_permits() == 0 {
                self.shortages.send_replace(Some(Shortage::Connections(self.connections_max)));
            }

            let place = Arc::clone(&self.places).acquire_owned();
            if let Ok(place) = tokio::time::timeout(REPORT_AGAIN_AFTER, place).await {
                return place.ok();
            }
        }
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

    /// For requests that pass on the body of a client in large pieces, with at most `pause` between them.
    pub fn start_relayed(listener: Bounded, router: Router, pause: Duration) -> Self {
        Self::with_timeouts(listener, router, Timeouts { body: pause, ..Timeouts::DEFAULT })
    }

    fn with_timeouts(listener: Bounded, router: Router, timeouts: Timeouts) -> Self {
        let (finish, finishing) = watch::channel(false);
        // Turns handlers into services now, instead of for each request.
        let router = router.with_state(());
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
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let accepted = async {
            let place = bounded.place().await;
            bounded.listener.accept().await.map(|(stream, from)| (stream, from, place))
        };
        let accepted = tokio::select! {
            accepted = accepted => accepted,
            () = finishes(&mut finish) => break,
        };
        match accepted {
            Ok((stream, from, place)) => {
                let connection =
                    connection(stream, from, bounded.tls.clone(), router.clone(), timeouts, finish.clone());
                connections.spawn(async move {
                    connection.await;
                    drop(place);
                });
            }
            // The connection ended before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) {
                    bounded.shortages.send_replace(Some(Shortage::Files));
                }
                tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
            }
        }
    }
    drop(bounded);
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
    let hangup = Hangup::default();
    let closed = Arc::clone(&hangup.0);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(from));
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(hangup.clone());
        let answer = timeouts::with_body(timeouts, request, router.clone());
        async { Ok::<_, Infallible>(answer.await) }
    });
    let ended = {
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(BUFFER_BYTES_MAX)
            .header_read_timeout(timeouts.head)
            .serve_connection(TokioIo::new(&mut stream), service);
        let mut serving = std::pin::pin!(serving);
        tokio::select! {
            ended = &mut serving => ended,
            () = closed.notified() => return,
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
    limit_unsent(stream)
}

/// The kernel would take megabytes for each client that does not read, and count them towards the memory limit.
pub fn limit_unsent(stream: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    Ok(())
}
