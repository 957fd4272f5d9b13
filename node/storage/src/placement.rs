//! Chooses the members that get the copies of a new block: those of the layout, unless they are down or full.

use std::sync::Arc;

use quartet_client::storage::node_name;
use quartet_serve::Refusal;
use uuid::Uuid;

use crate::names::NamingError;
use crate::naming::message::Layout;
use crate::naming::{KnownNode, NodeSet, majority};
use crate::refusals::disk_full;
use crate::storage::Storage;

#[derive(Clone, Debug)]
pub(crate) struct Owner {
    pub(crate) node: KnownNode,
    pub(crate) up: bool,
    free_bytes: u64,
}

/// Fails if too few of them have space, before the upload takes the rest of it from other files.
pub(crate) async fn owners(
    storage: &Storage,
    key: Uuid,
    copies: u32,
    size_bytes: u64,
) -> Result<Vec<Owner>, Refusal> {
    let (nodes, layout) = (known_nodes(storage, copies).await?, storage.view.layout());
    let candidate = |node: &KnownNode| {
        let seen = storage.peers.health.of(node.ordinal);
        // A member without a health check counts as empty.
        let free_bytes =
            seen.filter(|it| it.space.total_bytes > 0).map_or(u64::MAX, |it| it.space.free_bytes);
        Owner { node: node.clone(), up: seen.is_none_or(|seen| seen.up), free_bytes }
    };
    let choose = || {
        let mut owners = best_first(nodes.iter().map(candidate).collect(), &layout, key, size_bytes);
        owners.truncate(copies as usize);
        let full = owners.iter().filter(|owner| owner.up && owner.free_bytes <= size_bytes);
        let full: Vec<_> = full
            .map(|it| format!("{} has {} bytes free", node_name(it.node.ordinal), it.free_bytes))
            .collect();
        if full.len() <= (copies - majority(copies)) as usize { Ok(owners) } else { Err(full.join("; ")) }
    };
    if let Ok(owners) = choose() {
        return Ok(owners);
    }
    // Files may have been deleted since the last health check.
    storage.check_members().await;
    choose().map_err(|full| {
        disk_full(&format!("the file was not stored: the disks are full or have no inodes left ({full})"))
    })
}

/// Members that are up and have enough space come first. Leaving members take no copies.
fn best_first(mut candidates: Vec<Owner>, layout: &Layout, key: Uuid, size_bytes: u64) -> Vec<Owner> {
    candidates.retain(|it| !layout.is_leaving(it.node.ordinal));
    let fits = |it: &Owner| it.up && it.free_bytes > size_bytes;
    let ranked = |wanted: bool| {
        let nodes: NodeSet =
            candidates.iter().filter(|it| fits(it) == wanted).map(|it| it.node.ordinal).collect();
        layout.rank(key, nodes)
    };
    let ranked = [ranked(true), ranked(false)].concat();
    candidates.sort_by_key(|it| (!it.up, ranked.iter().position(|node| *node == it.node.ordinal)));
    candidates
}

/// This member's copy of the naming state may not include the newest members yet.
async fn known_nodes(storage: &Storage, copies: u32) -> Result<Arc<Vec<KnownNode>>, NamingError> {
    let known = storage.view.nodes();
    if known.len() >= copies as usize {
        return Ok(known);
    }
    let nodes = storage.names.summary().await?.nodes.into_iter();
    Ok(Arc::new(nodes.filter_map(|known| known.node.and_then(KnownNode::read)).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_full_or_down_come_last_and_leaving_ones_get_nothing() {
        let layout = Layout { members: Some(4), ..Layout::default() };
        let owner = |(ordinal, (up, free_bytes))| Owner {
            node: KnownNode { ordinal, incarnation: Uuid::nil(), address: String::new() },
            up,
            free_bytes,
        };
        for key in (0..20).map(Uuid::from_u128) {
            let candidates = (0..).zip([(false, 9), (true, 3), (true, 9), (true, 9), (true, 9)]).map(owner);
            let order =
                best_first(candidates.collect(), &layout, key, 5).into_iter().map(|it| it.node.ordinal);
            assert!(order.eq(layout.rank(key, (2..4).collect()).into_iter().chain([1, 0])));
        }
    }
}
