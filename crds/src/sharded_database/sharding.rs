//! Distribution of rows over the shards.

use std::borrow::Cow;

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// Distribution of a table over the shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("(has(self.range) ? 1 : 0) + (has(self.list) ? 1 : 0) + (has(self.hash) ? 1 : 0) == 1")
        .message("sharding: exactly one of range, list and hash must be given for each table"),
)]
pub struct Sharding {
    /// Name of the table, with or without its schema.
    #[schemars(length(min = 1, max = 127))]
    pub table: String,
    /// The column whose value, the shard key, decides the shard of a row.
    #[schemars(length(min = 1, max = 63))]
    pub column: String,
    /// Distributes the rows by ranges of whole numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub range: Option<Vec<Range>>,
    /// Distributes the rows by lists of values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub list: Option<Vec<List>>,
    /// Evenly, by a hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Hash>,
}

/// The keys from `from` up to, but not including, `to`. A missing end is open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, x_kube(cel))]
#[x_kube(
    validation = Rule::new("!has(self.from) || !has(self.to) || self.from < self.to")
        .message("sharding: range: from must be less than to, which is exclusive"),
)]
pub struct Range {
    /// Number of the shard, from 0.
    #[schemars(range(min = 0, max = 15))]
    pub shard: i32,
    /// The lowest key of the range. Default: no lower end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<i64>,
    /// The first key above the range. Default: no upper end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct List {
    /// Number of the shard, from 0.
    #[schemars(range(min = 0, max = 15))]
    pub shard: i32,
    /// The keys on this shard: whole numbers or text.
    #[schemars(length(min = 1, max = 256))]
    pub values: Vec<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Integer(i64),
    Text(String),
}

impl JsonSchema for Value {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Value".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"x-kubernetes-int-or-string": true, "maxLength": 256})
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hash {}
