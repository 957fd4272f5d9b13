//! Accepts connections of other members.

use std::sync::Arc;
use std::time::Duration;

use quartet_security::{Port, Security, Stream, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use super::connection::{self, Incoming, PeerError};
use super::dial::report_other_cluster;
use super::peers::Peers;
use crate::engine::{Event, MemberCommand};
use crate::runtime::driver::{self, Input};
use crate::store::Identity;
use crate::wire::{Frame, Hello};

/// Two connections per member, and room for members that reconnect before their old connections time out.
const CONNECTIONS_MAX: usize = 256;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(in crate::runtime) struct Listener {
    pub(in crate::runtime) peers: Peers,
    pub(in crate::runtime) inputs: mpsc::Sender<Input>,
    pub(in crate::runtime) identity: watch::Receiver<Identity>,
    pub(in crate::runtime) groups: u16,
    pub(in crate::runtime) security: Security,
    /// The members create the cluster themselves, without an operator.
    pub(in crate::runtime) founds_itself: bool,
}

impl Listener {
    pub(in crate::runtime) async fn run(self, listener: std::net::TcpListener) {
        let listener = match TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!("cannot accept connections of other members: {error}"),
        };
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, from)) => {
                    let this = self.clone();
                    connections.spawn(async move {
                        let _permit = permit;
                        let error = this.serve(stream).await;
                        tracing::debug!("the connection from {from} ended: {error}");
                    });
                }
                Err(error) => {
                    tracing::warn!("cannot accept connections of other members: {error}");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn serve(&self, tcp: TcpStream) -> PeerError {
        let accept = async {
            tcp.set_nodelay(true)?;
            self.security.accept(tcp, Port::Members).await
        };
        let stream = match tokio::time::timeout(connection::SILENCE_MAX, accept).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return error.into(),
            Err(_) => return PeerError::TimedOut,
        };
        if !self.security.admits(stream.peer, Port::Members) {
            return no_certificate();
        }
        let refused = self.security.clone().refuses(stream.peer, Port::Members);
        match self.handshake(stream).await {
            Ok((hello, incoming, out)) if hello.to.is_none() => tokio::select! {
                error = self.answer_founder(incoming, out) => error,
                () = refused => no_certificate(),
            },
            Ok((hello, incoming, out)) => self.exchange(&hello, incoming, out, refused).await,
            Err(error) => error,
        }
    }

    /// Exchanges identities. The other member receives this member's identity even if it is refused.
    async fn handshake(&self, stream: Stream) -> Result<(Hello, Incoming, WriteHalf), PeerError> {
        let (mut incoming, mut out) = connection::split(stream);
        let theirs = incoming.hello().await?;
        let own = self.identity.borrow().clone();
        if own.is_unknown() {
            // This member would look empty, and a new cluster could replace the lost data.
            return Err(PeerError::Refused("this member's identity cannot be read from its disk".to_owned()));
        }
        let answer = connection::hello(&own, self.groups, Some(theirs.from), theirs.bulk);
        connection::write_frame(&mut out, &Frame::Hello(answer)).await?;
        report_other_cluster(&self.inputs, &own, &theirs).await;
        let Some(to) = theirs.to else { return Ok((theirs, incoming, out)) };
        if to != own.id {
            return Err(PeerError::Refused(format!("the connection was meant for member {to}")));
        }
        match (own.cluster, theirs.cluster) {
            (Some(own), Some(cluster)) if own == cluster => {}
            // The cluster includes exactly this empty volume.
            (None, Some(cluster)) => {
                let joined = Event::Joined { cluster, groups: theirs.groups };
                self.inputs.send(Input::Event(joined)).await.map_err(|_| PeerError::Stopped)?;
            }
            _ => return Err(PeerError::Refused("the other member belongs to another cluster".to_owned())),
        }
        Ok((theirs, incoming, out))
    }

    async fn exchange(
        &self,
        hello: &Hello,
        mut incoming: Incoming,
        mut out: WriteHalf,
        refused: impl Future<Output = ()>,
    ) -> PeerError {
        let peer = hello.from;
        let (accepted, mut messages) = self.peers.add_accepted(peer, hello.bulk, hello.version);
        // A reset or a recovery closes only the connections that are registered at that time.
        let own = self.identity.borrow().clone();
        if hello.to != Some(own.id) || (own.cluster.is_some() && own.cluster != hello.cluster) {
            return PeerError::Refused("this member was reset or recovered".to_owned());
        }
        let role = self.peers.role();
        let error = tokio::select! {
            error = connection::exchange(peer, &mut incoming, &mut out, &mut messages, &self.inputs, role) => error,
            () = refused => no_certificate(),
        };
        drop(accepted);
        // Replies to forwarded requests may be lost.
        let disconnected = Input::Event(Event::Disconnected { peer });
        if !hello.bulk && self.inputs.send(disconnected).await.is_err() {
            return PeerError::Stopped;
        }
        error
    }

    /// Answers a member that asked for the identity and may create a cluster.
    async fn answer_founder(&self, mut incoming: Incoming, mut out: WriteHalf) -> PeerError {
        loop {
            let result = match incoming.frame().await {
                Ok(Frame::Ping) => continue,
                Ok(Frame::Found { cluster, members }) if self.founds_itself => {
                    driver::command(&self.inputs, MemberCommand::Found { cluster, members }).await.map(drop)
                }
                Ok(Frame::Found { .. }) => Err("this member is managed by an operator".to_owned()),
                Ok(_) => return PeerError::Unexpected,
                Err(error) => return error,
            };
            if let Err(error) =
                connection::write_frame(&mut out, &Frame::Founded { refusal: result.err() }).await
            {
                return error;
            }
        }
    }
}

fn no_certificate() -> PeerError {
    PeerError::Refused("the other end has not shown the certificate of a member".to_owned())
}
