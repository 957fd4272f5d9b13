//! Finds the keys that a statement names, also through the arguments of the functions and procedures that it calls.
//!
//! Keys that code computes or reads from a table are not found.

use pg_query::protobuf::FuncCall;
use pg_query::{Node, NodeEnum, NodeRef};

use crate::bind::binder::bind;
use crate::code::body::Body;
use crate::parse::block::block_body;
use crate::parse::node::names;
use crate::parse::statement::{Statement, read_one};
use crate::parse::tokens::{is, name_of, spelled};
use crate::parse::tree::{Part, walk};
use crate::route::pruning::table_references;
use crate::schema::database::Schema;
use crate::schema::key::Key;
use crate::schema::routines::{Named, Routine, Routines};

/// The deepest nesting of calls.
const LEVELS_MAX: usize = 8;
const KEYS_MAX: usize = 64;

#[derive(Clone, Copy, Default)]
pub(crate) struct Source<'a> {
    pub(crate) name: &'a str,
    pub(crate) arguments: &'a [String],
    pub(crate) defaults: usize,
    pub(crate) body: &'a str,
}

impl Routines {
    pub(crate) fn new<'a>(tables: &Schema, sources: impl Iterator<Item = Source<'a>>) -> Self {
        let sources: Vec<_> = sources.collect();
        let is_routine = |name: &str| sources.iter().any(|it| it.name == name);
        let bodies: Vec<_> = sources.iter().map(|it| it.statements(tables, is_routine)).collect();
        let mut known = Self::default();
        for _ in 0..LEVELS_MAX {
            let mut next = Self::default();
            for (source, body) in sources.iter().zip(&bodies) {
                let mut keys = Vec::new();
                for key in body.iter().flat_map(|statement| known.keys(tables, statement)) {
                    keys.extend((keys.len() < KEYS_MAX && !keys.contains(&key)).then_some(key));
                }
                let routine =
                    Routine { arguments: source.arguments.to_vec(), defaults: source.defaults, keys };
                next.0.entry(source.name.to_owned()).or_default().push(routine);
            }
            if std::mem::replace(&mut known, next).0 == known.0 {
                break;
            }
        }
        known
    }

    pub(crate) fn keys(&self, schema: &Schema, statement: &Statement) -> Vec<Named> {
        if let NodeEnum::DoStmt(block) = &statement.node {
            let body = &block_body(block).unwrap_or_default();
            let inner =
                Source { body, ..Source::default() }.statements(schema, |name| self.0.contains_key(name));
            return inner.iter().flat_map(|statement| self.keys(schema, statement)).collect();
        }
        statement.depth.with_stack(|| {
            let mut keys = Vec::new();
            for reference in table_references(schema, &bind(schema, statement, None)) {
                let Some(rule) = schema.trusted_sharding(reference.table) else { continue };
                keys.extend(reference.keys.into_iter().flatten().map(|key| (rule.clone(), key)));
            }
            walk(&statement.node, |part| {
                if let Part::Node(NodeRef::FuncCall(call)) = part {
                    keys.extend(self.of_call(call).into_iter().flatten());
                }
            });
            keys
        })
    }

    /// Those of all routines that it may mean.
    fn of_call(&self, call: &FuncCall) -> Option<Vec<Named>> {
        let fits = |it: &&Routine| {
            it.arguments.len().checked_sub(call.args.len()).is_some_and(|left| left <= it.defaults)
        };
        let keys = |routine: &Routine| -> Vec<Named> {
            let each = routine.keys.iter().flat_map(|(rule, key)| {
                routine.passed(key, call).into_iter().flatten().map(|key| (rule.clone(), key))
            });
            each.collect()
        };
        let candidates = self.0.get(&names(&call.funcname).pop()?)?.iter().filter(fits);
        candidates.map(keys).reduce(|one, other| one.into_iter().filter(|key| other.contains(key)).collect())
    }
}

impl Routine {
    /// What one of its keys is in the caller's statement.
    fn passed(&self, key: &Key, call: &FuncCall) -> Option<Vec<Key>> {
        let (keys, kind) = match key {
            Key::Parameter(number) => return Some(vec![Key::of(self.argument(*number, call)?)?]),
            Key::Cast(inner, kind) => (self.passed(inner, call)?, kind),
            Key::Items(array, kind) => match **array {
                Key::Parameter(number) => return Key::of_array(self.argument(number, call)?),
                Key::Text(_) => return Some(vec![key.clone()]),
                _ => (Vec::new(), kind),
            },
            Key::Null | Key::Text(_) => return Some(vec![key.clone()]),
        };
        Some(keys.into_iter().map(|key| Key::Cast(Box::new(key), *kind)).collect())
    }

    fn argument<'a>(&self, number: usize, call: &'a FuncCall) -> Option<&'a Node> {
        let name = self.arguments.get(number.checked_sub(1)?)?;
        (1..).zip(&call.args).find_map(|(at, node)| match &node.node {
            Some(NodeEnum::NamedArgExpr(named)) => named.arg.as_deref().filter(|_| named.name == *name),
            _ => (at == number).then_some(node),
        })
    }
}

impl Source<'_> {
    /// The statements of the body, and one for each call of a routine.
    fn statements(self, schema: &Schema, is_routine: impl Fn(&str) -> bool) -> Vec<Statement> {
        let words = self.with_parameters(schema);
        let mut statements = Body::read(&words.join(" "), None).statements;
        for at in (1..words.len()).filter(|at| words[*at] == "(" && is_routine(&name_of(&words[at - 1]))) {
            let mut depth = 0;
            let length = words[at..].iter().position(|word| {
                depth += i32::from(word == "(") - i32::from(word == ")");
                depth == 0
            });
            statements.extend(length.and_then(|length| {
                read_one(&format!("SELECT {}", words[at - 1..=at + length].join(" "))).ok()
            }));
        }
        statements
    }

    /// The tokens, with `$1` and so on for the arguments that keep their values.
    fn with_parameters(self, schema: &Schema) -> Vec<String> {
        let words = spelled(self.body);
        let word = |at: usize| words.get(at).copied().unwrap_or(";");
        let is_assigned = |at: usize| {
            let list = (0..at).rev().step_by(2).map(word).find(|it| *it != ",").unwrap_or_default();
            word(at + 1) == ":="
                || ["into", "strict", "for", "foreach", "declare", ";"].iter().any(|it| is(list, it))
                || (word(at + 1) == "=" && ["begin", "then", "else", "loop"].iter().any(|it| is(list, it)))
        };
        let assigned: Vec<String> =
            (0..words.len()).filter(|at| is_assigned(*at)).map(|at| name_of(word(at))).collect();
        let mut replaced: Vec<String> = Vec::new();
        for (at, text) in words.iter().enumerate() {
            let (name, before) = (name_of(text), word(at.wrapping_sub(1)));
            let number = self.arguments.iter().position(|it| *it == name && !assigned.contains(it));
            let is_column = || {
                before != "="
                    && schema.tables.iter().any(|table| table.columns.contains(&name))
                    && ["=", "in"].iter().any(|it| is(word(at + 1), it))
            };
            let is_qualified = before == "." && name_of(word(at.wrapping_sub(2))) == self.name;
            let is_argument = |_: &usize| {
                !matches!(word(at + 1), "." | "(" | "=>") && (is_qualified || (before != "." && !is_column()))
            };
            match number.filter(is_argument) {
                Some(number) => {
                    replaced.truncate(replaced.len().saturating_sub(2 * usize::from(is_qualified)));
                    replaced.push(format!("${}", number + 1));
                }
                None => replaced.push((*text).to_owned()),
            }
        }
        replaced
    }
}
