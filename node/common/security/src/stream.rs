//! Connections that may be encrypted. Both kinds share each port, and are told apart by their first bytes.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::either::Either;

use crate::{Mode, Peer, Port, Security};

type Encrypted = Box<TlsStream<TcpStream>>;

pub type ReadHalf = Either<OwnedReadHalf, tokio::io::ReadHalf<Encrypted>>;
/// Must be flushed: TLS may keep written bytes.
pub type WriteHalf = Either<OwnedWriteHalf, tokio::io::WriteHalf<Encrypted>>;

#[derive(Debug)]
pub struct Stream {
    pub io: Either<TcpStream, Encrypted>,
    pub peer: Peer,
}

impl Stream {
    pub(crate) fn plain(tcp: TcpStream) -> Self {
        Self { io: Either::Left(tcp), peer: Peer::Plain }
    }

    pub(crate) async fn connect(
        tcp: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        peer: Peer,
    ) -> io::Result<Self> {
        // Boxed, because the futures of all sessions would have its size.
        let tls = Box::pin(TlsConnector::from(config).connect(name, tcp)).await?;
        Ok(Self { io: Either::Right(Box::new(tls.into())), peer })
    }

    pub fn split(self) -> (ReadHalf, WriteHalf) {
        match self.io {
            Either::Left(tcp) => {
                let (read, write) = tcp.into_split();
                (Either::Left(read), Either::Left(write))
            }
            Either::Right(tls) => {
                let (read, write) = tokio::io::split(tls);
                (Either::Right(read), Either::Right(write))
            }
        }
    }
}

/// The caller sets timeouts, and checks [`Security::admits`] for connections that it accepts.
impl Security {
    /// Makes the handshake if the other end begins with one.
    pub async fn accept(&self, tcp: TcpStream, port: Port) -> io::Result<Stream> {
        let mut first = [0; 2];
        let count = tcp.peek(&mut first).await?;
        // A record of the type "handshake", version 3.x.
        if self.mode() == Mode::Off || !matches!(first[..count], [0x16] | [0x16, 3]) {
            return Ok(Stream::plain(tcp));
        }
        self.handshake(tcp, port).await
    }

    pub(crate) async fn handshake(&self, tcp: TcpStream, port: Port) -> io::Result<Stream> {
        let config = self.now().configs.as_ref().map(|configs| match port {
            Port::Clients => Arc::clone(&configs.for_clients),
            Port::Members => Arc::clone(&configs.for_members),
        });
        let config = config.ok_or_else(|| io::Error::other("TLS was turned off"))?;
        let tls = Box::pin(TlsAcceptor::from(config).accept(tcp)).await?;
        let peer = if tls.get_ref().1.peer_certificates().is_some() { Peer::Member } else { Peer::Encrypted };
        Ok(Stream { io: Either::Right(Box::new(tls.into())), peer })
    }

    /// Secures a connection to another member.
    pub async fn connect(&self, tcp: TcpStream) -> io::Result<Stream> {
        match self.now().to_members() {
            Some(config) => to_member(tcp, config).await,
            None => Ok(Stream::plain(tcp)),
        }
    }
}

pub(crate) async fn to_member(tcp: TcpStream, config: Arc<ClientConfig>) -> io::Result<Stream> {
    let name = tcp.peer_addr()?.ip().into();
    Stream::connect(tcp, config, name, Peer::Member).await
}

impl crate::State {
    /// None while members connect without TLS.
    pub(crate) fn to_members(&self) -> Option<Arc<ClientConfig>> {
        let configs = self.configs.as_ref().filter(|_| self.mode >= Mode::Connect)?;
        Some(Arc::clone(&configs.to_members))
    }
}
