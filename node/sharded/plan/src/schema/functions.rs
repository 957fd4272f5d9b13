//! Which expressions are portable: any shard can compute them, and gets the same value.

use std::collections::HashMap;

use pg_query::protobuf::a_const::Val;
use pg_query::{Node, NodeEnum};
use quartet_client::sharding::bare;

use crate::parse::expression::{is_local_type, is_shared_clock, is_standard, is_system_column, only_reads};
use crate::parse::node::{function_name, names, parts};

/// The functions that only read, as the system catalog says.
#[derive(Debug, Default)]
pub(crate) struct Functions(pub(crate) HashMap<String, Class>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Class {
    Portable,
    /// It is portable, and its first argument can name a configuration or dictionary of text search.
    TextSearch,
    /// An aggregate, a window function, or one that returns rows.
    ManyRows,
}

impl Functions {
    /// Reads the result of `quartet.reading_functions`. A later entry replaces an earlier one.
    pub(crate) fn parse(list: &str) -> Self {
        let mut known = HashMap::new();
        for (sign, name) in list.split(' ').filter_map(|entry| entry.split_at_checked(1)) {
            match sign {
                "=" => known.insert(name.to_owned(), Class::Portable),
                "@" => known.insert(name.to_owned(), Class::TextSearch),
                "*" => known.insert(name.to_owned(), Class::ManyRows),
                _ => known.remove(name),
            };
        }
        Self(known)
    }

    fn class(&self, name: &str) -> Option<Class> {
        self.0.get(bare(name)).copied().filter(|_| !name.contains("pg_temp") && !name.starts_with("quartet."))
    }

    pub(crate) fn only_reads(&self, name: &str) -> bool {
        self.class(name).is_some() || only_reads(name)
    }

    pub(crate) fn is_of_many_rows(&self, name: &str) -> bool {
        self.class(name) == Some(Class::ManyRows)
    }

    /// Random values and the aggregates that can be merged count as portable.
    pub(crate) fn is_portable(&self, node: &Node) -> bool {
        self.operands(node).is_some_and(|all| all.into_iter().all(|it| self.is_portable(it)))
    }

    /// The parts of an expression that is portable if they are.
    pub(crate) fn operands<'a>(&self, node: &'a Node) -> Option<Vec<&'a Node>> {
        let mut operands = parts(node)?;
        let is_portable = match node.node.as_ref()? {
            NodeEnum::FuncCall(call) => {
                let name = function_name(call);
                let class = self.class(&name);
                if class == Some(Class::TextSearch) && call.args.first().is_some_and(is_given_name) {
                    operands.remove(0);
                }
                class.is_some_and(|it| it != Class::ManyRows) || is_standard(&name) || is_shared_clock(&name)
            }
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
