//! Collects the effects of all groups until the next output.

use quartet_raft::{MemberId, Position, SnapshotMeta, Term};

use super::envelope::Session;
use super::group::Requester;
use super::once::Outcome;
use crate::GroupId;
use crate::store::Record;
use crate::wire::PeerMessage;

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) records: Vec<Record>,
    /// Last positions of the logs that `records` extend.
    pub(super) positions: Vec<(GroupId, Position)>,
    /// Received snapshots in `records`.
    pub(super) installs: Vec<Install>,
    pub(super) send: Vec<(MemberId, PeerMessage)>,
    /// Sent only when `records` and all earlier ones are on disk.
    pub(super) send_durable: Vec<(MemberId, PeerMessage)>,
    /// Groups whose role, term or leader changed.
    pub(super) stood: Vec<GroupId>,
    /// Commands that are now in this member's log.
    pub(super) proposed: Vec<Session>,
    /// Results of applied commands.
    pub(super) settled: Vec<(GroupId, Session, Outcome)>,
    /// Answers to queries, and refusals of requests that were not executed.
    pub(super) replies: Vec<(Requester, Outcome)>,
    pub(super) fatal: Option<String>,
}

/// A snapshot received from the leader of `term`.
pub(super) struct Install {
    pub(super) group: GroupId,
    pub(super) from: MemberId,
    pub(super) term: Term,
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: u64,
}
