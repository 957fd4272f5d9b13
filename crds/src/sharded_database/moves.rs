//! Moves of the data to new shards.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Sharding;

/// Moves of the data to new shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MovesSpec {
    /// If true, a change of `shards`, `version` or a filled table's rule moves the data to new pods and volumes.
    #[serde(default)]
    pub enabled: bool,
}

/// A change may also turn moves off, so that the manifest from before a move cancels it.
pub(super) fn unless_enabled(rule: &str, what: &str) -> Rule {
    let enabled = |spec| format!("(has({spec}.moves) && {spec}.moves.enabled)");
    let message = format!("{what} unless moves.enabled is true, which moves the data to new shards");
    Rule::new(format!("{} || {} || {rule}", enabled("self"), enabled("oldSelf"))).message(message.as_str())
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MovesStatus {
    /// The shards that serve. They differ from the spec until a move is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<ShardSet>,
    /// The move that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#move: Option<MoveStatus>,
    /// Shards that no longer run, and whose volumes still exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<RetiredShards>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShardSet {
    /// 0 for `NAME-shard-N`, 1 for `NAME-g1-N`, and so on.
    pub generation: i32,
    pub shards: i32,
    pub version: String,
    /// Empty for the operator's setting.
    #[serde(default)]
    pub image: String,
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub sharding: Vec<Sharding>,
    #[serde(default)]
    pub reference_tables: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveStatus {
    pub to: ShardSet,
    /// The spec no longer asks for it.
    #[serde(default)]
    pub canceled: bool,
    /// Checking, Creating, Preparing, Copying, Comparing, Switching, Switched or Finishing. Or Blocked, or Failed.
    #[serde(default)]
    pub phase: String,
    #[serde(default)]
    pub copied_bytes: i64,
    /// An estimate.
    #[serde(default)]
    pub total_bytes: i64,
    /// The new shards have all writes that are older. Missing until all tables are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<i64>,
    /// The phase, the bytes and the lag.
    #[serde(default)]
    pub summary: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetiredShards {
    pub generation: i32,
    pub shards: i32,
    /// Missing for the shards of a canceled move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_until: Option<Time>,
}
