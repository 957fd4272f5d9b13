//! Continues a cluster from one member after its quorum is lost, and stops the members that this leaves behind.
//!
//! One write decides a recovery: the identity with the new cluster ID. The engine is then started again from its disk,
//! as after a crash. It applies each whole log, because any entry may have been committed, and replaces the log with a
//! snapshot in which this member is the only voter. A start after a crash skips the groups that have this snapshot.

use quartet_client::recovery::{Generation, supersedes};
use quartet_raft::{
    Configuration, Entry, HardState, Index, MemberId, Position, Raft, Recovered, SnapshotMeta, Term,
};
use uuid::Uuid;

use super::Engine;
use super::group::Group;
use super::once::Once;
use super::outbox::Outbox;
use super::packs::files_of;
use super::state::Saved;
use crate::blobs::Pack;
use crate::store::{Record, Recovery};
use crate::{At, GroupId, Settled, StateMachine};

/// More elections than a member can have missed. Roles make numbers from terms, such as the versions of the cache.
const TERMS_PER_RECOVERY: u64 = 8192;

/// See [`quartet_client::recovery::Recover`].
#[derive(Clone, Debug)]
pub struct Recover {
    pub cluster: u128,
    pub member: (MemberId, String),
    pub last_indexes: Vec<(GroupId, Index)>,
    /// This member's clock, since 1970.
    pub time_us: u64,
}

/// A recovery has replaced the cluster that this engine was started in.
#[derive(Clone, Copy)]
pub(super) enum Superseded {
    ByOther {
        cluster: Uuid,
    },
    /// The new identity is in this batch.
    ByItself {
        former: u128,
        batch: u64,
    },
}

impl<S: StateMachine> Engine<S> {
    /// A recovery is decided. The runtime must close all connections, and start a new engine from the disk.
    pub fn must_restart(&self) -> bool {
        matches!(self.superseded, Some(Superseded::ByItself { batch, .. }) if batch <= self.synced)
    }

    /// The cluster that the groups belong to.
    pub(super) fn running_cluster(&self) -> Option<u128> {
        match self.superseded {
            Some(Superseded::ByItself { former, .. }) => Some(former),
            _ => self.identity.cluster,
        }
    }

    pub(crate) fn supersede(&mut self, cluster: u128) {
        let cluster = Uuid::from_u128(cluster);
        if self.identity.cluster.is_some_and(|own| supersedes(cluster, Uuid::from_u128(own))) {
            self.superseded.get_or_insert(Superseded::ByOther { cluster });
        }
    }

    pub(super) fn why_superseded(&self) -> Option<String> {
        let Some(Superseded::ByOther { cluster }) = self.superseded else { return None };
        Some(format!("the cluster was recovered as {cluster} without this member, which serves no clients"))
    }

    /// Writes the identity, also if the command is a repeat.
    pub(super) fn decide_recovery(&mut self, command: Recover) -> Result<(), String> {
        let former = self.identity.cluster.ok_or("this member does not belong to a cluster yet")?;
        if command.member.0 != self.identity.id {
            return Err(format!("this member is {}, not {}", self.identity.id, command.member.0));
        }

        if former != command.cluster {
            let old = Uuid::from_u128(former);
            let new = Uuid::from_u128(command.cluster);
            if !supersedes(new, old) {
                return Err(format!("cluster {new} is not a recovery of this member's cluster {old}"));
            }
            self.check_can_recover(&command.last_indexes)?;

            let old = Generation::of(old);
            let new = Generation::of(new);
            let term = self.groups.values().map(|group| group.raft.standing().term.0).max().unwrap_or(0);
            self.identity.recovery = Some(Recovery {
                term: Term(term + TERMS_PER_RECOVERY * (new.number - old.number).max(1)),
                time_us: command.time_us.max(new.time_ms * 1000),
                address: command.member.1,
            });
            self.identity.cluster = Some(command.cluster);
            self.superseded = Some(Superseded::ByItself { former, batch: self.next_batch });
        }

        self.identity_changed = true;
        Ok(())
    }

    fn check_can_recover(&self, last_indexes: &[(GroupId, Index)]) -> Result<(), String> {
        if self.identity.recovery.is_some() || self.has_unsynced_batch() || !self.outbox.records.is_empty() {
            return Err("this member is writing to its disk; try again".into());
        }

        let last = |group| self.groups.get(group).map(|group| group.raft.last().index);
        if last_indexes.is_empty() || last_indexes.iter().any(|(group, index)| last(group) != Some(*index)) {
            return Err("this member has another position".into());
        }
        if self.groups.values().any(|group| group.raft.last().index == Index(0)) {
            return Err("this member has not received the data of all groups".into());
        }

        let bytes = |group: &Group<S>| {
            group.memory_size().bytes().max(group.saved.snapshot_bytes) + group.unapplied_bytes
        };
        let needed: u64 = self.groups.values().map(bytes).sum();
        if self.space.is_some_and(|space| space.usable_bytes < needed) {
            return Err(format!("the volume needs {needed} free bytes; increase spec.storage.size"));
        }
        Ok(())
    }

    /// Applies this member's recovery to the groups that were just opened.
    pub(super) fn start_recovered(&mut self) {
        if let Some(recovery) = &self.identity.recovery {
            for group in self.groups.values_mut().filter(|group| group.raft.last().term < recovery.term) {
                group.recover(recovery, &mut self.outbox);
            }
        }
    }

    /// Empties the outbox. Reads can overtake batches, so they stay in it until the packs of a recovery are on disk.
    pub(super) fn take_outbox(&mut self) -> Outbox {
        let mut outbox = std::mem::take(&mut self.outbox);
        if self.synced == 0 && self.identity.recovery.is_some() {
            self.outbox.reads = std::mem::take(&mut outbox.reads);
        }
        outbox
    }

    /// The first batch is on disk, with the snapshots.
    pub(super) fn finish_recovery(&mut self) {
        self.identity_changed |= self.identity.recovery.take().is_some();
    }
}

impl<S: StateMachine> Group<S> {
    fn recover(&mut self, recovery: &Recovery, out: &mut Outbox) {
        let configuration = self.alone(&recovery.address);
        self.recover_state(recovery.time_us);
        self.once.keep_members(&configuration.members());
        if let Some(blobs) = self.machine.blobs_mut() {
            let unwritten = blobs.unwritten(self.settings.pack_bytes());
            let written: Vec<Pack> =
                unwritten.map(|(slots, data)| self.packs.write(slots, data, out)).collect();
            blobs.written(&written);
        }

        let last = Position { term: recovery.term, index: self.applied.next() };
        let snapshot =
            SnapshotMeta { last, time: self.applied_time, configuration, configuration_index: last.index };
        let hard_state = HardState { term: last.term, vote: None };
        let data = self.encode_state();
        self.saved = Saved { snapshot_bytes: data.len() as u64, state_bytes: self.size().bytes() };
        out.records.push(Record::HardState { group: self.id, state: hard_state });
        out.records.push(Record::Snapshot { group: self.id, meta: snapshot.clone(), data });
        // Packs are removed by later records, and so after the snapshot is on disk.
        self.packs.saved(files_of(&self.machine));

        self.applied = last.index;
        self.snapshot_submitted = last.index;
        self.log_bytes = 0;
        let recovered = Recovered { hard_state, snapshot, entries: Vec::new() };
        self.raft = Raft::new(self.raft.id(), self.settings.raft_of(self.id), recovered);
    }

    /// Forgets sessions and idempotency keys, whose answers may be wrong in the new cluster.
    fn recover_state(&mut self, time_us: u64) {
        let entries: Vec<Entry> = self.raft.unapplied().cloned().collect();
        for entry in entries {
            self.apply(entry, &mut Outbox::default());
        }

        let waits: Vec<Index> = self.once.waits().map(|(ticket, ..)| ticket).collect();
        self.machine.recover(time_us);
        self.machine.abandon(
            At { index: self.applied, time: self.applied_time },
            &waits,
            &mut Settled::default(),
        );
        self.once = Once::default();
    }

    /// The others stay listed as learners until the operator replaces them. They are refused because of their cluster
    /// ID, and learn of the recovery from the attempts to connect.
    fn alone(&self, address: &str) -> Configuration {
        let own = self.raft.id();
        let mut addresses = self.raft.configuration().addresses.clone();
        addresses.retain(|member, _| member.ordinal != own.ordinal);
        let learners = addresses.keys().copied().collect();
        addresses.insert(own, address.to_owned());
        Configuration { voters: [own].into(), learners, addresses, ..Configuration::default() }
    }
}
