//! Chooses the connection for each message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use quartet_raft::MemberId;
use quartet_security::Security;
use tokio::sync::{mpsc, watch};

use super::connection::Hears;
use super::dial::Link;
use crate::runtime::driver::Input;
use crate::store::Identity;
use crate::wire::PeerMessage;

/// Queue space for Raft messages, in addition to requests and replies. Raft repeats lost messages.
const RAFT_MESSAGES_MAX: usize = 1024;
/// How long connections to removed members stay open.
const REMOVED_PEER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(in crate::runtime) struct Peers(Arc<Shared>);

struct Shared {
    inputs: mpsc::Sender<Input>,
    identity: watch::Receiver<Identity>,
    groups: u16,
    security: Security,
    /// Maximum number of queued messages per connection.
    messages_max: usize,
    role: Arc<OnceLock<Hears>>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    dialled: BTreeMap<MemberId, Dialled>,
    /// Members in `dialled` that were removed from the cluster.
    removed: BTreeSet<MemberId>,
    /// Connections opened by other members, by number. The newest connection of a member is used.
    accepted: BTreeMap<(MemberId, u64), Accepted>,
    next_accepted: u64,
}

struct Accepted {
    queue: mpsc::Sender<PeerMessage>,
    /// Bulk connections are not used for replies.
    bulk: bool,
    /// The peer's version.
    version: u16,
}

struct Dialled {
    address: watch::Sender<String>,
    messages: Outgoing,
    bulk: Outgoing,
}

struct Outgoing {
    queue: mpsc::Sender<PeerMessage>,
    /// The peer's version, or 0 if there is no connection.
    version: Arc<AtomicU16>,
}

/// Removes an accepted connection when dropped.
pub(super) struct AcceptedGuard {
    peers: Peers,
    key: (MemberId, u64),
}

impl Peers {
    /// `requests_max`: pending requests per member. The queues have room for all of them, because one step may answer
    /// all requests or forward them to a new leader.
    pub(in crate::runtime) fn new(
        inputs: mpsc::Sender<Input>,
        identity: watch::Receiver<Identity>,
        groups: u16,
        requests_max: usize,
        security: Security,
    ) -> Self {
        let messages_max = 2 * requests_max + RAFT_MESSAGES_MAX;
        let (role, table) = (Arc::default(), Mutex::default());
        Self(Arc::new(Shared { inputs, identity, groups, security, messages_max, role, table }))
    }

    /// Never waits. Returns false if the message was dropped, because there is no connection or its queue is full.
    pub(in crate::runtime) fn send(&self, to: MemberId, message: PeerMessage) -> bool {
        let table = self.table();
        let dialled =
            table.dialled.get(&to).map(|to| if message.is_bulk() { &to.bulk } else { &to.messages });
        if let Some(outgoing) = dialled.filter(|outgoing| outgoing.is_connected()) {
            return outgoing.queue.try_send(message).is_ok();
        }
        !message.is_bulk()
            && table.newest_accepted(to).is_some_and(|accepted| accepted.queue.try_send(message).is_ok())
    }

    pub(in crate::runtime) fn role(&self) -> &OnceLock<Hears> {
        &self.0.role
    }

    /// Sets the addresses of all members. Connections to removed members stay open for a while, because replies to
    /// their last requests may still be sent. New connections run on the caller's runtime.
    pub(in crate::runtime) fn set_addresses(&self, addresses: &[(MemberId, String)]) {
        let own = self.0.identity.borrow().id;
        let wanted: BTreeMap<MemberId, &String> =
            addresses.iter().filter(|(id, _)| *id != own).map(|(id, address)| (*id, address)).collect();
        let mut table = self.table();
        let removed: Vec<MemberId> =
            table.dialled.keys().filter(|id| !wanted.contains_key(id)).copied().collect();
        for id in removed.into_iter().filter(|id| table.removed.insert(*id)) {
            let shared = Arc::downgrade(&self.0);
            tokio::spawn(async move {
                tokio::time::sleep(REMOVED_PEER_TIMEOUT).await;
                let Some(peers) = shared.upgrade().map(Peers) else { return };
                let mut table = peers.table();
                if table.removed.remove(&id) {
                    table.dialled.remove(&id);
                }
            });
        }
        for (id, address) in wanted {
            table.removed.remove(&id);
            if let Some(dialled) = table.dialled.get(&id) {
                dialled.address.send_if_modified(|current| {
                    let changes = current != address;
                    current.clone_from(address);
                    changes
                });
            } else {
                table.dialled.insert(id, self.dial(id, address));
            }
        }
    }

    pub(in crate::runtime) fn clear(&self) {
        let mut table = self.table();
        table.dialled.clear();
        table.removed.clear();
        table.accepted.clear();
    }

    /// Members with an open connection, and their versions.
    pub(in crate::runtime) fn versions(&self) -> BTreeMap<MemberId, u16> {
        let table = self.table();
        let dialled = table.dialled.iter().map(|(id, to)| (*id, to.messages.version()));
        let accepted = table.accepted.iter().filter(|(_, accepted)| !accepted.bulk);
        let accepted = accepted.map(|((id, _), accepted)| (*id, accepted.version));
        accepted.chain(dialled.filter(|(_, version)| *version > 0)).collect()
    }

    /// Registers a connection opened by `peer`. Returns the queue of messages to send over it. The connection must end
    /// when the queue is closed.
    pub(super) fn add_accepted(
        &self,
        peer: MemberId,
        bulk: bool,
        version: u16,
    ) -> (AcceptedGuard, mpsc::Receiver<PeerMessage>) {
        let (queue, messages) = mpsc::channel(self.0.messages_max);
        let mut table = self.table();
        table.next_accepted += 1;
        let key = (peer, table.next_accepted);
        table.accepted.insert(key, Accepted { queue, bulk, version });
        (AcceptedGuard { peers: self.clone(), key }, messages)
    }

    fn dial(&self, peer: MemberId, address: &str) -> Dialled {
        let (sender, address) = watch::channel(address.to_owned());
        Dialled {
            messages: self.link(peer, &address, false),
            bulk: self.link(peer, &address, true),
            address: sender,
        }
    }

    fn link(&self, peer: MemberId, address: &watch::Receiver<String>, bulk: bool) -> Outgoing {
        // The window of each transfer limits the bytes in a bulk queue.
        let (queue, messages) = mpsc::channel(self.0.messages_max);
        let version = Arc::new(AtomicU16::new(0));
        let link = Link {
            peer,
            bulk,
            groups: self.0.groups,
            security: self.0.security.clone(),
            address: address.clone(),
            identity: self.0.identity.clone(),
            messages,
            inputs: self.0.inputs.clone(),
            role: Arc::clone(&self.0.role),
            version: Arc::clone(&version),
        };
        // Ends when the queue is dropped.
        tokio::spawn(link.run());
        Outgoing { queue, version }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn newest_accepted(&self, to: MemberId) -> Option<&Accepted> {
        let mut newest_first = self.accepted.range((to, 0)..=(to, u64::MAX)).rev();
        newest_first.find(|(_, accepted)| !accepted.bulk).map(|(_, accepted)| accepted)
    }
}

impl Outgoing {
    fn is_connected(&self) -> bool {
        self.version() > 0
    }

    fn version(&self) -> u16 {
        self.version.load(Ordering::Acquire)
    }
}

impl Drop for AcceptedGuard {
    fn drop(&mut self) {
        self.peers.table().accepted.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn the_queue_has_room_for_replies_to_all_requests() {
        const REQUESTS_MAX: usize = 5000;
        let (inputs, _) = mpsc::channel(1);
        let (_, identity) = watch::channel(Identity::unknown(0));
        let peers = Peers::new(inputs, identity, 1, REQUESTS_MAX, Security::default());
        let peer = MemberId { ordinal: 1, incarnation: 1 };
        let (_accepted, mut messages) = peers.add_accepted(peer, false, 1);
        let answer = |id| PeerMessage::ForwardReply { id, result: Ok(Bytes::new()) };
        assert!((0..REQUESTS_MAX as u64).all(|id| peers.send(peer, answer(id))));
        for id in 0..REQUESTS_MAX as u64 {
            assert_eq!(messages.recv().await, Some(answer(id)));
        }
    }
}
