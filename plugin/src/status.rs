//! `status`. Its tables show the fields that a kind has, so they are made from JSON.

use std::io::{ErrorKind, Write};

use anyhow::Result;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use quartet_crds::common::BackupStatus;
use quartet_input::terminal;
use serde_json::{Value, json};

use crate::kubectl::list;
use crate::objects;
use crate::progress;
use crate::resource::Resource;

const MEMBER_FIELDS: [&str; 11] = [
    "name",
    "role",
    "state",
    "partitionsLed",
    "position",
    "receivedLsn",
    "lagBytes",
    "replayLagBytes",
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
    let conditions = list(&resource.object["status"]["conditions"]);
    let children = resource.kubectl.run(&["get", "pods,pvc", &resource.selector()]).await;
    // If the pods cannot be read, the last part says so.
    let pods = if resource.is_ready() { resource.members().await.ok() } else { None };
    let parts = [
        headline(resource),
        standby(&resource.status.backup, Timestamp::now()).unwrap_or_default(),
        pods.as_deref().and_then(contradiction).unwrap_or_default(),
        table(&progress::rows(&resource.object["status"]), &["task", "pod", "startedAt", "progress"]),
        table(conditions, &["type", "status", "reason", "message"]),
        members(resource),
        history(&resource.object["status"]),
        details(resource)?,
        backups(resource),
        children.unwrap_or_else(|error| format!("Pods and volumes are unknown: {error:#}")),
    ];

    let shown: Vec<_> = parts.iter().map(|part| part.trim_end()).filter(|part| !part.is_empty()).collect();
    Ok(shown.join("\n\n"))
}

/// A table of the members, or of the instances of all shards.
pub(crate) fn members(resource: &Resource) -> String {
    let rows: Vec<_> = listed(&resource.object["status"]).cloned().collect();
    table(&rows, &MEMBER_FIELDS)
}

fn listed(status: &Value) -> impl Iterator<Item = &Value> {
    let instances = list(&status["shards"]).iter().flat_map(|shard| list(&shard["instances"]));
    list(&status["members"]).iter().chain(instances)
}

/// The members' last failures and the shards' last changes of primary, the oldest first.
fn history(status: &Value) -> String {
    let failures = listed(status).filter_map(|member| {
        let failure = member.get("lastFailure")?;
        Some(json!({"at": failure["at"], "pod": member["name"], "happened": failure["message"]}))
    });
    let changes = list(&status["shards"]).iter().filter_map(|shard| {
        let change = shard.get("lastPrimaryChange")?;
        let how = if change["planned"] == true { "switchover" } else { "failover" };
        let happened = format!("became the primary in a {how} from {}", change["from"].as_str()?);
        Some(json!({"at": change["at"], "pod": change["to"], "happened": happened}))
    });

    let mut rows: Vec<_> = failures.chain(changes).collect();
    rows.sort_by(|left, right| left["at"].as_str().cmp(&right["at"].as_str()));
    table(&rows, &["at", "pod", "happened"])
}

fn headline(resource: &Resource) -> String {
    let problem = problem(resource).map_or_default(|problem| format!(" {problem}"));
    if !resource.is_observed() {
        format!("{resource}: the operator has not seen the current spec. If that lasts, check that it runs.")
    } else if resource.is_ready() {
        format!("{resource} is Ready, with {} members.{problem}", resource.status.member_summary)
    } else {
        format!("{resource} is NOT Ready. {}{problem}", resource.explain("Ready"))
    }
}

/// The lag is by this machine's clock, so it also grows while no operator updates the status.
fn standby(status: &BackupStatus, now: Timestamp) -> Option<String> {
    let restore = status.standby().filter(|restore| restore.is_following())?;
    let until = restore.replayed_until.as_ref()?.0;
    let lag = SignedDuration::from_secs(now.duration_since(until).as_secs().max(0));
    Some(format!(
        "It is a standby, and serves no clients. A promotion keeps all writes until {until}, {lag:#} ago."
    ))
}

/// None if the resource is not Degraded, or if Ready says the same.
pub(crate) fn problem(resource: &Resource) -> Option<String> {
    let degraded = resource.explain("Degraded");
    let is_news = resource.holds("Degraded") && !resource.explain("Ready").starts_with(&degraded);
    is_news.then(|| format!("Problem: {degraded}"))
}

/// A warning if the pods of a Ready resource are not all Ready. Only the operator updates the status.
fn contradiction(pods: &[Pod]) -> Option<String> {
    let unready = pods.iter().find(|pod| !objects::is_ready(pod))?;
    Some(format!(
        "Warning: pod {} is not Ready, so this status and its roles may be out of date. If that lasts, check that the operator runs.",
        objects::name(unready)
    ))
}

fn details(resource: &Resource) -> Result<String> {
    let status = &resource.object["status"];
    let present: serde_json::Map<_, _> = DETAILS
        .into_iter()
        .filter_map(|field| Some((field.to_owned(), status.get(field)?.clone())))
        .collect();
    if present.is_empty() { Ok(String::new()) } else { Ok(serde_norway::to_string(&present)?) }
}

fn backups(resource: &Resource) -> String {
    match list(&resource.object["status"]["backups"]) {
        [] if resource.object["spec"]["backup"].is_null() => "No backups: spec.backup is not set.".to_owned(),
        [] => "No backups are listed.".to_owned(),
        all => {
            let newest = &all[..all.len().min(BACKUPS_SHOWN)];
            format!(
                "Backups: {}\n{}",
                all.len(),
                table(newest, &["name", "completedAt", "bytes", "verified", "base"])
            )
        }
    }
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
    use clap::Parser;

    use super::*;
    use crate::args::Args;
    use crate::resource::Kind;

    #[test]
    fn the_first_line_names_the_problem_once() {
        let kubectl = Args::parse_from(["x", "status", "storage/files"]).kubectl;
        let first_line = |ready: [&str; 2], degraded: [&str; 2]| {
            let conditions = [("Ready", ready), ("Degraded", degraded)].map(|(name, [status, reason])| {
                json!({"type": name, "status": status, "reason": reason, "message": "Why.",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"})
            });
            let object = json!({"kind": "StorageCluster", "metadata": {"namespace": "shop", "name": "files"},
                "status": {"conditions": conditions, "memberSummary": "3/3"}});
            headline(&Resource::read(&kubectl, Kind::Storage, object).unwrap())
        };
        let (ready, lost) = (["True", "AllMembersReady"], ["True", "FilesLost"]);

        for (line, end) in [
            (first_line(ready, ["False", "Healthy"]), "Ready, with 3/3 members."),
            (first_line(ready, lost), "Ready, with 3/3 members. Problem: FilesLost: Why."),
            (first_line(["False", "Growing"], lost), "NOT Ready. Growing: Why. Problem: FilesLost: Why."),
            (first_line(["False", "DataLost"], ["True", "DataLost"]), "NOT Ready. DataLost: Why."),
        ] {
            assert_eq!(line, format!("StorageCluster shop/files is {end}"));
        }
    }

    #[test]
    fn a_standby_shows_its_lag_until_it_is_promoted() {
        let (until, now) = ("2026-01-01T00:00:00Z", "2026-01-01T00:01:10.5Z".parse().unwrap());
        let line = |promoted: Option<&str>| {
            let restore =
                json!({"startedAt": until, "standby": true, "replayedUntil": until, "promotedAt": promoted});
            standby(&serde_json::from_value(json!({"restore": restore})).unwrap(), now)
        };
        assert!(line(None).unwrap().ends_with("until 2026-01-01T00:00:00Z, 1m 10s ago."));
        assert_eq!(line(Some(until)), None);
    }

    #[test]
    fn failures_and_changes_of_primary_are_listed_in_order() {
        let failed = json!({"name": "a-0", "lastFailure": {"at": "03", "message": "out of memory"}});
        let change = json!({"at": "02", "from": "a-0", "to": "a-1", "planned": false});
        let status =
            json!({"shards": [{"instances": [failed, {"name": "a-1"}], "lastPrimaryChange": change}]});
        let lines = [
            "AT   POD   HAPPENED",
            "02   a-1   became the primary in a failover from a-0",
            "03   a-0   out of memory",
        ];
        assert_eq!(history(&status).lines().collect::<Vec<_>>(), lines);
        assert_eq!(history(&json!({"members": [{"name": "a-0"}]})).trim(), "");
    }

    #[test]
    fn an_unready_pod_contradicts_a_ready_status() {
        let pod = |name: &str, ready: &str| -> Pod {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
        };
        assert_eq!(contradiction(&[pod("demo-0", "True")]), None);
        assert!(contradiction(&[pod("demo-0", "True"), pod("demo-1", "False")]).unwrap().contains("demo-1"));
    }

    #[test]
    fn a_cell_cannot_control_the_terminal_or_add_a_row() {
        let rows = [json!({"type": "Importing", "message": "table \"a\u{1b}[2J\r\nReady\u{202e}\""})];
        let shown = table(&rows, &["type", "message"]);
        assert_eq!(shown, "TYPE        MESSAGE\nImporting   table \"a\\u{1b}[2J\\r\\nReady\\u{202e}\"\n");
    }
}
