//! Finds the largest subqueries that the shards can compute, so that only their results move.

use std::collections::HashMap;

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;
use quartet_pgwire::Type;

use super::partial_groups::{grouped_first, is_partial};
use super::source::Guess;
use super::{Fetcher, Source, decorrelate};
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

/// Each costs some requests. The tables of further ones are fetched.
const SUBQUERIES_MAX: usize = 64;

impl<'a> Fetcher<'a> {
    /// Makes them sources. Returns a better text of the statement if it finds one: planning must then begin again.
    pub(super) fn add_subqueries(&mut self) -> Option<String> {
        let Self { schema, statement, bound, .. } = *self;
        if bound.compares_oids || !may_have_parts(schema, statement) {
            return None;
        }

        let proof = Proof::new(schema, bound);
        let mut shared = HashMap::new();
        let selects = bound.queries.iter().enumerate().filter(|(_, query)| !query.from.is_empty());
        for (id, select) in selects.filter_map(|(id, query)| Some((id, query.select()?))).take(SUBQUERIES_MAX)
        {
            if let Some((_, rest)) = proof.query(id) {
                self.add_subquery(id, select, rest, &mut shared);
            } else if let Some(text) = self.with_better_query(id, select) {
                return Some(text);
            }
        }
        None
    }

    /// `shared` has the replacements of earlier subqueries by their identity: equal expressions stay equal only if they
    /// read the same parameters.
    fn add_subquery(
        &mut self,
        id: QueryId,
        select: &SelectStmt,
        rest: Rest,
        shared: &mut HashMap<String, String>,
    ) {
        let bound = self.bound;
        let query = &bound.queries[id];
        let Some(span) = self.mentions.of_query(select) else { return };
        if query.is_compared && self.has_random_values() {
            return;
        }

        let identity = query.is_compared.then(|| self.mentions.identity(bound, id, span.clone())).flatten();
        let identity = identity.map(|identity| format!("{:?} {identity}", query.link));
        let text = &self.mentions.text[span.clone()];
        let undescribed = self.fetch.undescribed.len();
        let replacement = match (rest, identity.as_ref().and_then(|identity| shared.get(identity))) {
            (_, Some(known)) => Some(known.clone()),
            (Rest::Nothing, _) if query.link == Some(SubLinkType::ExistsSublink) => self.add_first_row(text),
            (Rest::Nothing, _) if only_filters(bound, select) => return,
            _ => self.add_result(text, bound, id, rest),
        };
        shared.extend(identity.zip(replacement.clone()));

        // While it waits for a description, its tables must not become sources.
        if replacement.is_some() || self.fetch.undescribed.len() > undescribed {
            self.mentions.replace_query(span, replacement.unwrap_or_default());
        }
    }

    /// The statement, with a query rewritten so that the shards can compute more of it.
    fn with_better_query(&mut self, id: QueryId, select: &'a SelectStmt) -> Option<String> {
        let better = decorrelate::as_join(self.bound, &self.statement.scan, select)
            .or_else(|| self.with_partial_groups(id))?;
        Some(self.mentions.text_with(self.mentions.of_query(select)?, &better))
    }

    fn has_random_values(&self) -> bool {
        self.statement.scan.functions.iter().any(|name| is_random(name))
    }

    /// PostgreSQL confirms the types that the catalog gives: DDL through a router of 0.3.0 leaves its version as it is.
    fn with_partial_groups(&mut self, query: QueryId) -> Option<String> {
        let bound = self.bound;
        let (sql, table) = grouped_first(bound, &self.statement.scan, query)?;
        let (shape, used) =
            (bound.table(table.relation)?.shape?, &bound.relations[table.relation].uses.columns);
        let columns = used.iter().map(|at| &shape.columns[*at]).filter(|it| !it.domain);
        let list: Vec<_> = columns.clone().map(|it| escape_identifier(&it.name)).collect();
        let described = self.columns_of(&format!("SELECT {} FROM {}", list.join(", "), table.sql()));
        described.is_none_or(|all| all.iter().map(|it| it.oid).eq(columns.map(|it| it.oid))).then_some(sql)
    }

    fn add_first_row(&mut self, query: &str) -> Option<String> {
        let first = read_one(&format!("SELECT true FROM ({query}) AS tested LIMIT 1")).ok()?;
        self.add_result(&first.text, &bind(self.schema, &first, None), 0, Rest::Order)
    }

    /// Returns the query that reads the result.
    fn add_result(&mut self, text: &str, bound: &Bound<'_>, query: QueryId, rest: Rest) -> Option<String> {
        let (merge, site) = (Merge::new(bound, query, rest).ok()?, self.site);
        let partial = merge.for_each_shard().ok()?;
        // Both are asked for at once, because each round of descriptions plans the statement again.
        let (output, columns) = self.columns_of(text).zip(self.columns_of(&partial))?;

        let carrier =
            |it: &Column| Some(Carrier::Column { element: it.oid, array: (site.array_of)(it.oid)? });
        let carriers = columns.iter().map(carrier).collect::<Option<_>>()?;
        let (parameter, stored) = self.place_of(self.fetch.sources.len());
        let combined = merge.combined(output, columns, parameter, stored).ok()?;
        let replacement = with_output_names(&combined, &bound.queries[query], output)?;

        let select = bound.queries[query].select()?;
        let at = self.fetch.sources.len();
        let is_cut = select.limit_count.is_some() || select.limit_offset.is_some();
        let is_few = if rest == Rest::Groups { select.group_clause.is_empty() } else { is_cut };
        let mut source = Source {
            is_sharded: true,
            carriers,
            values: vec!["result.*".into()],
            from: format!("FROM ({partial}) AS result"),
            guess: if is_few {
                Guess::Few
            } else if is_partial(&bound.queries[query]) {
                Guess::PartialGroups
            } else {
                Guess::WholeResult
            },
            ..Source::default()
        };

        // The query of `add_first_row` is no part of the statement.
        if std::ptr::addr_eq(bound, self.bound)
            && (is_few || self.split(&mut source, &merge, select, output).is_some())
        {
            self.lineage.results.insert(query, at);
            // Each merge must give the same values. Of a type such as `citext`, it could pick another one for a group.
            let only_appends = rest != Rest::Groups && select.distinct_clause.is_empty();
            let is_stable =
                output.iter().all(|it| Type::from_oid(it.oid).is_some()) && !self.has_random_values();
            if only_appends || is_stable {
                let all = if is_cut {
                    merge.without_limit().combined(output, columns, parameter, stored).ok()
                } else {
                    Some(combined.clone())
                };
                self.lineage.rows.extend(all.map(|rows| (at, rows)));
                if !is_cut {
                    self.lineage.exact.insert(query, replacement.clone());
                }
            }
        }

        self.fetch.sources.push(source);
        Some(replacement)
    }

    /// Divides the source's query at the subquery's own WHERE, where restrictions can use its indexes.
    fn split(
        &self,
        source: &mut Source,
        merge: &Merge,
        select: &SelectStmt,
        output: &[Column],
    ) -> Option<()> {
        let marker = format!("{}condition", self.statement.scan.unused_prefix());
        let partial = merge.with_condition(parse(&marker).ok()?).partial(output).ok()?;
        let [before, after] = partial.split(&format!(" WHERE {marker}")).collect::<Vec<_>>()[..] else {
            return None;
        };
        source.conditions.extend(select.where_clause.as_deref().map(sql).transpose().ok()?);
        (source.from, source.end) = (format!("FROM ({before}"), format!("{after}) AS result"));
        Some(())
    }

    fn columns_of(&mut self, query: &str) -> Option<&'a [Column]> {
        let columns = self.site.described.get(query).map(Vec::as_slice);
        if columns.is_none() {
            self.fetch.undescribed.push(query.to_owned());
        }
        columns
    }
}

/// Gives the merged `rows` the column names of the query that they replace.
fn with_output_names(rows: &str, query: &Query<'_>, output: &[Column]) -> Option<String> {
    let inner: Vec<String> = (0..output.len()).map(|at| format!("c{at}")).collect();

    let mut list = Vec::new();
    for (at, column) in output.iter().enumerate() {
        // UNION and INSERT give a literal the type that they need.
        let value = match query.output(at)?.value.filter(|value| is_untyped(value)) {
            Some(literal) => sql(literal).ok()?,
            None => inner[at].clone(),
        };
        list.push(format!("{value} AS {}", escape_identifier(&column.name)));
    }
    Some(format!(" SELECT {} FROM ({rows}) AS merged ({}) ", list.join(", "), inner.join(", ")))
}

/// A result that has moved has lost its locks, the domains and lengths of its types, and the strength of COLLATE.
fn may_have_parts(schema: &Schema, statement: &Statement) -> bool {
    let (scan, mut sees_types) = (&statement.scan, false);
    let is_plain = scan.functions.iter().all(|name| only_reads(name) && schema.only_reads(name));
    walk(&statement.node, |part| match part {
        Part::Node(NodeRef::IntoClause(_) | NodeRef::CollateClause(_)) => sees_types = true,
        Part::Listed(table) if !is_plain => {
            sees_types |= schema
                .shape(&table.schemaname, &table.relname)
                .is_some_and(|it| it.columns.iter().any(|it| it.domain));
        }
        _ => {}
    });
    !sees_types && !scan.locks && schema.implied(scan) == Effects::default()
}

/// Its table is fetched with the same conditions, and its list is computed only for rows that are used.
fn only_filters(bound: &Bound<'_>, select: &SelectStmt) -> bool {
    matches!(&select.from_clause[..], [Node { node: Some(NodeEnum::RangeVar(_)) }])
        && select.with_clause.is_none()
        && select.group_clause.is_empty()
        && select.distinct_clause.is_empty()
        && select
            .target_list
            .iter()
            .chain(select.where_clause.as_deref())
            .all(|it| bound.functions.is_portable(it))
}

fn is_untyped(node: &Node) -> bool {
    matches!(&node.node, Some(NodeEnum::AConst(it)) if matches!(it.val, None | Some(Val::Sval(_))))
}
