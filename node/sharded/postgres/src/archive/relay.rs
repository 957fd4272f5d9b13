//! The bucket as pgBackRest sees it: a server on loopback that passes its requests to [`Upstream`].
//!
//! pgBackRest reads its keys once, gives up at most errors, and before 2.58 speaks only HTTPS. It also deletes a backup
//! whose manifest it cannot find, so its deletes are confirmed here and never sent.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::{SignedDuration, Timestamp};
use quartet_backup::Error;
use quartet_security::certificate::Pair;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use subtle::ConstantTimeEq;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::upstream::Upstream;

const CONNECTIONS_MAX: usize = 64;
const READ_TIMEOUT: Duration = Duration::from_mins(1);
/// pgBackRest sends files in parts of about 5 MiB.
const BODY_BYTES_MAX: usize = 64 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Stops when it is dropped.
pub(super) struct Relay {
    pub(super) port: u16,
    /// The secret key ID that requests must have. Other processes can reach the port, too.
    pub(super) key: String,
    _task: JoinSet<()>,
}

#[derive(Clone)]
struct Service {
    acceptor: TlsAcceptor,
    key: String,
    upstream: Upstream,
}

impl Relay {
    pub(super) async fn start(upstream: Upstream) -> Result<Self, Error> {
        let start = async {
            let key = uuid::Uuid::new_v4().simple().to_string();
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let (port, mut task) = (listener.local_addr()?.port(), JoinSet::new());
            task.spawn(Service { acceptor: acceptor()?, key: key.clone(), upstream }.accept(listener));
            Ok::<_, Failure>(Self { port, key, _task: task })
        };
        start.await.map_err(|error| Error::new(format!("cannot start the relay for pgBackRest: {error}")))
    }
}

impl Service {
    async fn accept(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((client, _)) => drop(connections.spawn(self.clone().serve(client))),
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn serve(self, client: TcpStream) -> Result<(), Failure> {
        client.set_nodelay(true)?;
        let client = TokioIo::new(timeout(READ_TIMEOUT, self.acceptor.accept(client)).await??);
        let service = service_fn(|request| async { Ok::<_, Infallible>(self.answer(request).await) });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
        Ok(server.serve_connection(client, service).await?)
    }

    async fn answer(&self, request: hyper::Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        if !key_of(&head.headers).is_some_and(|key| key.as_bytes().ct_eq(self.key.as_bytes()).into()) {
            return StatusCode::FORBIDDEN.into_response();
        }
        let Ok(Ok(body)) = timeout(READ_TIMEOUT, to_bytes(Body::new(body), BODY_BYTES_MAX)).await else {
            return StatusCode::BAD_REQUEST.into_response();
        };
        if head.method == Method::DELETE || head.uri.query().is_some_and(|it| it.starts_with("delete")) {
            return "<DeleteResult/>".into_response();
        }
        // pgBackRest does not repeat a request with this status.
        let failed = |_| StatusCode::FAILED_DEPENDENCY.into_response();
        self.upstream.pass_on(&head, body).await.unwrap_or_else(failed)
    }
}

fn key_of(headers: &HeaderMap) -> Option<&str> {
    let credential = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once("Credential=")?.1;
    Some(credential.split_once('/')?.0)
}

/// pgBackRest does not check this certificate.
fn acceptor() -> Result<TlsAcceptor, Failure> {
    let (now, lifetime) = (Timestamp::now(), SignedDuration::from_hours(24));
    let own = Pair::authority("Quartet relay", now, lifetime)?.issue(&BTreeSet::new(), now, lifetime)?;
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes())?];
    #[expect(deprecated, reason = "the other provider would add a second library of cryptography")]
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
    Ok(Arc::new(config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes())?)?).into())
}
