//! The record of a file, or of a block of an object.

use uuid::Uuid;

use super::message;
use super::node_set::NodeSet;

/// Bytes 6 to 10 of the key of an object's block: UUID version 8 and a mark. No route without a signature accepts such
/// a key.
const OBJECT_MARK: [u8; 5] = [0x85, 0x33, 0x9b, 0x10, 0xc5];

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct File {
    pub(crate) key: Uuid,
    /// `BUCKET/KEY` for a block of an object.
    pub(crate) name: String,
    pub(crate) size_bytes: u64,
    /// Zero for a block of an object.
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
    /// Empty if unknown.
    pub(crate) content_type: String,
}

/// Makes the key of an object's block from a random one.
pub fn object_block_key(random: Uuid) -> Uuid {
    let mut bytes = random.into_bytes();
    bytes[6..11].copy_from_slice(&OBJECT_MARK);
    Uuid::from_bytes(bytes)
}

pub(crate) fn is_object_block(key: Uuid) -> bool {
    key.as_bytes()[6..11] == OBJECT_MARK
}

impl File {
    pub(crate) fn checksum(&self) -> String {
        if is_object_block(self.key) { String::new() } else { hex::encode(self.sha256) }
    }

    /// The name for people, which tells objects from files.
    pub(crate) fn title(&self) -> String {
        if is_object_block(self.key) { format!("s3://{}", self.name) } else { self.name.clone() }
    }

    pub(crate) fn message(&self) -> message::File {
        message::File {
            key: self.key.as_bytes().to_vec(),
            name: self.name.clone(),
            size_bytes: self.size_bytes,
            sha256: if is_object_block(self.key) { Vec::new() } else { self.sha256.to_vec() },
            digest: self.digest.to_be_bytes().to_vec(),
            created_ms: self.created_ms,
            copies: self.copies,
            held: self.held.0,
            owners: self.owners.0,
            content_type: self.content_type.clone(),
        }
    }

    /// Returns None if a field is missing or invalid.
    pub(crate) fn read(message: message::File) -> Option<Self> {
        let key = Uuid::from_slice(&message.key).ok()?;
        let file = Self {
            key,
            name: message.name,
            size_bytes: message.size_bytes,
            sha256: if is_object_block(key) { [0; 32] } else { message.sha256.try_into().ok()? },
            digest: u128::from_be_bytes(message.digest.try_into().ok()?),
            created_ms: message.created_ms,
            copies: message.copies,
            held: NodeSet(message.held),
            owners: NodeSet(message.owners),
            content_type: message.content_type,
        };
        Some(file).filter(|file| file.copies > 0)
    }
}
