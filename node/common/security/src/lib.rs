//! Certificates and tokens of a member. They are files, and a change applies to new connections and requests.
//!
//! | module | |
//! |---|---|
//! | [`Security`] | what the files contain now |
//! | [`Stream`] | a connection that may be encrypted |
//! | [`MemberHttp`] | HTTP to other members |
//! | [`certificate`] | creates and reads certificates |
//! | [`logins`] | counts and logs refused logins |
//! | [`resolver`] | finds other members, also while DNS fails |
//! | [`namespace`] | keeps a copy of a cluster apart from the original |
//!
//! Knows no routes, and has no Kubernetes client.

pub mod certificate;
mod configs;
mod files;
mod http;
pub mod logins;
pub mod namespace;
mod postgres;
pub mod resolver;
mod stream;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

pub use configs::check_pair;
pub use files::{Pem, Sources, State};
pub use http::MemberHttp;
pub use postgres::connect_as_client as connect_to_postgres;
pub use quartet_client::security::Mode;
use quartet_supervise::files::FileError;
pub use stream::{ReadHalf, Stream, WriteHalf};
use tokio::sync::watch;

/// Cheap to clone. The default has neither TLS nor tokens.
#[derive(Clone)]
pub struct Security(watch::Receiver<Arc<State>>);

/// The kind of peer that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Clients,
    /// Also for the operator, which has the members' certificate.
    Members,
}

/// What a connection proves about its other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Plain,
    Encrypted,
    /// It has a certificate of the members' CA.
    Member,
}

impl Security {
    /// Reads the files now, and then every second. If they become invalid, the last valid ones stay in effect.
    pub fn follow(sources: Sources) -> Result<Self, FileError> {
        files::follow(sources).map(Self)
    }

    pub fn now(&self) -> Arc<State> {
        Arc::clone(&self.0.borrow())
    }

    pub fn mode(&self) -> Mode {
        self.0.borrow().mode
    }

    pub fn admits(&self, peer: Peer, port: Port) -> bool {
        match port {
            Port::Clients => peer != Peer::Plain || self.mode() < Mode::Required,
            Port::Members => peer == Peer::Member || self.mode() < Mode::Enabled,
        }
    }

    /// Waits for a change since the last call.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until a connection must be closed.
    pub async fn refuses(mut self, peer: Peer, port: Port) {
        while self.admits(peer, port) {
            self.changed().await;
        }
    }
}

impl From<State> for Security {
    fn from(state: State) -> Self {
        Self(watch::channel(Arc::new(state)).1)
    }
}

impl Default for Security {
    fn default() -> Self {
        State::default().into()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Security({})", self.mode().as_str())
    }
}
