//! Keeps a connection to another member.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quartet_raft::MemberId;
use quartet_security::{Security, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use super::connection::{self, Hears, Incoming, PeerError};
use crate::engine::{Event, MemberCommand};
use crate::runtime::driver::{self, Input};
use crate::store::Identity;
use crate::wire::{Frame, Hello, PeerMessage};

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// A missing connection is logged after this time.
const LOG_AFTER: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The backoff restarts after a connection that lasted longer than this.
const STABLE_AFTER: Duration = Duration::from_millis(100);

/// One of the two connections to another member.
pub(super) struct Link {
    pub(super) peer: MemberId,
    pub(super) bulk: bool,
    pub(super) groups: u16,
    pub(super) security: Security,
    pub(super) address: watch::Receiver<String>,
    pub(super) identity: watch::Receiver<Identity>,
    pub(super) messages: mpsc::Receiver<PeerMessage>,
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) role: Arc<OnceLock<Hears>>,
    /// The peer's version, or 0 if there is no connection.
    pub(super) version: Arc<AtomicU16>,
}

impl Link {
    pub(super) async fn run(mut self) {
        let mut backoff = BACKOFF_MIN;
        let (mut disconnected_since, mut logged) = (Instant::now(), String::new());
        let mut just_lost = false;
        while !self.messages.is_closed() {
            let start = Instant::now();
            let error = match self.connect().await {
                Ok((version, mut incoming, mut out)) => {
                    if !logged.is_empty() {
                        tracing::info!("reconnected to member {}", self.peer);
                        logged.clear();
                    }
                    let error = self.exchange(version, &mut incoming, &mut out).await;
                    disconnected_since = Instant::now();
                    just_lost = true;
                    error
                }
                Err(error) => {
                    if error.is_refusal()
                        && std::mem::take(&mut just_lost)
                        && self.report_gone().await.is_err()
                    {
                        return;
                    }
                    error
                }
            };
            if matches!(error, PeerError::Stopped) {
                return;
            }
            self.log(&error, disconnected_since, &mut logged);
            backoff =
                if start.elapsed() > STABLE_AFTER { BACKOFF_MIN } else { (backoff * 2).min(BACKOFF_MAX) };
            sleep(backoff).await;
        }
    }

    async fn report_gone(&self) -> Result<(), PeerError> {
        if self.bulk {
            return Ok(());
        }
        tracing::info!("member {} refuses connections: its process has ended", self.peer);
        self.inputs.send(Input::Event(Event::Gone { peer: self.peer })).await.map_err(|_| PeerError::Stopped)
    }

    /// Logs each kind of error once, only for the message connection, and not while a member is just starting or
    /// stopping.
    fn log(&self, error: &PeerError, disconnected_since: Instant, logged: &mut String) {
        let (peer, address, why) = (self.peer, self.address.borrow(), error.to_string());
        tracing::debug!("no connection to member {peer} at {}: {why}", *address);
        let disconnected = disconnected_since.elapsed();
        if !self.bulk && disconnected >= LOG_AFTER && why != *logged {
            tracing::info!(
                "no connection to member {peer} at {} for {} s: {why}",
                *address,
                disconnected.as_secs()
            );
            *logged = why;
        }
    }

    async fn connect(&self) -> Result<(u16, Incoming, WriteHalf), PeerError> {
        let own = self.identity.borrow().clone();
        if own.cluster.is_none() {
            return Err(PeerError::Refused("this member has not stored its cluster ID yet".to_owned()));
        }
        let hello = connection::hello(&own, self.groups, Some(self.peer), self.bulk);
        let address = self.address.borrow().clone();
        let (theirs, incoming, out) = handshake(&address, &self.security, hello).await?;
        report_other_cluster(&self.inputs, &own, &theirs).await;
        if theirs.from != self.peer {
            return Err(PeerError::Refused(format!("member {} answered", theirs.from)));
        }
        if theirs.cluster.is_some() && theirs.cluster != own.cluster {
            return Err(PeerError::Refused("the other member belongs to another cluster".to_owned()));
        }
        Ok((theirs.version, incoming, out))
    }

    async fn exchange(&mut self, version: u16, incoming: &mut Incoming, out: &mut WriteHalf) -> PeerError {
        self.version.store(version, Ordering::Release);
        let (messages, inputs) = (&mut self.messages, &self.inputs);
        let error = connection::exchange(self.peer, incoming, out, messages, inputs, &self.role).await;
        self.version.store(0, Ordering::Release);
        while self.messages.try_recv().is_ok() {}
        let disconnected = Input::Event(Event::Disconnected { peer: self.peer });
        if !self.bulk && self.inputs.send(disconnected).await.is_err() {
            return PeerError::Stopped;
        }
        error
    }
}

/// The other member's cluster may have replaced that of this member.
pub(super) async fn report_other_cluster(inputs: &mpsc::Sender<Input>, own: &Identity, theirs: &Hello) {
    if let Some(cluster) = theirs.cluster.filter(|theirs| own.cluster.is_some_and(|own| own != *theirs)) {
        // Refused only by a member that takes no part anyway.
        let _ = driver::command(inputs, MemberCommand::Supersede { cluster }).await;
    }
}

/// Asks for the identity of the member at this address.
pub(in crate::runtime) async fn identify(
    address: &str,
    security: &Security,
    own: &Identity,
    groups: u16,
) -> Result<(Hello, Incoming, WriteHalf), PeerError> {
    handshake(address, security, connection::hello(own, groups, None, false)).await
}

/// Resolves the address each time, because the IP addresses of pods change.
async fn handshake(
    address: &str,
    security: &Security,
    hello: Hello,
) -> Result<(Hello, Incoming, WriteHalf), PeerError> {
    let connect = async {
        let tcp = quartet_security::resolver::connect(address).await?;
        tcp.set_nodelay(true)?;
        security.connect(tcp).await
    };
    let stream = timeout(CONNECT_MAX, connect).await.map_err(|_| PeerError::TimedOut)??;
    let (mut incoming, mut out) = connection::split(stream);
    connection::write_frame(&mut out, &Frame::Hello(hello)).await?;
    let theirs = incoming.hello().await?;
    Ok((theirs, incoming, out))
}
