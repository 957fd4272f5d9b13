//! Opens a connection to an instance.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use postgres_protocol::authentication::sasl;
use postgres_protocol::message::frontend;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Instance, QueryError};
use crate::sessions::Interrupts;
use crate::shards::{Target, Topology};
use crate::wire::{Frames, Reader, field_of};

/// A host that is down does not respond at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: String,
    /// Parameters of the startup message except `user`, including `database`.
    pub(crate) options: Vec<(String, String)>,
}

/// Also closes the connection about 20 s after the other side's host has gone.
pub(crate) fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(Duration::from_secs(10)).with_interval(Duration::from_secs(2));
    SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(5))
}

impl Instance {
    /// A server that is starting or shutting down is a lost connection.
    pub(crate) async fn connect(
        target: &Target,
        topology: &Topology,
        credentials: &Credentials,
    ) -> Result<Self, QueryError> {
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("{} does not respond", target.address));
        timeout(CONNECT_TIMEOUT, Self::log_in(target, topology, credentials)).await.map_err(late)?
    }

    async fn log_in(
        target: &Target,
        topology: &Topology,
        credentials: &Credentials,
    ) -> Result<Self, QueryError> {
        let stream = TcpStream::connect(&target.address).await?;
        keep_alive(&stream)?;
        let (reader, writer) = stream.into_split();
        let mut instance = Self {
            target: target.clone(),
            topology: topology.clone(),
            frames: Frames::new(reader),
            writer,
            process: (0, 0),
            parameters: Vec::new(),
            notices: Vec::new(),
            prepared: HashSet::new(),
            settings: 0,
            interrupts: Interrupts::default(),
            canceled: None,
            queued: BytesMut::new(),
            unread: 0,
            failure: None,
            in_transaction: false,
            broken: false,
        };
        instance.frames.trust();
        let mut hello = BytesMut::new();
        let options = credentials.options.iter().map(|(name, value)| (&name[..], &value[..]));
        frontend::startup_message([("user", &credentials.user[..])].into_iter().chain(options), &mut hello)?;
        instance.write(&hello).await?;
        let binding = sasl::ChannelBinding::unsupported();
        let mut scram = sasl::ScramSha256::new(credentials.password.as_bytes(), binding);
        loop {
            let frame = instance.next().await?;
            let mut body = Reader::new(frame.body.clone());
            match frame.tag {
                b'R' => instance.authenticate(&frame.body, &mut scram).await?,
                b'S' => instance.set_parameter(frame.body)?,
                b'K' => instance.process = (body.u32()?, body.u32()?),
                b'E' if field_of(&frame.body, b'C').starts_with("57P") => {
                    return Err(io::Error::other(field_of(&frame.body, b'M')).into());
                }
                b'E' => return Err(QueryError::Postgres(frame.body)),
                b'Z' => return Ok(instance),
                _ => {}
            }
        }
    }

    /// Uses SCRAM-SHA-256, which the instance managers configure.
    async fn authenticate(&mut self, body: &Bytes, scram: &mut sasl::ScramSha256) -> io::Result<()> {
        let (kind, rest) = body.split_at_checked(4).unwrap_or_default();
        let mut out = BytesMut::new();
        match kind {
            [0, 0, 0, 0] => return Ok(()),
            [0, 0, 0, 10] => {
                frontend::sasl_initial_response(sasl::SCRAM_SHA_256, scram.message(), &mut out)?;
            }
            [0, 0, 0, 11] => {
                scram.update(rest)?;
                frontend::sasl_response(scram.message(), &mut out)?;
            }
            [0, 0, 0, 12] => return scram.finish(rest),
            _ => {
                let why = format!("{} requested an unsupported authentication method", self.target.address);
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
        }
        self.write(&out).await
    }
}
