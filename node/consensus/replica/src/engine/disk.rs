//! Detects a hanging disk, and restricts the member until the disk responds.
//!
//! A hanging sync is not an error: a network volume may respond again after seconds, or never. Ending the process would
//! not help, because a thread that waits for the disk cannot be ended and keeps the process's connections open. The
//! member therefore continues, gives up its leaderships, refuses everything that needs a write, and reports the
//! problem.

use std::time::Duration;

use super::Engine;
use super::api::{Event, MemberCommand};
use super::broken::BrokenRule;
use super::group::Group;
use crate::state_machine::StateMachine;
use crate::wire::{Failure, PeerMessage};

/// How long writes have been pending without any progress. Counted in ticks, so that a suspension of the process does
/// not count.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    waited: Duration,
}

impl DiskWatch {
    /// `waits`: a write is pending.
    pub(super) fn tick(&mut self, tick: Duration, waits: bool) {
        self.waited = if waits { self.waited + tick } else { Duration::ZERO };
    }

    /// A pending write is complete.
    pub(super) fn record_progress(&mut self) {
        self.waited = Duration::ZERO;
    }

    /// How long the disk has been hanging, if longer than `timeout`.
    pub(super) fn hangs(&self, timeout: Duration) -> Option<Duration> {
        (self.waited > timeout).then_some(self.waited)
    }
}

impl<S: StateMachine> Engine<S> {
    /// Whether the disk hangs. The member then leads no groups and accepts nothing that needs a write, so that the
    /// number of pending writes does not grow.
    pub fn disk_hangs(&self) -> bool {
        self.disk.hangs(self.settings.disk_patience).is_some()
            && !self.settings.breaks(BrokenRule::LeadOnHungDisk)
    }

    /// A temporary problem that prevents this member from working.
    pub fn trouble(&self) -> Option<String> {
        let disk = self.disk.hangs(self.settings.disk_patience).map(|waited| {
            format!("the disk has not responded for {} s, so this member leads no groups", waited.as_secs())
        });
        disk.or_else(|| self.why_superseded()).or_else(|| self.groups.values().find_map(Group::trouble))
    }

    /// Whether the member takes no part in its groups.
    pub(super) fn is_halted(&self) -> bool {
        self.disk_hangs() || self.superseded.is_some()
    }

    /// Whether a halted member can handle the event. Messages are dropped, as if the network had lost them.
    /// Requests and commands are refused.
    pub(super) fn can_handle_halted(&mut self, event: &Event) -> bool {
        match event {
            Event::Message {
                message: PeerMessage::Raft { .. } | PeerMessage::SnapshotChunk { .. }, ..
            }
            | Event::Joined { .. } => false,
            Event::Request { id, .. } => {
                self.answers.push((*id, Err(Failure::Unavailable)));
                false
            }
            Event::Command { id, command }
                if self.disk_hangs() && !matches!(command, MemberCommand::Supersede { .. }) =>
            {
                self.command_results.push((*id, Err("this member's disk does not respond".to_owned())));
                false
            }
            Event::Tick
            | Event::Command { .. }
            | Event::Message { .. }
            | Event::Disconnected { .. }
            | Event::Gone { .. }
            | Event::Synced { .. }
            | Event::Read { .. }
            | Event::Cancel { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_hangs_when_writes_are_pending_and_none_finishes() {
        let (tick, timeout) = (Duration::from_secs(1), Duration::from_secs(3));
        let mut disk = DiskWatch::default();
        for _ in 0..10 {
            disk.tick(tick, false);
        }
        for _ in 0..3 {
            disk.tick(tick, true);
        }
        assert_eq!(disk.hangs(timeout), None);
        disk.record_progress();
        for _ in 0..3 {
            disk.tick(tick, true);
        }
        assert_eq!(disk.hangs(timeout), None, "a write finished in between");
        disk.tick(tick, true);
        assert_eq!(disk.hangs(timeout), Some(Duration::from_secs(4)));
        disk.record_progress();
        assert_eq!(disk.hangs(timeout), None);
    }
}
