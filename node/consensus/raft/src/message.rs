//! Messages between members. Each message carries its sender's term.

use crate::types::{Entry, Index, Position, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub term: Term,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender in `term`. Does not change any member's term (§9.6).
    PreVote {
        last: Position,
    },
    PreVoteReply {
        granted: bool,
    },
    /// `transfer`: the leader requested this election, so receivers vote even if they have a leader.
    Vote {
        last: Position,
        transfer: bool,
    },
    VoteReply {
        granted: bool,
    },
    /// Without entries it is a heartbeat. The reply repeats `read_round`, which confirms the leader for reads (§6.4).
    Append {
        previous: Position,
        entries: Vec<Entry>,
        commit: Index,
        read_round: u64,
    },
    AppendReply {
        outcome: AppendOutcome,
        read_round: u64,
    },
    /// Requests an immediate election, to transfer the leadership (§3.10).
    TimeoutNow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The follower's log matches the leader's up to this index, and is on disk.
    Matched(Index),
    /// The logs differ at `previous`. `hint` is the last position where they may still match.
    Rejected { previous: Index, hint: Position },
}
