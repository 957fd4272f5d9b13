//! Finds the wire version that all members of a group support.
//!
//! The proof is one moment at which all of them were connected. It still counts after a member has gone: a new cluster
//! has no queues or S3 until its first leader has used that proof, and a member may fail before the election.

use std::collections::BTreeMap;

use quartet_raft::MemberId;

/// Every member keeps one for each group, because any of them may become the leader.
#[derive(Debug, Default)]
pub struct CommonVersion {
    proven: BTreeMap<MemberId, u16>,
}

impl CommonVersion {
    /// Returns the oldest version among the `members` other than `own`, or 0 without proof.
    pub fn observe(
        &mut self,
        own: MemberId,
        members: impl IntoIterator<Item = MemberId>,
        connected: &BTreeMap<MemberId, u16>,
    ) -> u16 {
        let others: Vec<_> = members.into_iter().filter(|id| *id != own).collect();
        if others.iter().all(|id| connected.contains_key(id)) {
            self.proven.clone_from(connected);
        }

        // A member may have returned to an older version.
        self.proven.retain(|id, proven| connected.get(id).is_none_or(|current| current >= proven));
        others.iter().map(|id| self.proven.get(id).copied().unwrap_or(0)).min().unwrap_or(u16::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after these versions of the two other members. 0: not connected.
    fn after(moments: &[[u16; 2]]) -> u16 {
        let members = [0, 1, 2].map(|ordinal| MemberId { ordinal, incarnation: 1 });
        let mut common = CommonVersion::default();
        moments.iter().fold(0, |_, versions| {
            let connected = members.into_iter().zip(*versions).filter(|(_, version)| *version > 0).collect();
            common.observe(members[2], members, &connected)
        })
    }

    #[test]
    fn a_version_counts_if_all_had_it_at_once_and_nobody_went_back() {
        assert_eq!(after(&[[8, 7]]), 7);
        assert_eq!(after(&[[8, 8], [8, 0]]), 8);
        assert_eq!(after(&[[8, 0], [0, 8]]), 0);
        assert_eq!(after(&[[8, 7], [0, 8]]), 7);
        assert_eq!(after(&[[8, 8], [0, 7], [8, 0]]), 0);
    }
}
