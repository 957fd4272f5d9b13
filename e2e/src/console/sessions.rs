//! A logout and a new token end a session on the server, and with it all of its pages.

use std::path::Path;

use anyhow::{Result, ensure};
use reqwest::StatusCode;

use super::{CONSOLE, FEW_MEMBERS, UP_WITHIN, during_dev};
use crate::browser::Window;
use crate::paths::Paths;
use crate::wait::until;

const COOKIE: &str = "quartet_console";

pub(super) async fn check(window: &Window, paths: &Paths, profile: &str) -> Result<()> {
    let data = tempfile::tempdir()?;
    // On a loopback address, the console has no login.
    let arguments = format!("{FEW_MEMBERS} --console 0.0.0.0:18080 --data {}", data.path().display());
    during_dev(paths, profile, &arguments, end_sessions(window, &data.path().join("console-token"))).await
}

async fn end_sessions(window: &Window, token_file: &Path) -> Result<()> {
    let http = quartet_client::http().build()?;
    until("the console to start", UP_WITHIN, async || {
        Ok(http.get(format!("{CONSOLE}/healthz")).send().await?)
    })
    .await?;
    let token = std::fs::read_to_string(token_file)?;
    let page = format!("{CONSOLE}/sync/default/sync?q=a%26b");
    let write = async |session: &str| {
        let request = http.post(format!("{CONSOLE}/api/sync/default/sync/cache/put"));
        let request =
            request.header("cookie", format!("{COOKIE}={session}")).body(r#"{"key": "a", "value": "b"}"#);
        anyhow::Ok(request.send().await?.status())
    };

    window.open(&page).await?;
    log_in(window, "wrong").await?;
    window.shows("main", "The token is wrong").await?;
    let session = log_in_to(window, &token, &page).await?;
    ensure!(write(&session).await?.is_success());

    let first = window.open_tab(&page).await?;
    window.click("form[action='/logout'] button").await?;
    window.find("#token").await?;
    window.return_to(first).await?;
    window.find("#token").await?;
    ensure!(write(&session).await? == StatusCode::UNAUTHORIZED, "the cookie works after the logout");

    let session = log_in_to(window, &token, &page).await?;
    std::fs::write(token_file, "another")?;
    window.find("#token").await?;
    ensure!(write(&session).await? == StatusCode::UNAUTHORIZED, "the cookie works with a new token");
    log_in_to(window, "another", &page).await.map(drop)
}

/// Logs in on the page that is open.
pub async fn log_in(window: &Window, token: &str) -> Result<()> {
    window.fill("#token", token).await?;
    window.click("main button").await
}

/// Returns the session's ID.
async fn log_in_to(window: &Window, token: &str, page: &str) -> Result<String> {
    log_in(window, token).await?;
    window.shows("#locks", "No locks match").await?;
    let reached = window.run("return location.href").await?;
    ensure!(reached == page, "the login leads to {reached}");
    window.cookie(COOKIE).await
}
