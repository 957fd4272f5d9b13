//! Moves copies to where the layout wants them.
//!
//! Comparing a file with the layout only adds rows to the queue. A copy is given up only when all wanted copies are
//! listed, and at the moment when a member confirms that it has read or written one of them whole.

use std::sync::Arc;

use uuid::Uuid;

use super::file::File;
use super::message::{ABSENT_LEVEL, Arrange, Reason};
use super::node_set::{NodeSet, ORDINALS_MAX};
use super::queue::NEW_LAYOUT;
use super::state::{DONE, Naming, Outcome, invalid, refused};

/// Files that one command compares with the layout.
const STEP_FILES: usize = 1024;

impl Naming {
    pub(super) fn raise_level(&mut self, level: u32) -> Outcome {
        if level > ABSENT_LEVEL {
            return Err(refused(Reason::Unsupported, "this version does not support the level"));
        }
        if level > self.layout.level {
            let was_upgraded = self.layout.is_upgraded();
            self.layout.level = level;
            // Only level 1 changes where copies belong.
            if was_upgraded { self.publish_members() } else { self.layout_changed() }
        }
        DONE
    }

    pub(super) fn arrange(&mut self, arrange: Arrange) -> Outcome {
        let Arrange { expected, members, zones, copies, absent } = arrange;
        if expected.is_some_and(|expected| expected != self.layout.version) {
            return Err(refused(Reason::Replaced, "the layout has changed"));
        }
        let mut ordinals = zones.keys().chain(copies.keys());
        if members == Some(0) || copies.values().any(|copies| *copies == 0) {
            return Err(invalid("members and copies must be at least 1"));
        }
        if ordinals.any(|node| *node >= ORDINALS_MAX.into()) {
            return Err(invalid("ordinals must be below 64"));
        }
        let before = self.layout.clone();
        self.layout.members = members.or(before.members);
        self.layout.zones.extend(zones);
        self.layout.copies.extend(copies);
        self.layout.absent = absent.filter(|_| before.level >= ABSENT_LEVEL).unwrap_or(before.absent);
        if self.layout != before {
            self.layout_changed();
        }
        DONE
    }

    /// All files must be compared with the layout again.
    pub(super) fn layout_changed(&mut self) {
        self.layout.version += 1;
        self.layout.unbalanced_after = Some(Vec::new());
        self.publish_members();
        // Copies that this member is making now will not be accepted.
        self.view.work.notify_one();
    }

    pub(super) fn rebalance(&mut self, at_ms: u64) -> Outcome {
        if let Some(after) = self.layout.unbalanced_after.clone()
            && self.layout.wanted_copies(self.staying()).is_some()
        {
            let files: Vec<File> = self.files.after(&after).take(STEP_FILES).collect();
            let last = files.last().filter(|_| files.len() == STEP_FILES);
            self.layout.unbalanced_after = last.map(|file| file.key.as_bytes().to_vec());
            for before in files {
                let mut file = before.clone();
                self.place(&mut file, at_ms, NEW_LAYOUT);
                self.files.replace(&before, &file);
            }
        }
        for node in self.emptied().iter() {
            self.nodes.remove(&node);
            self.layout.copies.remove(&node.into());
            self.deleted.retain(|(holder, _)| *holder != node);
        }
        if self.layout.unbalanced_after.is_none()
            && self.queue.len() == 0
            && self.files.totals.lost.is_empty()
        {
            self.layout.restoring = false;
        }
        self.publish_members();
        DONE
    }

    /// Leaving members that own nothing. Once they are forgotten, copies that uploads wrote to them no longer count.
    pub(super) fn emptied(&self) -> NodeSet {
        let owns = |node: u16| self.files.totals.held[usize::from(node)] > 0 || self.queue.len_of(node) > 0;
        self.nodes.keys().copied().filter(|node| self.layout.is_leaving(*node) && !owns(*node)).collect()
    }

    /// Queues the copies that the layout wants. Returns false if the number of copies is not known yet.
    pub(super) fn place(&mut self, file: &mut File, at_ms: u64, why: &str) -> bool {
        let Some((copies, wanted)) = self.wanted(file.key) else { return false };
        file.copies = copies;
        let lacking: Vec<u16> = wanted.iter().filter(|node| !file.held.contains(*node)).collect();
        let is_checked = wanted.iter().any(|node| self.queue.get(node, file.key).is_some());
        if !lacking.is_empty() {
            let why: Arc<str> = why.into();
            for node in lacking {
                self.enqueue(node, file, at_ms, &why);
            }
        } else if file.owners != wanted && !is_checked && wanted.count() >= copies {
            let ranked = self.layout.rank(file.key, wanted);
            let present = ranked.iter().find(|node| !NodeSet(self.layout.absent).contains(**node));
            let checker = *present.unwrap_or(&ranked[0]);
            self.enqueue(checker, file, at_ms, &"the copy is checked before another one is deleted".into());
        }
        true
    }

    /// `checked` has just confirmed its copy.
    pub(super) fn delete_extra_copies(&mut self, checked: u16, file: &mut File) {
        let Some((copies, wanted)) = self.wanted(file.key) else { return };
        let is_complete = wanted.count() >= copies && wanted.iter().all(|node| file.held.contains(node));
        if is_complete && wanted.contains(checked) {
            file.copies = copies;
            file.owners
                .iter()
                .filter(|node| !wanted.contains(*node))
                .for_each(|node| self.disown(node, file));
        }
    }

    /// The number of copies, and the members for them, of which there may be too few. Absent members stay among them,
    /// so their copies are never given up.
    fn wanted(&self, key: Uuid) -> Option<(u32, NodeSet)> {
        let staying = self.staying();
        let copies = self.layout.wanted_copies(staying)?;
        let substitutes = self.layout.substitutes(key, staying, copies);
        Some((copies, NodeSet(self.layout.first(key, staying, copies).0 | substitutes.0)))
    }

    pub(super) fn staying(&self) -> NodeSet {
        self.layout.staying(self.nodes.keys().copied())
    }
}
