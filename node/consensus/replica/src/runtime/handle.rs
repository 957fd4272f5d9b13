//! The interface of a member for the rest of the process.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Index, MemberId, Standing};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::counters::{Counted, Counters};
use super::driver::{self, Input, STOPPED, ask_driver};
use super::transport::{Hears, Peers};
use crate::GroupId;
use crate::disk::{Disk, RealDisk};
use crate::engine::{
    CommandResult, MemberCommand, Report, Request, RequestId, Vitals, position_query, read_applied,
};
use crate::store::Identity;
use crate::wire::{Failure, Key, PeerMessage};

#[derive(Clone)]
pub struct Handle {
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) next_request: Arc<AtomicU64>,
    pub(super) identity: watch::Receiver<Identity>,
    pub(super) standings: watch::Receiver<BTreeMap<GroupId, Standing>>,
    pub(super) counters: Arc<Counters>,
    pub(super) peers: Peers,
    pub(super) data: PathBuf,
}

impl Handle {
    /// Executes a command once, on this member or through the leader of the group. Dropping the future cancels waiting,
    /// but the command may still be applied.
    pub async fn execute(
        &self,
        group: GroupId,
        command: Bytes,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        self.request(Request::Execute { group, key, command }, timeout, Failure::Unknown).await
    }

    /// Executes a linearizable query.
    pub async fn query(&self, group: GroupId, query: Bytes, timeout: Duration) -> Result<Bytes, Failure> {
        self.request(Request::Query { group, query }, timeout, Failure::Unavailable).await
    }

    /// The status of the member. After it has stopped, only its identity.
    pub async fn report(&self) -> Report {
        let report = ask_driver(&self.inputs, |answer| Input::Report { answer }).await;
        report.unwrap_or_else(|| Report::without_groups(&self.identity.borrow(), None))
    }

    pub async fn vitals(&self) -> Vitals {
        ask_driver(&self.inputs, |answer| Input::Vitals { answer }).await.unwrap_or_default()
    }

    /// The applied index of the group's leader. None if no leader answers, or if its version does not know the query.
    pub async fn leaders_position(&self, group: GroupId) -> Option<Index> {
        read_applied(&self.query(group, position_query(), POSITION_TIMEOUT).await.ok()?)
    }

    pub async fn command(&self, command: MemberCommand) -> CommandResult {
        driver::command(&self.inputs, command).await
    }

    /// Deletes all data and continues as an empty member with a new incarnation. `incarnation` is the current one, or 0
    /// if it is unknown because the volume is damaged.
    pub async fn reset(&self, incarnation: u128) -> Result<(), String> {
        let done = ask_driver(&self.inputs, |answer| Input::Reset { incarnation, answer }).await;
        done.unwrap_or_else(|| Err(STOPPED.to_owned()))
    }

    /// The identity that is on disk.
    pub fn identity(&self) -> Identity {
        self.identity.borrow().clone()
    }

    /// The role of this member in each group, and the leader that it knows. Notifies about changes.
    pub fn standings(&self) -> watch::Receiver<BTreeMap<GroupId, Standing>> {
        self.standings.clone()
    }

    pub fn counted(&self) -> Counted {
        self.counters.read()
    }

    /// Members with an open connection, in either direction.
    pub fn connected(&self) -> BTreeSet<MemberId> {
        self.versions().into_keys().collect()
    }

    /// The connected members and their versions ([`crate::wire::VERSION`]).
    pub fn versions(&self) -> BTreeMap<MemberId, u16> {
        self.peers.versions()
    }

    /// Sends a message to the role of another member. Never waits, and the message may be lost. Returns false if it was
    /// not sent, because the member is not connected.
    pub fn tell(&self, to: MemberId, body: Bytes) -> bool {
        self.peers.send(to, PeerMessage::RoleMessage { body })
    }

    /// Sets the receiver of messages from other members' roles. Can be called once. Earlier messages are lost.
    pub fn hear(&self, hears: Hears) {
        if self.peers.role().set(hears).is_err() {
            tracing::error!("a receiver for role messages is already set");
        }
    }

    /// Free and total bytes of the volume.
    pub fn disk_bytes(&self) -> io::Result<(u64, u64)> {
        let disk = RealDisk::open(&self.data)?;
        Ok((disk.free_bytes()?, disk.total_bytes()?))
    }

    /// `if_lost`: the failure to return if the member stops or does not answer.
    async fn request(&self, request: Request, timeout: Duration, if_lost: Failure) -> Result<Bytes, Failure> {
        let deadline = Instant::now() + timeout;
        let permit = tokio::time::timeout_at(deadline, self.inputs.reserve()).await;
        let Ok(Ok(permit)) = permit else { return Err(Failure::Unavailable) };
        let id = RequestId(self.next_request.fetch_add(1, Ordering::Relaxed));
        let (answer, wait) = oneshot::channel();
        let timeout = deadline.saturating_duration_since(Instant::now());
        permit.send(Input::Request { id, timeout, request, answer });
        let cancel = CancelOnDrop { inputs: &self.inputs, id };
        // The member normally answers by the deadline. If it hangs, for example on its disk, it may still execute the
        // request.
        let answered = tokio::time::timeout_at(deadline + OVERDUE, wait).await;
        let Ok(answer) = answered else { return Err(if_lost) };
        std::mem::forget(cancel);
        answer.unwrap_or(Err(if_lost))
    }
}

const POSITION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for an answer after the deadline.
const OVERDUE: Duration = Duration::from_secs(1);

/// Cancels the request when the future is dropped.
struct CancelOnDrop<'a> {
    inputs: &'a mpsc::Sender<Input>,
    id: RequestId,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        // If the channel is full, the driver detects the cancellation at the next tick.
        let _ = self.inputs.try_send(Input::Cancel { id: self.id });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_to_a_hanging_member_times_out() {
        let (inputs, _unread) = mpsc::channel(1);
        let (_, identity) = watch::channel(Identity::unknown(0));
        let peers = Peers::new(inputs.clone(), identity.clone(), 1, 1, quartet_security::Security::default());
        let handle = Handle {
            inputs,
            next_request: Arc::default(),
            identity,
            standings: watch::channel(BTreeMap::new()).1,
            counters: Arc::default(),
            peers,
            data: PathBuf::new(),
        };
        let soon = Duration::from_millis(1);
        let (group, nothing) = (GroupId(0), Bytes::new());
        let answered = handle.execute(group, nothing.clone(), None, soon);
        assert_eq!(answered.await, Err(Failure::Unknown), "the command is queued and may still be applied");
        assert_eq!(handle.query(group, nothing, soon).await, Err(Failure::Unavailable), "full channel");
    }
}
