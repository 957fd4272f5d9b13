//! The overview: a table of all resources.

use maud::{Html, html};

use crate::fleet::{Fleet, Resource};
use crate::history;
use crate::live::Search;
use crate::page::{self, TableRow};

pub(crate) fn content(fleet: &Fleet, search: &Search) -> Html {
    let wanted = search.q.trim().to_lowercase();
    let is_wanted = |resource: &&Resource| {
        let Resource { namespace, name, reason, message, detail, .. } = resource;
        let text = format!("{} {namespace}/{name} {reason} {message}", detail.kind().name());
        text.to_lowercase().contains(&wanted)
    };
    let (mut found, good): (Vec<_>, Vec<_>) =
        fleet.resources.iter().filter(is_wanted).partition(|resource| !resource.notices().is_empty());
    found.sort_by_key(|resource| resource.ready);
    found.extend(good);
    let (ready, all) = (found.iter().filter(|resource| resource.ready).count(), found.len());
    let rows: Vec<_> = found.into_iter().map(row).collect();
    let empty = if fleet.resources.is_empty() {
        "There are no resources yet. Create one with kubectl, as in the quickstart."
    } else {
        "No resource matches."
    };
    html! {
        @if let Some(problem) = &fleet.problem { p.notice.warn.outdated { "This may be outdated: " (problem) } }
        p.summary { @if all > 0 { span { b { (ready) " of " (all) } " ready" } } }
        (page::table(&["State", "Resource", "Members", "Last failure", "Last backup", "Version", "Age"], &rows, empty))
    }
}

fn row(resource: &Resource) -> TableRow {
    let backup = resource.backups.as_ref().and_then(|backups| Some(backups.stored.first()?.started_at));
    let cells = html! {
        td { (page::condition(resource)) }
        td {
            a href=(resource.path()) { b { (resource.name) } }
            " " span.quiet { (resource.detail.kind().name()) " in " (resource.namespace) }
            @for notice in resource.notices() { div.why { (notice.message) } }
        }
        td.number { (resource.members) }
        td.number { (history::last_failure(&resource.summary.history)) }
        td.number { @if let Some(age) = page::age(backup) { (age) " ago" } @else { span.quiet { "none" } } }
        td { (resource.version) }
        td.number { (page::age(resource.created_at).unwrap_or_default()) }
    };
    TableRow::new(resource.path(), cells)
}
