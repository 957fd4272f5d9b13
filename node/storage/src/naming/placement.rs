//! Where the copies of a file belong: rendezvous hashing (Thaler and Ravishankar, 1998), spread over zones.
//!
//! A new member takes an equal share from all others, and no other copy moves. The function is part of the replicated
//! state machine, so it must never change.

use std::cmp::Reverse;

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::message::{LEVEL, Layout, RULES_LEVEL};
use super::node_set::NodeSet;

impl Layout {
    pub fn is_upgraded(&self) -> bool {
        self.level >= LEVEL
    }

    /// Whether all members support level 2.
    pub fn has_rules(&self) -> bool {
        self.level >= RULES_LEVEL
    }

    pub fn is_leaving(&self, node: u16) -> bool {
        self.members.is_some_and(|members| u32::from(node) >= members)
    }

    pub fn zone(&self, node: u16) -> Option<&str> {
        self.zones.get(&node.into()).map(String::as_str).filter(|zone| !zone.is_empty())
    }

    /// Those of these members that are not leaving.
    pub fn staying(&self, nodes: impl Iterator<Item = u16>) -> NodeSet {
        nodes.filter(|node| !self.is_leaving(*node)).collect()
    }

    /// The largest number in the settings of the members, so that copies are deleted only when all agree. None until
    /// each has told its own.
    pub fn wanted_copies(&self, staying: NodeSet) -> Option<u32> {
        let each = staying.iter().map(|node| self.copies.get(&node.into()).copied());
        let most = each.reduce(|most, next| Some(most?.max(next?)))??;
        Some(most.min(self.members.unwrap_or(u32::MAX)))
    }

    /// The members that get the copies of this file.
    pub(crate) fn first(&self, key: Uuid, nodes: NodeSet, copies: u32) -> NodeSet {
        self.rank(key, nodes).into_iter().take(copies as usize).collect()
    }

    /// The members that get a further copy of this file, because others are absent.
    pub(crate) fn substitutes(&self, key: Uuid, staying: NodeSet, copies: u32) -> NodeSet {
        if staying.0 & self.absent == 0 {
            return NodeSet::default();
        }

        let present = self.first(key, NodeSet(staying.0 & !self.absent), copies);
        NodeSet(present.0 & !self.first(key, staying, copies).0)
    }

    /// The members in the order in which they get copies of this file. No zone gets a second copy before all have one.
    pub fn rank(&self, key: Uuid, nodes: NodeSet) -> Vec<u16> {
        let mut ranked: Vec<u16> = nodes.iter().collect();
        ranked.sort_by_cached_key(|node| Reverse(xxh3_64_with_seed(key.as_bytes(), (*node).into())));
        if self.zones.is_empty() {
            return ranked;
        }
        let zones: Vec<_> = ranked.iter().map(|node| self.zone(*node)).collect();
        let in_zone_before =
            |place: usize| zones[..place].iter().filter(|zone| **zone == zones[place]).count();
        let mut places: Vec<usize> = (0..ranked.len()).collect();
        places.sort_by_cached_key(|place| zones[*place].map_or(0, |_| in_zone_before(*place)));
        places.into_iter().map(|place| ranked[place]).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn new_members_take_an_equal_share_and_nothing_else_moves() {
        let (layout, mut copies) = (Layout::default(), [0_u32; 5]);
        for key in (0..10_000).map(Uuid::from_u128) {
            let [before, after] = [3, 5].map(|members| layout.rank(key, (0..members).collect()));
            assert!(after.iter().filter(|node| **node < 3).eq(&before));
            after[..3].iter().for_each(|node| copies[usize::from(*node)] += 1);
        }
        assert_eq!(copies, [6021, 5960, 6050, 6014, 5955], "the function is part of the format");
    }

    proptest! {
        #[test]
        fn copies_are_in_as_many_zones_as_possible(key: u128, zones in prop::collection::vec("[a-d]", 1..32)) {
            let layout = Layout { zones: (0..).zip(zones.clone()).collect(), ..Layout::default() };
            let ranked = layout.rank(Uuid::from_u128(key), (0..).take(zones.len()).collect());
            prop_assert_eq!(ranked.iter().collect::<BTreeSet<_>>().len(), zones.len());
            let all = zones.iter().collect::<BTreeSet<_>>().len();
            for copies in 1..=ranked.len() {
                let used: BTreeSet<_> = ranked[..copies].iter().map(|node| layout.zone(*node)).collect();
                prop_assert_eq!(used.len(), copies.min(all));
            }
        }
    }
}
