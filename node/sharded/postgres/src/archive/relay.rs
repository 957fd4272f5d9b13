//! Connects pgBackRest to the bucket.
//!
//! pgBackRest before 2.58 speaks only HTTPS, and older versions do not accept certificates for IP addresses. Through this
//! relay on loopback, it reaches every bucket that the other kinds reach, and trusts the same CAs.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quartet_backup::{Bucket, Error, public_cas};
use quartet_security::certificate::Pair;
use reqwest::Url;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const CONNECTIONS_MAX: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const BUFFER_BYTES: usize = 64 << 10;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Stops when it is dropped.
pub(super) struct Relay {
    pub(super) port: u16,
    upstream: Arc<Upstream>,
    _task: JoinSet<()>,
}

struct Upstream {
    host: String,
    port: u16,
    tls: Option<TlsConnector>,
    /// Of the last connection.
    error: Mutex<Option<String>>,
}

impl Relay {
    pub(super) async fn start(s3: &Bucket) -> Result<Self, Error> {
        let start = async {
            let (upstream, acceptor) = (Arc::new(Upstream::new(s3)?), acceptor()?);
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let (port, mut task) = (listener.local_addr()?.port(), JoinSet::new());
            task.spawn(accept(listener, acceptor, Arc::clone(&upstream)));
            Ok::<_, Failure>(Self { port, upstream, _task: task })
        };
        start.await.map_err(|error| Error::new(format!("cannot use {}: {error}", s3.endpoint)))
    }

    pub(super) fn host(&self) -> &str {
        &self.upstream.host
    }

    /// pgBackRest only sees that its connection is closed.
    pub(super) fn error(&self) -> Option<String> {
        self.upstream.error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, upstream: Arc<Upstream>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(pass_on(client, acceptor.clone(), Arc::clone(&upstream)))),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn pass_on(client: TcpStream, acceptor: TlsAcceptor, upstream: Arc<Upstream>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut client = timeout(CONNECT_TIMEOUT, acceptor.accept(client)).await??;
    let server = timeout(CONNECT_TIMEOUT, upstream.connect()).await.map_err(io::Error::from).flatten();
    let describe = |error| format!("cannot connect to {}:{}: {error}", upstream.host, upstream.port);
    *upstream.error.lock().unwrap_or_else(PoisonError::into_inner) = server.as_ref().err().map(describe);
    tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server?, BUFFER_BYTES, BUFFER_BYTES)
        .await
        .map(drop)
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Upstream {
    fn new(s3: &Bucket) -> Result<Self, Failure> {
        let url = Url::parse(&s3.endpoint)?;
        let host = url.host_str().ok_or("it has no host")?.trim_matches(['[', ']']).to_owned();
        let tls = (url.scheme() != "http").then(|| connector(s3.ca.as_deref())).transpose()?;
        Ok(Self {
            host,
            port: url.port_or_known_default().ok_or("it has no port")?,
            tls,
            error: Mutex::default(),
        })
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(tls.connect(name, stream).await?))
    }
}

fn connector(ca: Option<&str>) -> Result<TlsConnector, Failure> {
    let mut roots = RootCertStore::empty();
    match ca {
        Some(ca) => roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten()),
        None => roots.add_parsable_certificates(public_cas().map(CertificateDer::from)),
    };
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
    Ok(Arc::new(config.with_no_client_auth()).into())
}

/// pgBackRest does not check this certificate.
fn acceptor() -> Result<TlsAcceptor, Failure> {
    let (now, lifetime) = (Timestamp::now(), SignedDuration::from_hours(24));
    let own = Pair::authority("Quartet relay", now, lifetime)?.issue(&BTreeSet::new(), now, lifetime)?;
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes())?];
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
    Ok(Arc::new(config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes())?)?).into())
}
