//! What the routers report in their metrics.

use std::collections::BTreeMap;

use futures::future::join_all;
use maud::{Html, html};
use serde::Serialize;

use crate::api::{Api, TIMEOUT};
use crate::fleet::Member;
use crate::page::{TableRow, number, state, table};

/// The label `route` of a statement, and its meaning.
const ROUTES: [(&str, &str); 4] = [
    ("one_shard", "one primary"),
    ("replica", "one replica"),
    ("several_shards", "several shards"),
    ("router", "the router alone"),
];

#[derive(Debug, Serialize)]
pub(super) struct SeenRouter {
    name: String,
    /// The values by series, as in `/metrics`. Empty if the router does not answer.
    metrics: BTreeMap<String, f64>,
}

impl SeenRouter {
    fn new(name: &str, text: &str) -> Self {
        let lines = text.lines().filter(|line| line.starts_with("router_") && !line.contains("_bucket{"));
        let samples = lines.filter_map(|line| line.rsplit_once(' '));
        let metrics = samples.filter_map(|(series, value)| Some((series.to_owned(), value.parse().ok()?)));
        Self { name: name.to_owned(), metrics: metrics.collect() }
    }

    /// The sum of one series, or of all series of a metric.
    fn sum(&self, wanted: &str) -> f64 {
        let is_wanted = |series: &str| series == wanted || series.split('{').next() == Some(wanted);
        self.metrics.iter().filter(|(series, _)| is_wanted(series)).map(|(_, value)| value).sum()
    }
}

pub(super) async fn load(api: &Api, routers: &[Member]) -> Vec<SeenRouter> {
    let text =
        async |url: &str| api.http.get(format!("{url}/metrics")).timeout(TIMEOUT).send().await?.text().await;
    let seen =
        async |router: &Member| SeenRouter::new(&router.name, &text(&router.url).await.unwrap_or_default());
    join_all(routers.iter().map(seen)).await
}

pub(super) fn content(routers: &[SeenRouter]) -> Html {
    let heads = ["Router", "Clients", "Shard connections", "Waiting for the pool", "Open commits", "Errors"];
    let rows: Vec<_> = routers.iter().map(router).collect();
    let statements: Vec<_> =
        ROUTES.iter().filter_map(|(label, meaning)| route(routers, label, meaning)).collect();
    html! {
        section #routers { h2 { "Routers" } (table(&heads, &rows, "There are no routers.")) }
        section #statements {
            h2 { "Statements since the routers started" }
            (table(&["Answered by", "Statements", "Mean duration"], &statements, "There were no statements."))
        }
    }
}

fn router(router: &SeenRouter) -> TableRow {
    let columns = [
        "router_clients",
        "router_pool_connections",
        r#"router_pool_sessions{state="waiting"}"#,
        "router_open_commits",
        "router_errors_total",
    ];
    let answers = !router.metrics.is_empty();
    let cells = html! {
        td { b { (router.name) } @if !answers { " " (state(false, "no metrics")) } }
        @for series in columns { td.number { @if answers { (count(router.sum(series))) } } }
    };
    TableRow::new(&router.name, cells)
}

/// None if no statement took this route.
fn route(routers: &[SeenRouter], label: &str, meaning: &str) -> Option<TableRow> {
    let [statements, seconds] = ["count", "sum"].map(|part| {
        let series = format!(r#"router_statement_seconds_{part}{{route="{label}"}}"#);
        routers.iter().map(|router| router.sum(&series)).sum::<f64>()
    });
    (statements > 0.0).then(|| {
        let mean = format!("{:.2} ms", 1000.0 * seconds / statements);
        TableRow::new(
            label,
            html! { td { (meaning) } td.number { (count(statements)) } td.number { (mean) } },
        )
    })
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts, never negative")]
fn count(value: f64) -> String {
    number(value as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_and_routers_are_added_up() {
        let text = "# HELP router_errors Errors.\n\
                    router_errors_total{class=\"42\"} 1000\nrouter_errors_total{class=\"23\"} 234\n\
                    router_statement_seconds_sum{route=\"replica\"} 0.5\n\
                    router_statement_seconds_count{route=\"replica\"} 200\n\
                    router_statement_seconds_count{route=\"one_shard\"} 0\n";
        let routers = [SeenRouter::new("a", text), SeenRouter::new("b", text), SeenRouter::new("c", "")];
        let page = content(&routers).into_string();
        for shown in [">1,234<", ">one replica<", ">400<", ">2.50 ms<"] {
            assert!(page.contains(shown), "{shown} in {page}");
        }
        assert!(!page.contains("one primary") && page.matches("no metrics").count() == 1, "{page}");
    }
}
