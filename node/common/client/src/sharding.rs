//! Settings of a ShardedDatabase's routers: the distribution of rows over the shards, and where reads go.
//!
//! The operator writes them as JSON into a file that the routers watch. `tables` has the format of `spec.sharding`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// Number of shards. The first one is 0.
    pub shards: u16,
    /// `HOST:PORT` of each member of the topology, which elects the primaries.
    #[serde(default)]
    pub topology: Vec<String>,
    /// Number of routers. They divide the connections of an instance among them.
    #[serde(default = "usual_routers")]
    pub routers: u16,
    /// Users that can log in. The password is in a file with the user's name, in the folder of passwords.
    pub users: Vec<String>,
    #[serde(default)]
    pub tables: Vec<Table>,
    /// Tables with the same rows on all shards.
    #[serde(default)]
    pub reference_tables: Vec<String>,
    #[serde(default)]
    pub reads: Reads,
}

fn usual_routers() -> u16 {
    3
}

/// One entry of `spec.sharding`. Exactly one of `range`, `list` and `hash` is given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Table {
    pub table: String,
    pub column: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<Vec<Range>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub list: Option<Vec<List>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Hash>,
}

/// Whole numbers from `from` up to, but not including, `to`. A missing end is open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Range {
    pub shard: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct List {
    pub shard: u16,
    pub values: Vec<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Integer(i64),
    Text(String),
}

/// Rows are spread evenly by a hash of the column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hash {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Reads {
    pub from: Source,
    /// Replicas with a higher lag are not read from.
    pub max_lag_ms: u64,
    /// After a write, a connection reads from the primary until a replica has applied it.
    pub read_your_writes: bool,
}

impl Default for Reads {
    fn default() -> Self {
        Self { from: Source::Primary, max_lag_ms: 10_000, read_your_writes: false }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    #[default]
    Primary,
    Replica,
}

impl Settings {
    /// Validates the sharding. Errors name the field.
    pub fn check(&self) -> Result<(), String> {
        if self.shards == 0 {
            return Err("shards: must be at least 1".into());
        }
        let mut names = BTreeSet::new();
        for (at, table) in self.tables.iter().enumerate() {
            if table.table.is_empty() || table.column.is_empty() {
                return Err(format!("sharding[{at}]: table and column must not be empty"));
            }
            table
                .check(self.shards)
                .map_err(|why| format!("sharding[{at}] (table {}): {why}", table.table))?;
        }
        let sharded = self.tables.iter().map(|table| &table.table);
        for name in sharded.chain(&self.reference_tables) {
            if !names.insert(bare(name)) {
                return Err(format!(
                    "table {} is listed twice in sharding and referenceTables; \
                     these tables need different names, also in different schemas",
                    bare(name)
                ));
            }
        }
        Ok(())
    }
}

/// The name without its schema. Names of sharded tables must be unique in all schemas.
pub fn bare(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

impl Table {
    fn check(&self, shards: u16) -> Result<(), String> {
        match (&self.range, &self.list, &self.hash) {
            (Some(ranges), None, None) => check_ranges(ranges, shards),
            (None, Some(lists), None) => check_lists(lists, shards),
            (None, None, Some(Hash {})) => Ok(()),
            _ => Err("exactly one of range, list and hash must be given".into()),
        }
    }
}

fn check_ranges(ranges: &[Range], shards: u16) -> Result<(), String> {
    let ends =
        |range: &Range| (range.from.map_or(i128::MIN, i128::from), range.to.map_or(i128::MAX, i128::from));
    let mut sorted: Vec<&Range> = ranges.iter().collect();
    sorted.sort_by_key(|range| ends(range));
    for range in &sorted {
        check_shard(range.shard, shards)?;
        if ends(range).0 >= ends(range).1 {
            return Err("range: from must be less than to (to is exclusive)".into());
        }
    }
    match sorted.windows(2).find(|pair| ends(pair[0]).1 > ends(pair[1]).0) {
        Some(pair) => {
            Err(format!("range: the ranges of shards {} and {} overlap", pair[0].shard, pair[1].shard))
        }
        None if ranges.is_empty() => Err("range: at least one range must be given".into()),
        None => Ok(()),
    }
}

fn check_lists(lists: &[List], shards: u16) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for list in lists {
        check_shard(list.shard, shards)?;
        if let Some(twice) = list.values.iter().find(|value| !seen.insert(*value)) {
            return Err(format!("list: value {twice:?} is listed twice"));
        }
    }
    if seen.is_empty() { Err("list: at least one value must be given".into()) } else { Ok(()) }
}

fn check_shard(shard: u16, shards: u16) -> Result<(), String> {
    if shard < shards {
        return Ok(());
    }
    Err(format!("shard {shard} does not exist: shards are numbered from 0 to {}", shards - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(sharding: &str) -> Settings {
        serde_json::from_str(&format!(r#"{{"shards":2,"users":["app"],"tables":{sharding}}}"#)).unwrap()
    }

    #[test]
    fn the_sample_is_accepted() {
        let sample = settings(
            r#"[{"table":"data","column":"id","range":[{"shard":0,"from":1,"to":6},{"shard":1,"from":6}]},
                {"table":"b","column":"id","hash":{}},
                {"table":"c","column":"id","list":[{"shard":0,"values":[1,"x"]}]}]"#,
        );
        assert_eq!(sample.check(), Ok(()));
        assert_eq!(sample.reads, Reads::default());
    }

    #[test]
    fn errors_name_the_cause() {
        for (sharding, named) in [
            (r#"[{"table":"a","column":"id"}]"#, "exactly one of"),
            (r#"[{"table":"a","column":"id","range":[{"shard":2}]}]"#, "shard 2 does not exist"),
            (r#"[{"table":"a","column":"id","range":[{"shard":0,"to":7},{"shard":1,"from":6}]}]"#, "overlap"),
            (r#"[{"table":"a","column":"id","range":[{"shard":0,"from":7,"to":7}]}]"#, "less than to"),
            (r#"[{"table":"a","column":"id","list":[{"shard":0,"values":[1,1]}]}]"#, "listed twice"),
            (
                r#"[{"table":"a","column":"id","hash":{}},{"table":"s.a","column":"id","hash":{}}]"#,
                "listed twice",
            ),
        ] {
            let why = settings(sharding).check().unwrap_err();
            assert!(why.contains(named), "{why}");
        }
    }
}
