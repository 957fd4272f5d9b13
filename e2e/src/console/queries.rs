//! The page of a database that is large and busy, and whose clients read from delayed replicas.

use anyhow::{Result, bail, ensure};
use serde_json::json;
use tokio::task::JoinSet;

use super::{CONSOLE, application, with_database};
use crate::browser::{SHOW_DEADLINE, Window};
use crate::paths::Paths;
use crate::wait::until;

/// The places in the router's pool with `max_connections: 50`.
const PLACES: usize = 27;

pub(super) async fn check(window: &Window, paths: &Paths, profile: &str) -> Result<()> {
    let data = tempfile::tempdir()?;
    let spec = json!({
        "reads": {"from": "replica", "maxLag": "1h"},
        "replication": {"applyDelay": "5s"},
        "parameters": {"max_connections": 50},
    });
    let work = async {
        polling_is_not_counted(window).await?;
        written_row_leaves_the_sequence_usable(window).await?;
        many_rows(window).await?;
        query_on_a_replica(window).await?;
        age_of_a_query(window).await?;
        full_pool(window).await
    };
    with_database(window, (paths, profile), data.path(), spec, Box::pin(work)).await
}

async fn polling_is_not_counted(window: &Window) -> Result<()> {
    window.shows("#data", "There are no rows").await?;
    window.shows("#queries", "No query is running").await?;
    window.run("location.reload()").await?;
    window.shows("#statements", "There were no statements").await
}

async fn written_row_leaves_the_sequence_usable(window: &Window) -> Result<()> {
    let client = application().await?;
    for _ in 0..4 {
        window.click("#write-data").await?;
        window.shows("form.write output", "was written to store-shard-").await?;
        client.batch_execute("INSERT INTO data (value) VALUES ('of the application')").await?;
    }
    Ok(())
}

async fn many_rows(window: &Window) -> Result<()> {
    let client = application().await?;
    for _ in 0..4 {
        client
            .batch_execute("INSERT INTO data (value) SELECT 'has a 7' FROM generate_series(1, 5000)")
            .await?;
    }
    window.shows("#shards", " KiB").await?;
    window.shows("#data", "Only the rows with the highest keys").await?;

    window.fill(".filter input", "7").await?;
    window.shows("#data tr[data-key='7']", "hello").await?;
    window.shows_no_more("#data", "not on replicas yet").await?;
    window.fill(".filter input", "it's not there").await?;
    window.shows("#data", "No rows match").await
}

async fn query_on_a_replica(window: &Window) -> Result<()> {
    let client = application().await?;
    let cancel = client.cancel_token();
    // It only reads, which a query with `pg_sleep` is not known to do.
    let slow = "SELECT count(*) FROM data, generate_series(1, 100000) AS a, generate_series(1, 100000) AS b WHERE id = 1";
    let running = tokio::spawn(async move { client.batch_execute(slow).await });

    window.shows("#queries", "generate_series").await?;
    let server = window.text("#queries td").await?;
    window.shows(&format!("#shards tr[data-key='{server}']"), "replica").await?;

    cancel.cancel_query(tokio_postgres::NoTls).await?;
    ensure!(running.await?.is_err(), "the query has ended by itself");
    window.shows("#queries", "No query is running").await
}

/// A new query in an old transaction is young.
async fn age_of_a_query(window: &Window) -> Result<()> {
    let client = application().await?;
    client.batch_execute("BEGIN; SELECT pg_sleep(3)").await?;
    let running = client.batch_execute("SELECT pg_sleep(600), 'second'");
    let listed = async {
        window.shows("#queries", "'second'").await?;
        let ages = "return [4, 5].map((at) => parseInt(document.querySelector('#queries tbody tr').cells[at].textContent))";
        let [query, transaction]: [u64; 2] = serde_json::from_value(window.run(ages).await?)?;
        ensure!(query + 2 <= transaction, "the query is {query} s old, and its transaction {transaction} s");
        Ok(client.cancel_token().cancel_query(tokio_postgres::NoTls).await?)
    };
    tokio::select! {
        ended = running => bail!("the query has ended: {ended:?}"),
        listed = listed => listed,
    }
}

/// The holder of a session's lock is idle, and in no transaction.
async fn full_pool(window: &Window) -> Result<()> {
    let holder = application().await?;
    holder.batch_execute("SELECT pg_advisory_lock(1)").await?;
    let mut waiting = JoinSet::new();
    for _ in 0..2 * PLACES {
        let client = application().await?;
        waiting.spawn(
            async move { client.batch_execute("BEGIN; SELECT pg_advisory_xact_lock(1); COMMIT").await },
        );
    }

    // The other sections wait for the pool.
    window.shows(".slow[data-key=tables]", "may be outdated").await?;
    window.open(&format!("{CONSOLE}/sharded/default/store?q=new")).await?;
    until("the blocker to be listed first", SHOW_DEADLINE, async || {
        let first = window.text(".part:not(.slow) #queries tbody tr").await?;
        ensure!(first.contains("idle blocks others"), "it is {first}");
        let blocked = window.text("#queries").await?.matches("blocked by").count();
        ensure!(blocked >= PLACES - 1, "{blocked} queries are blocked");
        Ok(())
    })
    .await?;
    window.screenshot("full-pool").await
}
