//! `status`.

use std::io::{ErrorKind, Write};

use anyhow::Result;
use serde_json::Value;

use crate::kubectl::{list, text};
use crate::resource::Resource;
use crate::terminal;

const MEMBER_FIELDS: [&str; 10] = [
    "name",
    "role",
    "state",
    "partitionsLed",
    "position",
    "receivedLsn",
    "lagBytes",
    "version",
    "host",
    "message",
];
const DETAILS: [&str; 8] =
    ["primary", "restorableUntil", "operation", "move", "import", "resync", "restore", "recovery"];
const BACKUPS_SHOWN: usize = 5;

pub(crate) async fn print(resource: &Resource) -> Result<()> {
    match writeln!(std::io::stdout(), "{}", terminal::lines(&describe(resource).await?)) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

pub(crate) async fn describe(resource: &Resource) -> Result<String> {
    let status = resource.status();
    let mut parts = vec![if status["observedGeneration"] != resource.object["metadata"]["generation"] {
        format!("{resource}: the operator has not seen the current spec. If that lasts, check that it runs.")
    } else if resource.is_ready() {
        format!("{resource} is Ready, with {} members.", text(&status["memberSummary"]))
    } else {
        format!("{resource} is NOT Ready. {}", resource.explain("Ready"))
    }];
    parts.extend([
        table(list(&status["conditions"]), &["type", "status", "reason", "message"]),
        members(resource),
    ]);
    let details = DETAILS.iter().filter_map(|field| Some((*field, status.get(field)?.clone())));
    let details: Value = details.collect();
    if details.as_object().is_some_and(|all| !all.is_empty()) {
        parts.push(serde_norway::to_string(&details)?);
    }
    parts.push(match list(&status["backups"]) {
        [] if resource.spec()["backup"].is_null() => "No backups: spec.backup is not set.".to_owned(),
        [] => "No backups are listed.".to_owned(),
        all => {
            let newest =
                table(&all[..all.len().min(BACKUPS_SHOWN)], &["name", "completedAt", "bytes", "verified"]);
            format!("Backups: {}\n{newest}", all.len())
        }
    });
    let children = resource.kubectl.run(&["get", "pods,pvc", &resource.selector()]).await;
    parts.push(children.unwrap_or_else(|error| format!("Pods and volumes are unknown: {error:#}")));
    Ok(parts
        .iter()
        .map(|part| part.trim_end())
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n\n"))
}

/// A table of the members, or of the instances of all shards.
pub(crate) fn members(resource: &Resource) -> String {
    let instances = list(&resource.status()["shards"]).iter().flat_map(|shard| list(&shard["instances"]));
    table(
        &list(&resource.status()["members"]).iter().chain(instances).cloned().collect::<Vec<_>>(),
        &MEMBER_FIELDS,
    )
}

/// Has a column for each field that some row has.
fn table(rows: &[Value], fields: &[&str]) -> String {
    let mut lines = vec![String::new(); rows.len() + 1];
    for field in fields.iter().filter(|field| rows.iter().any(|row| !row[field].is_null())) {
        let heading = field
            .chars()
            .flat_map(|it| it.is_uppercase().then_some('-').into_iter().chain(it.to_uppercase()));
        let cells = rows.iter().map(|row| match &row[field] {
            Value::Null => "-".to_owned(),
            Value::String(text) => terminal::line(text),
            other => other.to_string(),
        });
        let cells: Vec<String> = std::iter::once(heading.collect()).chain(cells).collect();
        let width = cells.iter().map(|cell| cell.chars().count()).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line = format!("{line}{cell:width$}   ");
        }
    }
    lines.iter().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cell_cannot_control_the_terminal_or_add_a_row() {
        let rows = [json!({"type": "Importing", "message": "table \"a\u{1b}[2J\r\nReady\u{202e}\""})];
        let shown = table(&rows, &["type", "message"]);
        assert_eq!(shown, "TYPE        MESSAGE\nImporting   table \"a\\u{1b}[2J\\r\\nReady\\u{202e}\"\n");
    }
}
