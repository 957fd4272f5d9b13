//! Collects the effects of all groups until the next output.

use std::sync::Arc;

use quartet_raft::{MemberId, Position, SnapshotMeta, Term};

use super::api::RequestId;
use super::envelope::CommandId;
use super::group::Requester;
use super::once::Outcome;
use super::reads::Read;
use crate::GroupId;
use crate::blobs::pack::PackFile;
use crate::store::Record;
use crate::wire::PeerMessage;

#[derive(Default)]
pub(super) struct Outbox {
    /// The content of the next batch.
    pub(super) records: Vec<Record>,
    /// Last positions of the logs that `records` extend.
    pub(super) positions: Vec<(GroupId, Position)>,
    /// Received snapshots in `records`.
    pub(super) installs: Vec<Install>,
    /// Member commands that have succeeded when `records` are on disk.
    pub(super) commands: Vec<RequestId>,
    pub(super) send: Vec<(MemberId, PeerMessage)>,
    /// Sent only when `records` and all earlier ones are on disk.
    pub(super) send_durable: Vec<(MemberId, PeerMessage)>,
    /// Groups whose role, term or leader changed.
    pub(super) changed_groups: Vec<GroupId>,
    /// Commands that are now in this member's log, or are held back for a later proposal.
    pub(super) proposed: Vec<CommandId>,
    /// Outcomes of applied commands, whichever member accepted them. `routing.rs` picks those that this member delivers.
    pub(super) settled: Vec<(GroupId, CommandId, Outcome)>,
    /// Answers that are ready for their requesters, and refusals of requests that were not executed.
    pub(super) replies: Vec<(Requester, Outcome)>,
    pub(super) reads: Vec<Read>,
    pub(super) fatal: Option<String>,
}

/// A snapshot received from the leader of `term`.
pub(super) struct Install {
    pub(super) group: GroupId,
    pub(super) from: MemberId,
    pub(super) term: Term,
    pub(super) meta: SnapshotMeta,
    pub(super) bytes: u64,
    /// The packs that it needs.
    pub(super) packs: Vec<Arc<PackFile>>,
}
