//! Chooses the members that get the copies of a new file.

use quartet_client::storage::node_name;
use quartet_serve::Refusal;

use crate::naming::{KnownNode, majority};
use crate::refusals::disk_full;
use crate::storage::Storage;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) node: u16,
    pub(crate) up: bool,
    pub(crate) free_bytes: u64,
}

/// Fails if too few of them have space, before the upload takes the rest of it from other files.
pub(crate) async fn owners(
    storage: &Storage,
    nodes: &[KnownNode],
    size_bytes: u64,
) -> Result<Vec<Candidate>, Refusal> {
    let (own, copies) = (storage.view.node, storage.settings.copies);
    let own_free_bytes = storage.disk_space().await.map_or(0, |space| space.free_bytes);
    let candidate = |known: &KnownNode| {
        let node = known.ordinal;
        if node == own {
            return Candidate { node, up: true, free_bytes: own_free_bytes };
        }
        // A member without a health check counts as empty.
        let free_bytes = storage.peers.health.of(node).map_or(u64::MAX, |seen| seen.space.free_bytes);
        Candidate { node, up: !storage.peers.health.is_down(node), free_bytes }
    };
    let choose = || {
        let owners = place(nodes.iter().map(candidate).collect(), own, copies, size_bytes);
        let full = owners.iter().filter(|owner| owner.up && owner.free_bytes <= size_bytes);
        let full: Vec<_> =
            full.map(|it| format!("{} has {} bytes free", node_name(it.node), it.free_bytes)).collect();
        if full.len() <= (copies - majority(copies)) as usize { Ok(owners) } else { Err(full.join("; ")) }
    };
    if let Ok(owners) = choose() {
        return Ok(owners);
    }
    // Files may have been deleted since the last health check.
    storage.peers.check_all().await;
    choose().map_err(|full| {
        disk_full(&format!("the file was not stored: the disks are full or have no inodes left ({full})"))
    })
}

/// Best first: members that are up and have enough space, then this member, then the one with the most free space.
fn place(mut candidates: Vec<Candidate>, own: u16, copies: u32, size_bytes: u64) -> Vec<Candidate> {
    let worse = |candidate: &Candidate| {
        let fits = candidate.up && candidate.free_bytes > size_bytes;
        (!fits, !candidate.up, candidate.node != own, u64::MAX - candidate.free_bytes, candidate.node)
    };
    candidates.sort_by_key(worse);
    candidates.truncate(copies as usize);
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(copies: u32, size_bytes: u64, candidates: &[(u16, bool, u64)]) -> Vec<u16> {
        let candidates =
            candidates.iter().map(|(node, up, free)| Candidate { node: *node, up: *up, free_bytes: *free });
        place(candidates.collect(), 1, copies, size_bytes).iter().map(|candidate| candidate.node).collect()
    }

    #[test]
    fn copies_go_to_members_with_enough_space() {
        assert_eq!(placed(3, 5, &[(0, true, 10), (1, true, 10), (2, true, 10)]), [1, 0, 2]);
        assert_eq!(placed(2, 5, &[(0, true, 10), (1, true, 6), (2, true, 20)]), [1, 2], "most free space");
        assert_eq!(
            placed(2, 5, &[(0, true, 10), (1, true, 3), (2, true, 20)]),
            [2, 0],
            "no space on this member"
        );
        assert_eq!(placed(2, 5, &[(0, false, 10), (1, true, 3), (2, true, 20)]), [2, 1], "full, but up");
        assert_eq!(placed(3, 5, &[(1, true, 10)]), [1], "only one member");
    }
}
