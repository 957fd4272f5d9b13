//! Finds the largest subqueries that the shards can compute, so that only their results move.

use pg_query::protobuf::a_const::Val;
use pg_query::protobuf::{SelectStmt, SubLinkType};
use pg_query::{Node, NodeEnum, NodeRef};
use postgres_protocol::escape::escape_identifier;

use super::mentions::Mentions;
use super::{Fetch, Site, Source, decorrelate};
use crate::effects::Effects;
use crate::expression::{only_reads, sql};
use crate::local::{Proof, Rest};
use crate::merge::{Column, Merge, is_star, value};
use crate::moved::Carrier;
use crate::schema::Schema;
use crate::statement::{Statement, read_one};
use crate::tree::{Part, walk};

/// Each costs some requests. The tables of further ones are fetched.
const SUBQUERIES_MAX: usize = 64;

impl Fetch {
    /// Makes them sources. Returns a better text of the statement if it finds one: planning must then begin again.
    pub(super) fn add_subqueries(
        &mut self,
        schema: &Schema,
        statement: &Statement,
        mentions: &mut Mentions<'_>,
        site: Site<'_>,
    ) -> Option<String> {
        if !may_have_parts(schema, statement) {
            return None;
        }
        let (mut selects, mut tested) = (Vec::new(), Vec::new());
        walk(&statement.node, |part| match part {
            Part::Node(NodeRef::SelectStmt(select)) if !select.from_clause.is_empty() => selects.push(select),
            Part::Node(NodeRef::SubLink(link)) if link.sub_link_type() == SubLinkType::ExistsSublink => {
                if let Some(Node { node: Some(NodeEnum::SelectStmt(select)) }) = link.subselect.as_deref() {
                    tested.push(&**select);
                }
            }
            _ => {}
        });
        let proof = Proof::for_parts(schema, &statement.scan);
        for select in selects.into_iter().take(SUBQUERIES_MAX) {
            let Some((_, rest)) = proof.query(select) else {
                let joined = decorrelate::as_join(schema, &statement.scan, select);
                if let Some(text) =
                    joined.and_then(|sql| Some(mentions.text_with(mentions.of_query(select)?, &sql)))
                {
                    return Some(text);
                }
                continue;
            };
            let Some(span) = mentions.of_query(select) else { continue };
            let (text, waiting) = (&mentions.text[span.clone()], self.undescribed.len());
            let sql = match rest {
                Rest::Nothing if tested.iter().any(|it| std::ptr::eq(*it, select)) => {
                    self.add_first_row(text, site)
                }
                Rest::Nothing if only_filters(select) => continue,
                rest => self.add_result(text, select, rest, site),
            };
            if sql.is_some() || self.undescribed.len() > waiting {
                mentions.replace_query(span, sql.unwrap_or_default());
            }
        }
        None
    }

    fn add_first_row(&mut self, query: &str, site: Site<'_>) -> Option<String> {
        let text = format!("SELECT true FROM ({query}) AS tested LIMIT 1");
        let NodeEnum::SelectStmt(select) = read_one(&text).ok()?.node else { return None };
        self.add_result(&text, &select, Rest::Order, site)
    }

    /// Returns the query that reads the result.
    fn add_result(&mut self, text: &str, select: &SelectStmt, rest: Rest, site: Site<'_>) -> Option<String> {
        let merge = Merge::new(select.clone(), rest).ok()?;
        let output = self.columns_of(text, site)?;
        let partial = merge.partial(output).ok()?;
        let columns = self.columns_of(&partial, site)?;
        let carrier =
            |it: &Column| Some(Carrier::Column { element: it.oid, array: (site.array_of)(it.oid)? });
        let carriers = columns.iter().map(carrier).collect::<Option<_>>()?;
        let (parameter, stored) = self.next_source(site);
        let combined = merge.combined(output, columns, parameter, stored).ok()?;
        let (mut list, mut inner) = (Vec::new(), Vec::new());
        let has_stars = select.target_list.iter().any(is_star);
        for (at, column) in output.iter().enumerate() {
            inner.push(format!("c{at}"));
            // UNION and INSERT give a literal the type that they need.
            let value = match select.target_list.get(at).and_then(value).filter(|it| is_untyped(it)) {
                Some(_) if has_stars => return None,
                Some(literal) => sql(literal).ok()?,
                None => format!("c{at}"),
            };
            list.push(format!("{value} AS {}", escape_identifier(&column.name)));
        }
        let rest = format!("FROM ({partial}) AS result");
        self.sources.push(Source { is_sharded: true, carriers, values: vec!["result.*".into()], rest });
        Some(format!(" SELECT {} FROM ({combined}) AS merged ({}) ", list.join(", "), inner.join(", ")))
    }

    fn columns_of<'a>(&mut self, query: &str, site: Site<'a>) -> Option<&'a [Column]> {
        let columns = site.described.get(query).map(Vec::as_slice);
        self.undescribed.extend(columns.is_none().then(|| query.to_owned()));
        columns
    }
}

/// A result that has moved has lost its locks, the domains and lengths of its types, and the strength of COLLATE.
fn may_have_parts(schema: &Schema, statement: &Statement) -> bool {
    let (scan, mut sees_types) = (&statement.scan, false);
    let is_plain = scan.functions.iter().all(|name| only_reads(name));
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
fn only_filters(select: &SelectStmt) -> bool {
    matches!(&select.from_clause[..], [Node { node: Some(NodeEnum::RangeVar(_)) }])
        && select.with_clause.is_none()
        && select.group_clause.is_empty()
        && select.distinct_clause.is_empty()
        && select
            .target_list
            .iter()
            .chain(select.where_clause.as_deref())
            .all(|it| crate::expression::check(it).is_ok())
}

fn is_untyped(node: &Node) -> bool {
    matches!(&node.node, Some(NodeEnum::AConst(it)) if matches!(it.val, None | Some(Val::Sval(_))))
}
