//! SELECT on multiple shards with ORDER BY, LIMIT, DISTINCT or aggregates.
//!
//! Each shard runs a `partial` statement. Then one PostgreSQL instance runs a final statement on all their rows, so
//! that PostgreSQL itself compares and adds numbers, texts, NULLs and times. The final statement also contains the
//! partial one with LIMIT 0, from which its rows get their types and collations.
//!
//! This is the fast path for common queries. An error means that the rows must be fetched instead.

use std::fmt::Write;

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{self, FuncCall, ResTarget, SelectStmt, SortByDir, SortByNulls};
use pg_query::{Node, NodeEnum};
use quartet_pgwire::SqlError;

use super::aggregate::{counts_distinct, final_call, is_aggregate, partial_calls};
use super::expression::{
    check, function_name, is_printable, multi_shard_error, names, parse, parts, parts_mut, sql, statement_sql,
};
use super::local::Rest;
use super::moved::Stored;
use super::scan::Scan;

/// A result column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub oid: u32,
    /// Such as the length of a `varchar`.
    pub modifier: u32,
}

#[derive(Clone, Debug)]
pub struct Merge {
    select: SelectStmt,
    /// Expressions of GROUP BY and aggregate calls. `None` for a query without them.
    aggregated: Option<Aggregated>,
}

#[derive(Clone, Debug, Default)]
struct Aggregated {
    /// The query's table, if it has only one.
    table: Option<String>,
    groups: Vec<String>,
    calls: Vec<(String, FuncCall)>,
}

/// The sum of LIMIT and OFFSET. The final statement rejects negative values.
pub(super) fn first_rows(select: &SelectStmt) -> Result<Option<String>, SqlError> {
    let Some(count) = select.limit_count.as_deref().map(sql).transpose()? else { return Ok(None) };
    let offset = select.limit_offset.as_deref().map_or(Ok("0".into()), sql)?;
    let sum = format!("({count})::int8::numeric + coalesce(({offset})::int8, 0)");
    Ok(Some(format!("greatest(least({sum}, {}), 0)::int8", i64::MAX)))
}

pub(super) fn is_constant(node: &Node) -> bool {
    matches!(
        node.node,
        Some(NodeEnum::AConst(_) | NodeEnum::ParamRef(_) | NodeEnum::TypeCast(_) | NodeEnum::AExpr(_))
    ) && check(node).is_ok()
        && parts(node).into_iter().flatten().all(is_constant)
}

impl Merge {
    pub(super) fn new(select: SelectStmt, rest: Rest) -> Result<Self, SqlError> {
        if select.limit_option() == protobuf::LimitOption::WithTies {
            return Err(multi_shard_error("FETCH FIRST … WITH TIES"));
        }
        if select.target_list.is_empty() || !is_printable(&select) {
            return Err(multi_shard_error("this form of a query"));
        }
        if select.group_distinct {
            return Err(multi_shard_error("GROUP BY DISTINCT"));
        }
        let aggregated =
            if let Rest::Groups(groups) = rest { Some(Aggregated::read(&select, &groups)?) } else { None };
        Ok(Self { select, aggregated })
    }

    /// The shards have applied DISTINCT ON themselves.
    fn is_distinct(&self) -> bool {
        self.select.distinct_clause.iter().any(|item| item.node.is_none())
    }

    /// The statement for each shard. `output`: the columns of the whole statement.
    pub fn partial(&self, output: &[Column]) -> Result<String, SqlError> {
        let mut select = self.select.clone();
        let Some(aggregated) = &self.aggregated else {
            let prefix = Scan::of(&NodeEnum::SelectStmt(Box::new(select.clone()))).unused_prefix();
            for (at, extra) in self.sort_only(output)?.into_iter().enumerate() {
                select.target_list.push(target(extra, &format!("{prefix}{at}")));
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
        let mut columns = aggregated.groups.clone();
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
        for node in &self.select.sort_clause {
            let Some(NodeEnum::SortBy(sort)) = &node.node else {
                return Err(multi_shard_error("this ORDER BY"));
            };
            let expression = sort.node.as_deref().ok_or_else(|| multi_shard_error("this ORDER BY"))?;
            let key = match (self.position(expression, output)?, &self.aggregated) {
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

    /// The result column that an ORDER BY item refers to, by the rules of PostgreSQL.
    fn position(&self, expression: &Node, output: &[Column]) -> Result<Option<usize>, SqlError> {
        if let Some(number) = integer(expression) {
            let at = usize::try_from(number - 1).ok().filter(|at| *at < output.len());
            return at.map(Some).ok_or_else(|| multi_shard_error("this ORDER BY"));
        }
        if let Some(NodeEnum::ColumnRef(column)) = &expression.node
            && let [name] = &names(&column.fields)[..]
        {
            let mut named = (0..output.len()).filter(|at| output[*at].name == *name);
            if let Some(first) = named.next() {
                return match named.next() {
                    Some(_) => {
                        Err(multi_shard_error(&format!("ORDER BY {name}, which matches two columns,")))
                    }
                    None => Ok(Some(first)),
                };
            }
        }
        let table = only_table(&self.select);
        let text = comparable(expression, table)?;
        let stars = self.select.target_list.iter().any(is_star);
        let same = |node: &Node| {
            value(node).is_some_and(|value| comparable(value, table).is_ok_and(|it| it == text))
        };
        Ok(self.select.target_list.iter().position(same).filter(|_| !stars))
    }

    /// ORDER BY expressions that are not in the select list.
    fn sort_only(&self, output: &[Column]) -> Result<Vec<Node>, SqlError> {
        let mut sort_only = Vec::new();
        for node in &self.select.sort_clause {
            let expression = value(node).ok_or_else(|| multi_shard_error("this ORDER BY"))?;
            if self.position(expression, output)?.is_none() {
                sort_only.push(expression.clone());
            }
        }
        if !sort_only.is_empty() && self.is_distinct() {
            return Err(multi_shard_error("DISTINCT with this ORDER BY"));
        }
        Ok(sort_only)
    }
}

impl Aggregated {
    fn read(select: &SelectStmt, groups: &[Node]) -> Result<Self, SqlError> {
        let mut read = Self { table: only_table(select).map(str::to_owned), ..Self::default() };
        for node in groups {
            let text = comparable(node, read.table.as_deref())?;
            if !read.groups.contains(&text) {
                read.groups.push(text);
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
            let text = comparable(node, self.table.as_deref())?;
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
        let text = comparable(node, self.table.as_deref())?;
        if let Some(at) = self.groups.iter().position(|group| *group == text) {
            return parse(&merged_column(at));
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

fn only_table(select: &SelectStmt) -> Option<&str> {
    let [Node { node: Some(NodeEnum::RangeVar(table)) }] = &select.from_clause[..] else { return None };
    Some(table.alias.as_ref().map_or(&table.relname, |alias| &alias.aliasname))
}

/// The SQL of an expression with `column` for `table.column`, so that equal expressions are equal texts.
fn comparable(node: &Node, table: Option<&str>) -> Result<String, SqlError> {
    let mut node = node.clone();
    if let Some(table) = table {
        strip(&mut node, table);
    }
    sql(&node)
}

fn strip(node: &mut Node, table: &str) {
    if let Some(NodeEnum::ColumnRef(column)) = &mut node.node
        && let [first, second] = &names(&column.fields)[..]
        && first == table
        && second != "*"
    {
        column.fields.remove(0);
    }
    for part in parts_mut(node).into_iter().flatten() {
        strip(part, table);
    }
}

/// The expression of a select list or ORDER BY item.
pub(super) fn value(node: &Node) -> Option<&Node> {
    match &node.node {
        Some(NodeEnum::ResTarget(target)) => target.val.as_deref(),
        Some(NodeEnum::SortBy(sort)) => sort.node.as_deref(),
        _ => None,
    }
}

pub(super) fn is_star(node: &Node) -> bool {
    let column = value(node).and_then(|value| value.node.as_ref());
    matches!(column, Some(NodeEnum::ColumnRef(column)) if names(&column.fields).last().is_some_and(|last| last == "*"))
}

pub(super) fn integer(node: &Node) -> Option<i32> {
    match &node.node {
        Some(NodeEnum::AConst(constant)) => match &constant.val {
            Some(Val::Ival(number)) => Some(number.ival),
            _ => None,
        },
        _ => None,
    }
}

fn target(value: Node, name: &str) -> Node {
    let target = ResTarget { name: name.to_owned(), val: Some(Box::new(value)), ..Default::default() };
    Node { node: Some(NodeEnum::ResTarget(Box::new(target))) }
}

/// The expression of the list that a number means.
pub(super) fn at_position<'a>(select: &'a SelectStmt, item: &Node) -> Option<&'a Node> {
    let targets = select.target_list.get(..usize::try_from(integer(item)?).ok()?)?;
    value(targets.last()?).filter(|_| !targets.iter().any(is_star))
}
