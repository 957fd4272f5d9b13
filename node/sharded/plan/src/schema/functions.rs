//! Which expressions are portable: any shard can compute them, and gets the same value.

use std::collections::{BTreeSet, HashMap};

use pg_query::protobuf::AExprKind;
use pg_query::protobuf::a_const::Val;
use pg_query::{Node, NodeEnum};
use quartet_client::sharding::bare;

use crate::parse::expression::{
    is_aggregate, is_local_type, is_now, is_one_of, is_shared_clock, is_standard, is_system_column,
    only_reads,
};
use crate::parse::node::{function_name, names, parts};
use crate::parse::scan::Scan;

/// What the system catalog says about functions, by their names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Functions {
    /// Those that only read.
    pub(crate) classes: HashMap<String, Class>,
    /// Names of PostgreSQL's own functions that users have also given to something else. They say nothing about a call.
    pub(crate) overloaded: BTreeSet<String>,
    /// Those that use an unsharded table.
    pub(crate) with_unsharded: BTreeSet<String>,
    /// The operators, aggregates and types that run one of those.
    pub(crate) implied_unsharded: BTreeSet<String>,
    /// Those that return `regclass` or a similar type.
    pub(crate) with_object_result: BTreeSet<String>,
    /// The domains over such a type.
    pub(crate) object_domains: BTreeSet<String>,
    /// Only harmless expressions count as portable.
    is_cautious: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Class {
    Portable,
    /// It is portable, and its first argument can name a configuration or dictionary of text search.
    TextSearch,
    /// An aggregate, a window function, or one that returns rows.
    ManyRows,
}

impl Functions {
    /// Reads the results of `quartet.reading_functions` and `quartet.overloaded_functions`. In the first, a later entry
    /// replaces an earlier one.
    pub(crate) fn parse(reading: &str, overloaded: &str) -> Self {
        let mut known = Self::default();
        for (sign, name) in reading.split(' ').filter_map(|entry| entry.split_at_checked(1)) {
            match sign {
                "=" => known.classes.insert(name.to_owned(), Class::Portable),
                "@" => known.classes.insert(name.to_owned(), Class::TextSearch),
                "*" => known.classes.insert(name.to_owned(), Class::ManyRows),
                _ => known.classes.remove(name),
            };
        }
        known.overloaded.extend(overloaded.split_whitespace().map(str::to_owned));

        // The router computes each of these with the others.
        let sums = ["avg", "count", "sum"];
        if sums.iter().any(|name| known.overloaded.contains(*name)) {
            known.overloaded.extend(sums.map(str::to_owned));
        }
        known
    }

    /// Records that a function of this name does more than read.
    pub(crate) fn distrust(&mut self, name: &str) {
        self.classes.remove(name);
        if only_reads(name) || is_standard(name) {
            self.overloaded.insert(name.to_owned());
        }
    }

    /// For a plan in which the shards compute only what [`Self::is_harmless`].
    pub(crate) fn cautious(&self) -> Self {
        Self { is_cautious: true, ..self.clone() }
    }

    fn class(&self, name: &str) -> Option<Class> {
        let is_stored = !name.contains("pg_temp") && !name.starts_with("quartet.");
        self.classes.get(bare(name)).copied().filter(|_| is_stored)
    }

    /// Whether the lists of `parse/expression.rs` apply to a call of this name.
    pub(crate) fn is_as_named(&self, name: &str) -> bool {
        !self.overloaded.contains(name)
    }

    pub(crate) fn only_reads(&self, name: &str) -> bool {
        self.class(name).is_some() || (only_reads(name) && self.is_as_named(name)) || is_shared_clock(name)
    }

    /// Whether a statement may run code that uses an unsharded table.
    pub(crate) fn uses_unsharded(&self, scan: &Scan) -> bool {
        let mut called = scan.functions.iter().chain(&scan.fields);
        called.any(|name| self.with_unsharded.contains(bare(name))) || self.implies_unsharded(scan)
    }

    /// Whether it may do so without calling the code by name.
    pub(crate) fn implies_unsharded(&self, scan: &Scan) -> bool {
        self.implied_unsharded.iter().any(|name| scan.words.contains(name))
    }

    pub(crate) fn is_of_many_rows(&self, name: &str) -> bool {
        self.class(name) == Some(Class::ManyRows)
    }

    /// Whether its first argument may be a configuration or dictionary of text search.
    pub(crate) fn is_of_text_search(&self, name: &str) -> bool {
        self.class(name) == Some(Class::TextSearch)
    }

    /// Random values and the aggregates that can be merged count as portable.
    pub(crate) fn is_portable(&self, node: &Node) -> bool {
        self.operands(node).is_some_and(|all| all.into_iter().all(|it| self.is_portable(it)))
    }

    /// Whether it would be portable in a plan that is not cautious.
    pub(crate) fn is_portable_at_all(&self, node: &Node) -> bool {
        self.any_operands(node).is_some_and(|all| all.into_iter().all(|it| self.is_portable_at_all(it)))
    }

    /// Whether it is portable, fails for no row, and reads no setting that its statement could change.
    pub(crate) fn is_harmless(&self, node: &Node) -> bool {
        let operands = self.any_operands(node).filter(|_| is_harmless_step(node));
        operands.is_some_and(|all| all.into_iter().all(|it| self.is_harmless(it)))
    }

    /// The parts of an expression that is portable if they are.
    pub(crate) fn operands<'a>(&self, node: &'a Node) -> Option<Vec<&'a Node>> {
        self.any_operands(node).filter(|_| !self.is_cautious || is_harmless_step(node))
    }

    fn any_operands<'a>(&self, node: &'a Node) -> Option<Vec<&'a Node>> {
        let mut operands = parts(node)?;
        let is_portable = match node.node.as_ref()? {
            NodeEnum::FuncCall(call) => {
                let name = function_name(call);
                let class = self.class(&name);
                if class == Some(Class::TextSearch) && call.args.first().is_some_and(is_given_name) {
                    operands.remove(0);
                }
                class.is_some_and(|it| it != Class::ManyRows)
                    || (is_standard(&name) && self.is_as_named(&name))
                    || is_shared_clock(&name)
            }
            // With a database, the name cannot be printed.
            NodeEnum::AExpr(operation) => operation.name.len() <= 2,
            NodeEnum::ColumnRef(column) => !is_system_column(&names(&column.fields).pop()?),
            NodeEnum::TypeCast(cast) => !is_local_type(&names(&cast.type_name.as_ref()?.names).pop()?),
            _ => true,
        };
        is_portable.then_some(operands)
    }

    pub(crate) fn is_constant(&self, node: &Node) -> bool {
        matches!(
            node.node,
            Some(NodeEnum::AConst(_) | NodeEnum::ParamRef(_) | NodeEnum::TypeCast(_) | NodeEnum::AExpr(_))
        ) && self.operands(node).is_some_and(|all| all.into_iter().all(|it| self.is_constant(it)))
    }
}

/// Whether a portable expression is harmless if its operands are.
fn is_harmless_step(node: &Node) -> bool {
    match &node.node {
        Some(NodeEnum::AExpr(it)) => {
            it.kind() != AExprKind::AexprSimilar
                && is_one_of("= <> < > <= >= ~~ ~~* !~~ !~~* BETWEEN", &names(&it.name).concat())
        }
        Some(NodeEnum::FuncCall(call)) => {
            let name = function_name(call);
            is_aggregate(&name) || is_now(&name) || is_shared_clock(&name)
        }
        // PostgreSQL converts these before the statement runs.
        Some(NodeEnum::TypeCast(cast)) => matches!(
            cast.arg.as_ref().and_then(|it| it.node.as_ref()),
            Some(NodeEnum::AConst(_) | NodeEnum::ParamRef(_))
        ),
        _ => true,
    }
}

/// Such as `'english'::regconfig`, which each shard looks up itself.
fn is_given_name(node: &Node) -> bool {
    let Some(NodeEnum::TypeCast(cast)) = &node.node else { return false };
    let kind = cast.type_name.as_ref().and_then(|it| names(&it.names).pop());
    matches!(kind.as_deref(), Some("regconfig" | "regdictionary"))
        && match cast.arg.as_ref().and_then(|it| it.node.as_ref()) {
            Some(NodeEnum::AConst(it)) => {
                matches!(&it.val, Some(Val::Sval(it)) if it.sval.parse::<u32>().is_err())
            }
            other => matches!(other, Some(NodeEnum::ParamRef(_))),
        }
}
