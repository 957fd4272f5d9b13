//! Gives fetched rows an index, where a subquery looks some of them up for each row of the statement.
//!
//! The index is a `jsonb` object with the rows of each key. PostgreSQL builds it once, and finds a key by binary search.

use std::collections::HashMap;

use pg_query::protobuf::{RangeVar, SubLinkType};
use pg_query::{Node, NodeEnum};
use postgres_protocol::escape::escape_identifier;

use super::decorrelate::Table;
use crate::expression::{parts, sides};
use crate::pruning::conjuncts;
use crate::{KeyType, Schema, Shape, Statement, Stored};

/// The object is in memory, and can have 256 MiB.
const BATCHES_MAX: usize = 8;

/// The subquery has the condition `column = outer`. Both are quoted.
pub(super) struct Index {
    column: String,
    outer: String,
}

/// By the position of the subquery's table.
pub(super) fn indexes(schema: &Schema, statement: &Statement) -> HashMap<i32, Index> {
    let target = |table: &Option<RangeVar>| Some(Node { node: table.clone().map(NodeEnum::RangeVar) });
    let (target, from, list, condition) = match &statement.node {
        NodeEnum::UpdateStmt(it) => {
            (target(&it.relation), &it.from_clause, &it.target_list[..], &it.where_clause)
        }
        NodeEnum::DeleteStmt(it) => (target(&it.relation), &it.using_clause, &[][..], &it.where_clause),
        NodeEnum::SelectStmt(it) => (None, &it.from_clause, &it.target_list[..], &it.where_clause),
        _ => return HashMap::new(),
    };
    let table = |item| Table::of(schema, &statement.scan, item);
    let outers: Vec<Table<'_>> = target.iter().chain(from).filter_map(table).collect();
    let (mut open, mut found): (Vec<&Node>, _) =
        (list.iter().chain(condition.as_deref()).collect(), HashMap::new());
    while let Some(node) = open.pop() {
        match &node.node {
            Some(NodeEnum::MultiAssignRef(row)) => open.extend(row.source.as_deref()),
            // PostgreSQL makes joins of the other kinds.
            Some(NodeEnum::SubLink(link))
                if matches!(link.sub_link_type(), SubLinkType::ExprSublink | SubLinkType::ArraySublink) =>
            {
                if let Some(Node { node: Some(NodeEnum::SelectStmt(select)) }) = link.subselect.as_deref()
                    && let ([item], Some(condition)) =
                        (&select.from_clause[..], select.where_clause.as_deref())
                    && let Some(own) = table(item)
                {
                    let index = outers.iter().find_map(|outer| Index::of(&own, outer, condition));
                    found.extend(index.map(|index| (own.range.location, index)));
                }
            }
            _ => open.extend(parts(node).into_iter().flatten()),
        }
    }
    found
}

impl Index {
    fn of(own: &Table<'_>, outer: &Table<'_>, condition: &Node) -> Option<Self> {
        conjuncts(condition).into_iter().flat_map(sides).find_map(|(left, right)| {
            let (column, other) =
                (own.column(left)?, outer.column(right).filter(|_| own.column(right).is_none())?);
            // Equal values must have equal texts.
            let kinds = [KeyType::of_oid(column.oid)?, KeyType::of_oid(other.oid)?];
            let is_same = column.oid == other.oid || kinds == [KeyType::Integer; 2];
            (is_same && column.deterministic && other.deterministic && own.alias() != outer.alias()).then(
                || Self {
                    column: escape_identifier(&column.name),
                    outer: format!("{}.{}", escape_identifier(outer.alias()), escape_identifier(&other.name)),
                },
            )
        })
    }

    /// An item of FROM with the rows for the current row of the statement. `None` if there are too many for an index.
    pub(super) fn table(&self, shape: &Shape, parameter: usize, stored: Stored) -> Option<String> {
        let (Self { column, outer }, path, rows) = (self, &shape.path, shape.rows_in(parameter, stored));
        (stored.batches <= BATCHES_MAX).then(|| {
            format!(
                "pg_catalog.unnest(pg_catalog.jsonb_object_field_text((SELECT pg_catalog.jsonb_object_agg(key, batch) FROM (\
                 SELECT {column}::text, quartet.packed(pg_catalog.array_agg(ROW(quartet_rows.*))) FROM {rows} \
                 WHERE {column} IS NOT NULL GROUP BY 1) AS groups (key, batch)), {outer}::text)::{path}[])"
            )
        })
    }
}
