//! A whole member without IO: its Raft groups, their state machines, and the requests of its clients. Deterministic:
//! the same events give the same output.
//!
//! The runtime passes each [`Event`] to [`Engine::handle`]. After some events, it calls [`Engine::take_output`], and does
//! what the [`Output`] says: it writes a *batch* of records to the disk, sends messages, and answers clients. In between,
//! the groups collect their effects in the *outbox*.
//!
//! Each *group* has its own log, leader and state machine. A *run* is the time from one start of a member to the next.
//! A *command* is a write to a state machine. A [`MemberCommand`] is something else: it administers the member or cluster.
//!
//! # The path of a write
//!
//! 1. [`Event::Request`] brings a client's command to any member, and names its group. `requests.rs` keeps it until it is
//!    answered, in an *envelope* with a `CommandId` (`envelope.rs`).
//! 2. `routing.rs` forwards the envelope to the leader of its group, unless this member is the leader. Without an answer,
//!    or when the leader changes, it is sent again. Each of these *attempts* has the same ID.
//! 3. The leader checks that the state has room to grow, on disk and in memory, and queues the command (`admission.rs`).
//! 4. `take_output` proposes the queued commands of each group to Raft (`group/propose.rs`). `group.rs` turns Raft's
//!    effects into records for the batch and messages for the followers.
//! 5. Each follower gets the entries in an [`Event::Message`], and writes them. Its acknowledgment is held back until
//!    [`Event::Synced`] says that the batch is on disk. The leader counts its own copy only after its own `Synced`.
//! 6. When a majority has the entry, every member applies it to its state machine (`group/apply.rs`). `once.rs` recognizes
//!    a member's repeated attempt by its ID, and a client's own retry by its optional *idempotency key*.
//! 7. The state machine *settles* the command: it gives the answer, at once or, for example for a lock, with a later entry.
//!    Until then the command is a *wait*, and its log index is its *ticket*.
//! 8. `routing.rs` delivers the answer to the member that the ID names, so a new leader can answer too. That member
//!    takes it from its own state machine or from the leader's reply, whichever comes first, for [`Output::answers`].
//!
//! A query takes the same way to the leader, but is not logged. The leader answers when Raft has confirmed its leadership.
//!
//! # The other files
//!
//! | file | job |
//! |---|---|
//! | `api.rs`, `outbox.rs`, `report.rs` | events, output and settings; the outbox; the member's status |
//! | `events.rs` | passes ticks and the messages of other members to the groups |
//! | `clock.rs` | replicated time |
//! | `orphans.rs` | ends the waits of members that seem to be lost |
//! | `state.rs` | takes snapshots, and shortens the log |
//! | `packs.rs`, `reads.rs` | write and read *blobs*, the parts of a state that stay on disk |
//! | `transfer.rs`, `receiving.rs` | send and receive snapshots. `stream.rs` has the format, `window.rs` the flow control |
//! | `members.rs`, `share.rs` | create a cluster and change its members; spread the leaderships |
//! | `backup.rs`, `recovery.rs` | start a cluster from a backup, or from one member after a lost quorum |
//! | `disk.rs` | restricts a member whose disk hangs |
//! | `broken.rs` | rules that the simulator disables, to test its own checks |

mod admission;
mod api;
mod backup;
mod broken;
mod clock;
mod disk;
mod envelope;
mod events;
mod group;
mod members;
mod once;
mod orphans;
mod outbox;
mod packs;
mod reads;
mod receiving;
mod recovery;
mod report;
mod requests;
mod routing;
mod share;
mod state;
mod stream;
#[cfg(test)]
mod tests;
mod transfer;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Index, Input, MemberId, Position, Standing};

pub use api::{
    CommandResult, EngineSettings, Event, GroupChange, GroupReport, MemberCommand, Output, Report, Request,
    RequestId, Vitals,
};
pub use backup::{SavedGroup, WAITS_FOR_BACKUP};
pub(crate) use backup::{applied_query, position_query, read_applied};
pub use reads::Read;
pub use recovery::Recover;
pub(crate) use share::{LEAD, group_to_take};
pub(crate) use transfer::TransferProgress;

#[cfg(feature = "broken-rules")]
pub use broken::BrokenRule;

use crate::GroupId;
use crate::state_machine::{CorruptSnapshot, StateMachine};
use crate::store::{Batch, Identity, Opened, OpenedGroup, Record, Space, Written};
use crate::wire::{Failure, PeerMessage};
use backup::Loaded;
#[cfg(not(feature = "broken-rules"))]
use broken::BrokenRule;
use disk::DiskWatch;
use group::Group;
use members::Joining;
use orphans::Suspicions;
use outbox::{Install, Outbox};
use recovery::Superseded;
use requests::Requests;

/// One member.
pub struct Engine<S> {
    settings: Arc<EngineSettings>,
    identity: Identity,
    /// The next batch must contain the identity.
    identity_changed: bool,
    /// Creates an empty state machine.
    make: Box<dyn Fn(GroupId) -> S + Send>,
    groups: BTreeMap<GroupId, Group<S>>,
    requests: Requests,
    joining: Option<Joining>,
    superseded: Option<Superseded>,
    /// The groups of a backup, until this member creates a cluster from them.
    loaded: BTreeMap<GroupId, Loaded>,
    outbox: Outbox,
    /// The number of the next batch. Each run of the member starts at 1.
    next_batch: u64,
    /// The number of the last batch that is on disk, or 0.
    synced: u64,
    /// Actions that wait for batches to be on disk, oldest first.
    unsynced: VecDeque<Unsynced>,
    disk: DiskWatch,
    short_of_space: bool,
    space: Option<Space>,
    /// A command was refused for lack of room since the last tick.
    refused_growth: bool,
    suspicions: Suspicions,
    answers: Vec<(RequestId, Result<Bytes, Failure>)>,
    command_results: Vec<(RequestId, CommandResult)>,
    /// Groups whose role, term or known leader changed since the last output.
    new_standings: Vec<(GroupId, Standing)>,
    /// Configuration indexes at the time of the last `Output::addresses`.
    address_indexes: Vec<Index>,
}

/// What must happen when a batch is on disk.
struct Unsynced {
    batch: u64,
    /// Raft is told that the logs are on disk up to these positions.
    positions: Vec<(GroupId, Position)>,
    /// These received snapshots replace the states of their groups.
    installs: Vec<Install>,
    /// These member commands have succeeded.
    commands: Vec<RequestId>,
    send: Vec<(MemberId, PeerMessage)>,
}

impl<S: StateMachine> Engine<S> {
    /// Starts a member from its disk.
    pub fn new(
        settings: EngineSettings,
        mut identity: Identity,
        opened: Opened,
        make: impl Fn(GroupId) -> S + Send + 'static,
        now: Duration,
    ) -> Result<Self, CorruptSnapshot> {
        identity.boots += 1;
        let run = if settings.breaks(BrokenRule::NumberLivesAlike) { 0 } else { identity.boots };
        let mut engine = Self {
            requests: Requests::new(identity.id, identity.boots, run),
            groups: BTreeMap::new(),
            settings: Arc::new(settings),
            identity,
            identity_changed: true,
            make: Box::new(make),
            joining: None,
            superseded: None,
            loaded: BTreeMap::new(),
            outbox: Outbox::default(),
            next_batch: 1,
            synced: 0,
            unsynced: VecDeque::new(),
            disk: DiskWatch::default(),
            short_of_space: false,
            space: None,
            refused_growth: false,
            suspicions: Suspicions::default(),
            answers: Vec::new(),
            command_results: Vec::new(),
            new_standings: Vec::new(),
            address_indexes: Vec::new(),
        };

        if engine.identity.cluster.is_some() {
            let mut groups = opened.groups;
            for id in (0..engine.identity.groups).map(GroupId) {
                engine.add_group(now, id, groups.remove(&id).unwrap_or_default())?;
            }
        }

        engine.start_recovered();
        Ok(engine)
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// A group's state machine, for tests and the simulator.
    pub fn machine(&self, group: GroupId) -> Option<&S> {
        self.groups.get(&group).map(|group| &group.machine)
    }

    /// The encoded replicated state of a group. Identical on all members that have applied the same entries.
    pub fn encode_state(&self, group: GroupId) -> Option<Bytes> {
        self.groups.get(&group).map(|group| group.encode_state().joined())
    }

    /// A group's Raft state, for tests and the simulator.
    pub fn raft(&self, group: GroupId) -> Option<&quartet_raft::Raft> {
        self.groups.get(&group).map(|group| &group.raft)
    }

    /// Handles one event. Its results are returned by [`Self::take_output`].
    pub fn handle(&mut self, now: Duration, event: Event) {
        if self.is_halted() && !self.can_handle_halted(&event) {
            return;
        }

        match event {
            Event::Tick => self.tick(now),
            Event::Message { from, message } => self.receive(now, from, message),
            Event::Disconnected { peer } => {
                self.suspicions.disconnected(peer);
                self.requests.disconnected(now, peer);
            }
            Event::Gone { peer } => self.suspect_leader(now, peer),
            Event::Joined { cluster, groups } => self.join(cluster, groups),
            Event::Synced { batch, written } => self.handle_synced(now, batch, &written),
            Event::Read { read, bytes } => self.handle_read(read, bytes),
            Event::Request { id, timeout, request } => self.request(now, id, timeout, request),
            Event::Cancel { id } => self.requests.cancel(id),
            Event::Command { id, command } => self.command(now, id, command),
        }
    }

    /// Returns the results of all events since the last call.
    pub fn take_output(&mut self, now: Duration) -> Output {
        self.cancel_orphans();
        for group in self.groups.values_mut() {
            group.flush(now, &mut self.outbox);
        }
        self.deliver_results(now);

        let outbox = self.take_outbox();
        let batch = self.make_batch(outbox.records);

        // Votes and acknowledgments wait until everything that was written before them is on disk.
        let last_batch = self.next_batch - 1;
        let mut send = outbox.send;
        let mut send_durable = outbox.send_durable;
        if last_batch <= self.synced || self.settings.breaks(BrokenRule::PromiseBeforeSync) {
            send.append(&mut send_durable);
        }
        if batch.is_some() || !send_durable.is_empty() {
            self.unsynced.push_back(Unsynced {
                batch: last_batch,
                positions: outbox.positions,
                installs: outbox.installs,
                commands: outbox.commands,
                send: send_durable,
            });
        }

        Output {
            batch,
            reads: outbox.reads,
            send,
            answers: std::mem::take(&mut self.answers),
            command_results: std::mem::take(&mut self.command_results),
            addresses: self.changed_addresses(),
            stood: std::mem::take(&mut self.new_standings),
            dropped_keys: Vec::new(),
            fatal: outbox.fatal,
        }
    }

    fn add_group(&mut self, now: Duration, id: GroupId, found: OpenedGroup) -> Result<(), CorruptSnapshot> {
        let machine = (self.make)(id);
        let group = Group::open(id, self.identity.id, Arc::clone(&self.settings), found, machine, now)?;
        self.groups.insert(id, group);
        Ok(())
    }

    /// None if there is nothing to write.
    fn make_batch(&mut self, records: Vec<Record>) -> Option<Batch> {
        let identity = std::mem::take(&mut self.identity_changed).then(|| self.identity.clone());
        let batch = Batch { number: self.next_batch, identity, records };
        if batch.is_empty() {
            return None;
        }

        self.next_batch += 1;
        Some(batch)
    }

    fn has_unsynced_batch(&self) -> bool {
        self.next_batch - 1 > self.synced
    }

    /// Batches up to this one are on disk. Continues everything that waited for them.
    fn handle_synced(&mut self, now: Duration, batch: u64, written: &Written) {
        let is_first_sync = self.synced == 0;
        if batch > self.synced {
            self.disk.record_progress();
        }
        self.synced = self.synced.max(batch);
        self.short_of_space = written.short_of_space;
        self.space = written.space;

        if let Err(error) = self.continue_join(now, batch) {
            self.outbox.fatal = Some(error.to_string());
        }
        if is_first_sync {
            self.finish_recovery();
            self.outbox.changed_groups.extend(self.groups.keys());
        }

        while let Some(done) = self.unsynced.pop_front_if(|oldest| oldest.batch <= batch) {
            self.continue_after_sync(now, done);
        }
        self.update_snapshots(now, written);
    }

    fn continue_after_sync(&mut self, now: Duration, done: Unsynced) {
        // Sent first, because the messages that `Persisted` causes may depend on these.
        self.outbox.send.extend(done.send);
        self.command_results.extend(done.commands.into_iter().map(|id| (id, Ok(Vec::new()))));

        for (id, position) in done.positions {
            if let Some(group) = self.groups.get_mut(&id) {
                let _ = group.step(now, Input::Persisted(position), &mut self.outbox);
            }
        }

        for install in done.installs {
            if let Some(group) = self.groups.get_mut(&install.group) {
                group.restore(now, install, &mut self.outbox);
            }
        }
    }

    /// Tells the groups which of their snapshots were written or skipped, and starts those that free space in the log.
    fn update_snapshots(&mut self, now: Duration, written: &Written) {
        let share_bytes = self.memory_capacity_bytes() / self.groups.len().max(1) as u64;
        let share_bytes = usize::try_from(share_bytes).unwrap_or(usize::MAX);

        for (id, group) in &mut self.groups {
            if let Some(last) = written.snapshots.get(id) {
                group.compact(now, *last, share_bytes, &mut self.outbox);
            }
            if let Some(last) = written.skipped.get(id) {
                group.skip_snapshot(*last);
            }
            if written.pinning.contains(id) || (written.holding.contains(id) && group.is_small()) {
                group.take_snapshot_if_due(true, &mut self.outbox);
            }
        }
    }

    /// The addresses of all members of all groups, if a configuration changed since the last call.
    fn changed_addresses(&mut self) -> Option<Vec<(MemberId, String)>> {
        let indexes: Vec<_> = self.groups.values().map(|group| group.raft.configuration_index()).collect();
        if indexes == self.address_indexes {
            return None;
        }
        self.address_indexes = indexes;

        let mut addresses = BTreeMap::new();
        for group in self.groups.values() {
            addresses.extend(group.raft.configuration().addresses.clone());
        }
        Some(addresses.into_iter().collect())
    }
}
