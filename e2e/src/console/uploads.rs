//! Uploads keep their content type, and none fails or ends unnoticed.

use anyhow::{Result, ensure};
use quartet_client::storage::s3::S3Key;
use reqwest::{Method, Response};
use serde_json::json;

use super::{CONSOLE, S3};
use crate::browser::Window;

pub(super) async fn check(window: &Window) -> Result<()> {
    s3(Method::PUT, "/site").await?;
    window.open(&format!("{CONSOLE}/storage/default/files?bucket=site")).await?;

    content_types(window).await?;
    leaving_asks(window).await?;
    window.fill(".filter input", "nothing").await?;
    window.shows("#objects", "No objects match").await?;

    window.open(&format!("{CONSOLE}/storage/default/files?bucket=missing")).await?;
    failures(window).await
}

/// Sends a request without a body. The type of what it stores is `text/x-stored`.
pub(super) async fn s3(method: Method, path: &str) -> Result<Response> {
    let key: S3Key =
        serde_json::from_value(json!({"accessKeyId": "quartet", "secretAccessKey": "quartet-dev"}))?;
    let signature = key.sign(method.as_str(), S3, path, "UNSIGNED-PAYLOAD", jiff::Timestamp::now());
    let mut request = quartet_client::http().build()?.request(method, format!("http://{S3}{path}"));
    for (name, value) in signature {
        request = request.header(name, value);
    }
    Ok(request
        .header("content-length", 0)
        .header("content-type", "text/x-stored")
        .send()
        .await?
        .error_for_status()?)
}

/// An object gets the type that the browser knows, or else keeps the one that it had.
async fn content_types(window: &Window) -> Result<()> {
    let folder = tempfile::tempdir()?;
    for (name, exists, wanted) in
        [("logo.png", false, "image/png"), ("index.html", true, "text/html"), ("page", true, "text/x-stored")]
    {
        let path = format!("/site/{name}");
        if exists {
            s3(Method::PUT, &path).await?;
        }
        std::fs::write(folder.path().join(name), "abc")?;
        window.choose_file("#upload input", &folder.path().join(name)).await?;
        if exists {
            window.confirm().await?;
        }
        window.shows(&format!("#objects tr[data-key='{name}']"), "3 B").await?;

        let stored = s3(Method::HEAD, &path).await?;
        ensure!(stored.headers()["content-type"] == wanted, "{name} has {:?}", stored.headers());
    }
    Ok(())
}

/// WebDriver answers this question of the browser by itself, so the test sends the event.
async fn leaving_asks(window: &Window) -> Result<()> {
    let asks = "return !dispatchEvent(new Event('beforeunload', {cancelable: true}))";
    let upload = "const chosen = new DataTransfer();
        chosen.items.add(new File(['abc'], 'pending'));
        Object.assign(document.querySelector('#upload input'), {files: chosen.files}).dispatchEvent(new Event('change'));";
    ensure!(
        window.run(&format!("{upload} {asks}")).await? == true,
        "leaving cancels an upload without a question"
    );

    window.shows("#objects", "pending").await?;
    ensure!(window.run(asks).await? == false, "leaving asks after the upload");
    Ok(())
}

async fn failures(window: &Window) -> Result<()> {
    let folder = tempfile::tempdir()?;
    window.drop_path("#upload", folder.path()).await?;
    window.shows(".uploads .bad", "Not stored: This is a folder").await?;

    std::fs::write(folder.path().join("report.txt"), "abc")?;
    window.drop_path("#upload", &folder.path().join("report.txt")).await?;
    window.shows(".uploads .bad:last-child", "Not stored: Bucket missing not found").await
}
