//! Converts the state to and from messages.

use std::sync::Arc;

use prost::encoding::{DecodeContext, decode_key};
use prost::{DecodeError, Message};
use quartet_replica::{CorruptSnapshot, Pieces};
use uuid::Uuid;

use super::message::{self, DeletedBlock, RowStatus, Snapshot};
use super::node_set::NodeSet;
use super::state::{File, Naming, Row};
use super::view::KnownNode;

const VERSION: u32 = 1;
/// Records in one piece of a snapshot.
const PIECE_RECORDS: usize = 1024;

impl File {
    pub(crate) fn message(&self) -> message::File {
        message::File {
            key: self.key.as_bytes().to_vec(),
            name: self.name.to_string(),
            size_bytes: self.size_bytes,
            sha256: self.sha256.to_vec(),
            digest: self.digest.to_be_bytes().to_vec(),
            created_ms: self.created_ms,
            copies: self.copies,
            held: self.held.0,
            owners: self.owners.0,
        }
    }

    /// Returns None if a field is missing or invalid.
    pub(crate) fn read(message: message::File) -> Option<Self> {
        let file = Self {
            key: Uuid::from_slice(&message.key).ok()?,
            name: message.name.into(),
            size_bytes: message.size_bytes,
            sha256: message.sha256.try_into().ok()?,
            digest: u128::from_be_bytes(message.digest.try_into().ok()?),
            created_ms: message.created_ms,
            copies: message.copies,
            held: NodeSet(message.held),
            owners: NodeSet(message.owners),
        };
        Some(file).filter(|file| file.copies > 0)
    }
}

pub(super) fn row_message(node: u16, key: Uuid, row: &Row, status: RowStatus) -> message::Row {
    message::Row {
        node: node.into(),
        key: key.as_bytes().to_vec(),
        created_ms: row.created_ms,
        retries: row.retries,
        last_attempt_ms: row.last_attempt_ms,
        error: row.error.to_string(),
        status: status.into(),
    }
}

fn row(message: message::Row) -> Option<(u16, Uuid, Row)> {
    let row = Row {
        created_ms: message.created_ms,
        retries: message.retries,
        last_attempt_ms: message.last_attempt_ms,
        error: message.error.into(),
    };
    Some((u16::try_from(message.node).ok()?, Uuid::from_slice(&message.key).ok()?, row))
}

/// Encodes the records a few at a time. Protobuf reads consecutive messages as one, and appends their lists.
fn append<T>(pieces: &mut Pieces, records: impl Iterator<Item = T>, list: fn(&mut Snapshot) -> &mut Vec<T>) {
    let mut records = records.peekable();
    while records.peek().is_some() {
        let mut part = Snapshot::default();
        list(&mut part).extend(records.by_ref().take(PIECE_RECORDS));
        pieces.push(part.encode_to_vec().into());
    }
}

/// Snapshots are converted piece by piece, because the whole state as messages needs as much memory as the state.
impl Naming {
    pub(super) fn encode(&self) -> Pieces {
        let mut pieces = Pieces::encoded(&Snapshot { version: VERSION, ..Snapshot::default() });
        append(&mut pieces, self.nodes.values().map(KnownNode::message), |part| &mut part.nodes);
        append(&mut pieces, self.files.values().map(File::message), |part| &mut part.files);
        let queue =
            self.queue.iter().map(|((node, key), row)| row_message(*node, *key, row, RowStatus::Pending));
        append(&mut pieces, queue, |part| &mut part.queue);
        let completed =
            self.completed.iter().map(|(node, key, row)| row_message(*node, *key, row, RowStatus::Completed));
        append(&mut pieces, completed, |part| &mut part.completed);
        let deleted = self
            .deleted
            .iter()
            .map(|(node, key)| DeletedBlock { node: (*node).into(), key: key.as_bytes().to_vec() });
        append(&mut pieces, deleted, |part| &mut part.deleted);
        pieces
    }

    pub(super) fn load(&mut self, mut snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let corrupt = |error: DecodeError| CorruptSnapshot(error.to_string());
        let (mut read, mut version) = (Self::new(self.limits, Arc::clone(&self.view)), 0);
        loop {
            let mut part = Snapshot { version, ..Snapshot::default() };
            for _ in 0..PIECE_RECORDS {
                if !snapshot.is_empty() {
                    let (tag, kind) = decode_key(&mut snapshot).map_err(corrupt)?;
                    part.merge_field(tag, kind, &mut snapshot, DecodeContext::default()).map_err(corrupt)?;
                }
            }
            // It is the first field.
            version = part.version;
            if version != VERSION {
                return Err(CorruptSnapshot(format!("unsupported version {version}")));
            }
            read.add(part)?;
            if snapshot.is_empty() {
                *self = read;
                return Ok(());
            }
        }
    }

    fn add(&mut self, part: Snapshot) -> Result<(), CorruptSnapshot> {
        let corrupt = |what: &str| CorruptSnapshot(what.to_owned());
        for message in part.nodes {
            let node = KnownNode::read(message).ok_or_else(|| corrupt("invalid member"))?;
            self.nodes.insert(node.ordinal, node);
        }
        for message in part.files {
            self.insert(File::read(message).ok_or_else(|| corrupt("invalid file"))?);
        }
        for message in part.queue {
            let (node, key, row) = row(message).ok_or_else(|| corrupt("invalid queue entry"))?;
            self.failed += usize::from(row.has_failed());
            self.queue.insert((node, key), row);
        }
        self.completed.extend(part.completed.into_iter().filter_map(row));
        for message in part.deleted {
            let (Ok(node), Ok(key)) = (u16::try_from(message.node), Uuid::from_slice(&message.key)) else {
                return Err(corrupt("invalid deleted block"));
            };
            self.deleted.insert((node, key));
        }
        Ok(())
    }
}
