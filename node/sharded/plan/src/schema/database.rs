//! The planner's view of a database.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use pg_query::NodeEnum;
use quartet_client::sharding::bare;
use quartet_pgwire::{SqlError, SqlState};

use crate::parse::effects::Effects;
use crate::parse::expression::multi_shard_error;
use crate::parse::scan::{Given, Scan};
use crate::schema::functions::Functions;
use crate::schema::placement::{Placement, Sharding};
use crate::schema::routines::Routines;
use crate::schema::shape::Shape;
use crate::schema::triggers::StatementTrigger;

/// All names are without their schema. The name of a distributed table is unique in all schemas.
#[derive(Debug, Default)]
pub struct Schema {
    pub shards: u16,
    /// Sharded and reference tables.
    pub tables: Vec<Table>,
    /// All relations, with what their stored code does.
    pub relations: HashMap<String, RelationEffects>,
    /// Views, partitions and other relations that would return the rows of only one shard.
    pub partial: BTreeSet<String>,
    /// Those of `partial` that are views. Their queries decide how they are planned.
    pub views: BTreeSet<String>,
    /// The shapes of the relations whose names are unique in all schemas. The schema for one statement may have others, too.
    pub shapes: HashMap<String, Shape>,
    /// Tables that cannot be written, with the reason.
    pub blocked: HashMap<String, String>,
    /// Functions that users have defined.
    pub functions: HashMap<String, Effects>,
    /// Operators, aggregates, types and fields of rows that run functions with effects.
    pub implied: HashMap<String, Effects>,
    pub routines: Arc<Routines>,
}

#[derive(Clone, Debug)]
pub struct Table {
    pub name: String,
    /// The columns, in table order.
    pub columns: Vec<String>,
    pub placement: Placement,
    /// They must fire once per statement, and would fire once per shard.
    pub(crate) statement_triggers: Vec<StatementTrigger>,
    /// It has the constraint that rejects rows of other shards.
    pub is_guarded: bool,
}

impl Table {
    /// Checks that the triggers allow this change of the table on several shards.
    pub fn check_triggers_for(&self, statement: &NodeEnum) -> Result<(), SqlError> {
        let fired = self.statement_triggers.iter().find(|trigger| trigger.is_fired_by(statement));
        let Some(StatementTrigger { name, .. }) = fired else { return Ok(()) };
        Err(multi_shard_error(&format!("the statement-level trigger \"{name}\"")))
    }

    /// The shard for a row with this key, as PostgreSQL prints it.
    pub fn place(&self, key: Option<&str>) -> Result<u16, SqlError> {
        let Some((sharding, key)) = self.placement.sharding.as_ref().zip(key) else { return Ok(0) };
        sharding.shard_of(key).ok_or_else(|| {
            let (column, name) = (&sharding.column, &self.name);
            let why = format!("no shard is configured for {column} = {key} in table \"{name}\"");
            SqlError::new(SqlState::CHECK_VIOLATION, why)
                .hint("The table's rule in spec.sharding has no place for this value.")
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RelationEffects {
    /// The effects of the view's definition and of policies.
    pub read: Effects,
    /// The effects of triggers, defaults and constraints.
    pub write: Effects,
}

/// The location of a relation's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// Distributed as the table with this index.
    Sharded(usize),
    /// A copy on each shard.
    Reference,
    /// Only on shard 0.
    FirstShard,
    /// PostgreSQL's system catalog.
    Catalog,
}

fn is_system(schema: &str) -> bool {
    matches!(schema, "pg_catalog" | "information_schema" | "pg_toast" | "quartet")
}

/// The key in [`Schema::shapes`] for a name that several schemas have. `schema` is empty if the statement gives none.
pub(crate) fn written_name(schema: &str, name: &str) -> String {
    format!("{schema}\0{name}")
}

impl Schema {
    pub(crate) fn shape(&self, schema: &str, name: &str) -> Option<&Shape> {
        self.shapes.get(name).or_else(|| self.shapes.get(&written_name(schema, name)))
    }

    /// The relations of a statement whose names exist in several schemas, as it writes them.
    pub fn namesakes<'a>(&self, scan: &'a Scan) -> BTreeSet<&'a (String, String)> {
        let is_ambiguous = |(schema, name): &&(String, String)| {
            !is_system(schema) && self.relations.contains_key(name) && !self.shapes.contains_key(name)
        };
        scan.relations.iter().filter(is_ambiguous).collect()
    }

    pub(crate) fn location(&self, schema: &str, name: &str) -> Location {
        if is_system(schema) {
            return Location::Catalog;
        }
        match self.tables.iter().position(|table| table.name == name) {
            Some(at) if self.tables[at].placement.sharding.is_some() => Location::Sharded(at),
            Some(_) => Location::Reference,
            None if schema.is_empty() && name.starts_with("pg_") => Location::Catalog,
            None => Location::FirstShard,
        }
    }

    pub(crate) fn portable(&self) -> &Arc<Functions> {
        &self.routines.1
    }

    /// Whether a function changes nothing and reads no table.
    pub fn only_reads(&self, function: &str) -> bool {
        self.portable().only_reads(function)
    }

    /// Whether it is a view of a sharded table.
    pub fn is_view(&self, schema: &str, name: &str) -> bool {
        self.views.contains(name) && !is_system(schema)
    }

    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }

    pub(crate) fn key_column(&self, at: usize) -> Option<&String> {
        Some(&self.tables[at].placement.sharding.as_ref()?.column)
    }

    /// `None` if rows may be on other shards than their keys say.
    pub(crate) fn trusted_sharding(&self, at: usize) -> Option<&Sharding> {
        let placement = &self.tables[at].placement;
        placement.sharding.as_ref().filter(|_| !placement.misplaced)
    }

    /// False if the statement names a relation that may have been created since this was read.
    pub fn knows(&self, scan: &Scan) -> bool {
        scan.relations.iter().all(|(schema, name)| {
            self.relations.contains_key(name) || self.location(schema, name) == Location::Catalog
        })
    }

    pub fn changes_distributed(&self, scan: &Scan) -> bool {
        scan.targets.iter().any(|name| self.table(name).is_some())
    }

    /// Whether a statement may need a default of a distributed table that only shard 0 may compute.
    pub(crate) fn uses_central_default(&self, scan: &Scan) -> bool {
        let shape = |name: &String| self.shapes.get(name).filter(|shape| !shape.central.is_empty());
        let omits = |(table, given): &(String, Given)| {
            shape(table).is_some_and(|shape| {
                shape.central.iter().any(|name| match given {
                    Given::Named(names) => !names.contains(name),
                    Given::First(count) => !shape.columns.iter().take(*count).any(|it| it.name == *name),
                })
            })
        };
        scan.inserts.iter().any(omits)
            || (scan.says_default && scan.targets.iter().any(|it| shape(it).is_some()))
    }

    /// The effects of the functions that a statement calls.
    pub(crate) fn called(&self, scan: &Scan) -> Effects {
        let of = |name: &String| {
            // The catalog does not have the functions of a session.
            let unknown = name.starts_with("pg_temp").then_some(Effects::DYNAMIC);
            Effects::of_builtin(bare(name))
                | unknown.or(self.functions.get(bare(name)).copied()).unwrap_or_default()
        };
        self.implied(scan)
            | scan.functions.iter().map(of).chain(scan.is_block.then_some(Effects::DYNAMIC)).collect()
    }

    /// Whether a statement calls `set_config`, or code that changes a setting.
    pub fn changes_settings(&self, scan: &Scan) -> bool {
        self.called(scan).has_any(Effects::SETTING)
    }

    /// The effects of the functions that a statement may run without calling them by name.
    pub(crate) fn implied(&self, scan: &Scan) -> Effects {
        let is_used = |name: &String| scan.words.contains(name) || scan.functions.contains(name);
        let named = self.implied.iter().filter(|(name, _)| is_used(name)).map(|(_, effects)| effects);
        named.chain(scan.fields.iter().filter_map(|name| self.functions.get(name))).copied().collect()
    }

    /// The effects of a statement's functions, and of the stored code that it runs.
    pub(crate) fn effects(&self, scan: &Scan) -> Effects {
        let relations = scan.relations.iter().filter_map(|(_, name)| self.relations.get(name));
        let stored = relations.map(|it| if scan.changes > 0 { it.read | it.write } else { it.read });
        self.called(scan) | stored.collect()
    }

    /// Rejects a temporary definition whose code, or whose query of these relations, would see only shard 0.
    pub fn check_local(&self, scan: &Scan, read: &[(String, String)]) -> Result<(), SqlError> {
        let is_spread = |(_, name): &(String, String)| {
            matches!(self.location("", name), Location::Sharded(_)) || self.partial.contains(name)
        };
        if read.iter().any(is_spread) || self.called(scan).has_any(Effects::SHARDED | Effects::DYNAMIC) {
            let why = "a temporary view or trigger would see only one shard of a sharded table";
            return Err(SqlError::unsupported(why, "Use a regular view, or CREATE TEMPORARY TABLE AS."));
        }
        Ok(())
    }

    /// Rejects relations and functions that would see or check only some of their rows.
    pub(crate) fn check(&self, scan: &Scan) -> Result<(), SqlError> {
        self.check_relations(scan)?;
        let uses_one =
            |name: &&String| self.functions.get(bare(name)).is_some_and(|it| it.has_any(Effects::SHARDED));
        // The shard checks all other code, but PostgreSQL may inline this function into the statement.
        if let Some(name) = scan.functions.iter().find(uses_one).filter(|_| !scan.is_block) {
            let why = format!("function {name}() uses a sharded table, but would see only one shard");
            return Err(SqlError::unsupported(
                why,
                "If it needs the rows of one key only, call it after SET LOCAL quartet.key.",
            ));
        }
        Ok(())
    }

    pub(crate) fn check_relations(&self, scan: &Scan) -> Result<(), SqlError> {
        let refused = |why: String, hint| Err(SqlError::unsupported(why, hint));

        let mut names = scan
            .relations
            .iter()
            .filter(|(schema, _)| !is_system(schema))
            .map(|(_, name)| name)
            .chain(&scan.targets);
        if let Some(name) = names.find(|name| self.partial.contains(*name)) {
            let why = format!("\"{name}\" depends on a distributed table, and would see only one shard");
            let hint = "Query the distributed table itself. If several schemas have a relation of this name, rename one.";
            return refused(why, hint);
        }
        if let Some((name, why)) = scan.adds_to.iter().find_map(|name| self.blocked.get_key_value(name)) {
            let why = format!("table \"{name}\" cannot be written: {why}");
            return refused(why, "Change the table's definition. Its rows can be read and deleted.");
        }

        self.check_settings(scan, self.effects(scan))
    }

    pub(crate) fn check_settings(&self, scan: &Scan, effects: Effects) -> Result<(), SqlError> {
        let is_computed = scan.computes_setting || effects.has_any(Effects::UNNAMED_SETTING);
        if is_computed && self.shards > 1 {
            let why = "a setting whose name is computed cannot be passed on to the other shards";
            return Err(SqlError::unsupported(
                why,
                "Write the whole name in SET, or give it to set_config() as a constant.",
            ));
        }
        Ok(())
    }
}
