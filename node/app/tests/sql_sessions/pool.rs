//! The table names in the spec, and their rules. Each session creates its own tables with some of these names.

use quartet_client::sharding::Settings;
use serde_json::{Value, json};

/// Where the rows of a table belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Hash,
    Range,
    NumberList,
    TextList,
    Reference,
    FirstShard,
}

/// The names of a rule are its prefix and a digit, such as `hash1`.
const RULES: [(Place, &str); 4] =
    [(Place::Range, "range"), (Place::Hash, "hash"), (Place::NumberList, "nums"), (Place::TextList, "words")];
const NAMES_PER_RULE: usize = 4;
pub(crate) const REFERENCE: &str = "ref";
const REFERENCES: [&str; 2] = [REFERENCE, "ref2"];
const MAX_CONNECTIONS: usize = 50;
/// The size of the router's pool of connections.
pub(crate) const PLACES: usize = ((MAX_CONNECTIONS - 20) * 7).div_ceil(8);

/// The lists give their values to the shards in turn.
pub(crate) const NUMBERS: [i64; 12] = [1, 2, 11, 12, 0, -1, 9, 10, 19, 20, 21, 3];
pub(crate) const WORDS: [&str; 9] = ["a", "b", "A", "1", "001", "é", "it's", " a", "abcdef"];
/// The ranges end here, and are given to the shards in turn.
const BOUNDS: [i64; 3] = [10, 20, 1000];

impl Place {
    pub(crate) fn of(table: &str) -> Self {
        let prefix = table.strip_suffix(|last: char| last.is_ascii_digit());
        let other = if REFERENCES.contains(&table) { Self::Reference } else { Self::FirstShard };
        RULES.iter().find(|(_, name)| Some(*name) == prefix).map_or(other, |(place, _)| *place)
    }

    pub(crate) fn name(self, number: usize) -> String {
        format!("{}{number}", RULES.iter().find(|(place, _)| *place == self).unwrap().1)
    }

    pub(crate) fn is_sharded(self) -> bool {
        !matches!(self, Self::Reference | Self::FirstShard)
    }

    /// `None` if the range or list has no shard for the key.
    pub(crate) fn shard(self, key: &str, shards: usize) -> Option<usize> {
        let turn = match self {
            Self::Range => key.parse().ok().map(|key: i64| BOUNDS.partition_point(|bound| *bound <= key)),
            Self::NumberList => NUMBERS.iter().position(|number| number.to_string() == key),
            Self::TextList => WORDS.iter().position(|word| *word == key),
            _ => None,
        };
        turn.map(|turn| turn % shards)
    }

    fn rule(self, shards: usize) -> (&'static str, Value) {
        let list = |values: &[Value]| {
            let own = |shard| values.iter().skip(shard).step_by(shards).collect::<Vec<_>>();
            (0..shards).map(|shard| json!({"shard": shard, "values": own(shard)})).collect()
        };
        let range = |turn: usize| {
            let from = turn.checked_sub(1).map(|before| BOUNDS[before]);
            json!({"shard": turn % shards, "from": from, "to": BOUNDS.get(turn)})
        };
        match self {
            Self::Range => ("range", (0..=BOUNDS.len()).map(range).collect()),
            Self::NumberList => ("list", list(&NUMBERS.map(Value::from))),
            Self::TextList => ("list", list(&WORDS.map(Value::from))),
            _ => ("hash", json!({})),
        }
    }
}

fn sharding(shards: usize) -> Vec<Value> {
    let tables = RULES.iter().flat_map(|(place, _)| {
        let (field, rule) = place.rule(shards);
        (1..=NAMES_PER_RULE)
            .map(move |number| json!({"table": place.name(number), "column": "k", field: rule}))
    });
    tables.collect()
}

/// What a router gets for the [`manifest`].
pub(crate) fn settings(shards: usize) -> Settings {
    let settings = json!({"shards": shards, "users": ["app"], "tables": sharding(shards), "referenceTables": REFERENCES});
    serde_json::from_value(settings).unwrap()
}

pub(crate) fn manifest(shards: usize) -> String {
    let spec = json!({
        "shards": shards,
        "replicasPerShard": 0,
        "databases": [{"name": "app"}],
        "users": [{"name": "app", "database": "app"}],
        "sharding": sharding(shards),
        "referenceTables": REFERENCES,
        "parameters": {"max_connections": MAX_CONNECTIONS},
    });
    let version = "quartet.dev/v1alpha1";
    json!({"apiVersion": version, "kind": "ShardedDatabase", "metadata": {"name": "store"}, "spec": spec})
        .to_string()
}
