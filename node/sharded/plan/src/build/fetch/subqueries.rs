//! Finds the largest subqueries that the shards can compute, so that only their results move.
//!
//! Each shard computes the subquery from its own rows. In the statement, a query that merges these partial results takes the
//! subquery's place. `route::local` proves that this is correct, and `build::merge` writes both queries.
//!
//! If the statement itself is a SELECT with FROM, it is tried first, like a subquery.

use std::collections::HashMap;

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::source::Guess;
use super::{FetchPlanner, Source, decorrelate, partial_groups};
use crate::bind::binder::bind;
use crate::bind::bound::{Bound, Query, QueryId};
use crate::build::merge::Merge;
use crate::build::transfer::{Carrier, Column};
use crate::parse::effects::Effects;
use crate::parse::expression::{is_random, only_reads};
use crate::parse::print::{parse, sql};
use crate::parse::statement::{Statement, read_one};
use crate::parse::tree::{Part, walk};
use crate::route::local::{Proof, Rest};
use crate::schema::database::Schema;

/// How many subqueries are tried. Each costs some requests. The tables of further ones are fetched.
const SUBQUERIES_MAX: usize = 64;

impl<'a> FetchPlanner<'a> {
    /// Adds their sources. If it finds a better text for the statement, it stops and returns that: planning must start again.
    pub(super) fn add_subqueries(&mut self) -> Option<String> {
        let Self { schema, statement, bound, .. } = *self;
        if bound.compares_oids || !can_move_results(schema, statement) {
            return None;
        }

        // A query comes before those inside of it, so the largest are found first.
        let with_from = bound.queries.iter().enumerate().filter(|(_, query)| !query.from.is_empty());
        let selects = with_from.filter_map(|(id, query)| Some((id, query.select()?)));

        let proof = Proof::new(schema, bound);
        let mut shared = HashMap::new();
        for (id, select) in selects.take(SUBQUERIES_MAX) {
            if let Some((_, rest)) = proof.query(id) {
                self.add_subquery(id, select, rest, &mut shared);
            } else if let Some(rewritten) = self.rewrite_query(id, select) {
                return Some(rewritten);
            }
        }
        None
    }

    /// DISTINCT and GROUP BY can require two subqueries to be equal. They stay so only if they read the same source, so
    /// `shared` has the replacements of such subqueries by their fingerprints.
    fn add_subquery(
        &mut self,
        id: QueryId,
        select: &SelectStmt,
        rest: Rest,
        shared: &mut HashMap<String, String>,
    ) {
        let bound = self.bound;
        let query = &bound.queries[id];
        let Some(span) = self.editor.span_of_query(select) else { return };
        if query.is_compared && self.has_random_values() {
            return;
        }

        let fingerprint =
            if query.is_compared { self.editor.fingerprint(bound, id, span.clone()) } else { None };
        let fingerprint = fingerprint.map(|fingerprint| format!("{:?} {fingerprint}", query.link));
        let known = fingerprint.as_ref().and_then(|fingerprint| shared.get(fingerprint));

        let text = &self.editor.text[span.clone()];
        let undescribed_before = self.fetch.undescribed.len();
        let replacement = match (known, rest) {
            (Some(known), _) => Some(known.clone()),
            (None, Rest::Nothing) if query.link == Some(SubLinkType::ExistsSublink) => {
                self.add_first_row(text)
            }
            (None, Rest::Nothing) if only_filters(bound, select) => return,
            (None, _) => self.add_result(text, bound, id, rest),
        };

        if let Some(replacement) = replacement {
            if let Some(fingerprint) = fingerprint {
                shared.insert(fingerprint, replacement.clone());
            }
            self.editor.replace(span, replacement);
        } else if self.fetch.undescribed.len() > undescribed_before {
            // This plan will not run. Until the subquery is described, its tables must not become sources.
            self.editor.replace(span, String::new());
        }
    }

    /// The statement, with a query rewritten so that the shards can compute more of it.
    fn rewrite_query(&mut self, id: QueryId, select: &'a SelectStmt) -> Option<String> {
        let rewritten = decorrelate::rewrite(self.bound, &self.statement.scan, select)
            .or_else(|| self.with_partial_groups(id))?;

        let span = self.editor.span_of_query(select)?;
        Some(self.editor.text_with(span, &rewritten))
    }

    fn with_partial_groups(&mut self, query: QueryId) -> Option<String> {
        let bound = self.bound;
        let (rewritten, table) = partial_groups::rewrite(bound, &self.statement.scan, query)?;

        // The new text relies on the catalog's types, so PostgreSQL must confirm them. DDL through a router of 0.3.0 does not
        // change the catalog's version.
        let shape = bound.table(table.relation)?.shape?;
        let used = bound.relations[table.relation].uses.columns.iter().map(|at| &shape.columns[*at]);
        let columns: Vec<_> = used.filter(|column| !column.domain).collect();
        let names: Vec<_> = columns.iter().map(|column| escape_identifier(&column.name)).collect();

        if let Some(described) = self.describe(&format!("SELECT {} FROM {}", names.join(", "), table.sql())) {
            let real_types = described.iter().map(|column| column.oid);
            if real_types.ne(columns.iter().map(|column| column.oid)) {
                return None;
            }
        }
        Some(rewritten)
    }

    /// For EXISTS, one row of each shard is enough.
    fn add_first_row(&mut self, query: &str) -> Option<String> {
        let first_row = read_one(&format!("SELECT true FROM ({query}) AS tested LIMIT 1")).ok()?;
        let bound = bind(self.schema, &first_row, None);
        self.add_result(&first_row.text, &bound, 0, Rest::Order)
    }

    /// Adds the source with the shards' partial results. Returns the query that merges them.
    fn add_result(&mut self, text: &str, bound: &Bound<'_>, id: QueryId, rest: Rest) -> Option<String> {
        let query = &bound.queries[id];
        let merge = Merge::new(bound, id, rest).ok()?;
        let partial = merge.for_each_shard().ok()?;

        // Both are asked for before either is needed, because each round of descriptions plans the statement again.
        let output = self.describe(text);
        let partial_output = self.describe(&partial);
        let (output, partial_output) = output.zip(partial_output)?;
        let carriers = self.carriers_for(partial_output)?;

        let at = self.fetch.sources.len();
        let parameter = self.first_parameter(at);
        let stored = self.stored(at);
        let merged_rows = |merge: &Merge| merge.combined(output, partial_output, parameter, stored).ok();
        let merged = merged_rows(&merge)?;
        let replacement = with_output_names(&merged, query, output)?;

        let select = query.select()?;
        let has_limit = select.limit_count.is_some() || select.limit_offset.is_some();
        let has_few_rows = if rest == Rest::Groups { select.group_clause.is_empty() } else { has_limit };
        let mut source = Source {
            is_sharded: true,
            carriers,
            values: vec!["result.*".into()],
            from: format!("FROM ({partial}) AS result"),
            guess: guess(query, has_few_rows),
            ..Source::default()
        };

        // Only a source in the lineage takes part in restrictions. The query of `add_first_row` is no part of the statement.
        let is_part_of_statement = std::ptr::addr_eq(bound, self.bound);
        if is_part_of_statement
            && (has_few_rows || self.split_at_where(&mut source, &merge, select, output).is_some())
        {
            self.lineage.results.insert(id, at);

            if self.is_merge_repeatable(select, rest, output) {
                if !has_limit {
                    self.lineage.rows.insert(at, merged);
                    self.lineage.exact.insert(id, replacement.clone());
                } else if let Some(all_rows) = merged_rows(&merge.without_limit()) {
                    // Each merge could choose other rows for the LIMIT, so a restriction uses all of them.
                    self.lineage.rows.insert(at, all_rows);
                }
            }
        }

        self.fetch.sources.push(source);
        Some(replacement)
    }

    /// One for each column. `None` if a type has no array.
    fn carriers_for(&self, columns: &[Column]) -> Option<Vec<Carrier>> {
        let carrier = |column: &Column| {
            let array = (self.site.array_of)(column.oid)?;
            Some(Carrier::Column { element: column.oid, array })
        };
        columns.iter().map(carrier).collect()
    }

    /// A driver's rows are merged once for the statement, and again for each restriction. All must get the same values.
    fn is_merge_repeatable(&self, select: &SelectStmt, rest: Rest, output: &[Column]) -> bool {
        let only_appends = rest != Rest::Groups && select.distinct_clause.is_empty();
        // With a type such as `citext`, each merge could pick another of the equal values for a group.
        let has_builtin_types = output.iter().all(|column| Type::from_oid(column.oid).is_some());

        only_appends || (has_builtin_types && !self.has_random_values())
    }

    /// Divides the source's query at the subquery's own WHERE. Restrictions are added there, so they can use indexes.
    fn split_at_where(
        &self,
        source: &mut Source,
        merge: &Merge,
        select: &SelectStmt,
        output: &[Column],
    ) -> Option<()> {
        // The query is printed with a marker as its condition, to find the place.
        let marker = format!("{}condition", self.statement.scan.unused_prefix());
        let partial = merge.with_condition(parse(&marker).ok()?).partial(output).ok()?;
        let pieces: Vec<&str> = partial.split(&format!(" WHERE {marker}")).collect();
        let [before, after] = pieces[..] else { return None };

        if let Some(condition) = &select.where_clause {
            source.conditions.push(sql(condition).ok()?);
        }
        source.from = format!("FROM ({before}");
        source.end = format!("{after}) AS result");
        Some(())
    }

    /// The columns of a query. If they are not known yet, the plan asks the router for them.
    fn describe(&mut self, query: &str) -> Option<&'a [Column]> {
        let columns = self.site.described.get(query).map(Vec::as_slice);
        if columns.is_none() {
            self.fetch.undescribed.push(query.to_owned());
        }
        columns
    }

    fn has_random_values(&self) -> bool {
        self.statement.scan.functions.iter().any(|name| is_random(name))
    }
}

/// A result that has moved has lost its locks, the domains and lengths of its types, and the strength of COLLATE.
/// Returns whether the statement cannot notice that.
fn can_move_results(schema: &Schema, statement: &Statement) -> bool {
    let scan = &statement.scan;
    let functions_only_read = scan.functions.iter().all(|name| only_reads(name) && schema.only_reads(name));

    let mut may_notice_types = false;
    walk(&statement.node, |part| match part {
        Part::Node(NodeRef::IntoClause(_) | NodeRef::CollateClause(_)) => may_notice_types = true,
        Part::Listed(table) if !functions_only_read => {
            let shape = schema.shape(&table.schemaname, &table.relname);
            may_notice_types |= shape.is_some_and(|shape| shape.columns.iter().any(|column| column.domain));
        }
        _ => {}
    });

    !may_notice_types && !scan.locks && schema.implied(scan) == Effects::default()
}

/// Whether the subquery only filters one table. It is better to fetch that table: it gets the same conditions, and the select
/// list is computed only for rows that are used.
fn only_filters(bound: &Bound<'_>, select: &SelectStmt) -> bool {
    let has_one_table = matches!(&select.from_clause[..], [Node { node: Some(NodeEnum::RangeVar(_)) }]);
    let mut expressions = select.target_list.iter().chain(select.where_clause.as_deref());

    has_one_table
        && select.with_clause.is_none()
        && select.group_clause.is_empty()
        && select.distinct_clause.is_empty()
        && expressions.all(|expression| bound.functions.is_portable(expression))
}

fn guess(query: &Query<'_>, has_few_rows: bool) -> Guess {
    if has_few_rows {
        Guess::Few
    } else if partial_groups::is_partial(query) {
        Guess::PartialGroups
    } else {
        Guess::WholeResult
    }
}

/// Gives the merged `rows` the column names of the query that they replace.
fn with_output_names(rows: &str, query: &Query<'_>, output: &[Column]) -> Option<String> {
    let inner: Vec<String> = (0..output.len()).map(|at| format!("c{at}")).collect();

    let mut list = Vec::new();
    for (at, column) in output.iter().enumerate() {
        // A literal is written again, because UNION and INSERT give it the type that they need.
        let value = match query.output(at)?.value.filter(|value| is_untyped_literal(value)) {
            Some(literal) => sql(literal).ok()?,
            None => inner[at].clone(),
        };
        list.push(format!("{value} AS {}", escape_identifier(&column.name)));
    }
    Some(format!(" SELECT {} FROM ({rows}) AS merged ({}) ", list.join(", "), inner.join(", ")))
}

/// NULL, or a string.
fn is_untyped_literal(node: &Node) -> bool {
    matches!(&node.node, Some(NodeEnum::AConst(constant)) if matches!(constant.val, None | Some(Val::Sval(_))))
}
