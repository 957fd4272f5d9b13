//! Translates OIDs of user-defined types and tables. They differ between shards, and clients know those of shard 0.

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};

use super::snapshot::Snapshot;
use crate::wire::{Reader, SqlError, Type};

/// For one shard. The default translates nothing.
#[derive(Debug, Default)]
pub(crate) struct Oids {
    to_client: HashMap<u32, u32>,
    to_shard: HashMap<u32, u32>,
    /// Category of each type whose binary values contain OIDs, by the shard's OID.
    containers: HashMap<u32, char>,
}

impl Oids {
    pub(crate) fn new(first: &Snapshot, own: &Snapshot) -> Self {
        let named = |snapshot: &Snapshot| -> HashMap<(bool, String), u32> {
            let types = snapshot.types.iter().map(|it| ((true, it.path.clone()), it.oid));
            types.chain(snapshot.relations.iter().map(|it| ((false, it.path.clone()), it.oid))).collect()
        };
        let first = named(first);
        let pairs = named(own).into_iter().filter_map(|(name, oid)| Some((oid, *first.get(&name)?)));
        let to_client: HashMap<u32, u32> = pairs.filter(|(own, first)| own != first).collect();
        let types = own
            .types
            .iter()
            .map(|it| (it.oid, it.category))
            .chain([(Type::RECORD.oid(), 'C'), (Type::RECORD_ARRAY.oid(), 'A')]);
        let containers = types.filter(|(_, category)| matches!(category, 'A' | 'C') && !to_client.is_empty());
        Self {
            containers: containers.collect(),
            to_shard: to_client.iter().map(|(own, first)| (*first, *own)).collect(),
            to_client,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.to_client.is_empty()
    }

    pub(crate) fn to_client(&self, oid: u32) -> u32 {
        self.to_client.get(&oid).copied().unwrap_or(oid)
    }

    pub(crate) fn to_shard(&self, oid: u32) -> u32 {
        self.to_shard.get(&oid).copied().unwrap_or(oid)
    }

    /// Translates a RowDescription. Also returns the types for [`Self::row`], or none if rows need no translation.
    pub(crate) fn columns(&self, body: Bytes) -> Result<(Bytes, Vec<u32>), SqlError> {
        if self.is_empty() {
            return Ok((body, Vec::new()));
        }
        let mut translated = BytesMut::from(&body[..]);
        let mut types = Reader::new(body).list(|column| {
            column.text()?;
            let at = translated.len() - column.remaining();
            column.take(16)?;
            self.translate(&mut translated[at..]);
            let oid = self.translate(&mut translated[at + 6..]);
            Ok(if column.u16()? == 1 { oid.unwrap_or(0) } else { 0 })
        })?;
        if !types.iter().any(|oid| self.containers.contains_key(oid)) {
            types.clear();
        }
        Ok((translated.freeze(), types))
    }

    /// Translates a DataRow.
    pub(crate) fn row(&self, body: Bytes, types: &[u32]) -> Bytes {
        if types.is_empty() {
            return body;
        }
        let mut row = BytesMut::from(body);
        let rest = row.get_mut(2..);
        rest.and_then(|rest| types.iter().try_fold(rest, |rest, oid| self.value(rest, *oid)));
        row.freeze()
    }

    /// Translates the value with its length at the start of `bytes`, and returns what follows it.
    fn value<'a>(&self, bytes: &'a mut [u8], oid: u32) -> Option<&'a mut [u8]> {
        let (length, rest) = bytes.split_first_chunk_mut()?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else { return Some(rest) };
        let (value, rest) = rest.split_at_mut_checked(length)?;
        match self.containers.get(&oid) {
            Some('A') => {
                let dimensions = u32::from_be_bytes(*value.first_chunk()?) as usize;
                let element = self.translate(value.get_mut(8..)?)?;
                let mut items = value.get_mut(12 + 8 * dimensions..)?;
                while !items.is_empty() {
                    items = self.value(items, element)?;
                }
            }
            Some(_) => {
                let mut fields = value.get_mut(4..)?;
                while let Some(field) = self.translate(fields) {
                    fields = self.value(fields.get_mut(4..)?, field)?;
                }
            }
            None => {}
        }
        Some(rest)
    }

    /// Translates the OID at the start of `bytes`, and returns the shard's.
    fn translate(&self, bytes: &mut [u8]) -> Option<u32> {
        let place = bytes.first_chunk_mut()?;
        let own = u32::from_be_bytes(*place);
        *place = self.to_client(own).to_be_bytes();
        Some(own)
    }
}
