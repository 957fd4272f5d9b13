//! Two users with separate browsers use the console: log in, change the same table, and see a member hang.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::browser::{Browser, Window};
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
        log_in(&one, &url, "wrong").await?;
        one.shows("main", "The token is wrong").await?;
        for window in [&one, &other] {
            log_in(window, &url, &token).await?;
            window.shows("#live", "shop").await?;
        }
        products(&one, &other, &pages("galera", &shop.name)).await?;
        hanging_member(&one, &locks, &pages("sync", &locks.name)).await
    })
    .await
}

async fn log_in(window: &Window, url: &str, token: &str) -> Result<()> {
    window.open(url).await?;
    window.fill("#token", token).await?;
    window.click("main button").await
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
    // Connections are distributed, so the two windows are served by different members at some point.
    until("different members to serve both windows", SOON, async || {
        let (first, second) = (one.text("#current-node").await?, other.text("#current-node").await?);
        ensure!(first != second, "both are served by {first}");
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

async fn hanging_member(window: &Window, locks: &sync_cluster::Cluster, page: &str) -> Result<()> {
    window.open(page).await?;
    window.shows("#members", "locks-2").await?;
    let target = locks.target(2).await?;
    let fault = process::pause(&target).await?;
    window.shows("#members", "does not answer").await?;
    window.shows("#link", "live").await?;
    fault.heal().await?;
    window.shows_no_more("#members", "does not answer").await
}
