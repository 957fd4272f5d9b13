//! Parses and plans a statement once, however often it comes and whatever its literals are.
//!
//! A template is a statement with parameters in the place of its literals. If its plan and the literals lead to one shard,
//! that shard gets the client's own text. A statement that comes with parameters is its own template. All other statements
//! are parsed as they are.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use pg_query::NodeEnum;
use pg_query::protobuf::AStar;
use quartet_pgwire::SqlError;

use crate::parse::action::Action;
use crate::parse::literals::without_literals;
use crate::parse::statement::{Lookup, Statement, read};
use crate::plan::lookup::lookup_types;
use crate::plan::strategy::{Plan, Route, plan};
use crate::route::keys::Keys;
use crate::schema::database::{Location, Schema};
use crate::schema::key::Parameters;

/// The syntax trees of longer texts are not remembered. A tree needs up to a hundred times as much memory as its text.
const PARSED_TEXT_MAX: usize = 4 << 10;
const PARSED_GENERATION_BYTES: usize = 64 << 10;
/// Longer texts get no template. The limits are higher, because a template keeps no tree.
const TEMPLATE_TEXT_MAX: usize = 64 << 10;
const TEMPLATE_GENERATION_BYTES: usize = 512 << 10;
/// Limits the memory for short texts, whose values are much larger than they are.
const GENERATION_VALUES_MAX: usize = 1024;

/// Values by their texts. One that is not used for two generations is dropped. A generation has `BYTES` of texts.
#[derive(Debug)]
pub(crate) struct Recent<T, const BYTES: usize>(Mutex<Generations<T>>);

#[derive(Debug)]
struct Generations<T> {
    new: HashMap<String, Arc<T>>,
    old: HashMap<String, Arc<T>>,
    new_bytes: usize,
}

impl<T, const BYTES: usize> Default for Recent<T, BYTES> {
    fn default() -> Self {
        Self(Mutex::new(Generations { new: HashMap::new(), old: HashMap::new(), new_bytes: 0 }))
    }
}

impl<T, const BYTES: usize> Recent<T, BYTES> {
    pub(crate) fn get(&self, text: &str) -> Option<Arc<T>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = all.new.get(text) {
            return Some(value.clone());
        }
        let value = all.old.remove(text)?;
        drop(all);
        Some(self.insert(text, value))
    }

    pub(crate) fn insert(&self, text: &str, value: Arc<T>) -> Arc<T> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.new_bytes > BYTES || all.new.len() >= GENERATION_VALUES_MAX {
            (all.old, all.new_bytes) = (std::mem::take(&mut all.new), 0);
        }
        all.new_bytes += text.len();
        all.new.insert(text.to_owned(), value.clone());
        value
    }
}

/// Statements that clients send again and again: those with parameters, and the steps of transactions.
#[derive(Default)]
pub struct Parsed(Recent<Statement, PARSED_GENERATION_BYTES>);

impl Parsed {
    pub fn read(&self, text: &str) -> Result<Vec<Statement>, SqlError> {
        if text.len() > PARSED_TEXT_MAX {
            return read(text);
        }
        if let Some(known) = self.0.get(text) {
            return Ok(vec![Statement::clone(&known)]);
        }
        let statements = read(text)?;
        if let [one] = &statements[..]
            && (one.scan.parameters > 0 || matches!(one.action, Action::Transaction(_)))
            && one.depth.is_shallow()
        {
            self.0.insert(text, Arc::new(one.clone()));
        }
        Ok(statements)
    }
}

/// The plans for one schema. `None`: statements of this form must be parsed.
#[derive(Debug, Default)]
pub struct Templates(Recent<Option<Template>, TEMPLATE_GENERATION_BYTES>);

#[derive(Debug)]
struct Template {
    statement: Statement,
    plan: Plan,
    /// With literals of these types, it is a [`Lookup`].
    lookup: Option<Vec<u32>>,
}

impl Templates {
    /// The statement without its syntax tree, and a plan that needs none.
    pub fn plan(&self, schema: &Schema, text: &str) -> Option<(Statement, Plan)> {
        let (template, bind, types) = without_literals(text)?;
        let known = self.get(schema, &template);
        let Template { statement, plan, lookup } = (*known).as_ref()?;
        let parameters = Parameters { bind: &bind, types: &[] };
        let route = match &plan.route {
            Route::FirstShard => Route::FirstShard,
            Route::Sharded { keys, .. } if keys.without_shard(schema, parameters).is_none() => {
                let [shard] = keys.shards(schema, parameters)[..] else { return None };
                Route::Sharded { keys: Keys::Shard(shard), needs_first: false }
            }
            _ => return None,
        };
        let plan = Plan { route, reads: plan.reads, effects: plan.effects };
        // A backslash in a string may depend on a setting.
        let is_lookup = plan.reads && lookup.as_ref() == Some(&types) && !text.contains('\\');
        let lookup = is_lookup.then(|| Arc::new(Lookup { sql: template, types, bind }));
        Some((Statement { text: text.to_owned(), lookup, ..statement.clone() }, plan))
    }

    /// A text with parameters as a statement without its syntax tree. Only a database with one shard can plan that.
    pub fn statement(&self, schema: &Schema, text: &str) -> Option<Statement> {
        let known = self.get(schema, text);
        let Template { statement, .. } = (*known).as_ref()?;
        Some(Statement { text: text.to_owned(), ..statement.clone() })
    }

    fn get(&self, schema: &Schema, template: &str) -> Arc<Option<Template>> {
        let known = self.0.get(template);
        known.unwrap_or_else(|| self.0.insert(template, Arc::new(plan_template(schema, template))))
    }
}

/// Only for statements whose literals matter to the router as keys and in no other way.
fn plan_template(schema: &Schema, template: &str) -> Option<Template> {
    let [mut statement] = <[Statement; 1]>::try_from(read(template).ok()?).ok()?;
    let scan = &statement.scan;
    let is_plain = statement.action == Action::Query
        && scan.changes <= 1
        && !scan.says_now
        && scan.functions.iter().all(|name| schema.only_reads(name))
        && scan.relations.iter().all(|(space, name)| schema.location(space, name) != Location::Catalog)
        && schema.knows(scan);
    let plan = is_plain.then(|| plan(schema, &statement).ok()).flatten();
    // A SELECT that uses a sequence, through a view, is recognized by its syntax tree.
    let plan = plan.filter(|plan| plan.reads || scan.changes > 0);
    let lookup = statement.depth.with_stack(|| lookup_types(schema, &statement));
    statement.depth.with_stack(|| statement.node = NodeEnum::AStar(AStar {}));
    (statement.text, statement.offset) = (String::new(), 0);
    Some(Template { statement, plan: plan.filter(|plan| !plan.effects.changes_session())?, lookup })
}

pub fn may_have_template(text: &str) -> bool {
    let start = text.trim_start().get(..6).unwrap_or_default();
    text.len() <= TEMPLATE_TEXT_MAX
        && ["select", "insert", "update", "delete"].iter().any(|word| start.eq_ignore_ascii_case(word))
}
