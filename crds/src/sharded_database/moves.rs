//! Moves of the data to new shards.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Sharding;
use crate::duration::Duration;

/// Moves of the data to new shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MovesSpec {
    /// If true, a change of `shards`, `version` or a filled table's rule moves the data to new pods and volumes.
    #[serde(default)]
    pub enabled: bool,
    /// If true, such a change starts no move. The old shards serve, and `status.move.preview` shows what it would do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preview: bool,
    /// The longest that clients wait for a switch, 1s to 5m. It must be longer than their transactions. Default: `5s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pause: Option<Duration>,
    /// A move or an import fails if one of its steps makes no progress for this long, 1s to 168h. Default: `30m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub give_up_after: Option<Duration>,
    /// If true, the data moves even though the new shards refuse some functions, procedures or triggers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_refused_code: bool,
}

/// A change may also turn moves off, so that the manifest from before a move cancels it.
pub(super) fn unless_enabled(rule: &str, what: &str) -> Rule {
    let enabled = |spec| {
        format!(
            "(has({spec}.moves) && ({spec}.moves.enabled || has({spec}.moves.preview) && {spec}.moves.preview))"
        )
    };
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
    /// Number of shards.
    pub shards: i32,
    /// Major version of PostgreSQL.
    pub version: String,
    /// Empty for the operator's setting.
    #[serde(default)]
    pub image: String,
    /// How these shards divide the rows of tables.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub sharding: Vec<Sharding>,
    /// Tables that each of these shards has whole.
    #[serde(default)]
    pub reference_tables: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MoveStatus {
    /// The shards that the data moves to.
    pub to: ShardSet,
    /// The spec no longer asks for it.
    #[serde(default)]
    pub canceled: bool,
    /// Checking, Creating, Preparing, Copying, Comparing, Switching, Switched or Finishing. Or Preview, Blocked or Failed.
    #[serde(default)]
    pub phase: String,
    /// How much of `totalBytes` is copied.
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<MovePreview>,
}

/// What the move would do. Each list has at most 64 entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MovePreview {
    /// When the databases were last checked. Until the first check, `obstacles`, `refusedCode` and `tables` are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<Time>,
    /// What would block the move, and what to do about it.
    pub obstacles: Vec<String>,
    /// Functions, procedures and triggers that the new shards would refuse.
    pub refused_code: Vec<String>,
    /// The sharded tables, largest first.
    pub tables: Vec<PreviewTable>,
    /// Statements of clients that would be refused, or would need all shards.
    pub statements: Vec<PreviewStatement>,
    /// How many executed statements the routers have planned under the new rules since they started.
    pub planned_statements: i64,
    /// How many they have not planned, because of their limits on memory and time.
    pub skipped_statements: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewTable {
    /// The database that has the table.
    pub database: String,
    /// Name of the table.
    pub table: String,
    /// The rows on each new shard. Large tables are sampled.
    pub rows: Vec<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewStatement {
    /// The database that the statement ran in.
    pub database: String,
    /// The statement without its values and comments.
    pub text: String,
    /// Why it would be refused. Missing if it would run, but on all shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// How often it ran.
    pub count: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetiredShards {
    /// The generation that these shards belong to.
    pub generation: i32,
    /// Number of shards.
    pub shards: i32,
    /// Missing for the shards of a canceled move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_until: Option<Time>,
}
