//! Saves the state of a group for a backup, and creates a new cluster from such states.
//!
//! Only one founder has the backup. Its groups start from snapshots that list the new members. The others join with empty
//! logs and get these snapshots like any new member. Until then they know no voters, so they cannot elect one of their
//! own, and the cluster cannot start empty.

use std::time::Duration;

use bytes::{Buf, Bytes};
use prost::Message;
use quartet_raft::{Configuration, HardState, Index, LogTime, Position, Recovered, SnapshotMeta, Term};

use super::Engine;
use super::group::Group;
use super::once::Once;
use super::packs::Packs;
use super::state::join;
use crate::blobs::{Content, Pack, pack};
use crate::{At, CorruptSnapshot, GroupId, Pieces, Settled, StateMachine};

/// The refusal of [`super::MemberCommand::Found`] by a member that restores and does not have the backup.
pub const WAITS_FOR_BACKUP: &str = "this member waits for the restore of a backup";
const NO_ROOM: &str = "the volume has no room for the backup; increase spec.storage.size";

/// Begins a query that the engine answers itself, and its answer. No protobuf message starts with 0.
const APPLIED: &[u8] = b"\0applied";

/// Asks for the applied index. The leader then proposes nothing for so long, or until the next such query.
pub(crate) fn applied_query(pause_seconds: u8) -> Bytes {
    [APPLIED, &[pause_seconds]].concat().into()
}

/// Asks for the applied index, and does not end the pause of a backup. Version 0.6.0 does not know it.
pub(crate) fn position_query() -> Bytes {
    Bytes::from_static(APPLIED)
}

impl<S: StateMachine> Group<S> {
    /// None for a query of the state machine.
    pub(super) fn answer_applied(&mut self, now: Duration, query: &[u8]) -> Option<Bytes> {
        match *query.strip_prefix(APPLIED)? {
            [] => {}
            [pause_seconds] => self.paused_until = now + Duration::from_secs(pause_seconds.into()),
            _ => return None,
        }
        Some([APPLIED, &self.applied.0.to_be_bytes()].concat().into())
    }
}

/// None if the leader's version does not know the query.
pub(crate) fn read_applied(answer: &[u8]) -> Option<Index> {
    Some(Index(u64::from_be_bytes(answer.strip_prefix(APPLIED)?.try_into().ok()?)))
}

/// The state of a group without its members, sessions and idempotency keys, whose answers are wrong in another cluster.
#[derive(Clone, Debug)]
pub struct SavedGroup {
    head: Head,
    /// The state, from [`StateMachine::snapshot`].
    pub state: Pieces,
    /// The blobs of the state, for [`super::MemberCommand::LoadPack`]. Not part of the encoding.
    pub packs: Vec<Content>,
}

/// What an empty member has of a group of a backup.
pub(super) struct Loaded {
    files: Packs,
    pub(super) packs: Vec<Pack>,
    saved: Option<SavedGroup>,
}

#[derive(Clone, PartialEq, Message)]
struct Head {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    time_ms: u64,
    /// The tickets of commands that wait in the state.
    #[prost(uint64, repeated, tag = "3")]
    waits: Vec<u64>,
    #[prost(uint64, tag = "4")]
    term: u64,
}

impl SavedGroup {
    pub(crate) fn index(&self) -> Index {
        Index(self.head.index)
    }

    pub fn encode(self) -> Pieces {
        let mut encoded = Pieces::from(self.head.encode_length_delimited_to_vec());
        encoded.extend(self.state);
        encoded
    }

    pub fn decode(mut state: Pieces) -> Result<Self, CorruptSnapshot> {
        let corrupt = |error: prost::DecodeError| CorruptSnapshot(format!("backup: {error}"));
        let length = prost::decode_length_delimiter(&mut state).map_err(corrupt)?;
        if length > state.remaining() {
            return Err(CorruptSnapshot("backup: the snapshot is incomplete".into()));
        }
        Ok(Self { head: Head::decode(state.split_to(length)).map_err(corrupt)?, state, packs: Vec::new() })
    }
}

impl<S: StateMachine> Engine<S> {
    /// None until this member has applied the log of the group up to `at_least`.
    pub fn save(&self, group: GroupId, at_least: Index) -> Option<SavedGroup> {
        let group = self.groups.get(&group).filter(|group| group.applied >= at_least)?;
        let waits = group.once.waits().map(|(ticket, ..)| ticket.0).collect();
        let term = group.raft.standing().term.0;
        let head = Head { index: group.applied.0, time_ms: group.applied_time.0, waits, term };
        Some(SavedGroup { head, state: group.machine.snapshot(), packs: group.pack_contents() })
    }

    pub(super) fn load_pack(&mut self, group: GroupId, pack: Bytes, is_first: bool) -> Result<(), String> {
        let slots = pack::parse(&pack)?;
        self.check_is_empty()?;
        let loaded = self.loaded.entry(group).or_insert_with(|| Loaded::new(group));
        if is_first {
            loaded.packs = Vec::new();
            loaded.saved = None;
            loaded.files.remove_unused(&mut self.outbox);
        }
        if self.short_of_space {
            return Err(NO_ROOM.into());
        }
        loaded.packs.push(loaded.files.write(slots, pack.into(), &mut self.outbox));
        Ok(())
    }

    fn check_is_empty(&self) -> Result<(), String> {
        if self.identity.cluster.is_some() || self.joining.is_some() {
            return Err("this member already belongs to a cluster".into());
        }
        Ok(())
    }

    /// Keeps the state in memory until the cluster is created.
    pub(super) fn load(&mut self, group: GroupId, saved: SavedGroup, time_us: u64) -> Result<(), String> {
        self.check_is_empty()?;

        let SavedGroup { head, state, .. } = saved;
        let mut machine = (self.make)(group);
        machine.restore_backup(state, time_us).map_err(|corrupt| corrupt.to_string())?;

        let others = self.loaded.iter().filter(|(other, _)| **other != group);
        let others: usize =
            others.filter_map(|(_, other)| other.saved.as_ref()).map(|other| other.state.len()).sum();
        let loaded = self.loaded.entry(group).or_insert_with(|| Loaded::new(group));
        if let Some(blobs) = machine.blobs_mut() {
            blobs.find(&loaded.packs, None).map_err(|corrupt| corrupt.to_string())?;
        }

        let at = At { index: Index(head.index), time: LogTime(head.time_ms) };
        let waits: Vec<Index> = head.waits.iter().copied().map(Index).collect();
        machine.abandon(at, &waits, &mut Settled::default());

        let state = machine.snapshot();
        if self.space.is_some_and(|space| !space.fits((others + state.len()) as u64, 0)) {
            return Err(NO_ROOM.into());
        }
        loaded.saved = Some(SavedGroup { head, state, packs: Vec::new() });
        Ok(())
    }

    /// The first state of each group, with its snapshot. Term, index and time go on from the backup, because the
    /// state may refer to them.
    pub(super) fn restored_groups(
        &mut self,
        configuration: &Configuration,
    ) -> Result<Vec<(Recovered, Pieces)>, String> {
        let complete = self.loaded.iter().filter(|(_, loaded)| loaded.saved.is_some());
        if !complete.map(|(group, _)| *group).eq((0..self.settings.groups).map(GroupId)) {
            return Err(WAITS_FOR_BACKUP.into());
        }

        let mut once = Once::default();
        once.keep_members(&configuration.members());
        let first = |SavedGroup { head, state, .. }| {
            let last = Position { term: Term(head.term.max(1)), index: Index(head.index).next() };
            let snapshot = SnapshotMeta {
                last,
                time: LogTime(head.time_ms),
                configuration: configuration.clone(),
                configuration_index: last.index,
            };
            let hard_state = HardState { term: last.term, vote: None };
            (Recovered { hard_state, snapshot, entries: Vec::new() }, join(&once.encode(), state))
        };
        Ok(self.loaded.values_mut().filter_map(|loaded| loaded.saved.take()).map(first).collect())
    }
}

impl Loaded {
    fn new(group: GroupId) -> Self {
        Self { files: Packs::new(group, &[]), packs: Vec::new(), saved: None }
    }
}
