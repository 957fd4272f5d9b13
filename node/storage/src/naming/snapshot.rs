//! Converts the state to and from messages.

use std::sync::Arc;

use prost::encoding::{DecodeContext, decode_key};
use prost::{DecodeError, Message};
use quartet_replica::{CorruptSnapshot, Pieces};
use uuid::Uuid;

use super::file::File;
use super::message::{ABSENT_LEVEL, DeletedBlock, LEVEL, Layout, RowStatus, Snapshot};
use super::queue::Row;
use super::state::Naming;
use super::view::KnownNode;

/// The snapshot version of each level.
const VERSIONS: [u32; 5] = [1, 2, 3, 4, 5];
/// Records in one piece of a snapshot.
const PIECE_RECORDS: usize = 1024;

/// Encodes the records a few at a time. Protobuf reads consecutive messages as one, and appends their lists.
fn append<T>(pieces: &mut Pieces, records: impl Iterator<Item = T>, list: fn(&mut Snapshot) -> &mut Vec<T>) {
    let mut records = records.peekable();
    while records.peek().is_some() {
        let mut part = Snapshot::default();
        list(&mut part).extend(records.by_ref().take(PIECE_RECORDS));
        pieces.push(part.encode_to_vec().into());
    }
}

/// Decodes the records a few at a time. The caller must stop at an error.
fn parts(snapshot: Pieces) -> impl Iterator<Item = Result<Snapshot, CorruptSnapshot>> {
    let (mut rest, mut version) = (Some(snapshot), 0);
    std::iter::from_fn(move || {
        let part = next_part(rest.as_mut()?, version);
        version = part.as_ref().map_or(0, |part| part.version);
        rest.take_if(|rest| rest.is_empty());
        Some(part)
    })
}

/// `version` is the first field of the first part.
fn next_part(snapshot: &mut Pieces, version: u32) -> Result<Snapshot, CorruptSnapshot> {
    let corrupt = |error: DecodeError| CorruptSnapshot(error.to_string());
    let mut part = Snapshot { version, ..Snapshot::default() };
    for _ in 0..PIECE_RECORDS {
        if !snapshot.is_empty() {
            let (tag, kind) = decode_key(snapshot).map_err(corrupt)?;
            part.merge_field(tag, kind, snapshot, DecodeContext::default()).map_err(corrupt)?;
        }
    }
    if !VERSIONS.contains(&part.version) {
        return Err(CorruptSnapshot(format!("unsupported version {}", part.version)));
    }
    Ok(part)
}

/// The files and blocks of objects in a snapshot that this member has taken, by key.
pub(crate) fn files_in(snapshot: Pieces) -> impl Iterator<Item = Result<File, CorruptSnapshot>> {
    let read = |file| File::read(file).ok_or_else(|| CorruptSnapshot("invalid file".to_owned()));
    parts(snapshot).flat_map(move |part| match part {
        Ok(part) => part.files.into_iter().map(read).collect(),
        Err(corrupt) => vec![Err(corrupt)],
    })
}

/// Snapshots are converted piece by piece, because the whole state as messages needs as much memory as the state.
impl Naming {
    pub(super) fn encode(&self) -> Pieces {
        let layout = self.layout.is_upgraded().then(|| self.layout.clone());
        let version = VERSIONS[self.layout.level.min(ABSENT_LEVEL) as usize];
        let mut pieces = Pieces::encoded(&Snapshot { version, layout, ..Snapshot::default() });
        append(&mut pieces, self.nodes.values().map(KnownNode::message), |part| &mut part.nodes);
        self.files.records.pages().for_each(|page| pieces.push(page));
        let queue = self.queue.iter().map(|(node, key, row)| row.message(node, key, RowStatus::Pending));
        append(&mut pieces, queue, |part| &mut part.queue);
        let completed = self
            .queue
            .completed
            .iter()
            .map(|(node, key, row)| row.message(*node, *key, RowStatus::Completed));
        append(&mut pieces, completed, |part| &mut part.completed);
        let deleted = self
            .deleted
            .iter()
            .map(|(node, key)| DeletedBlock { node: (*node).into(), key: key.as_bytes().to_vec() });
        append(&mut pieces, deleted, |part| &mut part.deleted);
        let buckets = &self.buckets;
        append(&mut pieces, buckets.all.values().cloned(), |part| &mut part.buckets);
        let pages = buckets.objects.pages().chain(buckets.uploads.pages()).chain(buckets.parts.pages());
        pages.for_each(|page| pieces.push(page));
        pieces
    }

    pub(super) fn load(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let mut read = Self::new(self.limits, Arc::clone(&self.view));
        parts(snapshot).try_for_each(|part| read.add(part?))?;
        *self = read;
        Ok(())
    }

    /// Takes the names from the snapshot of another cluster, without its members and their copies.
    pub(super) fn load_backup(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let mut level = LEVEL;
        for part in parts(snapshot) {
            let Snapshot { mut files, mut buckets, objects, uploads, parts, layout, .. } = part?;
            level = level.max(layout.map_or(0, |layout| layout.level));
            for file in &mut files {
                (file.held, file.owners) = (0, 0);
            }
            // A mistaken rule may be the reason for the restore.
            for lifecycle in buckets.iter_mut().filter_map(|bucket| bucket.lifecycle.as_mut()) {
                lifecycle.rules.clear();
            }
            self.add(Snapshot { files, buckets, objects, uploads, parts, ..Snapshot::default() })?;
        }
        self.layout =
            Layout { level, unbalanced_after: Some(Vec::new()), restoring: true, ..Layout::default() };
        Ok(())
    }

    fn add(&mut self, part: Snapshot) -> Result<(), CorruptSnapshot> {
        let corrupt = |what: &str| CorruptSnapshot(what.to_owned());
        for message in part.nodes {
            let node = KnownNode::read(message).ok_or_else(|| corrupt("invalid member"))?;
            self.nodes.insert(node.ordinal, node);
        }
        for message in part.files {
            self.files.insert(&File::read(message).ok_or_else(|| corrupt("invalid file"))?);
        }
        for message in part.queue {
            let (node, key, row) = Row::read(message).ok_or_else(|| corrupt("invalid queue entry"))?;
            self.queue.insert(node, key, row);
        }
        self.queue.completed.extend(part.completed.into_iter().filter_map(Row::read));
        for message in part.deleted {
            let (Ok(node), Ok(key)) = (u16::try_from(message.node), Uuid::from_slice(&message.key)) else {
                return Err(corrupt("invalid deleted block"));
            };
            self.deleted.insert((node, key));
        }
        if let Some(layout) = part.layout {
            self.layout = layout;
        }
        let buckets = &mut self.buckets;
        for bucket in part.buckets {
            buckets.settings_bytes += bucket.settings_bytes();
            buckets.suspended.extend(bucket.has_suspended_rules().then(|| bucket.name.clone()));
            buckets.all.insert(bucket.name.clone(), bucket);
        }
        part.objects.iter().for_each(|object| buckets.objects.insert(object));
        part.uploads.iter().for_each(|upload| buckets.uploads.insert(upload));
        part.parts.iter().for_each(|part| buckets.parts.insert(part));
        Ok(())
    }
}
