//! A query that groups by a table's primary key can use all its columns. PostgreSQL allows that only for a real table.
//!
//! For fetched rows, the columns are added to GROUP BY. Some types, such as `json`, cannot be grouped. The row then gets
//! one more column with its own text, which can, and the query reads such values back from that.

use std::collections::{BTreeMap, BTreeSet};

use pg_query::protobuf::ColumnRef;
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::{SqlError, Type};

use super::mentions::Mentions;
use crate::bind::bound::{Bound, ColumnId, Field, Origin, Output, Query, QueryId, Relation, RelationId};
use crate::parse::expression::{is_any_aggregate, is_one_of};
use crate::parse::node::{as_reference, expands, function_name, items, value};
use crate::parse::scan::Scan;
use crate::parse::tree::descend;

/// PostgreSQL's own types without a sort order.
const UNSORTED: &str = "json jsonpath xml point line lseg box path polygon circle xid cid aclitem refcursor pg_snapshot txid_snapshot";

/// Rewrites the queries of the fetched tables. Returns the tables that need the column with their text, and its name.
pub(super) fn keep_dependencies(
    bound: &Bound<'_>,
    scan: &Scan,
    fetched: &[RelationId],
    mentions: &mut Mentions<'_>,
) -> Result<BTreeMap<RelationId, String>, SqlError> {
    let mut packed = Packed { bound, columns: BTreeMap::new() };
    for &table in fetched {
        let (relation, Some(position)) = (&bound.relations[table], grouped_at(bound, table)) else {
            continue;
        };
        let query = &bound.queries[relation.query];
        let used = relation.fields.iter().filter(|field| {
            field.column.is_some_and(|it| {
                (relation.uses.is_whole || relation.uses.columns.contains(&it.at)) && !packed.is_unsorted(it)
            })
        });
        let mut added: Vec<String> = used.filter_map(|field| packed.qualified(field)).collect();
        let (late, stars) = (after_grouping(query), query.outputs.iter().filter(|it| it.star.is_some()));
        let mut columns = late
            .iter()
            .map(|it| bound.references.column_at(it.location))
            .chain(stars.clone().map(|it| it.field.column))
            .flatten();
        let needs_text = columns.any(|it| it.relation == table && packed.is_unsorted(it))
            || late.iter().any(|it| bound.references.row_at(it.location) == Some(table));
        // A star or a whole row that is not rewritten would show the new column.
        if needs_text
            && !relation.uses.has_unbound_row
            && stars.clone().all(|it| packed.qualified(&it.field).is_some())
        {
            let name = format!("{}row_{table}", scan.unused_prefix());
            added.push(name.clone());
            packed.columns.insert(table, name);
        }
        mentions.insert(position, added.into_iter().map(|it| it + ", ").collect());
    }
    for query in packed.columns.keys().map(|it| bound.relations[*it].query).collect::<BTreeSet<_>>() {
        for (reference, sql) in packed.replacements(query) {
            mentions.replace_reference(reference, &sql)?;
        }
    }
    Ok(packed.columns)
}

struct Packed<'a> {
    bound: &'a Bound<'a>,
    columns: BTreeMap<RelationId, String>,
}

impl<'a> Packed<'a> {
    /// Whether GROUP BY may reject the column.
    fn is_unsorted(&self, column: ColumnId) -> bool {
        let groups = &self.bound.queries[self.bound.relations[column.relation].query].groups;
        let kind = self.bound.definition(column).and_then(|it| Type::from_oid(it.oid));
        let is_joined = |it: &Relation<'_>| matches!(&it.origin, Origin::Join(join) if join.using.as_flattened().contains(&Some(column)));
        kind.is_none_or(|it| is_one_of(UNSORTED, it.name().trim_start_matches('_')))
            && groups.iter().all(|it| it.column != Some(column))
            && !self.bound.relations.iter().any(is_joined)
    }

    /// The column as its own query can name it.
    fn qualified(&self, field: &Field) -> Option<String> {
        let (relation, name) =
            (&self.bound.relations[field.column?.relation], escape_identifier(field.name.as_ref()?));
        match relation.origin {
            Origin::Join(_) => Some(name),
            _ => Some(format!("{}.{name}", escape_identifier(relation.alias.as_ref()?))),
        }
    }

    fn row(&self, table: RelationId, query: QueryId) -> Option<String> {
        let column = self.columns.get(&table).filter(|_| self.bound.relations[table].query == query)?;
        Some(format!("(({column}::{}[])[1])", self.bound.table(table)?.shape?.path))
    }

    fn column(&self, column: Option<ColumnId>, query: QueryId) -> Option<String> {
        let column = column.filter(|it| self.is_unsorted(*it))?;
        let (row, name) = (self.row(column.relation, query)?, &self.bound.definition(column)?.name);
        let shown = self.bound.relations[column.relation].fields[column.at].name.as_ref()?;
        Some(format!("(SELECT {row}.{} AS {})", escape_identifier(name), escape_identifier(shown)))
    }

    fn replacements(&self, id: QueryId) -> Vec<(&'a ColumnRef, String)> {
        let (query, references) = (&self.bound.queries[id], &self.bound.references);
        let mut found: BTreeMap<i32, (&ColumnRef, Vec<String>)> = BTreeMap::new();
        for Output { field, star, .. } in &query.outputs {
            let Some(star) = star.and_then(as_reference) else { continue };
            let sql = self.column(field.column, id).or_else(|| self.qualified(field));
            found.entry(star.location).or_insert((star, Vec::new())).1.extend(sql);
        }
        for reference in after_grouping(query) {
            let sql = self.column(references.column_at(reference.location), id);
            found.extend(sql.map(|sql| (reference.location, (reference, vec![sql]))));
        }
        let mut add_row = |reference: &'a ColumnRef, is_expanded: bool| {
            let table = references.row_at(reference.location)?;
            let (row, alias) = (self.row(table, id)?, escape_identifier(self.bound.table(table)?.alias()));
            let sql = if is_expanded { format!("{row}.*") } else { format!("(SELECT {row} AS {alias})") };
            found.entry(reference.location).or_insert((reference, vec![sql]));
            Some(())
        };
        let Some(node) = query.node else { return Vec::new() };
        descend(node, |node| {
            let list: Vec<&Node> = match node {
                NodeRef::SelectStmt(it) => it
                    .target_list
                    .iter()
                    .filter_map(value)
                    .chain(it.values_lists.iter().flat_map(items))
                    .collect(),
                NodeRef::RowExpr(it) => it.args.iter().collect(),
                NodeRef::ColumnRef(it) => return add_row(it, false).is_none(),
                _ => return true,
            };
            for star in list.into_iter().filter(|it| expands(it)).filter_map(as_reference) {
                add_row(star, true);
            }
            true
        });
        found.into_values().map(|(reference, list)| (reference, list.join(", "))).collect()
    }
}

/// The position of an item of GROUP BY, if the items contain the table's primary key.
fn grouped_at(bound: &Bound<'_>, table: RelationId) -> Option<i32> {
    let (relation, primary) = (&bound.relations[table], &bound.table(table)?.shape?.primary);
    let (mut grouped, mut position) = (Vec::new(), None);
    for term in &bound.queries[relation.query].groups {
        position = Some(match term.written.node.as_ref()? {
            NodeEnum::GroupingSet(_) => return None,
            NodeEnum::AConst(it) => it.location,
            NodeEnum::ColumnRef(it) => it.location,
            _ => continue,
        });
        let column = term.column.and_then(|it| bound.source(it)).filter(|it| it.relation == table);
        grouped.extend(column.and_then(|it| bound.definition(it)).map(|it| &it.name));
    }
    position.filter(|_| {
        relation.alias.is_some() && !primary.is_empty() && primary.iter().all(|it| grouped.contains(&it))
    })
}

/// The references that may be evaluated for each group, except the stars of the select list.
fn after_grouping<'a>(query: &Query<'a>) -> Vec<&'a ColumnRef> {
    fn add<'a>(node: NodeRef<'a>, is_own: bool, found: &mut Vec<&'a ColumnRef>) {
        descend(node, |node| {
            match node {
                NodeRef::ColumnRef(reference) => found.push(reference),
                NodeRef::SelectStmt(_) if is_own => add(node, false, found),
                NodeRef::FuncCall(it)
                    if is_own && it.over.is_none() && is_any_aggregate(&function_name(it)) => {}
                _ => return true,
            }
            false
        });
    }
    let (Some(select), mut found) = (query.select(), Vec::new()) else { return Vec::new() };
    let clauses = [&select.sort_clause, &select.distinct_clause, &select.window_clause].into_iter().flatten();
    let nodes =
        query.outputs.iter().filter_map(|it| it.value).chain(clauses).chain(select.having_clause.as_deref());
    for node in nodes.filter_map(|it| it.node.as_ref()) {
        add(node.to_ref(), true, &mut found);
    }
    found
}
