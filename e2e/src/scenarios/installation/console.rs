//! Two users with separate browsers use the console: log in, change the same table, see a blocker and a hanging
//! member, and run a curl command. The resources require tokens and TLS.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join;
use serde_json::json;

use super::safe_defaults::Shell;
use crate::browser::{Browser, Window};
use crate::console::sessions::log_in;
use crate::console::{HOSTILE, is_escaped};
use crate::faults::process;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::wait::until;
use crate::{galera_cluster, sync_cluster};

const SOON: Duration = Duration::from_mins(2);

pub(super) async fn used(stage: Stage) -> Result<()> {
    let tls = json!({"required": true});
    let spec = json!({"replicas": 3, "storage": {"size": "1Gi"}, "tls": tls});
    let of_locks = json!({"replicas": 3, "tls": tls});
    let shop = galera_cluster::Cluster::create(&stage, "shop", spec);
    let (shop, locks) = tokio::try_join!(shop, sync_cluster::Cluster::create(&stage, "locks", of_locks))?;
    let (url, token) = stage.console().await?;
    let pages = |kind: &str, name: &str| format!("{url}/{kind}/{}/{name}", stage.namespace);
    Browser::during(&Paths::find()?, async |browser| {
        let (one, other) = (browser.window().await?, browser.window().await?);
        one.open(&url).await?;
        log_in(&one, "wrong").await?;
        one.shows("main", "The token is wrong").await?;
        for window in [&one, &other] {
            window.open(&url).await?;
            log_in(window, &token).await?;
            window.shows("#live", "shop").await?;
        }
        products(&one, &other, &pages("galera", &shop.name)).await?;
        idle_blocker(&one, &shop).await?;
        one.open(&pages("sync", &locks.name)).await?;
        curl_command(&one, &locks).await?;
        hanging_member(&one, &locks).await
    })
    .await
}

async fn products(one: &Window, other: &Window, page: &str) -> Result<()> {
    for window in [one, other] {
        window.open(page).await?;
    }
    one.shows("#live", "There is no table of products yet").await?;
    one.click("button[data-call$='/products/table']").await?;
    one.shows("#live", "There are no products").await?;
    add(one, HOSTILE, "12.50", "3").await?;
    other.shows("#products", HOSTILE).await?;
    is_escaped(other).await?;
    // The form keeps its input when another user changes the list.
    other.click("#products button[data-fill]").await?;
    other.fill("#product [name=stock]", "4").await?;
    add(one, "Soap", "1,99", "100").await?;
    other.shows("#products", "Soap").await?;
    ensure!(other.run("return document.querySelector('#product [name=stock]').value").await? == "4");
    other.click("#product button").await?;
    other.shows("#product output", "Saved").await?;
    one.shows("#products", "4").await?;
    // Connections are distributed, so another member serves the page at some point.
    let first = one.text("#current-node").await?;
    until("another member to serve the page", SOON, async || {
        ensure!(other.text("#current-node").await? != first, "it shows only {first}");
        Ok(())
    })
    .await?;
    one.screenshot("galeracluster").await?;
    one.click("#products button[data-confirm*='Soap']").await?;
    one.confirm().await?;
    other.shows_no_more("#products", "Soap").await
}

async fn add(window: &Window, name: &str, price: &str, stock: &str) -> Result<()> {
    for (field, text) in [("name", name), ("price", price), ("stock", stock)] {
        window.fill(&format!("#product [name={field}]"), text).await?;
    }
    window.click("#product button").await?;
    window.shows("#product output", "Added").await
}

/// One session locks the products and does nothing, and the other one waits for it.
async fn idle_blocker(window: &Window, shop: &galera_cluster::Cluster) -> Result<()> {
    shop.sql(0, "CREATE USER clerk@localhost; GRANT ALL ON quartet_console.products TO clerk@localhost")
        .await?;
    let statements = "BEGIN; SELECT id FROM quartet_console.products FOR UPDATE;\n\\! sleep 45";
    let client = [
        "mariadb",
        "--no-defaults",
        "--skip-ssl",
        "--socket=/run/mysqld/mysqld.sock",
        "--user=clerk",
        "-e",
        statements,
    ];
    let pod = shop.pod(0);
    let hold = || shop.stage.exec(&pod, &client);
    tokio::select! {
        ended = try_join(hold(), hold()) => bail!("the page has shown no blocker: {ended:?}"),
        shown = window.shows("#queries", "idle in transaction blocks others") => shown,
    }
}

/// The command works with the keys of the Secret that the page names.
async fn curl_command(window: &Window, locks: &sync_cluster::Cluster) -> Result<()> {
    let secret = format!("{}-token-app", locks.name);
    window.shows("#curl-help", &secret).await?;
    let curl = window.run("return document.querySelector('.curl').textContent").await?;
    let curl = curl.as_str().context("the page has no curl command")?;
    ensure!(curl.contains(r#""Authorization: Bearer $TOKEN""#) && curl.contains("https://"), "{curl}");

    let script = format!(r#"cd "$(mktemp -d)" && echo "$CA_CRT" >ca.crt && {curl}"#);
    Shell::new(&locks.stage, &[&locks.name]).await?.prints(&secret, &script, r#""acquired":true"#).await?;
    window.click("form[data-api$='/lock/acquire'] button").await?;
    window.shows("form[data-api$='/lock/acquire'] output", "fencing_token").await
}

async fn hanging_member(window: &Window, locks: &sync_cluster::Cluster) -> Result<()> {
    window.shows("#members", "locks-2").await?;
    let target = locks.target(2).await?;
    let fault = process::pause(&target).await?;
    window.shows("#members", "does not answer").await?;
    window.shows("#link", "live").await?;
    fault.heal().await?;
    window.shows_no_more("#members", "does not answer").await
}
