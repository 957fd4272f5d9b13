//! Finds the tables that a statement mentions, and reads their names and aliases.

use pg_query::protobuf::{RangeVar, SelectStmt};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::SqlError;

use crate::bind::bound::{Bound, BoundTable, RelationId};
use crate::parse::expression::multi_shard_error;
use crate::parse::statement::{Statement, read_one};
use crate::parse::tree::{Part, walk};
use crate::schema::shape::Column;

/// One mention of a table.
pub(super) type Mention<'a> = (RelationId, BoundTable<'a>);

/// A table in FROM without ONLY and without aliases for its columns. Only such a table is rewritten into a subquery.
#[derive(Clone, Copy)]
pub(super) struct FromTable<'a> {
    pub(super) bound: &'a Bound<'a>,
    pub(super) relation: RelationId,
    pub(super) range: &'a RangeVar,
}

impl<'a> FromTable<'a> {
    pub(super) fn of(bound: &'a Bound<'a>, item: &'a Node) -> Option<Self> {
        let Some(NodeEnum::RangeVar(range)) = &item.node else { return None };
        let renames_columns = range.alias.as_ref().is_some_and(|alias| !alias.colnames.is_empty());
        if !range.inh || renames_columns {
            return None;
        }

        Some(Self { bound, relation: bound.references.table(range)?, range })
    }

    /// The table's alias, or else its name.
    pub(super) fn alias(&self) -> &'a str {
        self.range.alias.as_ref().map_or(&self.range.relname, |alias| &alias.aliasname)
    }

    /// The table as an item of FROM.
    pub(super) fn sql(&self) -> String {
        let path = written_path(self.range);
        match &self.range.alias {
            Some(alias) => format!("{path} AS {}", escape_identifier(&alias.aliasname)),
            None => path,
        }
    }

    /// The column's definition, if the expression is a column of this table.
    pub(super) fn column(&self, node: &Node) -> Option<&'a Column> {
        let column = self.bound.column(node).filter(|column| column.relation == self.relation)?;
        self.bound.definition(column)
    }
}

/// The tables and views that a statement reads, without WITH queries.
pub(super) fn listed_tables<'a>(
    statement: &Statement,
    bound: &Bound<'a>,
) -> Result<Vec<Mention<'a>>, SqlError> {
    let mut ranges = Vec::new();
    walk(&statement.node, |part| {
        if let Part::Listed(range) = part {
            ranges.push(range);
        }
    });

    let mention = |range: &RangeVar| {
        let relation = bound.references.table(range)?;
        Some((relation, bound.table(relation)?))
    };
    let mentions: Option<Vec<_>> = ranges.into_iter().map(mention).collect();
    mentions.ok_or_else(|| multi_shard_error("a table in this place"))
}

/// The quoted name, with the schema if the statement gives one.
pub(super) fn written_path(table: &RangeVar) -> String {
    let parts = [&table.schemaname, &table.relname].into_iter().filter(|part| !part.is_empty());
    parts.map(|part| escape_identifier(part)).collect::<Vec<_>>().join(".")
}

/// The items of a FROM clause, with each join replaced by the items inside of it. `None` if a join merges or renames columns.
pub(super) fn without_joins(from: &mut [Node]) -> Option<Vec<&mut Node>> {
    let mut items = Vec::new();
    for item in from {
        add_without_joins(item, &mut items)?;
    }
    Some(items)
}

/// Parses a query that the planner has written, and returns the last item of its FROM.
pub(super) fn parse_item(query: &str) -> Option<Node> {
    let NodeEnum::SelectStmt(mut select) = read_one(query).ok()?.node else { return None };
    select.from_clause.pop()
}

/// Whether the query has no other clauses than its select list, FROM and WHERE.
pub(super) fn is_select_from_where(select: &SelectStmt) -> bool {
    let other_clauses =
        SelectStmt { target_list: Vec::new(), from_clause: Vec::new(), where_clause: None, ..select.clone() };
    other_clauses == without_clauses(select)
}

/// A query of the same kind with no clause at all.
pub(super) fn without_clauses(select: &SelectStmt) -> SelectStmt {
    SelectStmt { op: select.op, limit_option: select.limit_option, ..SelectStmt::default() }
}

fn add_without_joins<'a>(item: &'a mut Node, items: &mut Vec<&'a mut Node>) -> Option<()> {
    match item {
        Node { node: Some(NodeEnum::JoinExpr(join)) } => {
            if join.is_natural || !join.using_clause.is_empty() || join.alias.is_some() {
                return None;
            }
            for side in join.larg.iter_mut().chain(&mut join.rarg) {
                add_without_joins(side, items)?;
            }
        }
        _ => items.push(item),
    }
    Some(())
}
