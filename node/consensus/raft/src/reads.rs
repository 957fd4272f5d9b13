//! Linearizable reads without a log entry (§6.4). A round of heartbeats proves that no other member was leader when the
//! round started.

use crate::broken::BrokenRule;
use crate::core::{Raft, State};
use crate::effects::{ReadId, Refusal};
use crate::types::Index;

/// Maximum number of pending reads, in the current round and for the next one.
pub(crate) const READS_WAITING_MAX: usize = 1 << 16;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The latest round. Every Append carries its number.
    pub(crate) round: u64,
    /// The commit index when the round started.
    index: Index,
    confirming: Vec<ReadId>,
    /// Reads for the next round. The current one started before them, so it proves nothing for them.
    waiting: Vec<ReadId>,
}

impl Reads {
    pub(crate) fn into_lost(self) -> impl Iterator<Item = ReadId> {
        self.confirming.into_iter().chain(self.waiting)
    }
}

impl Raft {
    pub(crate) fn read(&mut self, id: ReadId) -> Result<(), Refusal> {
        let State::Leader(lead) = &mut self.state else {
            return Err(Refusal::NotLeader { leader: self.leader });
        };
        if self.commit < lead.first {
            return Err(Refusal::NotEstablished);
        }
        if self.settings.breaks(BrokenRule::ReadWithoutRound) {
            self.effects.reads.push((id, self.commit));
            return Ok(());
        }
        if lead.reads.confirming.len() + lead.reads.waiting.len() >= READS_WAITING_MAX {
            return Err(Refusal::Full);
        }
        lead.reads.waiting.push(id);
        self.advance_reads();
        Ok(())
    }

    /// Finishes the current round if a quorum has confirmed it, and starts the next one if reads are waiting.
    pub(crate) fn advance_reads(&mut self) {
        // Twice, because a single voter confirms the new round immediately.
        for _ in 0..2 {
            let State::Leader(lead) = &mut self.state else {
                return;
            };
            let reads = &mut lead.reads;
            if !reads.confirming.is_empty() {
                let confirmed = self.log.configuration().is_quorum(|member| {
                    member == self.id
                        || lead.peers.get(&member).is_some_and(|peer| peer.read_round >= reads.round)
                });
                if !confirmed {
                    return;
                }
                let index = reads.index;
                self.effects.reads.extend(reads.confirming.drain(..).map(|id| (id, index)));
            }
            if reads.waiting.is_empty() {
                return;
            }
            std::mem::swap(&mut reads.confirming, &mut reads.waiting);
            reads.round += 1;
            reads.index = self.commit;
            self.heartbeat();
        }
    }
}
