//! Parses and plans a statement once, however often it comes and whatever its literals are.
//!
//! A template is a statement with parameters in the place of its literals. If its plan and the literals lead to one shard,
//! that shard gets the client's own text. All other statements are parsed as they are.

use std::collections::HashMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use pg_query::NodeEnum;
use pg_query::protobuf::{AStar, Token};
use quartet_pgwire::{Bind, SqlError, Type};

use super::lookup::Lookup;
use super::schema::Location;
use super::{Action, Keys, Parameters, Plan, Route, Schema, Statement, is_now_input, only_reads, tokens};

/// Longer texts are not remembered.
const TEXT_MAX: usize = 4 << 10;
/// Bytes of text in one generation of [`Recent`]. A syntax tree needs up to a hundred times as much.
const GENERATION_BYTES: usize = 64 << 10;

/// Values by their texts. One that is not used for two generations is dropped.
#[derive(Debug)]
pub(crate) struct Recent<T, const BYTES: usize = GENERATION_BYTES>(Mutex<Generations<T>>);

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
        if all.new_bytes > BYTES {
            (all.old, all.new_bytes) = (std::mem::take(&mut all.new), 0);
        }
        all.new_bytes += text.len();
        all.new.insert(text.to_owned(), value.clone());
        value
    }
}

/// Statements that clients send again and again: those with parameters, and the steps of transactions.
#[derive(Default)]
pub struct Parsed(Recent<Statement>);

impl Parsed {
    pub fn read(&self, text: &str) -> Result<Vec<Statement>, SqlError> {
        if text.len() > TEXT_MAX {
            return super::read(text);
        }
        if let Some(known) = self.0.get(text) {
            return Ok(vec![Statement::clone(&known)]);
        }
        let statements = super::read(text)?;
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
pub struct Templates(Recent<Option<Template>>);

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
        let known = self.0.get(&template);
        let known =
            known.unwrap_or_else(|| self.0.insert(&template, Arc::new(plan_template(schema, &template))));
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
}

/// Only for statements whose literals matter to the router as keys and in no other way.
fn plan_template(schema: &Schema, template: &str) -> Option<Template> {
    let [mut statement] = <[Statement; 1]>::try_from(super::read(template).ok()?).ok()?;
    let scan = &statement.scan;
    let is_plain = statement.action == Action::Query
        && scan.changes <= 1
        && !scan.says_now
        && scan.functions.iter().all(|name| only_reads(name))
        && scan.relations.iter().all(|(space, name)| schema.location(space, name) != Location::Catalog)
        && schema.knows(scan);
    let plan = is_plain.then(|| super::plan(schema, &statement).ok()).flatten();
    // A SELECT that uses a sequence, through a view, is recognized by its syntax tree.
    let plan = plan.filter(|plan| plan.reads || scan.changes > 0);
    let lookup = statement.depth.with_stack(|| super::lookup::types(schema, &statement));
    statement.depth.with_stack(|| statement.node = NodeEnum::AStar(AStar {}));
    (statement.text, statement.offset) = (String::new(), 0);
    Some(Template { statement, plan: plan.filter(|plan| !plan.effects.changes_session())?, lookup })
}

pub fn may_have_template(text: &str) -> bool {
    let start = text.trim_start().get(..6).unwrap_or_default();
    text.len() <= TEXT_MAX
        && ["select", "insert", "update", "delete"].iter().any(|word| start.eq_ignore_ascii_case(word))
}

/// The template of a text, and the values and types of its parameters.
fn without_literals(text: &str) -> Option<(String, Bind, Vec<u32>)> {
    let (mut template, mut bind) = (String::with_capacity(text.len() + 16), Bind::default());
    let (mut copied, mut before, mut types) = (0, Token::Nul, Vec::new());
    for token in tokens(text) {
        let (kind, span) =
            (token.token(), token.start.unsigned_abs() as usize..token.end.unsigned_abs() as usize);
        let follows_operator = starts_expression(std::mem::replace(&mut before, kind));
        let (value, cast) = match (kind, text.get(span.clone())) {
            (Token::Param, _) => return None,
            (Token::Iconst | Token::Fconst, Some(number)) if follows_operator && is_whole(number) => {
                (number, "")
            }
            // As the literal, it is no key.
            (Token::Fconst, Some(number)) if follows_operator && number.contains('.') => {
                (number, "::numeric")
            }
            (Token::Sconst, Some(literal)) if follows_operator => {
                let inner = literal.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
                let Some(inner) = inner.filter(|it| !it.contains('\'') && !is_now_input(it.as_bytes()))
                else {
                    continue;
                };
                (inner, "")
            }
            _ => continue,
        };
        types.push(if kind == Token::Sconst { 0 } else { Type::INT8.oid() });
        bind.values.push(Some(Bytes::copy_from_slice(value.as_bytes())));
        write!(template, "{} ${}{cast} ", text.get(copied..span.start)?, bind.values.len()).ok()?;
        copied = span.end;
    }
    template.push_str(text.get(copied..)?);
    Some((template, bind, types))
}

/// After other tokens, a literal may be part of the syntax, as in `interval '1 day'`.
fn starts_expression(token: Token) -> bool {
    use Token::{
        And, Ascii40, Ascii42, Ascii43, Ascii44, Ascii45, Ascii47, Ascii60, Ascii61, Ascii62, Between,
        GreaterEquals, Ilike, LessEquals, Like, Limit, NotEquals, Offset, Op, Select,
    };
    // ( , * + - / < = >
    matches!(token, Ascii40 | Ascii44 | Ascii42 | Ascii43 | Ascii45 | Ascii47 | Ascii60 | Ascii61 | Ascii62)
        || matches!(token, LessEquals | GreaterEquals | NotEquals | Op)
        || matches!(token, And | Between | Like | Ilike | Limit | Offset | Select)
}

/// Whether PostgreSQL would print this `bigint` as it is written.
fn is_whole(number: &str) -> bool {
    number.bytes().all(|byte| byte.is_ascii_digit())
        && (number == "0" || !number.starts_with('0'))
        && number.parse::<i64>().is_ok()
}
