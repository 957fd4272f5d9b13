//! A connection that carries frames in both directions, with pings when idle.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quartet_raft::MemberId;
use quartet_security::{ReadHalf, Stream, WriteHalf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::engine::Event;
use crate::runtime::driver::Input;
use crate::store::Identity;
use crate::wire::{Frame, Hello, Malformed, OLDEST, PeerMessage, VERSION};

/// A ping is sent after this long without other messages. A member that receives nothing for `SILENCE_MAX` closes the
/// connection.
const PING_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The limit for a member that sends pings, but accepts no bytes. On a slow link, a full socket accepts none for seconds.
const WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Messages are combined into writes of up to about this size.
const WRITE_BYTES: usize = 256 << 10;
const READ_BYTES: usize = 64 << 10;

/// Receives messages from the roles of other members. Must not block, because it runs on the thread of the engine.
pub type Hears = Box<dyn Fn(MemberId, Bytes) + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(in crate::runtime) enum PeerError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("timed out")]
    TimedOut,
    #[error("the other member closed the connection")]
    Closed,
    #[error("cannot decode a message: {0}")]
    Malformed(#[from] Malformed),
    #[error("the other member sent an unexpected message")]
    Unexpected,
    #[error(
        "the other member is too old: it has protocol version {0}, and this member needs at least {OLDEST}. \
         Upgrade through each release, or stop all members and then start them with the new version"
    )]
    TooOld(u16),
    #[error("{0}")]
    Refused(String),
    #[error("this member has stopped")]
    Stopped,
}

impl PeerError {
    /// Whether the connection was refused because no process listens there.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

pub(super) fn hello(own: &Identity, groups: u16, to: Option<MemberId>, bulk: bool) -> Hello {
    // An empty member sends the number of groups with which it would create a cluster.
    let groups = if own.cluster.is_some() { own.groups } else { groups };
    Hello { version: VERSION, from: own.id, cluster: own.cluster, groups, to, bulk }
}

/// The receiving side, with a buffer of received bytes.
pub(in crate::runtime) struct Incoming {
    half: ReadHalf,
    received: BytesMut,
}

pub(in crate::runtime) fn split(stream: Stream) -> (Incoming, WriteHalf) {
    let (half, out) = stream.split();
    (Incoming { half, received: BytesMut::with_capacity(READ_BYTES) }, out)
}

impl Incoming {
    pub(in crate::runtime) async fn frame(&mut self) -> Result<Frame, PeerError> {
        loop {
            if let Some(frame) = Frame::decode(&mut self.received)? {
                return Ok(frame);
            }
            self.received.reserve(READ_BYTES);
            match timeout(SILENCE_MAX, self.half.read_buf(&mut self.received)).await {
                Ok(Ok(0)) => return Err(PeerError::Closed),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => return Err(PeerError::TimedOut),
            }
        }
    }

    pub(super) async fn hello(&mut self) -> Result<Hello, PeerError> {
        match self.frame().await? {
            Frame::Hello(hello) if hello.version < OLDEST => Err(PeerError::TooOld(hello.version)),
            Frame::Hello(hello) => Ok(hello),
            _ => Err(PeerError::Unexpected),
        }
    }
}

pub(in crate::runtime) async fn write_frame(out: &mut WriteHalf, frame: &Frame) -> Result<(), PeerError> {
    let mut buffer = BytesMut::new();
    frame.encode(&mut buffer)?;
    write_bytes(out, &buffer).await
}

/// Exchanges messages until the connection ends.
pub(super) async fn exchange(
    peer: MemberId,
    incoming: &mut Incoming,
    out: &mut WriteHalf,
    messages: &mut mpsc::Receiver<PeerMessage>,
    inputs: &mpsc::Sender<Input>,
    role: &OnceLock<Hears>,
) -> PeerError {
    tokio::select! {
        error = receive(peer, incoming, inputs, role) => error,
        error = transmit(peer, out, messages) => error,
    }
}

async fn receive(
    peer: MemberId,
    incoming: &mut Incoming,
    inputs: &mpsc::Sender<Input>,
    role: &OnceLock<Hears>,
) -> PeerError {
    loop {
        match incoming.frame().await {
            Ok(Frame::Ping) => {}
            Ok(Frame::Message(PeerMessage::RoleMessage { body })) => {
                if let Some(receiver) = role.get() {
                    receiver(peer, body);
                }
            }
            Ok(Frame::Message(message)) => {
                let event = Event::Message { from: peer, message };
                if inputs.send(Input::Event(event)).await.is_err() {
                    return PeerError::Stopped;
                }
            }
            Ok(_) => return PeerError::Unexpected,
            Err(error) => return error,
        }
    }
}

async fn transmit(
    peer: MemberId,
    out: &mut WriteHalf,
    messages: &mut mpsc::Receiver<PeerMessage>,
) -> PeerError {
    let mut buffer = BytesMut::new();
    loop {
        buffer.clear();
        match timeout(PING_INTERVAL, messages.recv()).await {
            Err(_) => encode(peer, Frame::Ping, &mut buffer),
            Ok(None) => return PeerError::Stopped,
            Ok(Some(message)) => {
                encode(peer, Frame::Message(message), &mut buffer);
                while buffer.len() < WRITE_BYTES
                    && let Ok(message) = messages.try_recv()
                {
                    encode(peer, Frame::Message(message), &mut buffer);
                }
            }
        }
        if let Err(error) = write_bytes(out, &buffer).await {
            return error;
        }
    }
}

#[allow(clippy::needless_pass_by_value)]
fn encode(peer: MemberId, frame: Frame, buffer: &mut BytesMut) {
    if let Err(error) = frame.encode(buffer) {
        tracing::error!("cannot encode a message to member {peer}: {error}");
    }
}

async fn write_bytes(out: &mut WriteHalf, mut bytes: &[u8]) -> Result<(), PeerError> {
    while !bytes.is_empty() {
        match timeout(WRITE_STALL_MAX, out.write(bytes)).await.map_err(|_| PeerError::TimedOut)?? {
            0 => return Err(PeerError::Closed),
            written => bytes = &bytes[written..],
        }
    }
    Ok(timeout(WRITE_STALL_MAX, out.flush()).await.map_err(|_| PeerError::TimedOut)??)
}
