//! `queue`: publishes and consumes messages of a SyncCluster.

use std::io::Write;
use std::time::Duration;

use anyhow::Context;
use clap::Subcommand;
use quartet_client::SyncClient;
use quartet_client::queue::{BATCH_BYTES_MAX, BATCH_MAX, Consume, Message, NewMessage, Publish, Settle};

use crate::args::To;
use crate::stdin;
use crate::values::{duration, millis};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Publishes a message and prints its ID; without a body or with -, publishes each line of standard input
    Publish {
        queue: String,
        body: Option<String>,
        /// Group: its messages are delivered in order, one at a time
        #[arg(long)]
        group: Option<String>,
        /// Delay before delivery
        #[arg(long, value_parser = duration)]
        delay: Option<Duration>,
    },
    /// Prints messages, one per line, and acknowledges them
    Consume {
        queue: String,
        /// Maximum number of messages
        #[arg(long, default_value = "1", value_parser = clap::value_parser!(u32).range(1..=100))]
        max: u32,
        /// How long to wait for the first message
        #[arg(long, value_parser = duration, default_value = "0s")]
        wait: Duration,
    },
    /// Prints the oldest messages as JSON without changing them
    Peek { queue: String },
}

pub(crate) async fn run(To { server, login, command }: To<Command>) -> anyhow::Result<()> {
    let client = SyncClient::with_credentials(&server, &login.credentials()?)
        .context("--server, --ca-file or --token")?;
    match command {
        Command::Publish { queue, body, group, delay } => {
            let delay_ms = delay.map(millis);
            let message = |body| NewMessage { group: group.clone(), delay_ms, ..NewMessage::text(body) };
            match body.filter(|body| body != stdin::NAME) {
                Some(body) => publish(&client, &queue, vec![message(body)]).await,
                None => publish_lines(&client, &queue, message).await,
            }
        }
        Command::Consume { queue, max, wait } => consume(&client, queue, max, wait).await,
        Command::Peek { queue } => {
            for message in client.peek(&queue).await?.messages {
                println!("{}", serde_json::to_string(&message)?);
            }
            Ok(())
        }
    }
}

async fn publish(client: &SyncClient, queue: &str, messages: Vec<NewMessage>) -> anyhow::Result<()> {
    let published = client.publish(&Publish::batch(queue, messages)).await?;
    for id in published.msg_ids.unwrap_or_default() {
        println!("{id}");
    }
    Ok(())
}

async fn publish_lines(
    client: &SyncClient,
    queue: &str,
    message: impl Fn(String) -> NewMessage,
) -> anyhow::Result<()> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for line in stdin::lines() {
        let line = line?;
        if batch.len() == BATCH_MAX || bytes + line.len() > BATCH_BYTES_MAX {
            publish(client, queue, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += line.len();
        batch.push(message(line));
    }
    if batch.is_empty() { Ok(()) } else { publish(client, queue, batch).await }
}

async fn consume(client: &SyncClient, queue: String, max: u32, wait: Duration) -> anyhow::Result<()> {
    let consume = Consume {
        queue: queue.clone(),
        max: Some(max),
        wait_ms: Some(millis(wait)),
        visibility_timeout_ms: None,
    };
    let messages = client.consume(&consume).await?.messages;
    if messages.is_empty() {
        return Ok(());
    }
    let mut out = std::io::stdout().lock();
    for Message { body, body_base64, .. } in &messages {
        writeln!(out, "{}", body.as_ref().or(body_base64.as_ref()).map_or("", String::as_str))?;
    }
    out.flush().context("cannot write the messages: they are not acknowledged")?;
    client.ack(&Settle::all(queue, &messages)).await?;
    Ok(())
}
