//! Keeps a GROUP BY on a table's primary key valid when the table is replaced by fetched rows.
//!
//! A query that groups by the primary key can use all columns of the table. PostgreSQL allows that only for a real table. So:
//!
//! 1. The columns that the query uses are added to GROUP BY.
//! 2. Some types, such as `json`, cannot be grouped. Each row then gets one more column with the text of the whole row, the
//!    *packed column*. That is added to GROUP BY instead, and the query reads such values back from it.

use std::collections::{BTreeMap, BTreeSet};

use pg_query::protobuf::ColumnRef;
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, Type};

use super::editor::Editor;
use crate::bind::bound::{Bound, ColumnId, Field, Origin, Output, Query, QueryId, Relation, RelationId};
use crate::parse::expression::{is_any_aggregate, is_one_of};
use crate::parse::node::{as_reference, expands, function_name, items, value};
use crate::parse::scan::Scan;
use crate::parse::tree::descend;

/// PostgreSQL's own types without a sort order.
const UNSORTED: &str = "json jsonpath xml point line lseg box path polygon circle xid cid aclitem refcursor pg_snapshot txid_snapshot";

/// Rewrites the queries of the fetched tables. Returns the name of the packed column for each table that needs one.
pub(super) fn extend_groups(
    bound: &Bound<'_>,
    scan: &Scan,
    fetched: &[RelationId],
    editor: &mut Editor<'_>,
) -> Result<BTreeMap<RelationId, String>, SqlError> {
    let mut packed_columns = BTreeMap::new();
    for &table in fetched {
        let Some(position) = position_in_group_by(bound, table) else { continue };

        let mut added = groupable_columns(bound, table);
        if needs_packed_column(bound, table) && can_hide_packed_column(bound, table) {
            let name = format!("{}row_{table}", scan.unused_prefix());
            added.push(name.clone());
            packed_columns.insert(table, name);
        }
        editor.insert(position, added.into_iter().map(|item| item + ", ").collect());
    }

    let queries: BTreeSet<QueryId> =
        packed_columns.keys().map(|table| bound.relations[*table].query).collect();
    for query in queries {
        let unpacker = Unpacker { bound, packed_columns: &packed_columns, query };
        for (reference, list) in unpacker.replacements().into_values() {
            editor.replace_reference(reference, &list.join(", "))?;
        }
    }
    Ok(packed_columns)
}

/// Where items can be inserted into GROUP BY. `None` unless the query groups by the table's primary key.
fn position_in_group_by(bound: &Bound<'_>, table: RelationId) -> Option<i32> {
    let relation = &bound.relations[table];
    let primary_key = &bound.table(table)?.shape?.primary;

    let mut grouped = Vec::new();
    let mut position = None;
    for term in &bound.queries[relation.query].groups {
        match term.written.node.as_ref()? {
            NodeEnum::GroupingSet(_) => return None,
            NodeEnum::AConst(number) => position = Some(number.location),
            NodeEnum::ColumnRef(reference) => position = Some(reference.location),
            _ => continue,
        }

        if let Some(column) = term.column.and_then(|column| bound.source(column))
            && column.relation == table
            && let Some(definition) = bound.definition(column)
        {
            grouped.push(&definition.name);
        }
    }

    let groups_by_key = !primary_key.is_empty() && primary_key.iter().all(|name| grouped.contains(&name));
    if groups_by_key && relation.alias.is_some() { position } else { None }
}

/// The table's columns that the statement uses, and that GROUP BY accepts.
fn groupable_columns(bound: &Bound<'_>, table: RelationId) -> Vec<String> {
    let Relation { fields, uses, .. } = &bound.relations[table];
    let is_used = |column: ColumnId| uses.is_whole || uses.columns.contains(&column.at);

    fields
        .iter()
        .filter(|field| field.column.is_some_and(|column| is_used(column) && !is_ungroupable(bound, column)))
        .filter_map(|field| qualified_name(bound, field))
        .collect()
}

/// Whether the query needs, for each group, the table's whole row or a column that cannot be grouped.
fn needs_packed_column(bound: &Bound<'_>, table: RelationId) -> bool {
    let query = &bound.queries[bound.relations[table].query];
    let references = references_after_grouping(query);

    let named = references.iter().filter_map(|reference| bound.references.column_at(reference.location));
    let mut columns = named.chain(star_fields(query).filter_map(|field| field.column));

    columns.any(|column| column.relation == table && is_ungroupable(bound, column))
        || references.iter().any(|reference| bound.references.row_at(reference.location) == Some(table))
}

/// A star or a whole row would show the packed column, unless it can be rewritten.
fn can_hide_packed_column(bound: &Bound<'_>, table: RelationId) -> bool {
    let relation = &bound.relations[table];
    let query = &bound.queries[relation.query];
    !relation.uses.has_unbound_row && star_fields(query).all(|field| qualified_name(bound, field).is_some())
}

/// Whether GROUP BY may reject the column. It cannot if the statement already groups or joins by it.
fn is_ungroupable(bound: &Bound<'_>, column: ColumnId) -> bool {
    let builtin_type = bound.definition(column).and_then(|definition| Type::from_oid(definition.oid));
    // The name of an array type begins with an underscore.
    let may_lack_order =
        builtin_type.is_none_or(|kind| is_one_of(UNSORTED, kind.name().trim_start_matches('_')));

    let groups = &bound.queries[bound.relations[column.relation].query].groups;
    let joins_by_column = |relation: &Relation<'_>| match &relation.origin {
        Origin::Join(join) => join.using.as_flattened().contains(&Some(column)),
        _ => false,
    };

    may_lack_order
        && groups.iter().all(|term| term.column != Some(column))
        && !bound.relations.iter().any(joins_by_column)
}

/// The column as its own query can name it.
fn qualified_name(bound: &Bound<'_>, field: &Field) -> Option<String> {
    let relation = &bound.relations[field.column?.relation];
    let name = escape_identifier(field.name.as_ref()?);

    match relation.origin {
        Origin::Join(_) => Some(name),
        _ => Some(format!("{}.{name}", escape_identifier(relation.alias.as_ref()?))),
    }
}

/// The columns for which the stars of the select list stand.
fn star_fields<'q>(query: &'q Query<'_>) -> impl Iterator<Item = &'q Field> {
    query.outputs.iter().filter(|output| output.star.is_some()).map(|output| &output.field)
}

/// The references that may be evaluated for each group, except the stars of the select list.
fn references_after_grouping<'a>(query: &Query<'a>) -> Vec<&'a ColumnRef> {
    let Some(select) = query.select() else { return Vec::new() };
    let outputs = query.outputs.iter().filter_map(|output| output.value);
    let clauses = [&select.sort_clause, &select.distinct_clause, &select.window_clause].into_iter().flatten();
    let expressions = outputs.chain(clauses).chain(select.having_clause.as_deref());

    let mut references = Vec::new();
    for node in expressions.filter_map(|expression| expression.node.as_ref()) {
        add_references(node.to_ref(), false, &mut references);
    }
    references
}

/// Skips the arguments of the query's own aggregates, which are evaluated before the grouping.
fn add_references<'a>(node: NodeRef<'a>, is_in_subquery: bool, references: &mut Vec<&'a ColumnRef>) {
    descend(node, |node| match node {
        NodeRef::ColumnRef(reference) => {
            references.push(reference);
            false
        }
        NodeRef::SelectStmt(_) if !is_in_subquery => {
            add_references(node, true, references);
            false
        }
        NodeRef::FuncCall(call) if !is_in_subquery && call.over.is_none() => {
            !is_any_aggregate(&function_name(call))
        }
        _ => true,
    });
}

/// By position in the text: a reference, and the expressions that replace it. A star gets one for each of its columns.
type Replacements<'a> = BTreeMap<i32, (&'a ColumnRef, Vec<String>)>;

/// Makes one query read values back from the packed columns of its tables.
struct Unpacker<'a> {
    bound: &'a Bound<'a>,
    packed_columns: &'a BTreeMap<RelationId, String>,
    query: QueryId,
}

impl<'a> Unpacker<'a> {
    fn replacements(&self) -> Replacements<'a> {
        let query = &self.bound.queries[self.query];
        let mut replacements = Replacements::new();
        let Some(node) = query.node else { return replacements };

        // A star of the select list becomes a list of its columns.
        for Output { field, star, .. } in &query.outputs {
            let Some(star) = star.and_then(as_reference) else { continue };
            let (_, list) = replacements.entry(star.location).or_insert((star, Vec::new()));
            list.extend(self.unpacked_column(field.column).or_else(|| qualified_name(self.bound, field)));
        }

        for reference in references_after_grouping(query) {
            if let Some(sql) = self.unpacked_column(self.bound.references.column_at(reference.location)) {
                replacements.insert(reference.location, (reference, vec![sql]));
            }
        }

        self.add_whole_rows(node, &mut replacements);
        replacements
    }

    /// Adds each `alias` and `alias.*` that has no replacement yet. A list is visited before the references in it.
    fn add_whole_rows(&self, query: NodeRef<'a>, replacements: &mut Replacements<'a>) {
        descend(query, |node| {
            for star in expanded_stars(node) {
                if let Some((row, _)) = self.row_of_reference(star) {
                    replacements.entry(star.location).or_insert((star, vec![format!("{row}.*")]));
                }
            }

            if let NodeRef::ColumnRef(reference) = node
                && let Some((row, alias)) = self.row_of_reference(reference)
            {
                let sql = format!("(SELECT {row} AS {alias})");
                replacements.entry(reference.location).or_insert((reference, vec![sql]));
                return false;
            }
            true
        });
    }

    /// If the reference means a whole row that is packed: an expression for that row, and its table's quoted alias.
    fn row_of_reference(&self, reference: &ColumnRef) -> Option<(String, String)> {
        let table = self.bound.references.row_at(reference.location)?;
        Some((self.unpacked_row(table)?, escape_identifier(self.bound.table(table)?.alias())))
    }

    /// `None` if the table has no packed column, or belongs to another query.
    fn unpacked_row(&self, table: RelationId) -> Option<String> {
        let packed_column = self.packed_columns.get(&table)?;
        if self.bound.relations[table].query != self.query {
            return None;
        }

        let row_type = &self.bound.table(table)?.shape?.path;
        Some(format!("(({packed_column}::{row_type}[])[1])"))
    }

    /// `None` if the query can use the column as it is. The subquery keeps the name of the result's column.
    fn unpacked_column(&self, column: Option<ColumnId>) -> Option<String> {
        let column = column.filter(|column| is_ungroupable(self.bound, *column))?;
        let row = self.unpacked_row(column.relation)?;

        let name = &self.bound.definition(column)?.name;
        let name_in_query = self.bound.relations[column.relation].fields[column.at].name.as_ref()?;
        Some(format!("(SELECT {row}.{} AS {})", escape_identifier(name), escape_identifier(name_in_query)))
    }
}

/// The stars that PostgreSQL expands into columns: those directly in a select list, in VALUES or in ROW.
fn expanded_stars(node: NodeRef<'_>) -> Vec<&ColumnRef> {
    let list: Vec<&Node> = match node {
        NodeRef::SelectStmt(select) => {
            let outputs = select.target_list.iter().filter_map(value);
            outputs.chain(select.values_lists.iter().flat_map(items)).collect()
        }
        NodeRef::RowExpr(row) => row.args.iter().collect(),
        _ => Vec::new(),
    };
    list.into_iter().filter(|item| expands(item)).filter_map(as_reference).collect()
}
