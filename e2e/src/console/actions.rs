//! The forms of a SyncCluster do what the user means, and say what has happened.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quartet_client::SyncClient;
use quartet_client::queue::{Consume, Publish};

use super::{CONSOLE, SYNC, form, open_all_forms};
use crate::browser::{SHOW_DEADLINE, Window};
use crate::sync_cluster::exclusive;
use crate::wait::until;

/// More than a member lists in one answer.
const QUEUES: usize = 1100;

pub(super) async fn check(window: &Window) -> Result<()> {
    let client = SyncClient::new(SYNC)?;
    let page = format!("{CONSOLE}/sync/default/sync");
    window.open(&page).await?;
    open_all_forms(window).await?;

    empty_field(window).await?;
    double_click(window, &client).await?;
    receipt_stays_with_its_message(window).await?;
    held_lock(window, &client).await?;
    dead_messages(window, &client).await?;
    many_tabs(window, &page).await?;
    many_queues(window, &client).await
}

/// Clicks the form's button, and waits for this text in the answer.
async fn send(window: &Window, operation: &str, answer: &str) -> Result<()> {
    window.click(&form(operation, "button")).await?;
    window.shows(&form(operation, "output"), answer).await
}

/// The browser points to the field, and sends nothing.
async fn empty_field(window: &Window) -> Result<()> {
    for (operation, field) in [("lock/renew", "fencing_token"), ("queue/ack", "msg_id")] {
        window.click(&form(operation, "button")).await?;
        let focused = window.run("return document.activeElement.name").await?;
        let answer = window.text(&form(operation, "output")).await?;
        ensure!(
            focused == field && answer.is_empty(),
            "{focused} has the focus, and the answer is {answer:?}"
        );
    }
    Ok(())
}

async fn double_click(window: &Window, client: &SyncClient) -> Result<()> {
    window.fill(&form("queue/publish", "[name=queue]"), "clicked").await?;
    send(window, "queue/publish", "msg_id").await?;

    let second_click = format!(
        "const button = document.querySelector({:?});
         button.dispatchEvent(new MouseEvent('click', {{detail: 2, bubbles: true, cancelable: true}}));
         return button.disabled",
        form("queue/publish", "button")
    );
    ensure!(window.run(&second_click).await? == false, "the second click sends a request");
    ensure!(client.queue("clicked").await?.ready == 1);
    Ok(())
}

async fn receipt_stays_with_its_message(window: &Window) -> Result<()> {
    send(window, "queue/consume", "receipt").await?;
    send(window, "queue/publish", "msg_id").await?;
    send(window, "queue/ack", "\"messages\": 1").await
}

async fn held_lock(window: &Window, client: &SyncClient) -> Result<()> {
    client.acquire(&exclusive("taken", "first-holder", Duration::from_mins(10))).await?;
    let resource = form("lock/acquire", "[name=resource]");
    window.fill(&resource, "taken").await?;
    send(window, "lock/acquire", "first-holder").await?;

    window.fill(&resource, "free").await?;
    send(window, "lock/acquire", "\"acquired\": true").await?;
    window.fill(&resource, "taken").await?;
    window.fill(&form("lock/acquire", "[name=wait_ms]"), "120000").await?;
    send(window, "lock/acquire", "Waiting for the answer").await?;
    window.shows("#locks", "1: console-example").await?;

    client.release_owner("first-holder").await?;
    window.shows(&form("lock/acquire", "output"), "\"resource\": \"taken\"").await
}

/// A queue stays in the table when all of its messages are dead.
async fn dead_messages(window: &Window, client: &SyncClient) -> Result<()> {
    client.publish(&Publish::one("doomed", "hello")).await?;
    let consume =
        Consume { queue: "doomed".into(), max: None, wait_ms: None, visibility_timeout_ms: Some(1) };
    until("the message to be dead", SHOW_DEADLINE, async || {
        client.consume(&consume).await?;
        ensure!(client.queue("doomed").await?.dead_lettered == 1, "it is still delivered");
        Ok(())
    })
    .await?;
    window.shows("#queues", "doomed.dlq").await?;
    window.shows("#queues tr[data-key=doomed] td.bad", "1").await
}

/// A browser has six connections for all tabs of a site.
async fn many_tabs(window: &Window, page: &str) -> Result<()> {
    let mut earlier = Vec::new();
    for _ in 0..6 {
        earlier.push(window.open_tab(page).await?);
        window.shows("#link", "live").await?;
    }
    send(window, "cache/put", "version").await?;

    while let Some(tab) = earlier.pop() {
        window.return_to(tab).await?;
    }
    Ok(())
}

async fn many_queues(window: &Window, client: &SyncClient) -> Result<()> {
    let messages: Vec<_> =
        (0..QUEUES).map(|number| Publish::one(format!("tenant-{number:04}"), "hello")).collect();
    for some in messages.chunks(100) {
        try_join_all(some.iter().map(|message| client.publish(message))).await?;
    }

    window.fill(".filter input", "tenant").await?;
    window.shows("#queues", "100 of 1,100 queues").await?;
    window.fill(".filter input", "1099").await?;
    window.shows("#queues", "tenant-1099").await
}
