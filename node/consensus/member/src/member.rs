//! The interface between a role and its replica.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quartet_raft::{MemberId, Standing};
use quartet_replica::GroupId;
use quartet_replica::blobs::Content;
use quartet_replica::engine::{CommandResult, MemberCommand, Report, SavedGroup};
use quartet_replica::runtime::{Counted, Handle, Hears};
use quartet_replica::wire::{Failure, Key};
use tokio::sync::watch;

/// This member's role in each group, and the last known leader.
pub type Standings = BTreeMap<GroupId, Standing>;

/// A running member: [`Handle`], or a simple implementation for tests.
#[async_trait]
pub trait Member: Send + Sync + 'static {
    /// Returns when the command is committed, applied and answered, by any leader. If the future is dropped, the command can still
    /// be applied.
    async fn execute(
        &self,
        group: GroupId,
        command: Bytes,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<Bytes, Failure>;

    /// A linearizable read, by any leader.
    async fn query(&self, group: GroupId, query: Bytes, timeout: Duration) -> Result<Bytes, Failure>;

    /// The state of all groups at one point in time during this call, for a backup.
    async fn save(&self) -> Result<Vec<SavedGroup>, String>;

    /// The bytes of a pack of a saved group.
    async fn read_pack(&self, _pack: Content) -> Result<Bytes, String> {
        Err("this member has no packs".into())
    }

    /// Changes when the member is reset.
    fn id(&self) -> MemberId;

    /// Number of Raft groups of the cluster, which can differ from this member's settings. None if it has not joined a cluster.
    fn groups(&self) -> Option<u16>;

    async fn report(&self) -> Report;

    /// Changes with every new leader.
    fn standings(&self) -> watch::Receiver<Standings>;

    async fn command(&self, command: MemberCommand) -> CommandResult;

    /// Deletes all data of this incarnation.
    async fn reset(&self, incarnation: u128) -> Result<(), String>;

    fn counted(&self) -> Counted;

    /// Sends a message to the role of another member, without waiting. The message can be lost. False: it was not sent.
    fn tell(&self, to: MemberId, body: Bytes) -> bool;

    /// Sets the receiver of messages from other members. Called once. The receiver must not block.
    fn hear(&self, hears: Hears);

    /// Connected members, with their protocol versions ([`quartet_replica::wire::VERSION`]).
    fn versions(&self) -> BTreeMap<MemberId, u16>;

    /// Free and total bytes of the volume.
    fn disk_bytes(&self) -> io::Result<(u64, u64)>;
}

#[async_trait]
impl Member for Handle {
    async fn execute(
        &self,
        group: GroupId,
        command: Bytes,
        key: Option<Key>,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        self.execute(group, command, key, timeout).await
    }

    async fn query(&self, group: GroupId, query: Bytes, timeout: Duration) -> Result<Bytes, Failure> {
        self.query(group, query, timeout).await
    }

    async fn save(&self) -> Result<Vec<SavedGroup>, String> {
        self.save().await
    }

    async fn read_pack(&self, pack: Content) -> Result<Bytes, String> {
        self.read_pack(pack).await
    }

    fn id(&self) -> MemberId {
        self.identity().id
    }

    fn groups(&self) -> Option<u16> {
        let identity = self.identity();
        identity.cluster.map(|_| identity.groups)
    }

    async fn report(&self) -> Report {
        self.report().await
    }

    fn standings(&self) -> watch::Receiver<Standings> {
        self.standings()
    }

    async fn command(&self, command: MemberCommand) -> CommandResult {
        self.command(command).await
    }

    async fn reset(&self, incarnation: u128) -> Result<(), String> {
        self.reset(incarnation).await
    }

    fn counted(&self) -> Counted {
        self.counted()
    }

    fn tell(&self, to: MemberId, body: Bytes) -> bool {
        self.tell(to, body)
    }

    fn hear(&self, hears: Hears) {
        self.hear(hears);
    }

    fn versions(&self) -> BTreeMap<MemberId, u16> {
        self.versions()
    }

    fn disk_bytes(&self) -> io::Result<(u64, u64)> {
        self.disk_bytes()
    }
}
