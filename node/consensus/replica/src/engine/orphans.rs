//! Ends the waits of members that seem to be lost, before they are given what no client will receive.
//!
//! A session ends only after its timeout. Until then its waits would take messages and locks. So the leader cancels
//! them earlier, with ordinary commands of the state machine, which members of all versions apply in the same way.
//! Nothing depends on the suspicion being right: a member that is still running gets the answer that its wait ended.

use std::collections::BTreeSet;

use quartet_raft::{Index, MemberId};

use super::Engine;
use super::envelope::{CommandId, Envelope};
use super::group::{Group, PendingCommand, Requester};
use super::requests::Requests;
use crate::state_machine::{Absence, StateMachine};

/// What this member knows about the other members.
#[derive(Default)]
pub(super) struct Suspicions {
    /// Their connections were closed since the last output.
    disconnected: BTreeSet<MemberId>,
    /// Their processes have ended, and they have sent nothing since.
    gone: BTreeSet<MemberId>,
    /// There was a tick since the last output.
    ticked: bool,
}

impl Suspicions {
    pub(super) fn disconnected(&mut self, peer: MemberId) {
        self.disconnected.insert(peer);
    }

    pub(super) fn gone(&mut self, peer: MemberId) {
        self.disconnected.insert(peer);
        self.gone.insert(peer);
    }

    pub(super) fn heard(&mut self, peer: MemberId) {
        self.gone.remove(&peer);
    }

    pub(super) fn tick(&mut self) {
        self.ticked = true;
    }
}

/// The progress of a group's cancellations, while this member leads it.
#[derive(Default)]
pub(super) struct Orphans {
    /// The first entry of this leadership. Until it is applied, the waits are not known, and commands are held back.
    pub(super) takeover: Option<Index>,
    /// The last cancellations are in the log up to this index.
    cancelled_through: Index,
}

impl<S: StateMachine> Engine<S> {
    /// Puts the cancellations before all commands that are not proposed yet.
    pub(super) fn cancel_orphans(&mut self) {
        for group in self.groups.values_mut().filter(|group| group.leads() && group.machine.cancels_waits()) {
            group.cancel_orphans(&self.suspicions, &mut self.requests);
        }
        self.suspicions.disconnected.clear();
        self.suspicions.ticked = false;
    }
}

impl<S: StateMachine> Group<S> {
    fn cancel_orphans(&mut self, suspicions: &Suspicions, requests: &mut Requests) {
        if self.orphans.takeover.is_some_and(|first| self.applied < first) {
            return;
        }

        // A new leader cannot know which members were restarted, or lost together with the old leader.
        let suspects_all = self.orphans.takeover.take().is_some();
        let mut suspects = suspicions.disconnected.clone();
        if suspicions.ticked && self.applied >= self.orphans.cancelled_through {
            let silent = self.raft.progress().into_iter().filter(|(_, peer)| !peer.active);
            suspects.extend(silent.map(|(member, _)| member).chain(suspicions.gone.iter().copied()));
        }
        if suspects.is_empty() && !suspects_all {
            return;
        }

        let me = self.raft.id();
        let absence = |command_id: &CommandId| {
            if requests.is_own(*command_id) {
                None
            } else if command_id.member == me || suspicions.gone.contains(&command_id.member) {
                Some(Absence::Certain)
            } else {
                (suspects_all || suspects.contains(&command_id.member)).then_some(Absence::Possible)
            }
        };
        let cancellation = |(ticket, commands, is_keyed): (Index, &[CommandId], bool)| {
            let least = commands.iter().map(absence).min().flatten()?;
            // A client with an idempotency key may retry through another member.
            self.machine.cancellation(ticket, if is_keyed { Absence::Possible } else { least })
        };
        let commands: Vec<_> = self.once.waits().filter_map(cancellation).collect();
        if commands.is_empty() {
            return;
        }

        self.orphans.cancelled_through = Index(self.raft.last().index.0 + commands.len() as u64);
        let pending = commands.into_iter().map(|command| {
            let command_id = requests.unawaited_command_id();
            let entry = Envelope { command_id, key: None, command }.encode();
            PendingCommand { requester: Requester::Here { sequence: command_id.sequence }, command_id, entry }
        });
        self.commands.splice(..0, pending);
    }
}
