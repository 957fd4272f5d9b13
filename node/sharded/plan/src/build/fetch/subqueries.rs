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
use crate::bind::bound::{Bound, QueryId};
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
        if !may_have_parts(schema, statement) {
            return None;
        }
        let (proof, mut compared) = (Proof::new(schema, bound), HashMap::<String, String>::new());
        let selects = bound.queries.iter().enumerate().filter_map(|(id, it)| Some((id, it, it.select()?)));
        for (id, query, select) in selects.filter(|(_, it, _)| !it.from.is_empty()).take(SUBQUERIES_MAX) {
            let Some((_, rest)) = proof.query(id) else {
                let better = decorrelate::as_join(bound, &statement.scan, select)
                    .or_else(|| self.with_partial_groups(id));
                if let Some(text) = better
                    .and_then(|sql| Some(self.mentions.text_with(self.mentions.of_query(select)?, &sql)))
                {
                    return Some(text);
                }
                continue;
            };
            let Some(span) = self.mentions.of_query(select) else { continue };
            let (text, waiting) = (&self.mentions.text[span.clone()], self.fetch.undescribed.len());
            // Equal expressions stay equal only if they read the same parameters. Random results cannot be shared.
            let identity =
                query.is_compared.then(|| self.mentions.identity(bound, id, span.clone())).flatten();
            let identity = identity.map(|it| format!("{:?} {it}", query.link));
            let sql = match (rest, identity.as_ref().and_then(|it| compared.get(it))) {
                _ if query.is_compared && statement.scan.functions.iter().any(|it| is_random(it)) => continue,
                (_, Some(sql)) => Some(sql.clone()),
                (Rest::Nothing, _) if query.link == Some(SubLinkType::ExistsSublink) => {
                    self.add_first_row(text)
                }
                (Rest::Nothing, _) if only_filters(bound, select) => continue,
                _ => self.add_result(text, bound, id, rest),
            };
            compared.extend(identity.zip(sql.clone()));
            if sql.is_some() || self.fetch.undescribed.len() > waiting {
                self.mentions.replace_query(span, sql.unwrap_or_default());
            }
        }
        None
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
        let (mut list, mut inner) = (Vec::new(), Vec::new());
        for (at, column) in output.iter().enumerate() {
            inner.push(format!("c{at}"));
            // UNION and INSERT give a literal the type that they need.
            let value = match bound.queries[query].output(at)?.value.filter(|it| is_untyped(it)) {
                Some(literal) => sql(literal).ok()?,
                None => format!("c{at}"),
            };
            list.push(format!("{value} AS {}", escape_identifier(&column.name)));
        }
        let read = |rows: &str| {
            format!(" SELECT {} FROM ({rows}) AS merged ({}) ", list.join(", "), inner.join(", "))
        };
        let (select, at) = (bound.queries[query].select()?, self.fetch.sources.len());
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
            let is_stable = output.iter().all(|it| Type::from_oid(it.oid).is_some())
                && !self.statement.scan.functions.iter().any(|it| is_random(it));
            if only_appends || is_stable {
                let all = if is_cut {
                    merge.without_limit().combined(output, columns, parameter, stored).ok()
                } else {
                    Some(combined.clone())
                };
                self.lineage.rows.extend(all.map(|rows| (at, rows)));
                self.lineage.exact.extend((!is_cut).then(|| (query, read(&combined))));
            }
        }
        self.fetch.sources.push(source);
        Some(read(&combined))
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
        self.fetch.undescribed.extend(columns.is_none().then(|| query.to_owned()));
        columns
    }
}

/// A result that has moved has lost its locks, the domains and lengths of its types, and the strength of COLLATE.
fn may_have_parts(schema: &Schema, statement: &Statement) -> bool {
    let (scan, mut sees_types) = (&statement.scan, false);
    let is_plain = scan.functions.iter().all(|name| only_reads(name) && schema.only_reads(name));
    walk(&statement.node, |part| match part {
        Part::Node(NodeRef::IntoClause(_) | NodeRef::CollateClause(_)) => sees_types = true,
        Part::Listed(table) if !is_plain => {
            sees_types |=
                schema.shapes.get(&table.relname).is_some_and(|it| it.columns.iter().any(|it| it.domain));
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
