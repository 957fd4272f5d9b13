//! The clients of the compared systems.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use super::super::http::Connection;
use super::super::rates;
use super::super::resp::Redis;
use super::jetstream::JetStream;

pub(super) const BODY_BYTES: usize = 256;
/// The queue that all clients share.
const SHARED: &str = "jobs";

/// The repeated operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Acquires and releases the client's own lock. On etcd with the mutex of its client, and one lease per client.
    Lock,
    /// The same with one lock, for which all clients wait.
    HandOver,
    /// The cheapest lock on etcd, without waiting: creates a key with a lease if it does not exist, then deletes it.
    PutIfAbsent,
    /// Publishes this number of messages to the shared queue.
    Publish(usize),
    /// Consumes this number of messages from the shared queue, and acknowledges them.
    Consume(usize),
    /// Publishes, consumes and acknowledges a message in the client's own queue.
    Deliver,
    /// Writes and reads the client's own value.
    Cache,
    /// Sends this number of commands in a pipeline, with the protocol of Redis.
    Redis(super::redis::Test, usize),
    /// Runs the script of a rate limiter.
    Script(super::script::Keys),
    /// Increments a durable counter that all clients share. `redis-benchmark` cannot send a MULTI.
    Count(Counting),
    /// A worker of this library runs a backlog of empty jobs.
    Jobs(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Counting {
    Plain,
    InMulti,
    /// The MULTI also increments a counter of the client.
    WithOwnKey,
}

pub(super) struct Client {
    work: Work,
    protocol: Protocol,
    name: String,
    /// The name of its lock, queue or key.
    target: String,
    /// Its publish request, built only once.
    messages: String,
}

pub(super) enum Protocol {
    Quartet(Connection),
    JetStream(JetStream),
    Redis(Redis),
}

impl Client {
    pub(super) fn new(protocol: Protocol, work: Work, number: usize) -> Self {
        let name = format!("client{number:02}");
        let body = "x".repeat(BODY_BYTES);
        let is_shared = matches!(work, Work::HandOver | Work::Publish(_) | Work::Consume(_));
        let target = if is_shared { SHARED.to_owned() } else { name.clone() };
        let count = if let Work::Publish(count) = work { count } else { 1 };

        let messages = match (&protocol, count) {
            (Protocol::Quartet(_), 1) => json!({"queue": target, "body": body}).to_string(),
            (Protocol::Quartet(_), _) => {
                json!({"queue": target, "messages": vec![json!({"body": body}); count]}).to_string()
            }
            (Protocol::JetStream(stream), _) => stream.publication(&body, count),
            (Protocol::Redis(_), _) => String::new(),
        };
        Self { work, protocol, name, target, messages }
    }

    /// The number of messages in its queue that are not acknowledged.
    pub(super) async fn backlog(&mut self) -> Result<u64> {
        match &mut self.protocol {
            Protocol::Redis(_) => bail!("this client has no queue"),
            Protocol::JetStream(stream) => stream.messages().await,
            Protocol::Quartet(connection) => {
                let (_, answer) = connection.get(&format!("/queue?queue={}", self.target)).await?;
                let queue: Value = serde_json::from_slice(&answer)?;
                let (Some(ready), Some(in_flight)) = (queue["ready"].as_u64(), queue["in_flight"].as_u64())
                else {
                    bail!("/queue returned {queue}")
                };
                Ok(ready + in_flight)
            }
        }
    }

    /// Deletes all messages in its queue.
    pub(super) async fn purge(&mut self) -> Result<()> {
        match &mut self.protocol {
            Protocol::Redis(_) => bail!("this client has no queue"),
            Protocol::JetStream(stream) => stream.purge().await,
            Protocol::Quartet(connection) => {
                let (status, _) = connection.delete(&format!("/queue?queue={}", self.target)).await?;
                ensure!(status == 200, "DELETE /queue returned {status}");
                Ok(())
            }
        }
    }
}

impl rates::Client for Client {
    async fn operate(&mut self) -> Result<()> {
        let Self { work, protocol, name, target, messages } = self;
        match (protocol, *work) {
            (Protocol::Quartet(connection), Work::Lock | Work::HandOver) => {
                let wait_ms = if *work == Work::Lock { 0 } else { 60_000 };
                let owner = format!(r#""resource":"{target}","owner":"{name}""#);
                let lock = format!(r#"{{{owner},"mode":"exclusive","ttl_ms":60000,"wait_ms":{wait_ms}}}"#);
                let token = &ask(connection, "/lock/acquire", &lock).await?["fencing_token"];
                post(connection, "/lock/release", &format!(r#"{{{owner},"fencing_token":{token}}}"#)).await?;
            }
            (Protocol::JetStream(stream), Work::Publish(count)) => stream.publish(messages, count).await?,
            (Protocol::JetStream(stream), Work::Consume(count)) => stream.consume(count).await?,
            (Protocol::Quartet(connection), Work::Publish(_)) => {
                post(connection, "/queue/publish", messages).await?;
            }
            (Protocol::Quartet(connection), Work::Consume(count)) => {
                consume(connection, target, count).await?;
            }
            (Protocol::Quartet(connection), Work::Deliver) => {
                post(connection, "/queue/publish", messages).await?;
                consume(connection, target, 1).await?;
            }
            (Protocol::Quartet(connection), Work::Cache) => {
                let put = format!(r#"{{"key":"{target}","value":"{}"}}"#, "x".repeat(BODY_BYTES));
                post(connection, "/cache/put", &put).await?;
                let (status, _) = connection.get(&format!("/cache/get?key={target}")).await?;
                // The cache may drop any value.
                ensure!([200, 404].contains(&status), "/cache/get returned {status}");
            }
            (Protocol::Redis(redis), Work::Count(counting)) => {
                let shared = "INCR counter".to_owned();
                let commands = match counting {
                    Counting::Plain => vec![shared],
                    Counting::InMulti => vec!["MULTI".into(), shared, "EXEC".into()],
                    Counting::WithOwnKey => {
                        vec!["MULTI".into(), shared, format!("INCR {name}"), "EXEC".into()]
                    }
                };
                redis.pipeline(&commands).await?;
            }
            (_, work) => bail!("this client cannot do {work:?}"),
        }
        Ok(())
    }
}

/// Copies the IDs and receipts as text, because parsing would cost this unoptimized program more than the servers.
async fn consume(connection: &mut Connection, queue: &str, count: usize) -> Result<()> {
    let consume = format!(r#"{{"queue":"{queue}","max":{count},"visibility_timeout_ms":600000}}"#);
    let answer = String::from_utf8(post(connection, "/queue/consume", &consume).await?)?;
    let named = |message: &str| {
        let mut fields = message.split(',');
        Some(format!("{{{},{}}}", fields.next()?, fields.next()?))
    };
    let named: Vec<_> = answer.split('{').skip(2).filter_map(named).collect();
    ensure!(named.len() == count, "{} messages, not {count}", named.len());
    let messages = format!(r#"{{"queue":"{queue}","messages":[{}]}}"#, named.join(","));
    post(connection, "/queue/ack", &messages).await.map(drop)
}

async fn ask(connection: &mut Connection, path: &str, body: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&post(connection, path, body).await?)?)
}

async fn post(connection: &mut Connection, path: &str, body: &str) -> Result<Vec<u8>> {
    let (status, answer) = connection.post(path, body).await?;
    ensure!(status == 200, "{path} returned {status}: {}", String::from_utf8_lossy(&answer));
    Ok(answer)
}
