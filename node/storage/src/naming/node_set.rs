//! A set of members as bits by ordinal, which keeps file records small.

/// Members with this ordinal or a higher one cannot hold blocks. Clusters are much smaller.
pub(super) const ORDINALS_MAX: u16 = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeSet(pub u64);

impl NodeSet {
    pub fn contains(self, node: u16) -> bool {
        self.0 & bit(node) != 0
    }

    pub fn insert(&mut self, node: u16) {
        self.0 |= bit(node);
    }

    pub fn remove(&mut self, node: u16) {
        self.0 &= !bit(node);
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub fn iter(self) -> impl Iterator<Item = u16> {
        let end = u16::try_from(self.0.bit_width()).unwrap_or(ORDINALS_MAX);
        (0..end).filter(move |node| self.contains(*node))
    }
}

impl FromIterator<u16> for NodeSet {
    fn from_iter<I: IntoIterator<Item = u16>>(nodes: I) -> Self {
        let mut set = Self::default();
        nodes.into_iter().for_each(|node| set.insert(node));
        set
    }
}

fn bit(node: u16) -> u64 {
    1_u64.checked_shl(node.into()).unwrap_or(0)
}
