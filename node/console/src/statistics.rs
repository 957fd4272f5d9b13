//! The sizes of a database's tables and its running queries, for both kinds of databases.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use serde::Serialize;

use crate::api::Failure;
use crate::page::{self, TableRow};

/// How many tables and queries are shown.
const ROWS: usize = 100;
/// How many blockers of a query are shown.
const BLOCKERS: usize = 3;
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
    /// The age of the query. For an idle session, the time since its last query has ended.
    pub(crate) seconds: Option<u64>,
    pub(crate) transaction_seconds: Option<u64>,
    /// The IDs of the sessions on its server that it waits for.
    pub(crate) blocked_by: Vec<String>,
    pub(crate) text: String,
    /// False if the session is listed only when it blocks another.
    #[serde(skip)]
    pub(crate) is_work: bool,
}

/// The sessions that block others and wait for nobody, and then the other queries, the oldest first.
pub(crate) fn by_urgency(mut sessions: Vec<RunningQuery>) -> Vec<RunningQuery> {
    let blockers = blockers(&sessions);
    let is_blocker =
        |session: &RunningQuery| blockers.contains(&(session.server.clone(), session.id.clone()));

    sessions.retain(|session| session.is_work || is_blocker(session));
    sessions.sort_by_cached_key(|session| {
        let is_first_blocker = is_blocker(session) && session.blocked_by.is_empty();
        Reverse((is_first_blocker, session.seconds))
    });
    sessions
}

/// The server and ID of each session that another one waits for.
fn blockers(sessions: &[RunningQuery]) -> BTreeSet<(String, String)> {
    let mut blockers = BTreeSet::new();
    for session in sessions {
        blockers.extend(session.blocked_by.iter().map(|id| (session.server.clone(), id.clone())));
    }
    blockers
}

/// The largest tables come first. `wanted`: a part of their names, in lower case.
pub(crate) fn tables(sizes: &[TableSize], wanted: &str) -> Html {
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
        (page::table(&heads, &rows, &page::nothing("tables", wanted)))
        (page::shown(rows.len(), tables.len() as u64, "tables"))
    }
}

/// `queries`: in the order of [`by_urgency`]. `silent`: the servers whose queries are unknown.
pub(crate) fn queries(queries: &[RunningQuery], silent: &[String]) -> Html {
    let blockers = blockers(queries);
    let row = |query: &RunningQuery| {
        let RunningQuery { server, id, user, state, seconds, transaction_seconds, blocked_by, text, .. } =
            query;
        let cells = html! {
            td { (server) }
            td.number { (id) }
            td { (user) }
            td {
                @if blocked_by.is_empty() {
                    (state)
                    @if blockers.contains(&(server.clone(), id.clone())) { " " (page::state(false, "blocks others")) }
                } @else {
                    "blocked by " (blocked_by[..blocked_by.len().min(BLOCKERS)].join(", "))
                    @if blocked_by.len() > BLOCKERS { " and " (blocked_by.len() - BLOCKERS) " more" }
                }
            }
            @for age in [seconds, transaction_seconds] { td.number { (age.map_or_default(page::span)) } }
            td { code { (text) } }
        };
        TableRow::new(format!("{server} {id}"), cells)
    };
    let rows: Vec<_> = queries.iter().take(ROWS).map(row).collect();
    let heads = ["Server", "Process", "User", "State", "For", "Transaction", "Query"];
    let empty = if silent.is_empty() { "No query is running." } else { "The other servers run no query." };
    html! {
        section #queries {
            h2 { "Running queries" }
            @if !silent.is_empty() { p.notice.warn { "The queries of " (silent.join(", ")) " are unknown." } }
            (page::table(&heads, &rows, empty))
            @if queries.len() > ROWS { p.quiet { (ROWS) " of " (page::number(queries.len() as u64)) " are shown." } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_blocker_comes_before_any_number_of_waiting_queries() {
        let session = |server: &str, id: u64, blocked_by: Option<u64>| RunningQuery {
            server: server.into(),
            id: id.to_string(),
            user: String::new(),
            state: String::new(),
            seconds: Some(id),
            transaction_seconds: None,
            blocked_by: blocked_by.iter().map(u64::to_string).collect(),
            text: String::new(),
            is_work: blocked_by.is_some(),
        };
        let waiting = (1..=200).map(|id| session("a", id, Some(id - 1)));
        let listed = by_urgency(waiting.chain([session("b", 0, None), session("a", 0, None)]).collect());

        assert_eq!(
            (listed.len(), &*listed[0].server, &*listed[0].id, &*listed[1].id),
            (201, "a", "0", "200")
        );
        let shown = queries(&listed, &[]).into_string();
        assert!(shown.matches("blocks others").count() == 1 && shown.contains("100 of 201"), "{shown}");
    }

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
        let shown = tables(&sizes, "").into_string();
        let places = ["Shard 1", ">locked<", "&lt;b&gt;", ">45 B<", ">25 B<", ">30 B<"]
            .map(|text| shown.find(text).unwrap());
        assert!(places.is_sorted(), "{shown}");
    }
}
