//! The state, and how each command changes it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use super::message::{Copy, Damaged, Failed, Join, Progress, Reason, Refused, Register, answer};
use super::node_set::{NodeSet, ORDINALS_MAX};
use super::view::{KnownNode, View};

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub files: usize,
    /// Recently made copies that are still listed.
    pub completed: usize,
}

impl Limits {
    pub const DEFAULT: Self = Self { files: 1_000_000, completed: 1000 };
}

/// After so many attempts a copy is listed as failed. Retries continue.
pub(super) const RETRIES_UNTIL_FAILED: u32 = 5;
/// Longer errors are truncated.
const ERROR_CHARS_MAX: usize = 300;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct File {
    pub(crate) key: Uuid,
    pub(crate) name: Arc<str>,
    pub(crate) size_bytes: u64,
    pub(crate) sha256: [u8; 32],
    /// See [`crate::blocks::Digests::digest`].
    pub(crate) digest: u128,
    pub(crate) created_ms: u64,
    /// How many copies it should have.
    pub(crate) copies: u32,
    /// Members that have a copy.
    pub(crate) held: NodeSet,
    /// Members that have or will get a copy. The missing copies are in the queue.
    pub(crate) owners: NodeSet,
}

/// A missing copy.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Row {
    pub(super) created_ms: u64,
    pub(super) retries: u32,
    /// 0 if it was never tried.
    pub(super) last_attempt_ms: u64,
    pub(super) error: Arc<str>,
}

impl Row {
    pub(super) fn has_failed(&self) -> bool {
        self.retries >= RETRIES_UNTIL_FAILED
    }
}

#[derive(Debug)]
pub struct Naming {
    pub(super) limits: Limits,
    pub(super) nodes: BTreeMap<u16, KnownNode>,
    pub(super) files: BTreeMap<Uuid, File>,
    /// Index of the files in list order.
    pub(super) names: BTreeSet<(Arc<str>, Uuid)>,
    pub(super) file_bytes: u64,
    pub(super) name_bytes: usize,
    pub(super) queue: BTreeMap<(u16, Uuid), Row>,
    /// Number of entries of the queue that are listed as failed.
    pub(super) failed: usize,
    pub(super) completed: VecDeque<(u16, Uuid, Row)>,
    /// Blocks of deleted files that a member may still have.
    pub(super) deleted: BTreeSet<(u16, Uuid)>,
    pub(super) view: Arc<View>,
}

impl Naming {
    pub fn new(limits: Limits, view: Arc<View>) -> Self {
        Self {
            limits,
            nodes: BTreeMap::new(),
            files: BTreeMap::new(),
            names: BTreeSet::new(),
            file_bytes: 0,
            name_bytes: 0,
            queue: BTreeMap::new(),
            failed: 0,
            completed: VecDeque::new(),
            deleted: BTreeSet::new(),
            view,
        }
    }

    pub(super) fn join(&mut self, Join { node, at_ms }: Join) -> answer::Kind {
        let Some(node) = node else { return invalid("the member is missing") };
        let node = KnownNode::read(node).filter(|node| node.ordinal < ORDINALS_MAX);
        let Some(node) = node else {
            return invalid("the member needs an ordinal below 64 and an incarnation");
        };
        let (ordinal, incarnation) = (node.ordinal, node.incarnation);
        let before = self.nodes.insert(ordinal, node);
        match before {
            Some(before) if before.incarnation == incarnation => {}
            Some(_) => self.requeue_lost_copies(ordinal, at_ms),
            None => self.add_missing_copies(ordinal, at_ms),
        }
        self.publish_nodes();
        done()
    }

    /// Queues all its copies again, and forgets its blocks to delete.
    fn requeue_lost_copies(&mut self, node: u16, at_ms: u64) {
        let error: Arc<str> = "the member has a new volume".into();
        let held = self.files.iter_mut().filter(|(_, file)| file.held.contains(node));
        let lost: Vec<Uuid> = held
            .map(|(key, file)| {
                file.held.remove(node);
                *key
            })
            .collect();
        for key in lost {
            self.enqueue(node, key, at_ms, Arc::clone(&error));
        }
        self.deleted.retain(|(holder, _)| *holder != node);
    }

    /// Queues a copy of each file that has too few owners, because it was stored when there were fewer members.
    fn add_missing_copies(&mut self, node: u16, at_ms: u64) {
        let error: Arc<str> = "the member is new".into();
        let short = |file: &File| file.owners.count() < file.copies && !file.owners.contains(node);
        let few: Vec<Uuid> = self.files.iter().filter(|(_, file)| short(file)).map(|(key, _)| *key).collect();
        for key in few {
            self.enqueue(node, key, at_ms, Arc::clone(&error));
        }
    }

    pub(super) fn register(&mut self, Register { file, held, missing }: Register) -> answer::Kind {
        let Some(mut file) = file.and_then(File::read) else {
            return invalid("the file's record is incomplete");
        };
        let key = file.key;
        if let Some(known) = self.files.get(&key) {
            return if known.sha256 == file.sha256 && known.name == file.name {
                answer::Kind::File(known.message())
            } else {
                refused(Reason::KeyTaken, "the key belongs to another file")
            };
        }
        if self.nodes.keys().any(|node| self.deleted.contains(&(*node, key))) {
            return refused(Reason::KeyTaken, "the key belongs to a deleted file");
        }
        if self.files.len() >= self.limits.files {
            let message = format!("the cluster has {} files, which is the limit", self.files.len());
            return refused(Reason::TooManyFiles, &message);
        }
        file.held = held.iter().filter_map(|copy| self.current_node(copy)).collect();
        file.owners = file.held;
        if file.held.count() < majority(file.copies) {
            let message = format!("{} of {} copies are on disk", file.held.count(), file.copies);
            return refused(Reason::TooFewCopies, &message);
        }
        let (created_ms, copies) = (file.created_ms, file.copies);
        self.insert(file);
        for Failed { node, error, .. } in missing {
            if let Some(node) = ordinal(node) {
                self.enqueue(node, key, created_ms, truncated(&error));
            }
        }
        // Queue copies until the file has enough owners.
        for node in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.files.get(&key).is_some_and(|file| file.owners.count() < copies) {
                self.enqueue(node, key, created_ms, "no copy was written".into());
            }
        }
        self.get(key)
    }

    pub(super) fn insert(&mut self, file: File) {
        self.names.insert((Arc::clone(&file.name), file.key));
        self.file_bytes += file.size_bytes;
        self.name_bytes += file.name.len();
        self.files.insert(file.key, file);
    }

    pub(super) fn delete(&mut self, key: &[u8]) -> answer::Kind {
        let Ok(key) = Uuid::from_slice(key) else { return invalid("a key must have 16 bytes") };
        let Some(file) = self.files.remove(&key) else { return answer::Kind::NotFound(()) };
        self.name_bytes -= file.name.len();
        self.names.remove(&(file.name, key));
        self.file_bytes -= file.size_bytes;
        for node in file.owners.iter() {
            self.dequeue(node, key);
            self.deleted.insert((node, key));
        }
        if file.owners.contains(self.view.node) {
            self.view.work.notify_one();
        }
        done()
    }

    pub(super) fn progress(
        &mut self,
        Progress { by, at_ms, copied, failed, removed }: Progress,
    ) -> answer::Kind {
        let Some(node) = by.and_then(|by| self.current_node(&by)) else {
            return refused(Reason::Replaced, "the member has a new incarnation");
        };
        for key in copied.iter().filter_map(|key| Uuid::from_slice(key).ok()) {
            // If it is not in the queue, the file was deleted meanwhile, and the member will delete the block.
            let Some(mut row) = self.dequeue(node, key) else { continue };
            if let Some(file) = self.files.get_mut(&key) {
                file.held.insert(node);
            }
            row.last_attempt_ms = at_ms;
            self.completed.push_back((node, key, row));
        }
        while self.completed.len() > self.limits.completed {
            self.completed.pop_front();
        }
        for Failed { key, error, .. } in failed {
            let Ok(key) = Uuid::from_slice(&key) else { continue };
            if let Some(row) = self.queue.get_mut(&(node, key)) {
                row.retries = row.retries.saturating_add(1);
                self.failed += usize::from(row.retries == RETRIES_UNTIL_FAILED);
                row.last_attempt_ms = at_ms;
                row.error = truncated(&error);
            }
        }
        for key in removed.iter().filter_map(|key| Uuid::from_slice(key).ok()) {
            self.deleted.remove(&(node, key));
        }
        done()
    }

    pub(super) fn damaged(&mut self, Damaged { copy, at_ms }: Damaged) -> answer::Kind {
        let Some(Failed { node, key, error }) = copy else { return invalid("the copy is missing") };
        let (Some(node), Ok(key)) = (ordinal(node), Uuid::from_slice(&key)) else {
            return invalid("invalid copy");
        };
        let Some(file) = self.files.get_mut(&key) else { return answer::Kind::NotFound(()) };
        if !file.held.contains(node) {
            return done();
        }
        if file.held.count() == 1 {
            return refused(Reason::LastCopy, "there is no other copy of this file");
        }
        file.held.remove(node);
        self.enqueue(node, key, at_ms, truncated(&error));
        done()
    }

    /// Queues a copy and makes the member an owner, unless it has the copy, waits for it or is unknown.
    fn enqueue(&mut self, node: u16, key: Uuid, created_ms: u64, error: Arc<str>) {
        let Some(file) = self.files.get_mut(&key).filter(|_| self.nodes.contains_key(&node)) else { return };
        if file.held.contains(node) || self.queue.contains_key(&(node, key)) {
            return;
        }
        file.owners.insert(node);
        self.queue.insert((node, key), Row { created_ms, retries: 0, last_attempt_ms: 0, error });
        if node == self.view.node {
            self.view.work.notify_one();
        }
    }

    fn dequeue(&mut self, node: u16, key: Uuid) -> Option<Row> {
        let row = self.queue.remove(&(node, key))?;
        self.failed -= usize::from(row.has_failed());
        Some(row)
    }

    /// The ordinal of the member, if the copy's incarnation is still current.
    fn current_node(&self, copy: &Copy) -> Option<u16> {
        let node = ordinal(copy.node)?;
        let known = self.nodes.get(&node)?;
        (known.incarnation.as_bytes() == copy.incarnation.as_slice()).then_some(node)
    }

    pub(super) fn publish_nodes(&self) {
        self.view.nodes.send_replace(Arc::new(self.nodes.values().cloned().collect()));
    }
}

pub(crate) fn majority(copies: u32) -> u32 {
    copies / 2 + 1
}

fn ordinal(number: u32) -> Option<u16> {
    u16::try_from(number).ok().filter(|ordinal| *ordinal < ORDINALS_MAX)
}

fn truncated(error: &str) -> Arc<str> {
    error.chars().take(ERROR_CHARS_MAX).collect::<String>().into()
}

fn done() -> answer::Kind {
    answer::Kind::Done(())
}

pub(super) fn invalid(message: &str) -> answer::Kind {
    refused(Reason::Invalid, message)
}

pub(super) fn refused(reason: Reason, message: &str) -> answer::Kind {
    answer::Kind::Refused(Refused { reason: reason.into(), message: message.to_owned() })
}
