//! The sizes of a database's tables and its running queries, for both kinds of databases.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use serde::Serialize;

use crate::api::Failure;
use crate::page::{self, TableRow};

/// How many tables and queries are shown.
pub(crate) const ROWS: usize = 100;
/// Longer queries are cut.
pub(crate) const QUERY_CHARS: usize = 500;

/// A list, or why it could not be read.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Listed<T> {
    Items(Vec<T>),
    Problem(String),
}

impl<T> From<Result<Vec<T>, Failure>> for Listed<T> {
    fn from(read: Result<Vec<T>, Failure>) -> Self {
        read.map_or_else(|failure| Self::Problem(failure.text().to_owned()), Self::Items)
    }
}

/// A table with its indexes, or its part on one shard.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TableSize {
    pub(crate) table: String,
    pub(crate) shard: Option<u16>,
    /// None while the table is locked.
    pub(crate) bytes: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct RunningQuery {
    /// The shard or member that runs it.
    pub(crate) server: String,
    pub(crate) id: String,
    pub(crate) user: String,
    pub(crate) state: String,
    pub(crate) seconds: Option<u64>,
    pub(crate) text: String,
}

/// The largest tables come first. `wanted`: a part of their names, in lower case.
pub(crate) fn tables(sizes: &Listed<TableSize>, wanted: &str) -> Markup {
    let sizes = match sizes {
        Listed::Items(sizes) => sizes,
        Listed::Problem(problem) => return html! { p.notice.warn { (problem) } },
    };
    let shards: BTreeSet<u16> = sizes.iter().filter_map(|size| size.shard).collect();
    let mut tables = BTreeMap::<&str, Vec<&TableSize>>::new();
    for size in sizes.iter().filter(|size| size.table.to_lowercase().contains(wanted)) {
        tables.entry(&size.table).or_default().push(size);
    }
    let total = |parts: &[&TableSize]| parts.iter().map(|part| part.bytes).sum::<Option<u64>>();
    let mut tables: Vec<_> = tables.into_iter().collect();
    tables.sort_by_key(|(_, parts)| Reverse(total(parts).unwrap_or(u64::MAX)));
    let size = |bytes: Option<u64>| bytes.map_or_else(|| "locked".to_owned(), page::bytes);
    let row = |(name, parts): &(&str, Vec<&TableSize>)| {
        let cells = html! {
            td { b { (name) } }
            td.number { (size(total(parts))) }
            @for shard in &shards {
                td.number { @if let Some(part) = parts.iter().find(|part| part.shard == Some(*shard)) { (size(part.bytes)) } }
            }
        };
        TableRow::new(name, cells)
    };
    let rows: Vec<_> = tables.iter().take(ROWS).map(row).collect();
    let shards: Vec<_> = shards.iter().map(|shard| format!("Shard {shard}")).collect();
    let heads: Vec<_> =
        ["Table", "Size with indexes"].into_iter().chain(shards.iter().map(String::as_str)).collect();
    html! {
        (page::table(&heads, &rows, if sizes.is_empty() { "There are no tables." } else { "No table matches." }))
        (page::shown(rows.len(), tables.len() as u64, "tables"))
    }
}

pub(crate) fn queries(queries: &Listed<RunningQuery>) -> Markup {
    let row = |RunningQuery { server, id, user, state, seconds, text }: &RunningQuery| {
        let cells = html! {
            td { (server) }
            td.number { (id) }
            td { (user) }
            td { (state) }
            td.number { @if let Some(seconds) = seconds { (page::span(*seconds)) } }
            td { code { (text) } }
        };
        TableRow::new(format!("{server} {id}"), cells)
    };
    let heads = ["Server", "Process", "User", "State", "For", "Query"];
    html! {
        section #queries {
            h2 { "Running queries" }
            @match queries {
                Listed::Items(all) => { (page::table(&heads, &all.iter().map(row).collect::<Vec<_>>(), "No query is running.")) }
                Listed::Problem(problem) => { p.notice.warn { (problem) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_ordered_by_their_size_on_all_shards() {
        let parts = [
            ("a", 0, Some(30)),
            ("<b>", 0, Some(20)),
            ("<b>", 1, Some(25)),
            ("c", 0, Some(1)),
            ("c", 1, None),
        ];
        let sizes =
            parts.map(|(table, shard, bytes)| TableSize { table: table.into(), shard: Some(shard), bytes });
        let shown = tables(&Listed::Items(sizes.into()), "").0;
        let places = ["Shard 1", ">locked<", "&lt;b&gt;", ">45 B<", ">25 B<", ">30 B<"]
            .map(|text| shown.find(text).unwrap());
        assert!(places.is_sorted(), "{shown}");
    }
}
