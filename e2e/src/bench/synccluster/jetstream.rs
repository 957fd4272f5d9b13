//! A minimal client of NATS JetStream, for one work-queue stream with one pull consumer.

use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use uuid::Uuid;

use super::super::http::Connection;

/// The name of the stream, its subject and its consumer.
const NAME: &str = "jobs";

pub(super) struct JetStream {
    connection: Connection,
    /// The subject of all replies.
    inbox: String,
}

impl JetStream {
    pub(super) async fn open(address: SocketAddr) -> Result<Self> {
        let mut connection = Connection::open(address).await?;
        let inbox = format!("_INBOX.{:08x}", Uuid::new_v4().as_fields().0);
        let options = json!({"verbose": false, "headers": true, "no_responders": true});
        connection.write(&[format!("CONNECT {options}\r\nSUB {inbox} 1\r\n").as_bytes()]).await?;
        Ok(Self { connection, inbox })
    }

    /// Succeeds if it exists already.
    pub(super) async fn create_stream(&mut self) -> Result<()> {
        let stream = json!({"name": NAME, "retention": "workqueue", "storage": "file", "num_replicas": 3});
        self.ask(&format!("STREAM.CREATE.{NAME}"), &stream).await.map(drop)
    }

    /// Succeeds if it exists already. It has as many replicas as the stream.
    pub(super) async fn create_consumer(&mut self) -> Result<()> {
        let consumer = json!({"stream_name": NAME, "config": {
            "durable_name": NAME, "ack_policy": "explicit", "ack_wait": 600_000_000_000_u64, "max_ack_pending": -1,
        }});
        self.ask(&format!("CONSUMER.CREATE.{NAME}.{NAME}"), &consumer).await.map(drop)
    }

    pub(super) async fn purge(&mut self) -> Result<()> {
        self.ask(&format!("STREAM.PURGE.{NAME}"), &json!({})).await.map(drop)
    }

    /// The number of messages that are not acknowledged.
    pub(super) async fn messages(&mut self) -> Result<u64> {
        let info = self.ask(&format!("STREAM.INFO.{NAME}"), &json!({})).await?;
        info["state"]["messages"].as_u64().with_context(|| format!("no number of messages in {info}"))
    }

    /// The request for [`Self::publish`].
    pub(super) fn publication(&self, body: &str, count: usize) -> String {
        self.request(NAME, body).repeat(count)
    }

    /// Sends all messages at once, and then waits until each is stored.
    pub(super) async fn publish(&mut self, publication: &str, count: usize) -> Result<()> {
        self.connection.write(&[publication.as_bytes()]).await?;
        for _ in 0..count {
            let (_, reply) = self.next().await?;
            ensure!(reply.starts_with(b"{\"stream\""), "not stored: {}", String::from_utf8_lossy(&reply));
        }
        Ok(())
    }

    /// Pulls this number of messages, acknowledges all at once, and then waits until each of those is confirmed.
    pub(super) async fn consume(&mut self, count: usize) -> Result<()> {
        let pull = self.request(&format!("$JS.API.CONSUMER.MSG.NEXT.{NAME}.{NAME}"), &count.to_string());
        self.connection.write(&[pull.as_bytes()]).await?;
        let mut acknowledgements = String::new();
        for _ in 0..count {
            let (head, _) = self.next().await?;
            let reply_to = head.rsplit(' ').nth(1).context("a message has no subject for its reply")?;
            acknowledgements += &self.request(reply_to, "");
        }
        self.connection.write(&[acknowledgements.as_bytes()]).await?;
        for _ in 0..count {
            let (head, body) = self.next().await?;
            ensure!(body.is_empty(), "not a confirmation: {head}");
        }
        Ok(())
    }

    async fn ask(&mut self, subject: &str, body: &Value) -> Result<Value> {
        let request = self.request(&format!("$JS.API.{subject}"), &body.to_string());
        self.connection.write(&[request.as_bytes()]).await?;
        let reply: Value = serde_json::from_slice(&self.next().await?.1)?;
        ensure!(reply["error"].is_null(), "{subject}: {}", reply["error"]);
        Ok(reply)
    }

    fn request(&self, subject: &str, body: &str) -> String {
        format!("PUB {subject} {} {}\r\n{body}\r\n", self.inbox, body.len())
    }

    /// The next message: its line `MSG SUBJECT SUBSCRIPTION [REPLY-TO] BYTES`, and its body.
    async fn next(&mut self) -> Result<(String, Vec<u8>)> {
        loop {
            let head = self.connection.line().await?;
            if head.starts_with("MSG ") {
                let length: usize = head.rsplit(' ').next().unwrap_or_default().parse()?;
                let mut body = self.connection.read(length + 2).await?;
                body.truncate(length);
                return Ok((head, body));
            } else if head == "PING" {
                self.connection.write(&[b"PONG\r\n"]).await?;
            } else if head.starts_with("HMSG ") {
                // Only errors have headers here.
                bail!("JetStream answered {}", self.connection.line().await?);
            } else {
                ensure!(head.starts_with("INFO "), "NATS sent {head}");
            }
        }
    }
}
