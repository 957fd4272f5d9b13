//! Lets a new home start without waiting for old leases to expire.
//!
//! It asks every member that ever existed, twice. In the first round each member stops acting as an earlier home, so
//! that no more old lines can be granted. In the second round the remaining old lines are invalidated.

use std::collections::BTreeSet;
use std::time::Duration;

use quartet_raft::MemberId;

use crate::Effect;
use crate::message::{Clear, Kind};

const RETRY_AFTER: Duration = Duration::from_millis(100);
const ROUNDS: u32 = 2;

pub(super) struct Clearing {
    members: BTreeSet<MemberId>,
    /// Members that have not responded in this round.
    unanswered: BTreeSet<MemberId>,
    round: u32,
    pub(super) retry_at: Duration,
}

impl Clearing {
    pub(super) fn new(members: BTreeSet<MemberId>) -> Self {
        Self { unanswered: members.clone(), members, round: 1, retry_at: Duration::ZERO }
    }

    pub(super) fn ask(&mut self, now: Duration, partition: u32, term: u64, out: &mut Vec<Effect>) {
        self.retry_at = now + RETRY_AFTER;
        for to in &self.unanswered {
            let clear = Clear { partition, term, round: self.round };
            out.push(Effect::Send { to: *to, message: Kind::Clear(clear) });
        }
    }

    /// Returns whether this answer completes the round.
    pub(super) fn answered(&mut self, from: MemberId, round: u32) -> bool {
        round == self.round && self.unanswered.remove(&from) && self.unanswered.is_empty()
    }

    /// Starts the next round. False if all rounds are complete.
    pub(super) fn next_round(&mut self) -> bool {
        self.round += 1;
        self.unanswered.clone_from(&self.members);
        self.round <= ROUNDS
    }
}
