//! SELECT on multiple shards with ORDER BY, LIMIT, DISTINCT or aggregates.
//!
//! Each shard runs a `partial` statement. Then one PostgreSQL instance runs a final statement on all their rows, so
//! that PostgreSQL itself compares and adds numbers, texts, NULLs and times. The final statement also contains the
//! partial one with LIMIT 0, from which its rows get their types and collations.
//!
//! This is the fast path for common queries. An error means that the rows must be fetched instead.

use std::fmt::Write;

use pg_query::protobuf::{self, FuncCall, ResTarget, SelectStmt, SortByDir, SortByNulls};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use crate::bind::bound::{Bound, Query, QueryId, References, Term};
use crate::bind::objects::table_oid;
use crate::build::aggregate::{counts_distinct, final_call, partial_calls};
use crate::build::transfer::{Column, Stored};
use crate::parse::expression::{is_aggregate, multi_shard_error};
use crate::parse::node::{function_name, parts, parts_mut, value};
use crate::parse::print::{parse, sql, statement_sql, structure};
use crate::parse::scan::Scan;
use crate::route::local::Rest;

#[derive(Clone, Debug)]
pub struct Merge {
    select: SelectStmt,
    /// The number of its outputs.
    width: usize,
    /// The result of [`sorted_outputs`].
    sorted: Vec<Option<usize>>,
    /// Expressions of GROUP BY and aggregate calls. `None` for a query without them.
    aggregated: Option<Aggregated>,
}

#[derive(Clone, Debug, Default)]
struct Aggregated {
    references: References,
    /// Each group and each call follows its [`comparable`] text.
    groups: Vec<(String, String)>,
    calls: Vec<(String, FuncCall)>,
    /// The positions of the groups that are a `tableoid`. They move as names, because each shard has its own OIDs.
    tables: Vec<usize>,
}

/// The sum of LIMIT and OFFSET. The final statement rejects negative values.
pub(crate) fn first_rows(select: &SelectStmt) -> Result<Option<String>, SqlError> {
    let Some(count) = select.limit_count.as_deref().map(sql).transpose()? else { return Ok(None) };
    let offset = select.limit_offset.as_deref().map_or(Ok("0".into()), sql)?;
    let sum = format!("({count})::int8::numeric + coalesce(({offset})::int8, 0)");
    Ok(Some(format!("greatest(least({sum}, {}), 0)::int8", i64::MAX)))
}

impl Merge {
    pub(crate) fn new(bound: &Bound<'_>, query: QueryId, rest: Rest) -> Result<Self, SqlError> {
        let query = &bound.queries[query];
        let select = query.select().ok_or_else(|| multi_shard_error("this form of a query"))?;
        if select.limit_option() == protobuf::LimitOption::WithTies {
            return Err(multi_shard_error("FETCH FIRST … WITH TIES"));
        }
        if select.target_list.is_empty() {
            return Err(multi_shard_error("this form of a query"));
        }
        if select.group_distinct {
            return Err(multi_shard_error("GROUP BY DISTINCT"));
        }
        let aggregated =
            (rest == Rest::Groups).then(|| Aggregated::read(bound, query, select)).transpose()?;
        Ok(Self {
            select: select.clone(),
            width: query.outputs.len(),
            sorted: sorted_outputs(bound, query),
            aggregated,
        })
    }

    /// Whether a shard may evaluate an expression for rows that LIMIT or HAVING then leaves out.
    pub fn computes_unused_rows(&self) -> bool {
        self.select.limit_count.is_some() || self.select.having_clause.is_some()
    }

    /// The same query with another WHERE.
    pub(crate) fn with_condition(&self, condition: Node) -> Self {
        let mut copy = self.clone();
        copy.select.where_clause = Some(Box::new(condition));
        copy
    }

    /// The same query without LIMIT and OFFSET.
    pub(crate) fn without_limit(&self) -> Self {
        let mut copy = self.clone();
        (copy.select.limit_count, copy.select.limit_offset) = (None, None);
        copy
    }

    /// The shards have applied DISTINCT ON themselves.
    fn is_distinct(&self) -> bool {
        self.select.distinct_clause.iter().any(|item| item.node.is_none())
    }

    /// The statement for each shard. `output`: the columns of the whole statement.
    pub fn partial(&self, output: &[Column]) -> Result<String, SqlError> {
        if output.len() == self.width {
            self.for_each_shard()
        } else {
            Err(multi_shard_error("this select list"))
        }
    }

    /// [`Self::partial`], before the columns are known.
    pub(crate) fn for_each_shard(&self) -> Result<String, SqlError> {
        if self.is_distinct() && self.sorted.contains(&None) {
            return Err(multi_shard_error("this select list"));
        }
        let mut select = self.select.clone();
        let Some(aggregated) = &self.aggregated else {
            let prefix = Scan::of(&NodeEnum::SelectStmt(Box::new(select.clone()))).unused_prefix();
            let sorted = self.select.sort_clause.iter().filter_map(value).zip(&self.sorted);
            for (at, (extra, _)) in sorted.filter(|(_, output)| output.is_none()).enumerate() {
                select.target_list.push(target(extra.clone(), &format!("{prefix}{at}")));
            }
            // The first rows of the whole result are among the first rows of each shard.
            if let Some(count) = first_rows(&select)? {
                select.limit_count = Some(Box::new(parse(&count)?));
                select.limit_option = protobuf::LimitOption::Count.into();
            } else {
                select.limit_option = protobuf::LimitOption::Default.into();
                // The order matters for locks and for DISTINCT ON.
                select
                    .sort_clause
                    .retain(|_| !select.locking_clause.is_empty() || !select.distinct_clause.is_empty());
            }
            select.limit_offset = None;
            return statement_sql(NodeEnum::SelectStmt(Box::new(select)));
        };
        let mut columns: Vec<String> = aggregated.groups.iter().map(|(_, sql)| sql.clone()).collect();
        let mut positions: Vec<usize> = (1..=columns.len()).collect();
        for (_, call) in &aggregated.calls {
            positions.extend(counts_distinct(call).then_some(columns.len() + 1));
            columns.extend(partial_calls(call)?);
        }
        let columns =
            columns.iter().enumerate().map(|(at, text)| Ok(target(parse(text)?, &format!("quartet_{at}"))));
        let positions = positions.iter().map(|position| parse(&position.to_string()));
        let partial = SelectStmt {
            target_list: columns.collect::<Result<_, SqlError>>()?,
            with_clause: select.with_clause,
            from_clause: select.from_clause,
            where_clause: select.where_clause,
            group_clause: positions.collect::<Result<_, _>>()?,
            limit_option: protobuf::LimitOption::Default.into(),
            op: protobuf::SetOperation::SetopNone.into(),
            ..Default::default()
        };
        statement_sql(NodeEnum::SelectStmt(Box::new(partial)))
    }

    /// The final statement, which combines all partial results. They are parameters from `first`, one array per column.
    pub fn combined(
        &self,
        output: &[Column],
        partial: &[Column],
        first: usize,
        stored: Stored,
    ) -> Result<String, SqlError> {
        let numbers = || 0..partial.len();
        let join = |text: &dyn Fn(usize) -> String| numbers().map(text).collect::<Vec<_>>().join(", ");
        let source = format!(
            "((SELECT * FROM ({}) AS p LIMIT 0) UNION ALL {}) AS q({})",
            self.partial(output)?,
            stored.columns(first, partial.len()),
            join(&|at| format!("c{at}"))
        );
        let rewrite = |node: &Node| match &self.aggregated {
            Some(aggregated) => sql(&aggregated.rewrite(node, partial)?),
            None => sql(node),
        };
        let mut columns = Vec::new();
        match &self.aggregated {
            None => columns.extend((0..output.len()).map(merged_column)),
            Some(_) => {
                for node in &self.select.target_list {
                    columns.push(rewrite(value(node).ok_or_else(|| multi_shard_error("this column"))?)?);
                }
            }
        }
        let distinct = if self.is_distinct() { "DISTINCT " } else { "" };
        let mut text = format!("SELECT {distinct}{} FROM {source}", columns.join(", "));
        if let Some(aggregated) = self.aggregated.as_ref().filter(|aggregated| !aggregated.groups.is_empty())
        {
            let groups: Vec<String> = (0..aggregated.groups.len()).map(merged_column).collect();
            let _ = write!(text, " GROUP BY {}", groups.join(", "));
        }
        if let (Some(having), Some(_)) = (&self.select.having_clause, &self.aggregated) {
            let _ = write!(text, " HAVING {}", rewrite(having)?);
        }
        text.push_str(&self.order(output, &rewrite)?);
        for (word, limit) in [("LIMIT", &self.select.limit_count), ("OFFSET", &self.select.limit_offset)] {
            if let Some(limit) = limit {
                let _ = write!(text, " {word} {}", sql(limit)?);
            }
        }
        Ok(text)
    }

    fn order(
        &self,
        output: &[Column],
        rewrite: &dyn Fn(&Node) -> Result<String, SqlError>,
    ) -> Result<String, SqlError> {
        let mut keys = Vec::new();
        let mut sort_only = output.len();
        for (node, position) in self.select.sort_clause.iter().zip(&self.sorted) {
            let Some(NodeEnum::SortBy(sort)) = &node.node else {
                return Err(multi_shard_error("this ORDER BY"));
            };
            let expression = sort.node.as_deref().ok_or_else(|| multi_shard_error("this ORDER BY"))?;
            let key = match (position, &self.aggregated) {
                (Some(at), _) => (at + 1).to_string(),
                (None, Some(_)) => rewrite(expression)?,
                (None, None) => {
                    sort_only += 1;
                    merged_column(sort_only - 1)
                }
            };
            let direction = match sort.sortby_dir() {
                SortByDir::SortbyDesc => " DESC",
                SortByDir::SortbyUsing => return Err(multi_shard_error("ORDER BY … USING")),
                _ => "",
            };
            let nulls = match sort.sortby_nulls() {
                SortByNulls::SortbyNullsFirst => " NULLS FIRST",
                SortByNulls::SortbyNullsLast => " NULLS LAST",
                _ => "",
            };
            keys.push(format!("{key}{direction}{nulls}"));
        }
        Ok(if keys.is_empty() { String::new() } else { format!(" ORDER BY {}", keys.join(", ")) })
    }
}

impl Aggregated {
    fn read(bound: &Bound<'_>, query: &Query<'_>, select: &SelectStmt) -> Result<Self, SqlError> {
        let mut read = Self { references: bound.references.clone(), ..Self::default() };
        for term in &query.groups {
            let node = term.value.ok_or_else(|| multi_shard_error("this GROUP BY"))?;
            let table = table_oid(node, &read.references);
            let text = comparable(table.unwrap_or(node), &read.references);
            if read.groups.iter().any(|(known, _)| *known == text) {
                continue;
            }

            if let Some(table) = table {
                read.tables.push(read.groups.len());
                read.groups.push((text, format!("{}::pg_catalog.regclass::pg_catalog.text", sql(table)?)));
            } else {
                read.groups.push((text, sql(node)?));
            }
        }
        let sorted = select.sort_clause.iter().chain(select.having_clause.as_deref());
        select.target_list.iter().chain(sorted).try_for_each(|node| read.collect(node))?;
        if read.groups.is_empty() && read.calls.is_empty() {
            // Only HAVING makes it one group.
            return Err(multi_shard_error("HAVING without an aggregate or GROUP BY"));
        }
        Ok(read)
    }

    fn collect(&mut self, node: &Node) -> Result<(), SqlError> {
        if let Some(NodeEnum::FuncCall(call)) = &node.node
            && is_aggregate(&function_name(call))
        {
            let text = comparable(node, &self.references);
            if !self.calls.iter().any(|(known, _)| *known == text) {
                partial_calls(call)?;
                self.calls.push((text, (**call).clone()));
            }
            return Ok(());
        }
        parts(node).into_iter().flatten().try_for_each(|part| self.collect(part))
    }

    /// Rewrites an expression to use the columns of the partial results.
    fn rewrite(&self, node: &Node, partial: &[Column]) -> Result<Node, SqlError> {
        let text = comparable(node, &self.references);
        if let Some(at) = self.groups.iter().position(|(group, _)| *group == text) {
            let cast = if self.tables.contains(&at) { "::pg_catalog.regclass::pg_catalog.oid" } else { "" };
            return parse(&(merged_column(at) + cast));
        }
        let mut at = self.groups.len();
        for (known, call) in &self.calls {
            if *known == text {
                return parse(&final_call(call, at, partial)?);
            }
            at += partial_calls(call)?.len();
        }
        if let Some(NodeEnum::ColumnRef(_)) = &node.node {
            return Err(multi_shard_error("a column that is not grouped"));
        }
        let mut node = node.clone();
        for part in parts_mut(&mut node).into_iter().flatten() {
            *part = self.rewrite(part, partial)?;
        }
        Ok(node)
    }
}

/// A column of the partial results. Without its qualifier, ORDER BY would take it for an output, such as `c0::text`.
fn merged_column(at: usize) -> String {
    format!("q.c{at}")
}

/// A text that is equal for equal expressions, however they name their columns.
fn comparable(node: &Node, references: &References) -> String {
    let renamed = references.renamed(node, |column| [column.relation, column.at].map(|it| it.to_string()));
    renamed.node.as_ref().map_or_default(structure)
}

/// For each item of ORDER BY: the output that it sorts by, if there is one.
fn sorted_outputs(bound: &Bound<'_>, query: &Query<'_>) -> Vec<Option<usize>> {
    let text = |value: Option<&Node>| Some(comparable(value?, &bound.references));
    let output = |term: &Term<'_>| match term {
        Term { output: Some(at), .. } => Some(*at),
        Term { column: Some(_), .. } => query.outputs.iter().position(|it| it.field.column == term.column),
        _ => {
            let sorted = text(term.value)?;
            query.outputs.iter().position(|it| text(it.value).as_ref() == Some(&sorted))
        }
    };
    query.order.iter().map(output).collect()
}

pub(crate) fn target(value: Node, name: &str) -> Node {
    let target = ResTarget { name: name.to_owned(), val: Some(Box::new(value)), ..Default::default() };
    Node { node: Some(NodeEnum::ResTarget(Box::new(target))) }
}
