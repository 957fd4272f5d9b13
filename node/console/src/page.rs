//! The layout of all pages, and their building blocks.

use axum::http::StatusCode;
use axum::response::{self, IntoResponse, Response};
use jiff::Timestamp;
use maud::{DOCTYPE, Html, html};

use crate::api::{Api, Failure};
use crate::fleet::Resource;
use crate::live::Search;

/// The parts of a page that are not updated live, so that forms keep their input.
pub(crate) struct Frame {
    /// Label of the search field.
    pub(crate) search: &'static str,
    /// The forms for writing. They come last, and only if the console may write.
    pub(crate) forms: Html,
}

impl Frame {
    pub(crate) fn new(search: &'static str) -> Self {
        Self { search, forms: html! {} }
    }
}

pub(crate) fn page(
    api: &Api,
    title: &str,
    resource: Option<&Resource>,
    search: &Search,
    content: &Html,
    frame: &Frame,
) -> Html {
    let path = resource.map_or_else(String::new, Resource::path);
    let body = html! {
        header.top {
            (brand())
            @if let Some(resource) = resource {
                nav { (resource.detail.kind().name()) " " b { (resource.namespace) "/" (resource.name) } }
            }
            span.spacer {}
            @if api.write && resource.is_some() { a href="#forms" { "Write data" } }
            @if !api.write { span.tag title="Set console.write in the chart's values to change things here" { "read-only" } }
            span #link data-state="wait" { "connecting" }
            @if api.has_login { form method="post" action="/logout" { button.plain { "Log out" } } }
            p #lost.notice.bad role="alert" hidden {
                b { "No connection to the console." } " This page shows the state of " time {} "."
            }
        }
        main {
            div.head {
                h1 { (title) }
                form.filter role="search" {
                    input type="search" name="q" value=(search.q) placeholder=(frame.search)
                        aria-label=(frame.search) autocomplete="off" spellcheck="false";
                    @if let Some(bucket) = &search.bucket { input type="hidden" name="bucket" value=(bucket); }
                    @if let Some(folder) = &search.folder { input type="hidden" name="folder" value=(folder); }
                    @if let Some(database) = &search.database { input type="hidden" name="database" value=(database); }
                    @if let Some(after) = &search.after { input type="hidden" name="after" value=(after); }
                }
            }
            div #live data-live={ "/live" (path) } { (content) }
            @if api.write { div #forms { (frame.forms) } }
        }
    };
    document(title, &body)
}

fn brand() -> Html {
    html! { a.brand href="/" { img src="/assets/icon.svg" alt="" width="22" height="22"; "Quartet" } }
}

fn document(title: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Quartet" }
                link rel="icon" href="/assets/icon.svg" type="image/svg+xml";
                link rel="stylesheet" href="/assets/console.css";
                script src="/assets/console.js" defer {}
            }
            body { (body) }
        }
    }
}

/// `next`: the page that follows the login.
pub(crate) fn login(why: Option<&str>, next: &str) -> Html {
    let body = html! {
        main.login {
            img src="/assets/icon.svg" alt="" width="48" height="48";
            h1 { "Quartet" }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                button { "Log in" }
                @if let Some(why) = why { p.bad role="alert" { (why) } }
            }
            p.quiet { "The token is in the Secret " code { "quartet-console" } " of the operator's namespace:" }
            pre { "kubectl -n quartet-system get secret quartet-console \\\n  -o jsonpath='{.data.token}' | base64 -d" }
        }
    };
    document("Log in", &body)
}

/// An error page.
pub(crate) fn failed(failure: &Failure) -> Response {
    let (status, title) = match failure {
        Failure::NotFound(_) => (StatusCode::NOT_FOUND, "Not found"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "Unavailable"),
    };
    let body = html! {
        header.top { (brand()) }
        main { h1 { (title) } (notice(failure)) p { a href="/" { "All resources" } } }
    };
    (status, response::Html(document(title, &body).into_string())).into_response()
}

pub(crate) fn notice(failure: &Failure) -> Html {
    html! { p.notice.bad role="alert" { (failure.text()) } }
}

/// "Ready", or the reason why not.
pub(crate) fn condition(resource: &Resource) -> Html {
    state(resource.ready, if resource.ready { "Ready" } else { &resource.reason })
}

/// A label with a color.
pub(crate) fn state(good: bool, word: &str) -> Html {
    html! { span.state.good[good].bad[!good] { (word) } }
}

/// A row of a table. Live updates find it by its key, so it must be unique in the table and name what the row shows.
pub(crate) struct TableRow {
    key: String,
    cells: Html,
    late: bool,
}

impl TableRow {
    pub(crate) fn new(key: impl std::fmt::Display, cells: Html) -> Self {
        Self { key: key.to_string(), cells, late: false }
    }

    /// Marks data that has not reached the replicas.
    pub(crate) fn late(self, late: bool) -> Self {
        Self { late, ..self }
    }
}

/// A table. `empty` is shown if there are no rows.
pub(crate) fn table(heads: &[&str], rows: &[TableRow], empty: &str) -> Html {
    html! {
        @if rows.is_empty() { p.quiet { (empty) } } @else {
            div.scroll data-more={ "Scroll to see all " (number(rows.len() as u64)) " rows" } {
                table {
                    thead { tr { @for head in heads { th { (head) } } } }
                    tbody { @for row in rows { tr.late[row.late] data-key=(row.key) { (row.cells) } } }
                }
            }
        }
    }
}

/// The text of an empty list of `what`, such as `locks`.
pub(crate) fn nothing(what: &str, wanted: &str) -> String {
    if wanted.is_empty() { format!("There are no {what}.") } else { format!("No {what} match the search.") }
}

/// A row of key figures.
pub(crate) fn figures(figures: &[(&str, String)]) -> Html {
    html! {
        dl.figures { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } }
    }
}

pub(crate) fn age(since: Option<Timestamp>) -> Option<String> {
    let seconds = Timestamp::now().duration_since(since?).as_secs().max(0);
    Some(span(u64::try_from(seconds).unwrap_or(0)))
}

/// `2027-01-31 03:00:00 UTC`
pub(crate) fn time(at: Timestamp) -> String {
    at.strftime("%F %T UTC").to_string()
}

/// An age in `kubectl`'s format: `42s`, `5m`, `3h`, `12d`.
pub(crate) fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// `12,345`
pub(crate) fn number(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1.5 MiB`
pub(crate) fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

/// `200 of 1,000 locks`, if not all are shown.
pub(crate) fn shown(shown: usize, all: u64, what: &str) -> Html {
    html! {
        @if (shown as u64) < all {
            p.quiet { (number(shown as u64)) " of " (number(all)) " " (what) " are shown: use the search above." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_sizes_are_readable() {
        assert_eq!([0, 999, 1000, 1_234_567].map(number), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0, 1536, 5 << 30].map(bytes), ["0 B", "1.5 KiB", "5.0 GiB"]);
        assert_eq!([5, 119, 120, 7200, 200_000].map(span), ["5s", "119s", "2m", "2h", "2d"]);
    }
}
