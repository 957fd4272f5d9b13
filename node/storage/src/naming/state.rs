//! The state, and how the commands for members, files and their copies change it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::Notify;
use uuid::Uuid;

use super::file::{File, is_object_block};
use super::files::Files;
use super::message::{
    Copy, Damaged, Failed, Join, Layout, Progress, Reason, Refused, Register, SPARSE_LEVEL, answer,
};
use super::node_set::ORDINALS_MAX;
use super::objects::Buckets;
use super::queue::{NEW_VOLUME, Queue, Row};
use super::view::{KnownNode, View};

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub files: usize,
    /// Recently made copies that are still listed.
    pub completed: usize,
}

impl Limits {
    /// The memory of the members limits the files.
    pub const DEFAULT: Self = Self { files: usize::MAX, completed: 1000 };
}

/// The limit of version 0.1.0, which holds at level 0.
const LEVEL_0_FILES_MAX: usize = 1_000_000;
/// A member that has not removed so many blocks counts as away.
const REMOVALS_OF_AWAY_MEMBER: usize = 128;
/// Longer errors are truncated.
const ERROR_CHARS_MAX: usize = 300;

#[derive(Debug)]
pub struct Naming {
    pub(super) limits: Limits,
    pub(super) nodes: BTreeMap<u16, KnownNode>,
    pub(super) layout: Layout,
    pub(super) files: Files,
    pub(super) queue: Queue,
    /// Blocks of deleted files and of moved copies that a member may still have.
    pub(super) deleted: BTreeSet<(u16, Uuid)>,
    pub(super) buckets: Buckets,
    pub(super) view: Arc<View>,
}

/// The answer to a command. An error has changed nothing.
pub(super) type Outcome = Result<answer::Kind, Refused>;
pub(super) const DONE: Outcome = Ok(answer::Kind::Done(()));

impl Naming {
    pub fn new(limits: Limits, view: Arc<View>) -> Self {
        Self {
            limits,
            nodes: BTreeMap::new(),
            layout: Layout::default(),
            files: Files::default(),
            queue: Queue::default(),
            deleted: BTreeSet::new(),
            buckets: Buckets::default(),
            view,
        }
    }

    pub(super) fn join(&mut self, Join { node, at_ms }: Join) -> Outcome {
        let node = node.and_then(KnownNode::read).filter(|node| node.ordinal < ORDINALS_MAX);
        let node = node.ok_or_else(|| invalid("the member needs an ordinal below 64 and an incarnation"))?;
        let (ordinal, incarnation) = (node.ordinal, node.incarnation);
        if self.layout.is_leaving(ordinal) && !self.nodes.contains_key(&ordinal) {
            return Err(invalid("the member is being removed"));
        }
        match self.nodes.insert(ordinal, node) {
            Some(before) if before.incarnation == incarnation => {}
            Some(_) => {
                let lost = |file: &File| file.held.contains(ordinal);
                self.enqueue_all(ordinal, lost, at_ms, NEW_VOLUME);
                self.deleted.retain(|(holder, _)| *holder != ordinal);
            }
            None if self.layout.is_upgraded() => self.layout_changed(),
            None => {
                let short = |file: &File| file.owners.count() < file.copies && !file.owners.contains(ordinal);
                self.enqueue_all(ordinal, short, at_ms, "the member is new");
            }
        }
        self.publish_members();
        DONE
    }

    /// The member lacks its copies of these files.
    fn enqueue_all(&mut self, node: u16, lacks: impl Fn(&File) -> bool, at_ms: u64, error: &str) {
        let error: Arc<str> = error.into();
        let keys: Vec<Uuid> = self.files.after(&[]).filter(lacks).map(|file| file.key).collect();
        for key in keys {
            self.change(key, |naming, file| {
                file.held.remove(node);
                naming.enqueue(node, file, at_ms, &error);
            });
        }
    }

    pub(super) fn register(&mut self, Register { file, held, missing }: Register) -> Outcome {
        let mut file = file.and_then(File::read).ok_or_else(|| invalid("the file's record is incomplete"))?;
        let key = file.key;
        if let Some(known) = self.files.get(key) {
            return if known.sha256 == file.sha256 && known.name == file.name && !is_object_block(key) {
                Ok(answer::Kind::File(known.message()))
            } else {
                Err(refused(Reason::KeyTaken, "the key belongs to another file"))
            };
        }
        if self.nodes.keys().any(|node| self.deleted.contains(&(*node, key))) {
            return Err(refused(Reason::KeyTaken, "the key belongs to a deleted file"));
        }
        let files = self.files.records.len();
        if files >= self.limits.files || (files >= LEVEL_0_FILES_MAX && !self.layout.is_upgraded()) {
            let message = format!("the cluster has {files} files, which is the limit");
            return Err(refused(Reason::TooManyFiles, &message));
        }
        file.held = held.iter().filter_map(|copy| self.current_node(copy)).collect();
        file.owners = file.held;
        if file.held.count() < majority(file.copies) {
            let message = format!("{} of {} copies are on disk", file.held.count(), file.copies);
            return Err(refused(Reason::TooFewCopies, &message));
        }
        let created_ms = file.created_ms;
        for Failed { node, error, .. } in missing {
            if let Some(node) = ordinal(node).filter(|node| !file.held.contains(*node)) {
                self.enqueue(node, &mut file, created_ms, &truncated(&error));
            }
        }
        if !self.place(&mut file, created_ms, "no copy was written") {
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                if file.owners.count() < file.copies && !file.owners.contains(node) {
                    self.enqueue(node, &mut file, created_ms, &"no copy was written".into());
                }
            }
        }
        self.files.insert(&file);
        Ok(answer::Kind::File(file.message()))
    }

    pub(super) fn delete(&mut self, key: &[u8]) -> Outcome {
        let key = Uuid::from_slice(key).map_err(|_| invalid("a key must have 16 bytes"))?;
        if !is_object_block(key) && self.remove(key) { DONE } else { Ok(answer::Kind::NotFound(())) }
    }

    /// Returns false if there is no such file.
    pub(super) fn remove(&mut self, key: Uuid) -> bool {
        let Some(mut file) = self.files.remove(key) else { return false };
        file.owners.iter().for_each(|node| self.disown(node, &mut file));
        true
    }

    pub(super) fn progress(&mut self, progress: Progress) -> Outcome {
        let Progress { by, at_ms, mut copied, failed, removed, layout, sources } = progress;
        let node = by.and_then(|by| self.current_node(&by));
        let node = node.ok_or_else(|| refused(Reason::Replaced, "the member has a new incarnation"))?;
        if layout != self.layout.version {
            copied.clear();
        }
        for (place, key) in (0..).zip(keys(&copied)) {
            // If it is not in the queue, the file was deleted meanwhile, and the member will delete the block.
            let Some(row) = self.queue.remove(node, key) else { continue };
            self.change(key, |naming, file| {
                file.held.insert(node);
                naming.delete_extra_copies(node, file);
            });
            let source = sources.get(&place).copied().and_then(ordinal).filter(|_| self.layout.is_upgraded());
            self.queue.completed.push_back((node, key, Row { last_attempt_ms: at_ms, source, ..row }));
        }
        let excess = self.queue.completed.len().saturating_sub(self.limits.completed);
        self.queue.completed.drain(..excess).for_each(|(_, key, _)| self.files.changes.add(key));
        for Failed { key, error, .. } in failed {
            let key = Uuid::from_slice(&key).unwrap_or_default();
            let Some(row) = self.queue.remove(node, key) else { continue };
            let (retries, error) = (row.retries.saturating_add(1), truncated(&error));
            self.queue.insert(node, key, Row { retries, last_attempt_ms: at_ms, error, ..row });
            self.files.changes.add(key);
        }
        for key in keys(&removed) {
            self.deleted.remove(&(node, key));
        }
        DONE
    }

    pub(super) fn damaged(&mut self, Damaged { copy, at_ms }: Damaged) -> Outcome {
        let Failed { node, key, error } = copy.ok_or_else(|| invalid("the copy is missing"))?;
        let (Some(node), Ok(key)) = (ordinal(node), Uuid::from_slice(&key)) else {
            return Err(invalid("invalid copy"));
        };
        let Some(file) = self.files.get(key).filter(|file| file.held.contains(node)) else {
            return Ok(answer::Kind::NotFound(()));
        };
        if file.held.count() == 1 && !self.layout.is_upgraded() {
            return Err(refused(Reason::LastCopy, "there is no other copy of this file"));
        }
        // The member stays an owner, so its block is kept: parts of it may be good.
        self.change(key, |naming, file| {
            file.held.remove(node);
            naming.enqueue(node, file, at_ms, &truncated(&error));
        });
        DONE
    }

    /// Changes a file and its rows of the queue, if it exists.
    pub(super) fn change(&mut self, key: Uuid, change: impl FnOnce(&mut Self, &mut File)) {
        let Some(before) = self.files.get(key) else { return };
        let mut file = before.clone();
        change(self, &mut file);
        self.files.replace(&before, &file);
        self.files.changes.add(key);
    }

    /// Makes a known member an owner that must fetch its copy, or check the one that it has.
    pub(super) fn enqueue(&mut self, node: u16, file: &mut File, created_ms: u64, error: &Arc<str>) {
        if !self.nodes.contains_key(&node) || self.queue.get(node, file.key).is_some() {
            return;
        }
        file.owners.insert(node);
        self.deleted.remove(&(node, file.key));
        let row = Row { created_ms, retries: 0, last_attempt_ms: 0, error: Arc::clone(error), source: None };
        self.queue.insert(node, file.key, row);
        self.files.changes.add(file.key);
        self.wake(node, &self.view.work);
    }

    /// The member must delete its block. One that is away gets a record only of a confirmed copy, or each overwrite would
    /// use memory until it returns. If it has an unconfirmed one, its sweep deletes that.
    pub(super) fn disown(&mut self, node: u16, file: &mut File) {
        let needs_record =
            file.held.contains(node) || self.layout.level < SPARSE_LEVEL || !self.is_away(node);

        file.held.remove(node);
        file.owners.remove(node);
        self.queue.remove(node, file.key);
        if needs_record {
            self.deleted.insert((node, file.key));
            self.wake(node, &self.view.removals);
        }
    }

    fn is_away(&self, node: u16) -> bool {
        let mut removals = self.deleted.range((node, Uuid::nil())..=(node, Uuid::max()));
        removals.nth(REMOVALS_OF_AWAY_MEMBER - 1).is_some()
    }

    fn wake(&self, node: u16, task: &Notify) {
        if node == self.view.node {
            task.notify_one();
        }
    }

    /// The ordinal of the member, if the copy's incarnation is still current.
    pub(super) fn current_node(&self, copy: &Copy) -> Option<u16> {
        let node = ordinal(copy.node)?;
        let known = self.nodes.get(&node)?;
        (known.incarnation.as_bytes() == copy.incarnation.as_slice()).then_some(node)
    }

    pub(super) fn publish_members(&self) {
        self.view.layout.send_replace(Arc::new(self.layout.clone()));
        self.view.nodes.send_replace(Arc::new(self.nodes.values().cloned().collect()));
    }
}

pub(crate) fn majority(copies: u32) -> u32 {
    copies / 2 + 1
}

pub(super) fn ordinal(number: u32) -> Option<u16> {
    u16::try_from(number).ok().filter(|ordinal| *ordinal < ORDINALS_MAX)
}

fn keys(keys: &[Vec<u8>]) -> impl Iterator<Item = Uuid> {
    keys.iter().filter_map(|key| Uuid::from_slice(key).ok())
}

fn truncated(error: &str) -> Arc<str> {
    error.chars().take(ERROR_CHARS_MAX).collect::<String>().into()
}

pub(super) fn invalid(message: &str) -> Refused {
    refused(Reason::Invalid, message)
}

pub(super) fn refused(reason: Reason, message: &str) -> Refused {
    Refused { reason: reason.into(), message: message.to_owned() }
}
