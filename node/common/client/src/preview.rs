//! What a move of a ShardedDatabase would do. `status.move.preview` has the same JSON form.

use serde::{Deserialize, Serialize};

use crate::admin::{AdminError, MemberClient};
use crate::moves::Layout;

/// On the authenticated port of a router: GET returns a [`Report`], or `null` if no preview is on.
pub const PATH: &str = "/v1/move/preview";
/// Each list of a preview has at most this many entries.
pub const ENTRIES_MAX: usize = 64;

/// More keys in the file of the routers' settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MoveOptions {
    /// The shards to preview.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Layout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pause_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub give_up_after_ms: Option<u64>,
    /// Stored code that the new shards refuse is no obstacle.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_refused_code: bool,
}

/// One router's part of the preview of these shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    pub of: Layout,
    pub preview: Preview,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Preview {
    /// When `obstacles`, `refused_code` and `tables` were read. None: they are not known yet.
    pub checked_at: Option<jiff::Timestamp>,
    pub obstacles: Vec<String>,
    pub refused_code: Vec<String>,
    pub tables: Vec<TableRows>,
    pub statements: Vec<Statement>,
    /// The executions of clients' statements that were planned under the new rules.
    pub planned_statements: u64,
    /// The executions that were not planned, because of the limits on memory and time.
    pub skipped_statements: u64,
}

/// The estimated rows of a sharded table on each new shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TableRows {
    pub database: String,
    pub table: String,
    pub rows: Vec<u64>,
}

/// A statement that would be refused, or would need all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Statement {
    pub database: String,
    /// The statement without its values and comments.
    pub text: String,
    /// Why it would be refused. None: it would need all shards.
    pub refusal: Option<String>,
    pub count: u64,
}

impl MoveOptions {
    /// Errors have the field and what it must be.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        if self.max_pause_ms.is_some_and(|ms| !(1000..=300_000).contains(&ms)) {
            Err(("spec.moves.maxPause", "must be between 1s and 5m"))
        } else if self.give_up_after_ms.is_some_and(|ms| !(1000..=168 * 3_600_000).contains(&ms)) {
            Err(("spec.moves.giveUpAfter", "must be between 1s and 168h"))
        } else {
            Ok(())
        }
    }
}

impl Preview {
    /// Adds another router's part. Refused statements come first, then the most frequent ones.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let (mut all, older) = if other.checked_at > self.checked_at { (other, self) } else { (self, other) };
        all.planned_statements += older.planned_statements;
        all.skipped_statements += older.skipped_statements;
        for statement in std::mem::take(&mut all.statements).into_iter().chain(older.statements) {
            match all.statements.iter_mut().find(|it| it.key() == statement.key()) {
                Some(known) => known.count += statement.count,
                None => all.statements.push(statement),
            }
        }
        all.statements.sort_by(|a, b| {
            (a.refusal.is_none(), b.count, a.key()).cmp(&(b.refusal.is_none(), a.count, b.key()))
        });
        all.statements.truncate(ENTRIES_MAX);
        all
    }
}

impl Statement {
    fn key(&self) -> (&str, &str, bool) {
        (&self.database, &self.text, self.refusal.is_some())
    }
}

impl std::fmt::Display for Preview {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.checked_at.is_none() {
            return f.write_str("Preview: checking");
        }
        let refused = self.statements.iter().filter(|it| it.refusal.is_some()).count();
        write!(
            f,
            "Preview: obstacles {}, refused {}",
            self.obstacles.len(),
            self.refused_code.len() + refused
        )
    }
}

impl MemberClient {
    /// Asks a router for its part of the preview.
    pub async fn preview(&self) -> Result<Option<Report>, AdminError> {
        self.ask(PATH).await
    }
}
