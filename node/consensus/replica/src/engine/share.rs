//! Spreads the leaderships. A member asks for one, and a leader never offers one: only the member itself knows whether
//! it is draining or short of space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quartet_raft::{Input, MemberId};

use super::Engine;
use crate::GroupId;
use crate::state_machine::StateMachine;

/// The query that asks for the leadership of a group, and the answer of every version that knows it. Like the query of
/// backups, it is not valid protobuf.
pub(crate) const LEAD: Bytes = Bytes::from_static(b"\0lead");

/// A group accepts no commands until the new leader has all entries, so it must not miss more than this.
const ENTRIES_BEHIND_MAX: u64 = 256;

/// A group of the member that leads the most, if that is at least two more than `taker` leads. None during an election.
pub(crate) fn group_to_take(
    leaders: impl Iterator<Item = (GroupId, Option<MemberId>)>,
    taker: MemberId,
) -> Option<GroupId> {
    let mut led = BTreeMap::<MemberId, Vec<GroupId>>::new();
    for (group, leader) in leaders {
        led.entry(leader?).or_default().push(group);
    }
    let own = led.get(&taker).map_or(0, Vec::len);
    led.into_values().max_by_key(Vec::len).filter(|most| most.len() >= own + 2)?.pop()
}

impl<S: StateMachine> Engine<S> {
    /// Starts a transfer if this member would choose the same group. Of several members that ask at once, one gets it.
    pub(super) fn share(&mut self, now: Duration, id: GroupId, to: MemberId) {
        let chosen = group_to_take(self.groups.values().map(|group| (group.id, group.leader())), to);
        let Some(group) = self.groups.get_mut(&id).filter(|_| chosen == Some(id)) else { return };

        let raft = &group.raft;
        let last = raft.last().index;
        let has_caught_up = raft.progress().get(&to).is_some_and(|peer| {
            peer.active && !peer.in_snapshot && last.0 <= peer.matched.0 + ENTRIES_BEHIND_MAX
        });
        let is_settled = raft.configuration_committed() && raft.configuration().outgoing.is_empty();
        if has_caught_up && is_settled && now >= group.paused_until {
            // If it is refused, the member asks again.
            let _ = group.step(now, Input::Transfer { to }, &mut self.outbox);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn members_that_take_their_shares_in_any_order_differ_by_at_most_one(
            mut leaders in vec(0..5_u16, 1..64), order in Just([0, 1, 2, 3, 4]).prop_shuffle(),
        ) {
            let member = |ordinal| MemberId { ordinal, incarnation: 1 };
            for taker in order {
                while let Some(group) = group_to_take(
                    (0..).map(GroupId).zip(leaders.iter().map(|leader| Some(member(*leader)))),
                    member(taker),
                ) {
                    prop_assert_ne!(std::mem::replace(&mut leaders[usize::from(group.0)], taker), taker);
                }
            }
            let mut counts = order.map(|ordinal| leaders.iter().filter(|leader| **leader == ordinal).count());
            counts.sort_unstable();
            prop_assert!(counts[4] - counts[0] <= 1, "{counts:?}");
        }
    }
}
