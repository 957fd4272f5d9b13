//! `report`. A part that cannot be read has its error in the file.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::args::Report;
use crate::kubectl::{list, name, text};
use crate::redact::{self, Secrets};
use crate::resource::Resource;
use crate::status;

const KINDS: [&str; 7] = ["statefulsets", "deployments", "pods", "pvc", "services", "pdb", "networkpolicies"];
const LOGS: [&str; 4] = ["logs", "--timestamps", "--tail=5000", "--limit-bytes=8000000"];

/// A heading and its content.
type Part = (String, Result<String>);

pub(crate) async fn write(resource: &Resource, options: &Report) -> Result<()> {
    let mut parts = vec![
        ("status".to_owned(), status::describe(resource).await),
        ("versions".to_owned(), resource.kubectl.run(&["version"]).await),
        (resource.to_string(), yaml(resource.object.clone(), resource)),
    ];
    for kind in KINDS {
        parts.push((
            kind.to_owned(),
            resource.children(kind).await.and_then(|all| yaml(all.into(), resource)),
        ));
    }
    parts.push(("events".to_owned(), events(resource).await));
    let secrets =
        Secrets::read(resource).await.context("the Secrets are needed to remove their values from the logs");
    let secrets = match secrets {
        Ok(secrets) => {
            parts.extend(logs(resource).await.unwrap_or_else(|error| vec![("logs".to_owned(), Err(error))]));
            parts.push((
                "log of the operator".to_owned(),
                operator_log(resource, &options.operator_namespace).await,
            ));
            secrets
        }
        Err(error) => {
            parts.push(("logs".to_owned(), Err(error)));
            Secrets::default()
        }
    };
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    let path = options
        .output
        .clone()
        .unwrap_or_else(|| format!("quartet-report-{}-{time}.txt", resource.name()).into());
    let file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
    let mut file = file.with_context(|| format!("cannot write {}", path.display()))?;
    for (heading, content) in parts {
        let content = content.unwrap_or_else(|error| {
            let why = crate::terminal::lines(&format!("{error:#}"));
            eprintln!("warning: {heading} not included: {why}");
            format!("Not included: {why}")
        });
        writeln!(file, "==> {heading}\n{}\n", crate::terminal::lines(secrets.remove(content).trim_end()))?;
    }
    println!("Wrote {}. Read it before you share it: logs can quote statements and data.", path.display());
    Ok(())
}

fn yaml(mut objects: Value, resource: &Resource) -> Result<String> {
    redact::fields(&mut objects, list(&resource.spec()["env"]));
    Ok(serde_norway::to_string(&objects)?)
}

/// Selects by name, to include objects that no longer exist.
async fn events(resource: &Resource) -> Result<String> {
    let all = resource.kubectl.json(&["get", "events", "--sort-by=.metadata.creationTimestamp"]).await?;
    let own = format!("-{}-", resource.name());
    let line = |event: &Value| {
        let (object, time) = (&event["involvedObject"], &event["metadata"]["creationTimestamp"]);
        let fields =
            [time, &event["type"], &object["kind"], &object["name"], &event["reason"], &event["message"]];
        format!("-{}-", text(&object["name"])).contains(&own).then(|| fields.map(text).join("  ") + "\n")
    };
    Ok(list(&all["items"]).iter().filter_map(line).collect())
}

async fn logs(resource: &Resource) -> Result<Vec<Part>> {
    let mut parts = Vec::new();
    for pod in resource.children("pods").await? {
        eprintln!("Reading the logs of {}", name(&pod));
        for container in
            ["initContainerStatuses", "containerStatuses"].iter().flat_map(|it| list(&pod["status"][it]))
        {
            let runs = [("previous log", "--previous=true"), ("log", "--previous=false")];
            for (title, option) in runs.into_iter().skip(usize::from(container["restartCount"] == 0)) {
                let container = text(&container["name"]);
                let log = resource
                    .kubectl
                    .run(&[LOGS, [name(&pod), "--container", container, option]].concat())
                    .await;
                parts.push((format!("{title} of {}/{container}", name(&pod)), log));
            }
        }
    }
    Ok(parts)
}

async fn operator_log(resource: &Resource, namespace: &str) -> Result<String> {
    let arguments = [&LOGS[..], &["--selector=app.kubernetes.io/name=quartet-operator"]].concat();
    let log = resource.kubectl.in_namespace(namespace).run(&arguments).await?;
    anyhow::ensure!(
        !log.is_empty(),
        "no operator runs in the namespace {namespace}; set --operator-namespace"
    );
    let names = |line: &str, name: &str| {
        line.split(|it: char| !it.is_alphanumeric() && it != '-').any(|word| word == name)
    };
    Ok(log
        .split_inclusive('\n')
        .filter(|line| names(line, resource.name()) && names(line, resource.namespace()))
        .collect())
}
