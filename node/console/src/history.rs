//! What is out of service now, and the last failovers and failures of a resource.

use jiff::Timestamp;
use maud::{Html, html};

use crate::fleet::{Incident, IncidentKind, Outage, OutageScope};
use crate::page::{self, TableRow};

pub(crate) fn outage(Outage { of, pod, since, cause }: &Outage) -> Html {
    let pod = pod.as_deref().unwrap_or("A member");
    html! {
        p.notice.bad {
            b {
                @match of {
                    OutageScope::Service => { "The service is not available." }
                    OutageScope::Member => { (pod) " is down." }
                    OutageScope::Primary => { "No primary has replaced " (pod) " yet." }
                }
            }
            " Began " (ago(*since)) "."
            @if let Some(cause) = cause { " Cause: " (cause) }
        }
    }
}

pub(crate) fn section(history: &[Incident]) -> Html {
    let rows: Vec<_> = history.iter().map(row).collect();
    html! {
        @if !rows.is_empty() {
            section #history {
                h2 { "Last failovers and failures" }
                (page::table(&["When", "What", "Pod", "Details"], &rows, ""))
            }
        }
    }
}

/// The newest incident that was not planned, for the overview.
pub(crate) fn last_failure(history: &[Incident]) -> Html {
    let last = history.iter().find(|incident| incident.kind != IncidentKind::Switchover);
    html! { @if let Some(last) = last { (ago(last.at)) } @else { span.quiet { "none" } } }
}

fn row(Incident { at, kind, pod, message }: &Incident) -> TableRow {
    let what = match kind {
        IncidentKind::Failure => "Failure",
        IncidentKind::Failover => "Failover",
        IncidentKind::Switchover => "Switchover",
    };
    let cells = html! {
        td.number { (ago(*at)) " " span.quiet { (page::time(*at)) } }
        td { b { (what) } }
        td { (pod) }
        td { (message) }
    };
    TableRow::new(format!("{what} {pod}"), cells)
}

fn ago(at: Timestamp) -> Html {
    html! { time datetime=(at) title=(page::time(at)) { (page::age(Some(at)).unwrap_or_default()) " ago" } }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    fn hours_ago(hours: i64) -> Timestamp {
        Timestamp::now() - SignedDuration::from_hours(hours)
    }

    #[test]
    fn a_switchover_is_listed_but_is_no_failure() {
        let history = [
            Incident::primary_change(hours_ago(3), "a-1", "a-0", true),
            Incident::primary_change(hours_ago(5), "b-0", "b-1", false),
        ];
        let shown = section(&history).into_string();
        for text in ["Switchover", "Replaced a-1 as", "Failover", "<td>b-1</td>", "5h ago"] {
            assert!(shown.contains(text), "no {text} in {shown}");
        }
        assert!(last_failure(&history).into_string().contains("5h ago"));
        assert!(last_failure(&history[..1]).into_string().contains("none"));
    }

    #[test]
    fn the_output_of_a_server_stays_text() {
        let (pod, text) = ("a-0".to_owned(), "<img>".to_owned());
        let at = hours_ago(3);
        let down =
            Outage { of: OutageScope::Member, pod: Some(pod.clone()), since: at, cause: Some(text.clone()) };
        let failure = Incident { at, kind: IncidentKind::Failure, pod, message: text };
        for shown in [outage(&down).into_string(), section(&[failure]).into_string()] {
            assert!(
                shown.contains("a-0") && shown.contains("3h ago") && shown.contains("&lt;img&gt;"),
                "{shown}"
            );
        }
    }
}
