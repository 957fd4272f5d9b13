//! Translates OIDs of user-defined objects. They differ between shards, and clients know those of shard 0.

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use quartet_pgwire::{Bind, Reader, SqlError, Type};

use super::snapshot::Snapshot;
use crate::bind::objects::FIRST_OWN;

/// The deepest nesting of arrays and records.
const LEVELS_MAX: u8 = 100;

/// The translation of OIDs for one shard. The default translates nothing.
#[derive(Debug, Default)]
pub struct Oids {
    to_client: Direction,
    to_shard: Direction,
    /// Some are not those of shard 0.
    differ: bool,
    /// Columns may hold OIDs as their values.
    has_references: bool,
}

#[derive(Debug, Default)]
struct Direction {
    oids: HashMap<u32, u32>,
    /// The category of each user-defined type, and the underlying type of a domain.
    types: HashMap<u32, (char, u32)>,
}

/// How the binary values of a type contain OIDs.
enum Layout {
    Array,
    Record,
    /// `regclass` and the like.
    Reference,
}

impl Snapshot {
    /// Whether values of a column's type may contain the OID of a table or another object.
    pub fn may_refer(&self, oid: u32) -> bool {
        !self.objects.is_empty() && (oid >= FIRST_OWN || builtin_layout(oid).is_some())
    }

    /// A name is unique together with its kind.
    fn oids_by_name(&self) -> impl Iterator<Item = ((&'static str, &String), u32)> {
        let types = self.types.iter().map(|it| (("type", &it.path), it.oid));
        let relations = self.relations.iter().map(|it| (("relation", &it.path), it.oid));
        types.chain(relations).chain(self.objects.iter().map(|(name, oid)| (("other", name), *oid)))
    }
}

impl Oids {
    pub fn new(first: &Snapshot, own: &Snapshot) -> Self {
        let (to_client, to_shard) = (Direction::new(own, first), Direction::new(first, own));
        let differ = to_client.oids.iter().any(|(own, first)| own != first);
        Self { to_client, to_shard, differ, has_references: !first.objects.is_empty() }
    }

    /// Whether values of the type need no translation, in any format and for any shard.
    pub fn is_plain_type(oid: u32) -> bool {
        oid < FIRST_OWN && builtin_layout(oid).is_none()
    }

    pub fn to_client(&self, oid: u32) -> u32 {
        self.to_client.of(oid)
    }

    pub fn to_shard(&self, oid: u32) -> u32 {
        self.to_shard.of(oid)
    }

    /// Translates a RowDescription. Also returns the types for [`Self::row`], or none if rows need no translation.
    pub fn columns(&self, body: Bytes) -> Result<(Bytes, Vec<u32>), SqlError> {
        if !self.differ {
            return Ok((body, Vec::new()));
        }
        let mut translated = BytesMut::from(&body[..]);
        let mut types = Reader::new(body).list(|column| {
            column.text()?;
            let at = translated.len() - column.remaining();
            column.take(16)?;
            self.to_client.translate(&mut translated[at..]);
            let oid = self.to_client.translate(&mut translated[at + 6..]);
            Ok(if column.u16()? == 1 { oid.unwrap_or(0) } else { 0 })
        })?;
        if types.iter().all(|oid| self.to_client.layout(*oid).is_none()) {
            types.clear();
        }
        Ok((translated.freeze(), types))
    }

    /// Translates a DataRow.
    pub fn row(&self, body: Bytes, types: &[u32]) -> Bytes {
        if types.is_empty() {
            return body;
        }
        let mut row = BytesMut::from(body);
        let rest = row.get_mut(2..);
        rest.and_then(|rest| {
            types.iter().try_fold(rest, |rest, oid| self.to_client.item(rest, *oid, LEVELS_MAX, &mut false))
        });
        row.freeze()
    }

    /// Translates a row of this shard that another one will get.
    pub fn record(&self, row: Bytes) -> Result<Bytes, SqlError> {
        if self.has_references { self.to_client.whole(row, Type::RECORD.oid()) } else { Ok(row) }
    }

    /// Translates binary parameters for this shard. Those without a type are arrays of fetched rows.
    pub fn parameters<'a>(&self, bind: &'a Bind, types: &[u32]) -> Result<Cow<'a, Bind>, SqlError> {
        let mut translated = Cow::Borrowed(bind);
        for (at, (value, oid)) in bind.values.iter().zip(types).enumerate().filter(|_| self.has_references) {
            let oid = if *oid == 0 { Type::RECORD_ARRAY.oid() } else { *oid };
            if let Some(value) =
                value.as_ref().filter(|_| bind.is_binary(at) && self.to_shard.layout(oid).is_some())
            {
                translated.to_mut().values[at] = Some(self.to_shard.whole(value.clone(), oid)?);
            }
        }
        Ok(translated)
    }
}

impl Direction {
    fn new(from: &Snapshot, to: &Snapshot) -> Self {
        let to: HashMap<_, _> = to.oids_by_name().collect();
        Self {
            oids: from.oids_by_name().filter_map(|(name, oid)| Some((oid, *to.get(&name)?))).collect(),
            types: from.types.iter().map(|it| (it.oid, (it.category, it.base))).collect(),
        }
    }

    fn of(&self, oid: u32) -> u32 {
        self.oids.get(&oid).copied().unwrap_or(oid)
    }

    fn layout(&self, oid: u32) -> Option<Layout> {
        match self.types.get(&oid) {
            None => builtin_layout(oid),
            Some(('A', _)) => Some(Layout::Array),
            Some(('C', _)) => Some(Layout::Record),
            Some((_, base)) => self.layout(*base),
        }
    }

    /// PostgreSQL reports a value that is malformed.
    fn whole(&self, value: Bytes, oid: u32) -> Result<Bytes, SqlError> {
        let (mut value, mut is_unknown) = (BytesMut::from(value), false);
        self.value(&mut value, oid, LEVELS_MAX, &mut is_unknown);
        if is_unknown {
            let why =
                "a value of regclass or a similar type refers to an object that the other shards do not have";
            return Err(SqlError::unsupported(
                why,
                "Store the names of temporary and dropped objects as text.",
            ));
        }
        Ok(value.freeze())
    }

    /// Translates the value with its length at the start of `bytes`, and returns what follows it.
    fn item<'a>(
        &self,
        bytes: &'a mut [u8],
        oid: u32,
        levels: u8,
        is_unknown: &mut bool,
    ) -> Option<&'a mut [u8]> {
        let (length, rest) = bytes.split_first_chunk_mut()?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else { return Some(rest) };
        let (value, rest) = rest.split_at_mut_checked(length)?;
        self.value(value, oid, levels.checked_sub(1)?, is_unknown).map(|()| rest)
    }

    fn value(&self, value: &mut [u8], oid: u32, levels: u8, is_unknown: &mut bool) -> Option<()> {
        match self.layout(oid) {
            Some(Layout::Array) => {
                let dimensions = u32::from_be_bytes(*value.first_chunk()?) as usize;
                let element = self.translate(value.get_mut(8..)?)?;
                let mut items = value.get_mut(12 + 8 * dimensions..)?;
                while !items.is_empty() {
                    items = self.item(items, element, levels, is_unknown)?;
                }
            }
            Some(Layout::Record) => {
                let mut fields = value.get_mut(4..)?;
                while let Some(field) = self.translate(fields) {
                    fields = self.item(fields.get_mut(4..)?, field, levels, is_unknown)?;
                }
            }
            Some(Layout::Reference) => {
                let object = self.translate(value)?;
                *is_unknown |= object >= FIRST_OWN && !self.oids.contains_key(&object);
            }
            None => {}
        }
        Some(())
    }

    /// Translates the OID at the start of `bytes`, and returns the original.
    fn translate(&self, bytes: &mut [u8]) -> Option<u32> {
        let place = bytes.first_chunk_mut()?;
        let own = u32::from_be_bytes(*place);
        *place = self.of(own).to_be_bytes();
        Some(own)
    }
}

fn builtin_layout(oid: u32) -> Option<Layout> {
    match Type::from_oid(oid)?.name() {
        "record" => Some(Layout::Record),
        name if name == "_record" || name.starts_with("_reg") => Some(Layout::Array),
        name => name.starts_with("reg").then_some(Layout::Reference),
    }
}
