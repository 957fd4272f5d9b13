//! Decides which shards run a statement, and how their results are combined. Pure.
//!
//! Only known functions and clauses run on multiple shards, so that no result is wrong. For all others, the needed rows
//! are fetched, and one PostgreSQL instance runs the statement.
//!
//! | module | |
//! |---|---|
//! | `statement`, `action`, `tree`, `scan` | parses a text, walks its syntax tree with the scopes of names, and lists what it contains |
//! | `route`, `pruning`, `key`, `tenant`, `routines` | the shards of a statement |
//! | `local`, `view` | what shards can compute from their own rows |
//! | `merge`, `fetch`, `moved`, `insert`, `evaluation` | the statements for several shards |
//! | `catalog` | makes the planner's [`Schema`] from a shard's description. No other module imports it |
//! | `body`, `block`, `words` | PL/pgSQL, which has no syntax tree here |
//!
//! `src/tests/` has statements with their expected plans.

mod action;
mod aggregate;
mod block;
mod body;
pub mod catalog;
mod clock;
mod creation;
mod definition;
mod depth;
mod effects;
mod evaluation;
mod explain;
mod expression;
mod fetch;
mod foreign_key;
mod insert;
mod key;
mod local;
mod lookup;
mod merge;
mod moved;
mod placement;
mod pruning;
mod route;
mod routines;
mod scan;
mod schema;
mod shape;
mod statement;
mod template;
mod tenant;
#[cfg(test)]
mod tests;
mod tree;
mod utility;
mod view;
mod words;

pub use action::{Action, Command, Step};
pub use body::Body;
pub use clock::{is_now_input, now_literals, shared_time};
pub use creation::Creation;
pub use effects::Effects;
pub use evaluation::Evaluation;
pub use explain::explain_options;
pub use expression::only_reads;
pub use fetch::{Fetch, Site, inline};
pub use insert::Insert;
pub use key::{Keys, Parameters};
pub use lookup::Lookup;
pub use merge::{Column, Merge};
pub use moved::{Carrier, MOVED_SQL, Stored, WEIGHT_BYTES};
pub use placement::{Hash, KeyType, Method, Placement, Sharding};
use quartet_pgwire::SqlError;
pub use route::several;
use schema::Location;
pub use schema::{RelationEffects, Schema, Table};
pub use shape::Shape;
pub use statement::{Statement, read, read_one, tokens};
pub use template::{Parsed, Templates, may_have_template};
pub use tenant::{KEY_SETTINGS, effects_for_key, plan_for_key, shard_of_key, with_lent_values};
pub use utility::{Outline, TableCopy, read_part};
pub use view::ShardedView;
pub use words::is_custom_setting;

#[derive(Clone, Debug)]
pub struct Plan {
    pub route: Route,
    /// It writes nothing, so a replica can run it.
    pub reads: bool,
    pub effects: Effects,
}

#[derive(Clone, Debug)]
pub enum Route {
    /// Shard 0 has all required data.
    FirstShard,
    /// The shards of the keys. If there is more than one, call [`several`] with `needs_first`: whether it uses
    /// a table, a sequence or a lock of shard 0, or computes the keys of new rows.
    Sharded { keys: Keys, needs_first: bool },
    /// A change of a reference table.
    AllShards(Strategy),
    /// It reads views of sharded tables. The plan depends on their queries.
    Views,
}

/// How a statement runs on multiple shards.
#[derive(Clone, Debug)]
pub enum Strategy {
    /// Returns the rows of one shard after the other.
    Rows,
    Merged(Box<Merge>),
    /// UPDATE or DELETE. The row counts are added.
    Modify,
    /// A change of a reference table: all shards must make the same change.
    Identical,
    /// INSERT that sends each row to its shard.
    Split(Box<Insert>),
    /// INSERT whose query returns only rows of its own shard. With the text that each shard runs.
    Local(String),
    /// Shard 0 runs the statement with the rows of a [`Fetch`].
    Fetched,
    /// UPDATE, DELETE or MERGE: each shard runs it for its own rows of the target, with the rows of a [`Fetch`].
    Broadcast,
    /// INSERT with an [`Evaluation`].
    Evaluated,
}

pub fn plan(schema: &Schema, statement: &Statement) -> Result<Plan, SqlError> {
    if statement.scan.relations.iter().any(|(space, name)| schema.is_view(space, name)) {
        return Ok(Plan { route: Route::Views, reads: false, effects: schema.effects(&statement.scan) });
    }

    let scan = &statement.scan;
    schema.check(scan)?;
    let locations: Vec<Location> =
        scan.relations.iter().map(|(space, name)| schema.location(space, name)).collect();
    let effects = schema.effects(scan) | statement.effects_of_command(schema);
    let reads = !scan.writes
        && !matches!(statement.action, Action::AllShards(_))
        && effects == Effects::default()
        && !locations.contains(&Location::Catalog)
        && scan.functions.iter().all(|it| only_reads(it));
    let route = statement.depth.with_stack(|| route::route(schema, statement, &locations))?;
    Ok(Plan { route, reads, effects })
}
