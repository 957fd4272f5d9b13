//! Connections between members. Each member connects to every other member, with one connection for messages and one
//! for bulk data. It uses a connection that the other member opened only while its own is down. Messages that cannot be
//! sent immediately are dropped: Raft repeats them, and requests are resent until they are answered.

mod connection;
mod dial;
mod listen;
mod peers;

pub use connection::Hears;
pub(super) use connection::{Incoming, PeerError, write_frame};
pub(super) use dial::identify;
pub(super) use listen::Listener;
pub(super) use peers::Peers;
