//! Continues a cluster from one member after its quorum is lost: `POST /v1/recover` on port 8199.
//!
//! The cluster gets a new ID, so that its old members are refused. The ID keeps the first half of the old one, and the
//! second half has the number and the time of the recovery. So two IDs show whether one has replaced the other.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admin::{Address, AdminError, MemberClient};

/// A file beside the operator's token, with the ID of the cluster after its last recovery.
pub const CLUSTER_FILE: &str = "cluster-id";

/// The ID after a recovery has UUID version 8.
const VERSION: u64 = 0x8000;
const VERSION_MASK: u64 = 0xf000;
const VARIANT: u64 = 1 << 63;
const TIME_BITS: u32 = 46;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
const DAY_MS: u64 = 86_400_000;

/// Refused (409) unless the member has exactly this incarnation and these logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Recover {
    pub operation: Uuid,
    /// The new cluster ID, from [`successor`].
    pub cluster: Uuid,
    /// This member. It becomes the only voter.
    pub member: Address,
    /// The groups without a leader, each with the last index of this member.
    pub last_indexes: Vec<(u16, u64)>,
}

impl MemberClient {
    pub async fn recover(&self, command: &Recover) -> Result<(), AdminError> {
        self.tell("/v1/recover", command).await
    }
}

/// The last recovery of a cluster. Zero if it had none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation {
    pub number: u64,
    /// Milliseconds since 1970.
    pub time_ms: u64,
}

impl Generation {
    pub fn of(cluster: Uuid) -> Self {
        let (origin, rest) = cluster.as_u64_pair();
        if origin & VERSION_MASK != VERSION {
            return Self::default();
        }
        Self { number: (rest & !VARIANT) >> TIME_BITS, time_ms: rest & TIME_MASK }
    }
}

pub fn is_recovered(cluster: Uuid) -> bool {
    Generation::of(cluster).number > 0
}

/// The ID after a recovery at this time. If the clock was set back, the time of the ID still increases.
pub fn successor(cluster: Uuid, now_ms: u64) -> Uuid {
    let last = Generation::of(cluster);
    let time_ms = if now_ms >= last.time_ms { now_ms } else { last.time_ms + DAY_MS };
    let rest = VARIANT | ((last.number + 1) << TIME_BITS) | (time_ms & TIME_MASK);
    Uuid::from_u64_pair(origin(cluster) | VERSION, rest)
}

/// Whether `newer` is the cluster `older` after one or more recoveries.
pub fn supersedes(newer: Uuid, older: Uuid) -> bool {
    origin(newer) == origin(older) && Generation::of(newer) > Generation::of(older)
}

fn origin(cluster: Uuid) -> u64 {
    cluster.as_u64_pair().0 & !VERSION_MASK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_supersedes_exactly_the_earlier_ids_of_its_cluster_whatever_the_clock_says() {
        let (mut ids, other) = (vec![Uuid::new_v4()], Uuid::new_v4());
        for now_ms in [1_800_000_000_000, 1_800_000_000_001, 5, 1_900_000_000_000] {
            let last = ids[ids.len() - 1];
            ids.push(successor(last, now_ms));
            assert!(Generation::of(ids[ids.len() - 1]).time_ms > Generation::of(last).time_ms);
        }
        for (place, id) in ids.iter().enumerate() {
            assert_eq!(is_recovered(*id), place > 0);
            assert!(!supersedes(*id, other) && !supersedes(other, *id));
            assert!(ids.iter().enumerate().all(|(at, older)| supersedes(*id, *older) == (at < place)));
        }
    }
}
