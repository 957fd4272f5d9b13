//! The console in a browser while a primary and a member fail, in read-only mode, and when its token changes. The
//! resources require tokens and TLS.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::json;

use crate::browser::{Browser, Window};
use crate::cluster::OPERATOR_NAMESPACE;
use crate::command::Command;
use crate::console::sessions::log_in;
use crate::faults::process;
use crate::kubectl::Kubectl;
use crate::machine::tools;
use crate::paths::Paths;
use crate::stage::{Stage, text_of};
use crate::wait::until;
use crate::{sharded_database, storage_cluster};

/// Also long enough for the kubelet to update the file of a Secret.
const SOON: Duration = Duration::from_mins(3);

pub(super) async fn run(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    let tls = json!({"required": true});
    let database = json!({
        "shards": 1, "replicasPerShard": 1, "router": {"replicas": 1}, "storage": {"size": "512Mi"}, "tls": tls,
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigserial PRIMARY KEY, value text)"}],
        "sharding": [{"table": "data", "column": "id", "hash": {}}],
        "reads": {"from": "replica"},
        "users": [{"name": "app", "database": "app"}],
    });
    let (store, files) = tokio::try_join!(
        sharded_database::Cluster::create(&stage, "store", database),
        storage_cluster::Cluster::create(&stage, "files", json!({"tls": tls}))
    )?;
    let (url, token) = stage.console().await?;
    let read_only_url = start_read_only_console(&stage, &paths).await?;

    Browser::during(&paths, async |browser| {
        let window = browser.window().await?;
        window.open(&format!("{url}/sharded/{}/store", stage.namespace)).await?;
        log_in(&window, &token).await?;
        killed_primary(&window, &store).await.context("a killed primary")?;

        window.open(&format!("{url}/storage/{}/files", stage.namespace)).await?;
        member_down(&window, &files).await.context("a member that is down")?;

        read_only(&window, &stage, &read_only_url).await.context("the read-only mode")?;
        new_token(&window, &stage, &read_only_url).await.context("a new token")
    })
    .await
}

async fn killed_primary(window: &Window, store: &sharded_database::Cluster) -> Result<()> {
    let write = async |value| {
        window.fill("form.write [name=value]", value).await?;
        window.click("#write-data").await?;
        window.shows("#data", value).await
    };
    window.shows("#queries", "No query is running").await?;
    write("before").await?;

    let primary = store.primary(0).await?;
    process::kill(&primary).await?;
    window.shows("#history", &primary.pod).await?;
    window.shows("#link", "live").await?;

    store.stage.wait_pod(&primary.pod, Some(&primary), SOON).await?;
    store.ready(SOON).await?;
    window.shows("#queries", "No query is running").await?;
    write("after").await
}

async fn member_down(window: &Window, files: &storage_cluster::Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("report.txt");
    std::fs::write(&file, "hello")?;
    window.choose_file("#upload input", &file).await?;
    window.shows("#files", "report.txt").await?;

    // The console asks this member first.
    let fault = process::pause(&files.target(0).await?).await?;
    window.shows("#nodes .state.bad", "down").await?;
    window.shows("#health", &files.pod(0)).await?;
    window.shows(".part:not(.slow) #files", "report.txt").await?;

    fault.heal().await?;
    files.ready(SOON).await?;
    window.shows_no_more("#nodes", "down").await
}

/// Starts the chart's console alone, with its defaults, because other scenarios use the shared one. Returns its URL.
async fn start_read_only_console(stage: &Stage, paths: &Paths) -> Result<String> {
    set_token(stage, "first").await?;
    let image = &stage.images.as_ref().context("this scenario needs the local images")?.operator;
    let values = [
        format!("watchNamespace={}", stage.namespace),
        format!("image.operator.repository={}", image.repository),
        format!("image.operator.tag={}", image.tag),
        "image.pullPolicy=IfNotPresent".to_owned(),
        "console.existingSecret=own-console".to_owned(),
    ];
    let objects = Command::new(tools::path(paths, "helm"))
        .args(["template", "own", "--show-only", "templates/console.yaml", "--namespace", &stage.namespace])
        .arg(paths.checkout().join("charts/quartet"))
        .args(["--set-string", &values.join(",")]);
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, objects.text().await?)?;
    Kubectl::for_stage(paths, stage).await?.run().args(["apply", "-f"]).arg(file.path()).text().await?;

    let url = stage.service_url("own-console", 8080).await?;
    until("the console to start", SOON, async || {
        stage.get_json_with(&format!("{url}/api"), Some("first")).await
    })
    .await?;
    Ok(url)
}

/// The Secret has the key of the shared operator, which creates the console's users.
async fn set_token(stage: &Stage, token: &str) -> Result<()> {
    let shared =
        Api::<Secret>::namespaced(stage.client.clone(), OPERATOR_NAMESPACE).get("quartet-console").await?;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "own-console"},
        "stringData": {"token": token, "key": text_of(&shared, "key")?},
    });
    stage.apply(&secret.to_string()).await.map(drop)
}

async fn read_only(window: &Window, stage: &Stage, url: &str) -> Result<()> {
    window.open(&format!("{url}/storage/{}/files", stage.namespace)).await?;
    log_in(window, "first").await?;
    window.shows("header", "read-only").await?;
    window.shows("#files", "report.txt").await?;

    let controls = window.run("return document.querySelectorAll('main button, #forms').length").await?;
    ensure!(controls == 0, "the page has {controls} buttons and forms");
    let delete = "return fetch(document.querySelector('#files a[download]').href, {method: 'DELETE'}).then((it) => it.status)";
    let status = window.run(delete).await?;
    ensure!(status == 403, "a deletion gets the status {status}");
    Ok(())
}

async fn new_token(window: &Window, stage: &Stage, url: &str) -> Result<()> {
    set_token(stage, "second").await?;
    let api = format!("{url}/api");
    until("the new token to work", SOON, async || stage.get_json_with(&api, Some("second")).await).await?;

    // The open page has turned into the login.
    log_in(window, "first").await?;
    window.shows("main", "The token is wrong").await?;
    log_in(window, "second").await?;
    window.shows("#files", "report.txt").await
}
