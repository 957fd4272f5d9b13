//! Binary encoding of Raft types, used on the network and on disk.

use bytes::BytesMut;
use quartet_raft::{
    AppendOutcome, Body, Configuration, Entry, HardState, Index, LogTime, MemberId, Message, Payload,
    Position, SnapshotMeta, Term,
};

use super::codec::{Coded, Malformed, Reader, coded_enum, coded_structs};
use crate::GroupId;

/// Maximum size of an encoded entry without its command.
pub(crate) const ENTRY_HEADER_BYTES: usize = 8 + 8 + 8 + 1 + 4;

coded_structs! {
    GroupId { 0 }
    Term { 0 }
    Index { 0 }
    LogTime { 0 }
    MemberId { ordinal, incarnation }
    Position { term, index }
    HardState { term, vote }
    Configuration { voters, outgoing, learners, addresses }
    SnapshotMeta { last, time, configuration_index, configuration }
    Entry { term, index, time, payload }
    Message { term, body }
}

coded_enum! { Payload, "entry type",
    0 = Empty
    1 = Configuration(configuration)
    2 = Command(data)
}

coded_enum! { Body, "Raft message type",
    0 = PreVote { last }
    1 = PreVoteReply { granted }
    2 = Vote { last, transfer }
    3 = VoteReply { granted }
    4 = Append { previous, commit, read_round, entries }
    5 = AppendReply { read_round, outcome }
    6 = TimeoutNow
}

coded_enum! { AppendOutcome, "append outcome",
    0 = Matched(index)
    1 = Rejected { previous, hint }
}
