//! Puts the commands that the leader has admitted into the log, all in one step of Raft.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_raft::{Input, LogTime, Proposal, Refusal};

use super::{Group, PendingCommand, after};
use crate::engine::outbox::Outbox;
use crate::state_machine::StateMachine;
use crate::wire::Failure;

impl<S: StateMachine> Group<S> {
    /// Adds an admitted command to the next proposal.
    pub(in crate::engine) fn enqueue(&mut self, command: PendingCommand) {
        self.admitted_bytes += command.entry.len() as u64;
        self.commands.push(command);
    }

    /// Proposes the queued commands. They are held back during the pause for a backup, and until a new leader has
    /// cancelled the waits of members that may be lost (`orphans.rs`).
    pub(super) fn propose(&mut self, now: Duration, out: &mut Outbox) {
        let is_held_back = self.orphans.takeover.is_some() || now < self.paused_until;
        if is_held_back {
            // The commands count as proposed, because they stay queued even if their requests time out.
            out.proposed.extend(self.commands.iter().map(|command| command.command_id));
            return;
        }

        let commands = self.take_commands(out);
        let time = self.read_clock(now);
        let commands = self.skip_waiting(commands, time, out);
        if commands.is_empty() {
            return;
        }

        let proposal = |command: &PendingCommand| Proposal { time, data: command.entry.clone() };
        let proposals = commands.iter().map(proposal).collect();
        match self.step(now, Input::Propose(proposals), out) {
            Ok(()) => {
                self.proposed_time = time;
                out.proposed.extend(commands.iter().map(|command| command.command_id));
            }
            Err(refusal) => {
                let failure = match refusal {
                    Refusal::Full => Failure::Full,
                    _ => Failure::Unavailable,
                };
                out.replies.extend(commands.into_iter().map(|command| (command.requester, Err(failure))));
            }
        }
    }

    /// Empties the queue, and refuses the commands of removed members. In the log, after the configuration that removes
    /// the member, they would be ignored and never answered.
    fn take_commands(&mut self, out: &mut Outbox) -> Vec<PendingCommand> {
        self.admitted_bytes = 0;
        let members = self.raft.configuration();
        let (commands, removed): (Vec<_>, Vec<_>) = std::mem::take(&mut self.commands)
            .into_iter()
            .partition(|command| members.contains(command.command_id.member));

        out.replies.extend(removed.into_iter().map(|command| (command.requester, Err(Failure::NotMember))));
        commands
    }

    /// Removes commands that already wait in the state machine. Members resend them periodically. One resend per member
    /// is logged now and then, to show that the member is still running.
    fn skip_waiting(
        &self,
        commands: Vec<PendingCommand>,
        time: LogTime,
        out: &mut Outbox,
    ) -> Vec<PendingCommand> {
        let soon = after(time, self.settings.session_timeout * 3 / 4);
        let mut resent = BTreeSet::new();
        let (waiting, commands): (Vec<_>, Vec<_>) = commands.into_iter().partition(|command| {
            let command_id = &command.command_id;
            self.once.is_waiting(command_id)
                && (self.once.lasts_until(command_id, soon) || !resent.insert(command_id.member))
        });

        out.proposed.extend(waiting.iter().map(|command| command.command_id));
        commands
    }
}
