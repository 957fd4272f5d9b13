//! What a member's copy of the naming state shows to the rest of its process. It may lag behind the leader, so it is
//! only used to find addresses and to start work, never for decisions that must be right.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::message::{Layout, Node};
use super::node_set::ORDINALS_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownNode {
    pub ordinal: u16,
    pub incarnation: Uuid,
    /// Address of its blocks.
    pub address: String,
}

impl KnownNode {
    pub(crate) fn message(&self) -> Node {
        let incarnation = self.incarnation.as_bytes().to_vec();
        Node { ordinal: self.ordinal.into(), incarnation, address: self.address.clone() }
    }

    pub(crate) fn read(Node { ordinal, incarnation, address }: Node) -> Option<Self> {
        let incarnation = Uuid::from_slice(&incarnation).ok()?;
        Some(Self { ordinal: ordinal.try_into().ok()?, incarnation, address })
    }
}

#[derive(Debug)]
pub struct View {
    /// Ordinal of this member.
    pub node: u16,
    pub(super) nodes: watch::Sender<Arc<Vec<KnownNode>>>,
    pub(super) layout: watch::Sender<Arc<Layout>>,
    pub(super) suspended: watch::Sender<BTreeSet<String>>,
    /// Signals a new copy to make on this member.
    pub work: Notify,
    /// Signals a new block to delete on this member.
    pub(crate) removals: Notify,
    pub counts: Counts,
}

#[derive(Debug, Default)]
pub struct Counts {
    /// The number of files, without the blocks of objects.
    pub files: AtomicU64,
    pub objects: AtomicU64,
    /// Size of all files and objects.
    pub file_bytes: AtomicU64,
    /// Memory of the records of files, objects and uploads.
    pub table_bytes: AtomicU64,
    /// Memory of the index of names, which is not part of a snapshot.
    pub name_bytes: AtomicU64,
    /// Files and blocks of objects with too few copies, and with none.
    pub under_replicated: AtomicU64,
    pub lost: AtomicU64,
    /// Copies on this member.
    pub held: AtomicU64,
    /// Leaving members that can be forgotten.
    pub emptied: AtomicU64,
    /// Missing copies of the members that are not leaving.
    pub staying_queue: AtomicU64,
    /// Missing copies of each member for which no attempt has failed.
    pub(crate) untried: PerNode,
    /// Missing copies of this member, except those that keep failing.
    pub(crate) own_pending: AtomicU64,
    /// Those of them that were lost with its volume, or have failed.
    pub(crate) own_refill: AtomicU64,
    /// Missing copies of all members.
    pub queue: AtomicU64,
    /// Missing copies that have failed repeatedly.
    pub failed: AtomicU64,
    pub deleted: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct PerNode([AtomicU64; ORDINALS_MAX as usize]);

impl Default for PerNode {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl PerNode {
    pub(super) fn of(&self, node: u16) -> &AtomicU64 {
        &self.0[usize::from(node)]
    }
}

impl Counts {
    /// About the size of a snapshot, with errors of usual length.
    pub fn snapshot_bytes(&self) -> u64 {
        let parts = [(&self.table_bytes, 1), (&self.queue, 150), (&self.deleted, 22)];
        parts.iter().map(|(count, bytes)| count.load(Ordering::Relaxed) * bytes).sum()
    }

    /// Missing copies, except those that keep failing.
    pub fn pending(&self) -> u64 {
        self.queue.load(Ordering::Relaxed).saturating_sub(self.failed.load(Ordering::Relaxed))
    }
}

impl View {
    pub fn new(node: u16) -> Self {
        let (nodes, layout, suspended) = Default::default();
        Self {
            node,
            nodes,
            layout,
            suspended,
            work: Notify::new(),
            removals: Notify::new(),
            counts: Counts::default(),
        }
    }

    pub fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.layout.borrow())
    }

    /// The queued copies that can proceed: their members stay and are up, and no attempt has failed.
    pub(crate) fn copies_under_way(&self, is_down: impl Fn(u16) -> bool) -> u64 {
        let staying = self.layout().staying(self.nodes().iter().map(|node| node.ordinal));
        let up = staying.iter().filter(|node| !is_down(*node));
        up.map(|node| self.counts.untried.of(node).load(Ordering::Relaxed)).sum()
    }

    /// Returns when all members support level 1.
    pub async fn upgraded(&self) {
        // The sender is a field of `self`.
        let _ = self.layout.subscribe().wait_for(|layout| layout.is_upgraded()).await;
    }

    /// The same for [`Layout::has_rules`].
    pub async fn with_rules(&self) {
        let _ = self.layout.subscribe().wait_for(|layout| layout.has_rules()).await;
    }

    /// Returns when [`Layout::restoring`] has this value.
    pub async fn restoring(&self, wanted: bool) {
        let _ = self.layout.subscribe().wait_for(|layout| layout.restoring == wanted).await;
    }

    /// The buckets whose lifecycle rules are suspended.
    pub(crate) fn suspended(&self) -> BTreeSet<String> {
        self.suspended.borrow().clone()
    }

    pub fn nodes(&self) -> Arc<Vec<KnownNode>> {
        Arc::clone(&self.nodes.borrow())
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<Vec<KnownNode>>> {
        self.nodes.subscribe()
    }
}
