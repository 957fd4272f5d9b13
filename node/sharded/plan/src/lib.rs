//! Decides which shards run a statement, and how their results are combined. Pure.
//!
//! Only portable functions and known clauses run on multiple shards, so that no result is wrong. For all others, the needed rows
//! are fetched, and one PostgreSQL instance runs the statement.
//!
//! A statement passes through `parse`, `bind`, `route` and `build`. A folder imports only those above it:
//!
//! | folder | |
//! |---|---|
//! | `parse` | the syntax tree, and what it contains |
//! | `schema` | the database, as the stages need it |
//! | `bind` | the relation of each column |
//! | `route` | the keys of each table, and what shards can compute from their own rows |
//! | `build` | the SQL for several shards |
//! | `plan` | runs the stages |
//! | `code` | does so for the statements of stored code |
//! | `catalog` | makes the [`Schema`] from a shard's description |
//!
//! `src/tests/` has statements with their expected plans.

mod bind;
mod build;
pub mod catalog;
mod code;
mod parse;
mod plan;
mod route;
mod schema;
#[cfg(test)]
mod tests;

pub use build::creation::Creation;
pub use build::evaluation::Evaluation;
pub use build::fetch::schedule::Schedule;
pub use build::fetch::target::Target;
pub use build::fetch::{Fetch, FetchOptions, FetchOutcome, Site, inline};
pub use build::insert::Insert;
pub use build::merge::Merge;
pub use build::transfer::{Carrier, Column, MOVED_SQL, Stored, WEIGHT_BYTES};
pub use code::body::Body;
pub use code::tenant::{effects_for_key, plan_for_key, shard_of_key};
pub use parse::action::{Action, Command, Step};
pub use parse::clock::{is_now_input, now_literals, shared_time};
pub use parse::effects::Effects;
pub use parse::explain::{explain_options, explained};
pub use parse::expression::only_reads;
pub use parse::outline::{Outline, read_part};
pub use parse::statement::{Lookup, Statement, read, read_one};
pub use parse::tokens::{KEY_SETTINGS, tokens, with_lent_values, without_database_of_catalogs};
pub use parse::words::is_custom_setting;
pub use plan::copy::TableCopy;
pub use plan::definition::ConcurrentIndex;
pub use plan::strategy::{Plan, Route, Strategy, can_borrow_values, plan, several};
pub use plan::template::{Parsed, Templates, may_have_template};
pub use plan::view::ShardedView;
pub use route::keys::Keys;
pub use schema::database::{RelationEffects, Schema, Table};
pub use schema::key::Parameters;
pub use schema::placement::{Hash, KeyType, Method, Placement, Sharding};
pub use schema::shape::Shape;
