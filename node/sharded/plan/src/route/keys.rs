//! Maps the keys of a statement to shards, when its parameters are known.

use std::collections::BTreeSet;

use quartet_pgwire::SqlError;

use crate::route::pruning::TableReference;
use crate::schema::database::Schema;
use crate::schema::key::{Key, Parameters, Value};

#[derive(Clone, Debug)]
pub enum Keys {
    /// Keys of each reference to a sharded table.
    References(Vec<TableReference>),
    /// The same, for a statement that also needs shard 0.
    WithFirstShard(Vec<TableReference>),
    /// No keys are known.
    All,
    /// They have been found to be on this shard.
    Shard(u16),
    /// Keys of each row of an INSERT.
    Rows { table: usize, keys: Vec<Key> },
}

impl Keys {
    /// The shards to use, in order. At least one.
    pub fn shards(&self, schema: &Schema, parameters: Parameters<'_>) -> Vec<u16> {
        let every = || (0..schema.shards).collect();
        let (references, mut shards) = match self {
            Self::References(references) => (references, BTreeSet::new()),
            Self::WithFirstShard(references) => (references, BTreeSet::from([0])),
            Self::All => return every(),
            Self::Shard(shard) => return vec![*shard],
            Self::Rows { .. } => {
                return BTreeSet::from_iter(self.rows(schema, parameters)).into_iter().collect();
            }
        };
        let Some(known) = Self::known_shards(references, schema, parameters) else { return every() };
        shards.extend(known);
        // No row can match, so any shard returns the right result.
        if shards.is_empty() { vec![0] } else { shards.into_iter().collect() }
    }

    /// For a statement that also needs shard 0: the one other shard that has all its rows, if there is one.
    pub fn shard_besides_first(&self, schema: &Schema, parameters: Parameters<'_>) -> Option<u16> {
        let Self::WithFirstShard(references) = self else { return None };
        let shards = Self::known_shards(references, schema, parameters)?;
        shards.first().copied().filter(|shard| *shard > 0 && shards.len() == 1)
    }

    /// `None` if a key is not known.
    fn known_shards(
        references: &[TableReference],
        schema: &Schema,
        parameters: Parameters<'_>,
    ) -> Option<BTreeSet<u16>> {
        let mut shards = BTreeSet::new();
        for TableReference { table, keys, is_inserted } in references {
            let sharding = schema.trusted_sharding(*table)?;
            let values =
                keys.as_ref()?.iter().map(|key| parameters.values(key)).collect::<Option<Vec<_>>>()?;
            for value in values.into_iter().flatten() {
                match value.cast(sharding.key) {
                    Value::Text(text) => shards.extend(sharding.shard_of(&text)),
                    Value::Null => shards.extend(is_inserted.then_some(0)),
                    Value::Unknown => return None,
                }
            }
        }
        Some(shards)
    }

    /// The shard of each row. It is 0 for a key that is invalid or has no shard: PostgreSQL then rejects the value, or
    /// the table's constraint the row.
    pub fn rows(&self, schema: &Schema, parameters: Parameters<'_>) -> Vec<u16> {
        self.places(schema, parameters).into_iter().map(|place| place.unwrap_or(0)).collect()
    }

    /// The error for the first row whose key has no shard.
    pub fn without_shard(&self, schema: &Schema, parameters: Parameters<'_>) -> Option<SqlError> {
        self.places(schema, parameters).into_iter().find_map(Result::err)
    }

    fn places(&self, schema: &Schema, parameters: Parameters<'_>) -> Vec<Result<u16, SqlError>> {
        let Self::Rows { table, keys } = self else { return Vec::new() };
        let table = &schema.tables[*table];
        let Some(sharding) = &table.placement.sharding else { return Vec::new() };
        let place = |key| match parameters.value(key).cast(sharding.key) {
            Value::Text(text) => table.place(Some(&text)),
            Value::Null | Value::Unknown => Ok(0),
        };
        keys.iter().map(place).collect()
    }
}
