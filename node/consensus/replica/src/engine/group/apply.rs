//! Applies committed entries to the state machine, and collects the answers. All members must get the same result.

use bytes::Bytes;
use quartet_raft::{Entry, Payload};

use super::{Group, after};
use crate::engine::broken::BrokenRule;
use crate::engine::envelope::Envelope;
use crate::engine::once::Begin;
use crate::engine::outbox::Outbox;
use crate::state_machine::{At, Settled, StateMachine};

impl<S: StateMachine> Group<S> {
    pub(in crate::engine) fn apply(&mut self, entry: Entry, out: &mut Outbox) {
        let at = At { index: entry.index, time: entry.time };
        self.applied = entry.index;
        self.applied_time = entry.time;
        self.log_bytes += entry.size_bytes() as u64;
        self.unapplied_bytes = self.unapplied_bytes.saturating_sub(entry.size_bytes() as u64);

        self.once.remove_expired_keys(at.time);

        // Any entry can settle earlier commands, for example because their waits have timed out.
        let mut settled = Settled::default();
        self.machine.advance(at, &mut settled);
        match entry.payload {
            Payload::Empty => {}
            Payload::Configuration(configuration) => self.once.keep_members(&configuration.members()),
            Payload::Command(data) => self.apply_command(at, data, &mut settled, out),
        }

        let abandoned = self.once.abandoned(at.time);
        if !abandoned.is_empty() {
            self.machine.abandon(at, &abandoned, &mut settled);
        }

        let lifetime_ms = u64::try_from(self.settings.key_lifetime.as_millis()).unwrap_or(u64::MAX);
        for (ticket, answer) in settled.0 {
            for command_id in self.once.settle(at, ticket, &answer, lifetime_ms) {
                out.settled.push((self.id, command_id, Ok(answer.body.clone())));
            }
        }
    }

    /// Empty commands only advance the time.
    fn apply_command(&mut self, at: At, data: Bytes, settled: &mut Settled, out: &mut Outbox) {
        if data.is_empty() {
            return;
        }
        let Some(mut envelope) = Envelope::decode(data) else {
            return;
        };

        let keys_max = self.keys_max();
        // Leaders up to version 0.2 logged commands that cannot grow the state although the table of keys was full. All
        // members must apply them as that version did: without their keys.
        if let Some(key) = &envelope.key
            && !self.once.has_room_for(at.time, key, keys_max)
            && !self.machine.may_grow(&envelope.command)
        {
            envelope.key = None;
        }

        let begin = self.once.begin(at, &envelope, keys_max);
        self.once.extend_session(&envelope.command_id, after(at.time, self.settings.session_timeout));
        match begin {
            Begin::Apply => self.machine.apply(at, &envelope.command, settled),
            known if self.settings.breaks(BrokenRule::ApplyAgain) => {
                self.machine.apply(at, &envelope.command, settled);
                if let Begin::Known(outcome) = known {
                    out.settled.push((self.id, envelope.command_id, outcome));
                }
            }
            Begin::Known(outcome) => out.settled.push((self.id, envelope.command_id, outcome)),
            Begin::Pending | Begin::Stale => {}
        }
    }
}
