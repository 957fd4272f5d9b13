//! Tests the web console of `quartet-node dev` in a real browser: every page and its buttons.

mod actions;
mod connection;
mod failover;
mod moves;
mod queries;
pub mod sessions;
mod uploads;

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::try_join_all;
use quartet_client::lock::{Acquire, Mode};
use quartet_client::queue::Publish;
use quartet_client::signature::{ALGORITHM, sign_text};
use quartet_client::{StorageClient, SyncClient};
use reqwest::Method;
use serde_json::{Value, json};

use crate::browser::{Browser, SHOW_DEADLINE, Window};
use crate::checks::with_dev;
use crate::paths::Paths;
use crate::wait::until;

/// Not the ports in the README, which may be in use.
const CONSOLE: &str = "http://127.0.0.1:18080";
const SYNC: &str = "http://127.0.0.1:18101";
const STORAGE: &str = "http://127.0.0.1:18001";
const S3: &str = "127.0.0.1:19001";
const ARGUMENTS: &str = "--console 127.0.0.1:18080 --http-base 18101 --storage-base 18001 --s3-base 19001 --database 127.0.0.1:15400";
/// Only the least that `dev` can start.
const FEW_MEMBERS: &str = "--members 1 --http-base 18101 --redis-base 0 --storage-base 0";
const UP_WITHIN: Duration = Duration::from_mins(2);
/// If a page does not escape this text, it shows an image and changes its title.
pub const HOSTILE: &str = "<img src=x onerror=document.title='taken'>";
/// More than a member lists in one answer.
const LOCKS: usize = 1100;

pub async fn check(paths: &Paths, profile: &str) -> Result<()> {
    Browser::during(paths, async |browser| {
        let window = browser.window().await?;
        let data = tempfile::tempdir()?;
        let arguments = format!("{ARGUMENTS} --data {}", data.path().display());
        during_dev(paths, profile, &arguments, Box::pin(pages(&window, paths, data.path()))).await?;

        Box::pin(sessions::check(&window, paths, profile)).await.context("sessions")?;
        Box::pin(queries::check(&window, paths, profile)).await.context("a busy database")?;
        Box::pin(moves::check(&window, paths, profile)).await.context("a move")
    })
    .await
}

/// Returns when the next `dev` can take the same ports, which a killed process keeps for a moment.
async fn during_dev(
    paths: &Paths,
    profile: &str,
    arguments: &str,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    with_dev(paths, profile, "console", arguments, work).await?;
    until("dev to end", UP_WITHIN, async || {
        for port in [18080, 18101, 15400] {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        }
        Ok(())
    })
    .await
}

async fn all_ready(count: usize) -> Result<()> {
    let http = quartet_client::http().build()?;
    until("all resources to be ready", UP_WITHIN, async || {
        let fleet: Value = http.get(format!("{CONSOLE}/api")).send().await?.json().await?;
        let resources = fleet["resources"].as_array().context("no resources")?;
        ensure!(resources.len() == count && resources.iter().all(|it| it["ready"] == true), "{fleet}");
        Ok(())
    })
    .await
}

/// Runs `dev` with a database of two shards, unless `changes` to its spec say otherwise, and opens its page.
async fn with_database(
    window: &Window,
    (paths, profile): (&Paths, &str),
    data: &Path,
    changes: Value,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let mut spec = json!({
        "shards": 2,
        "databases": [{"name": "app", "initSql": "CREATE TABLE data (id bigserial PRIMARY KEY, value text)"}],
        "sharding": [{"table": "data", "column": "id", "hash": {}}],
        "users": [{"name": "app", "database": "app"}],
    });
    for (field, value) in changes.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let file = data.join("spec.json");
    std::fs::write(
        &file,
        json!({"kind": "ShardedDatabase", "metadata": {"name": "store"}, "spec": spec}).to_string(),
    )?;

    let arguments = format!(
        "{FEW_MEMBERS} --console 127.0.0.1:18080 --database 127.0.0.1:15400 --database-spec {} --data {}",
        file.display(),
        data.display()
    );
    let work = async {
        all_ready(2).await?;
        window.open(&format!("{CONSOLE}/sharded/default/store")).await?;
        window.shows("#tables", "public.data").await?;
        work.await
    };
    during_dev(paths, profile, &arguments, Box::pin(work)).await
}

async fn pages(window: &Window, paths: &Paths, data: &Path) -> Result<()> {
    all_ready(3).await?;
    unknown_pages(window).await.context("unknown pages")?;
    overview(window).await.context("overview")?;
    sync(window).await.context("SyncCluster")?;
    actions::check(window).await.context("the forms of a SyncCluster")?;
    connection::check(window).await.context("a lost connection")?;
    storage(window, paths).await.context("StorageCluster")?;
    uploads::check(window).await.context("uploads")?;
    sharded(window).await.context("ShardedDatabase")?;
    failover::check(window, data).await.context("a failover")?;
    failover::crashes(window, data).await.context("crashes")
}

/// People get a page that leads back to the overview, programs get JSON.
async fn unknown_pages(window: &Window) -> Result<()> {
    for path in ["/nothing", "/apiary", "/sync/default", "/sync/default/nothing"] {
        window.open(&format!("{CONSOLE}{path}")).await?;
        window.shows("main .notice", "not found").await?;
        window.click("main a").await?;
        window.shows("h1", "Overview").await?;
    }
    window.open(&format!("{CONSOLE}/api/nothing")).await?;
    window.shows("body", r#""code":"not_found""#).await
}

async fn overview(window: &Window) -> Result<()> {
    window.open(CONSOLE).await?;
    window.shows("#link", "live").await?;
    window.shows("#live", "3 of 3 ready").await?;
    window.fill(".filter input", "storage").await?;
    window.shows_no_more("#live", "SyncCluster").await?;
    window.shows("#live", "StorageCluster").await?;
    window.fill(".filter input", "x").await?;
    window.shows("#live", "No resource").await?;
    window.open(CONSOLE).await?;
    window.screenshot("overview").await
}

async fn begins_with_health(window: &Window, address: &str) -> Result<()> {
    window.shows(".head + #live > #health:first-child", "Ready").await?;
    window.shows("#fullness", " %").await?;
    window.shows("#last-backup", "None").await?;
    window.shows("#connect", address).await
}

/// CSS selector of a part of an operation's form.
fn form(operation: &str, part: &str) -> String {
    format!("form[data-api$='/{operation}'] {part}")
}

async fn open_all_forms(window: &Window) -> Result<()> {
    let open = "document.querySelectorAll('details').forEach((it) => { it.removeAttribute('name'); it.open = true; })";
    window.run(open).await.map(drop)
}

async fn sync(window: &Window) -> Result<()> {
    window.click("a[href='/sync/default/sync']").await?;
    begins_with_health(window, SYNC).await?;
    window.fill(&form("lock/acquire", "[name=resource]"), HOSTILE).await?;
    window.fill(&form("lock/acquire", "[name=owner]"), HOSTILE).await?;
    let curl = window.text(&form("lock/acquire", ".curl")).await?;
    ensure!(
        curl.contains(&format!("curl -s '{SYNC}/lock/acquire'")) && curl.contains("\"exclusive\""),
        "{curl}"
    );
    window.click(&form("lock/acquire", "button")).await?;
    window.shows(&form("lock/acquire", "output"), "\"acquired\": true").await?;
    window.shows("#locks", HOSTILE).await?;
    is_escaped(window).await?;
    // The other forms now contain the resource, the owner and the fencing token.
    open_all_forms(window).await?;
    window.click(&form("lock/release", "button")).await?;
    window.shows(&form("lock/release", "output"), "\"released\": true").await?;
    window.shows_no_more("#locks", HOSTILE).await?;

    // So do the names of a queue and of a key.
    window.fill(&form("queue/publish", "[name=queue]"), "mail").await?;
    window.fill(&form("cache/put", "[name=key]"), "welcome").await?;
    for (operation, shown) in [
        ("queue/publish", "msg_id"),
        ("queue/peek", "hello"),
        ("queue/consume", "receipt"),
        ("queue/ack", "\"messages\": 1"),
        ("cache/put", "version"),
        ("cache/get", "hello"),
    ] {
        window.click(&form(operation, "button")).await?;
        window.shows(&form(operation, "output"), shown).await?;
    }
    // Errors of the members are shown unchanged.
    window.fill(&form("cache/get", "[name=key]"), "nothing").await?;
    window.click(&form("cache/get", "button")).await?;
    window.shows(&form("cache/get", "output.bad"), "no value").await?;
    deletions(window).await?;
    many_locks(window).await
}

/// Forms that delete something ask first, and delete only what was named.
async fn deletions(window: &Window) -> Result<()> {
    let client = SyncClient::new(SYNC)?;
    for (resource, owner) in [("kept", "worker"), ("released", "worker#2/a")] {
        let (resource, owner) = (resource.to_owned(), owner.to_owned());
        client
            .acquire(&Acquire {
                resource,
                owner,
                mode: Mode::Exclusive,
                ttl_ms: Some(600_000),
                wait_ms: None,
            })
            .await?;
    }
    client.publish(&Publish::one("mail", "hello")).await?;
    window.fill(&form("lock/owner/{owner}", "[name=owner]"), "worker#2/a").await?;
    let release = form("lock/owner/{owner}", "button");
    for (button, name) in [
        (release.as_str(), "worker#2/a"),
        ("form[data-api$='/queue'][data-method=DELETE] button", "mail"),
        (&form("cache/delete", "button"), "welcome"),
    ] {
        window.click(button).await?;
        let question = window.decline().await?;
        ensure!(question.contains(name), "{question}");
    }
    window.shows("#locks", "worker#2/a").await?;
    ensure!(client.queue("mail").await?.ready == 1 && client.cache_get("welcome").await?.is_some());
    window.click(&release).await?;
    window.confirm().await?;
    window.shows_no_more("#locks", "worker#2/a").await?;
    ensure!(client.lock("kept").await?.holders.len() == 1, "the lock of another owner was released");
    client.release_owner("worker").await?;
    Ok(())
}

async fn many_locks(window: &Window) -> Result<()> {
    let client = SyncClient::new(SYNC)?;
    let acquire = |number: usize| {
        let (client, resource) = (client.clone(), format!("orders/{number:04}"));
        let owner = format!("worker-{}", number % 7);
        let acquire =
            Acquire { resource, owner, mode: Mode::Exclusive, ttl_ms: Some(600_000), wait_ms: None };
        async move { client.acquire(&acquire).await }
    };
    for some in (0..LOCKS).collect::<Vec<_>>().chunks(100) {
        try_join_all(some.iter().map(|number| acquire(*number))).await?;
    }
    for queue in ["jobs", HOSTILE] {
        client.publish(&Publish::one(queue, "hello")).await?;
    }
    window.shows("#live", "100 of 1,100 locks").await?;
    window.shows("#queues", HOSTILE).await?;
    is_escaped(window).await?;
    long_table_has_a_hint(window).await?;
    window.screenshot("synccluster").await?;
    window.fill(".filter input", "1099").await?;
    window.shows("#locks", "orders/1099").await?;
    window.shows_no_more("#locks", "orders/0001").await?;
    window.shows("#queues", "No queues with messages match").await?;
    window.fill(".filter input", "nothing").await?;
    window.shows("#locks", "No locks match").await
}

/// The lower edge of the table shows a hint, until the last row is in sight.
async fn long_table_has_a_hint(window: &Window) -> Result<()> {
    let at_edge = "const table = document.querySelector('#locks .scroll');
        table.scrollIntoView({block: 'center'});
        const {left, bottom} = table.getBoundingClientRect();
        const hint = () => document.elementFromPoint(left + 10, bottom - 10) === table ? table.dataset.more : null;
        return [table.scrollHeight, 0].map((top) => { table.scrollTop = top; return hint(); })";
    let hints = window.run(at_edge).await?;
    ensure!(hints == json!([null, "Scroll to see all 100 rows"]), "{hints}");
    Ok(())
}

async fn storage(window: &Window, paths: &Paths) -> Result<()> {
    window.open(&format!("{CONSOLE}/storage/default/files")).await?;
    begins_with_health(window, S3).await?;
    let folder = paths.output().join("uploads");
    std::fs::create_dir_all(&folder)?;
    let file = folder.join("report.txt");
    std::fs::write(&file, "hello")?;
    window.choose_file("#upload input", &file).await?;
    window.shows("#files", "report.txt").await?;
    window.shows("#files", "node-1").await?;
    let client = StorageClient::new(STORAGE)?;
    client.put(HOSTILE, "hello").await?;
    window.shows("#files", HOSTILE).await?;
    is_escaped(window).await?;
    // Files are downloaded, never opened as a page of the console.
    let download = "const done = arguments[0]; return fetch(document.querySelector('#files a[download=\"report.txt\"]').href)\
                    .then(async (it) => [await it.text(), it.headers.get('content-type'), it.headers.get('content-security-policy')])";
    let found = window.run(download).await?;
    let expected = json!(["hello", "application/octet-stream", "sandbox; default-src 'none'"]);
    ensure!(found == expected, "{found}");
    let recovered = "Copies on node-1: 0 created, 0 failed.";
    window.shows("#replication", "No copies are missing").await?;
    window.click("#nodes button").await?;
    window.shows("#nodes output", recovered).await?;
    window.screenshot("storagecluster").await?;
    focus_stays(window, &client).await?;
    window.shows("#nodes output", recovered).await.context("after live updates")?;
    window.click("#files button[data-confirm*='report.txt']").await?;
    window.confirm().await?;
    window.shows_no_more("#files", "report.txt").await?;
    bucket(window, &file).await?;
    ensure!(client.list("report", None, 1).await?.files.is_empty(), "an upload to a bucket is in /files");
    Ok(())
}

/// An upload goes into the open bucket, and asks before it replaces an object.
async fn bucket(window: &Window, file: &Path) -> Result<()> {
    uploads::s3(Method::PUT, "/reports").await?;
    window.open(&format!("{CONSOLE}/storage/default/files?bucket=reports")).await?;
    window.choose_file("#upload input", file).await?;
    window.shows("#objects", "report.txt").await?;
    std::fs::write(file, "abc")?;
    window.choose_file("#upload input", file).await?;
    window.confirm().await?;
    // The MD5 of the new content.
    window.shows("#objects", "900150983cd24fb0").await?;
    presigned_form(window, file).await?;
    window.open(&format!("{CONSOLE}/storage/default/files")).await?;
    window.shows("#buckets", "6 B").await?;
    window.open(&format!("{CONSOLE}/storage/default/files?bucket=reports")).await?;
    window.shows("#usage", "6 B").await?;
    window.screenshot("bucket").await?;
    window.click("#objects td a[href$='folder=forms%2F']").await?;
    window.shows("#objects h2", "forms").await?;
    let download =
        "return fetch(document.querySelector('#objects a[download]').href).then((it) => it.text())";
    ensure!(window.run(download).await? == "abc");
    window.click("#objects button").await?;
    window.confirm().await?;
    window.shows("#objects", "There are no objects").await?;
    window.choose_file("#upload input", file).await?;
    window.shows("#objects", "report.txt").await
}

/// The browser sends the file, of 3 bytes, straight to S3. It is stored in `forms/`.
async fn presigned_form(window: &Window, file: &Path) -> Result<()> {
    let (scope, back) = ("20260101/us-east-1/s3/aws4_request", format!("{CONSOLE}/"));
    for (size_max, shown) in [(2, "EntityTooLarge"), (3, "Overview")] {
        let mut fields = json!({"bucket": "reports", "success_action_redirect": back, "x-amz-algorithm": ALGORITHM,
            "x-amz-credential": format!("quartet/{scope}")});
        let conditions =
            json!([fields, ["starts-with", "$key", "forms/"], ["content-length-range", 1, size_max]]);
        let policy = json!({"expiration": "2999-01-01T00:00:00Z", "conditions": conditions});
        let policy = BASE64_STANDARD.encode(policy.to_string());
        fields["x-amz-signature"] = sign_text("quartet-dev", scope, &policy).into();
        (fields["policy"], fields["key"]) = (policy.into(), "forms/${filename}".into());
        // A page of another site. Those of the console may send forms only to itself.
        window.open(&format!("{STORAGE}/healthz")).await?;
        let page = format!(
            "document.body.innerHTML = '<form method=post enctype=multipart/form-data action=http://{S3}/reports>\
             <input type=file name=file><button name=go>Send</button></form>';
             for (const [name, value] of Object.entries({fields}))
                 document.forms[0].prepend(Object.assign(document.createElement('input'), {{ name, value }}));"
        );
        window.run(&page).await?;
        window.choose_file("[name=file]", file).await?;
        window.click("button").await?;
        window.shows(":root", shown).await?;
    }
    Ok(())
}

/// A focused button keeps its file while other rows come and go, and no other button takes its place.
async fn focus_stays(window: &Window, client: &StorageClient) -> Result<()> {
    let focused = async || window.run("return document.activeElement.dataset.confirm ?? null").await;
    let chosen = client.put("chosen", "hello").await?.file_key;
    window.shows("#files", "chosen").await?;
    window.run("document.querySelector('#files button[data-confirm*=chosen]').focus()").await?;
    let above = client.put("above", "hello").await?.file_key;
    window.shows("#files", "above").await?;
    ensure!(focused().await? == "Delete chosen?", "a new row changed the focused button");
    client.delete(above).await?;
    window.shows_no_more("#files", "above").await?;
    ensure!(focused().await? == "Delete chosen?", "a deleted row changed the focused button");
    client.delete(chosen).await?;
    window.shows_no_more("#files", "chosen").await?;
    ensure!(focused().await?.is_null(), "the button of another file got the focus");
    Ok(())
}

async fn sharded(window: &Window) -> Result<()> {
    window.open(&format!("{CONSOLE}/sharded/default/store")).await?;
    begins_with_health(window, "127.0.0.1:15400").await?;
    window.shows("#tables", "public.data").await?;
    window.shows("#tables", "Shard 1").await?;
    running_query(window).await?;
    window.fill("form.write [name=table]", "other").await?;
    window.click("#write-data").await?;
    window.shows("form.write output.bad", "table: must be").await?;
    window.fill("form.write [name=table]", "data").await?;
    for (value, shard) in [
        (HOSTILE, "store-shard-0"),
        ("2", "store-shard-0"),
        ("3", "-0"),
        ("4", "-0"),
        ("5", "-0"),
        ("six", "store-shard-1"),
    ] {
        window.fill("form.write [name=value]", value).await?;
        window.click("#write-data").await?;
        window.shows("form.write output", shard).await?;
        window.click("#read-data").await?;
        window.shows("#data", value).await?;
    }
    is_escaped(window).await?;
    until("a primary and a replica in each shard", SHOW_DEADLINE, async || {
        let roles =
            "return [...document.querySelectorAll('#shards .state.good')].map((it) => it.textContent).sort()";
        let roles = window.run(roles).await?;
        ensure!(roles == json!(["primary", "primary", "replica", "replica"]), "{roles}");
        Ok(())
    })
    .await?;
    window.shows("#routers", "store-router-0").await?;
    window.shows("#statements", "one primary").await?;
    window.screenshot("shardeddatabase").await
}

/// A client of the database.
async fn application() -> Result<tokio_postgres::Client> {
    let uri = "postgresql://app:app@127.0.0.1:15400/app";
    let (client, connection) = tokio_postgres::connect(uri, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A transaction is listed while it is open.
async fn running_query(window: &Window) -> Result<()> {
    let client = application().await?;
    client.batch_execute("BEGIN").await?;
    client.batch_execute(&format!("DELETE FROM data WHERE id = 7 AND value = $${HOSTILE}$$")).await?;
    window.shows("#queries", "idle in transaction").await?;
    window.shows("#queries", "<img src=x").await?;
    is_escaped(window).await?;
    client.batch_execute("ROLLBACK").await?;
    window.shows("#queries", "No query is running").await
}

/// Fails if a stored HOSTILE text was interpreted as HTML.
pub async fn is_escaped(window: &Window) -> Result<()> {
    let found = window.run("return [document.title, document.querySelectorAll('#live img').length]").await?;
    ensure!(found[0] != "taken" && found[1] == 0, "a name was interpreted as HTML: {found}");
    Ok(())
}
