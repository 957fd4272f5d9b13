//! Where the rows of a distributed table are. The router computes it in Rust, and each shard checks it in SQL.

use md5::{Digest, Md5};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::sharding::{List, Range, Value};
use quartet_pgwire::Type;
use serde::{Deserialize, Serialize};

/// Stored with the table on every shard, so it follows the table through a rename.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// `None` for a reference table.
    pub sharding: Option<Sharding>,
    /// Rows that are older than the table's constraint are on wrong shards, or the copies of a reference table differ.
    pub misplaced: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharding {
    /// Not stored: the constraint refers to the column, also after a rename.
    #[serde(skip)]
    pub column: String,
    pub key: KeyType,
    pub method: Method,
    pub shards: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    Range(Vec<Range>),
    /// Ignores trailing spaces.
    List(Vec<List>),
    /// For databases from format version 1: ignores all white space around a key.
    TrimmedList(Vec<List>),
    Hash(Hash),
}

/// Each shard has an equal, contiguous part of the values of the hash's first 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hash {
    /// The MD5 of the key's bytes. PostgreSQL has it built in.
    Md5,
    /// The XXH3 of the key's canonical text. For databases from format version 1.
    Xxh3,
}

/// Supported types of a sharding column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyType {
    Integer,
    Text,
    Uuid,
}

/// The characters that `str::trim` removes, as an SQL literal.
const WHITESPACE: &str = r"E'\t\n\013\f\r \u0085\u00A0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200A\u2028\u2029\u202F\u205F\u3000'";

impl KeyType {
    pub fn of_name(name: &str) -> Option<Self> {
        match name {
            "int2" | "int4" | "int8" => Some(Self::Integer),
            "text" | "varchar" | "bpchar" => Some(Self::Text),
            "uuid" => Some(Self::Uuid),
            _ => None,
        }
    }

    pub fn of_oid(oid: u32) -> Option<Self> {
        match Type::from_oid(oid)? {
            Type::INT2 | Type::INT4 | Type::INT8 => Some(Self::Integer),
            Type::TEXT | Type::BPCHAR | Type::VARCHAR => Some(Self::Text),
            Type::UUID => Some(Self::Uuid),
            _ => None,
        }
    }

    /// The value as PostgreSQL prints it. `None` if the text is not valid for this type.
    pub fn normalize(self, text: &str) -> Option<String> {
        match self {
            Self::Integer => text.trim().parse::<i64>().ok().map(|number| number.to_string()),
            Self::Text => Some(text.to_owned()),
            // PostgreSQL accepts braces, and hyphens after any group of four digits.
            Self::Uuid => {
                text.trim().replace(['{', '}', '-'], "").parse().ok().map(|id: uuid::Uuid| id.to_string())
            }
        }
    }
}

impl Sharding {
    /// `text` must be normalized. `None` if no shard is configured for it.
    pub fn shard_of(&self, text: &str) -> Option<u16> {
        let hash = match &self.method {
            Method::Range(ranges) => {
                let key: i64 = text.trim().parse().ok()?;
                let within = |range: &&Range| {
                    range.from.is_none_or(|from| from <= key) && range.to.is_none_or(|to| key < to)
                };
                return ranges.iter().find(within).map(|range| range.shard);
            }
            Method::List(lists) | Method::TrimmedList(lists) => {
                let has = |list: &&List| self.listed(list).any(|listed| listed == self.trim(text));
                return lists.iter().find(has).map(|list| list.shard);
            }
            Method::Hash(Hash::Xxh3) => xxhash_rust::xxh3::xxh3_64(self.trim(text).as_bytes()),
            Method::Hash(Hash::Md5) => {
                let digest = match self.key {
                    KeyType::Integer => Md5::digest(text.parse::<i64>().ok()?.to_be_bytes()),
                    KeyType::Text => Md5::digest(self.trim(text)),
                    KeyType::Uuid => Md5::digest(text.parse::<uuid::Uuid>().ok()?.as_bytes()),
                };
                u64::from_be_bytes(*digest.first_chunk()?)
            }
        };
        u16::try_from((u128::from(hash) * u128::from(self.shards)) >> 64).ok()
    }

    /// Trailing spaces never count, because `char(n)` ignores them and `varchar(n)` may cut them.
    fn trims_all(&self) -> bool {
        !matches!(self.method, Method::List(_) | Method::Hash(Hash::Md5))
    }

    fn trim<'a>(&self, text: &'a str) -> &'a str {
        if self.trims_all() { text.trim() } else { text.trim_end_matches(' ') }
    }

    fn listed(&self, list: &List) -> impl Iterator<Item = String> {
        list.values.iter().filter_map(move |value| match value {
            Value::Integer(number) => Some(number.to_string()),
            Value::Text(text) => self.key.normalize(self.trim(text)),
        })
    }

    /// An SQL condition that is true for the rows of the shard, and false for all others. NULL is on shard 0.
    pub fn condition(&self, shard: u16) -> String {
        let column = escape_identifier(&self.column);
        let text = match self.key {
            KeyType::Text if self.trims_all() => format!("pg_catalog.btrim({column}::text, {WHITESPACE})"),
            KeyType::Text => format!("pg_catalog.rtrim({column}::text)"),
            // The filter of a publication allows no casts through text.
            KeyType::Integer => format!("pg_catalog.textin(pg_catalog.int8out({column}::int8))"),
            KeyType::Uuid => format!("pg_catalog.textin(pg_catalog.uuid_out({column}))"),
        };
        let first = |shard: u16| (u128::from(shard) << 64).div_ceil(self.shards.into());
        let from = first(shard);
        let to = (shard + 1 < self.shards).then(|| first(shard + 1));
        let alternatives = match &self.method {
            Method::Range(ranges) => {
                let number = match self.key {
                    KeyType::Integer => column.clone(),
                    _ => format!(
                        "CASE WHEN {text} ~ '^[+-]?[0-9]+$' THEN pg_catalog.numeric_in(pg_catalog.textout({text}), 0::oid, -1) END"
                    ),
                };
                let own = ranges.iter().filter(|range| range.shard == shard);
                own.map(|range| between(&number, range.from, range.to)).collect()
            }
            Method::List(lists) | Method::TrimmedList(lists) => {
                let values = lists.iter().flat_map(|list| self.listed(list));
                let own = values.filter(|value| self.shard_of(value) == Some(shard));
                let own: Vec<String> = own.map(|value| escape_literal(&value)).collect();
                Vec::from_iter((!own.is_empty()).then(|| format!("{text} IN ({})", own.join(", "))))
            }
            Method::Hash(Hash::Xxh3) => {
                let to = to.unwrap_or(1 << 64);
                vec![format!("pg_catalog.numrange({from}, {to}) @> quartet.xxh3({text})")]
            }
            Method::Hash(Hash::Md5) => {
                let bytes = match self.key {
                    KeyType::Integer => format!("pg_catalog.int8send({column}::int8)"),
                    KeyType::Text => text,
                    KeyType::Uuid => format!("pg_catalog.uuid_send({column})"),
                };
                let hex = |bound: u128| format!("'{bound:016x}'");
                let hash = format!("pg_catalog.md5({bytes}) COLLATE \"C\"");
                vec![between(&hash, (shard > 0).then(|| hex(from)), to.map(hex))]
            }
        };
        let any = if alternatives.is_empty() { "false".to_owned() } else { alternatives.join(" OR ") };
        let null = if shard == 0 { "IS NULL OR" } else { "IS NOT NULL AND" };
        format!("({column} {null} ({any}) IS TRUE)")
    }

    /// Whether equal keys of both tables are on the same shard.
    pub fn is_colocated_with(&self, other: &Self) -> bool {
        (self.key, &self.method, self.shards) == (other.key, &other.method, other.shards)
    }
}

fn between<T: std::fmt::Display>(value: &str, from: Option<T>, to: Option<T>) -> String {
    match (from, to) {
        (Some(from), Some(to)) => format!("{value} >= {from} AND {value} < {to}"),
        (Some(from), None) => format!("{value} >= {from}"),
        (None, Some(to)) => format!("{value} < {to}"),
        (None, None) => format!("{value} IS NOT NULL"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sharding(key: KeyType, method: Method, shards: u16) -> Sharding {
        Sharding { column: "id".into(), key, method, shards }
    }

    #[test]
    fn the_end_of_a_range_is_exclusive() {
        let ranges = serde_json::from_str(r#"[{"shard":0,"from":1,"to":6},{"shard":1,"from":6}]"#).unwrap();
        let table = sharding(KeyType::Integer, Method::Range(ranges), 2);
        assert_eq!(["0", "1", "5", "6"].map(|key| table.shard_of(key)), [None, Some(0), Some(0), Some(1)]);
    }

    #[test]
    fn equal_values_have_one_text() {
        assert_eq!(KeyType::Integer.normalize(" +007").as_deref(), Some("7"));
        assert_eq!(KeyType::Integer.normalize("x"), None);
        let id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
        assert_eq!(KeyType::Uuid.normalize(&format!("{{{}}}", id.to_uppercase())).as_deref(), Some(id));
    }

    #[test]
    fn hashes_are_distributed_evenly_and_never_change() {
        // Existing data depends on these values.
        for (hash, first) in [(Hash::Xxh3, [1, 3, 1, 3]), (Hash::Md5, [3, 3, 1, 1])] {
            let table = sharding(KeyType::Integer, Method::Hash(hash), 4);
            let shard = |id: u32| table.shard_of(&id.to_string()).unwrap();
            let mut counts = [0; 4];
            (0..4000).for_each(|id| counts[usize::from(shard(id))] += 1);
            assert!(counts.iter().all(|count| (900..1100).contains(count)), "{counts:?}");
            assert_eq!([1, 2, 3, 4].map(shard), first);
        }
    }

    #[test]
    fn the_stored_form_never_changes() {
        let stored = r#"{"sharding":{"key":"uuid","method":{"hash":"md5"},"shards":3},"misplaced":false}"#;
        let placement: Placement = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&placement).unwrap(), stored);
    }
}
