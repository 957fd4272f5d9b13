//! Messages between routers. They travel as notifications of PostgreSQL, so routers need not know each other.
//!
//! A router sends through one shard and listens on all. A message can be lost when a primary fails.

use std::sync::Arc;
use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_client::database::INTERNAL_USER;
use quartet_pgwire::{Backend, Reader};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::control::holds::Hold;
use crate::control::interrupts::{CancelKey, ServerProcess, Verdict};
use crate::shards::Shards;
use crate::shards::connection::QueryError;
use crate::shards::topology::Target;

const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Messages that a version does not know are ignored.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Message {
    Cancel(CancelKey),
    /// A user has called `pg_cancel_backend`. The router that has the session answers.
    CancelProcess {
        request: u64,
        process: u32,
        user: String,
    },
    Verdict {
        request: u64,
        verdict: Verdict,
    },
    /// The definitions in this database have changed. With the ID of the router that has changed them.
    Definitions(String, u64),
    Waiting(Waiter),
    Hold(Hold),
}

/// A session that waits for a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) id: u32,
    pub(crate) began_us: i64,
    pub(crate) backends: Vec<ServerProcess>,
}

impl Shards {
    pub(crate) async fn broadcast(&self, message: &Message) {
        // Plain data can always be serialized.
        let payload = escape_literal(&serde_json::to_string(message).unwrap_or_default());
        let sql = format!("SET LOCAL synchronous_commit = off; NOTIFY {}, {payload}", self.channel());
        for target in (0..self.count()).filter_map(|shard| self.topology.primary(shard)) {
            let sent = async { self.at("postgres", &target).await?.query(&sql).await };
            if matches!(timeout(SEND_TIMEOUT, sent).await, Ok(Ok(_))) {
                return;
            }
        }
    }

    /// A name that users cannot know, because they may notify and listen, too.
    fn channel(&self) -> String {
        let password = self.users.password(INTERNAL_USER).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
        let digest = Sha256::digest(format!("channel {password}"));
        format!("quartet_{:x}", digest.first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }

    async fn receive(
        &self,
        target: &Target,
        handle: &impl Fn(Message) -> Option<Message>,
    ) -> Result<(), QueryError> {
        let mut admin = self.at("postgres", target).await?;
        // The connection is busy from here on, so it never returns to the pool.
        admin.query(&format!("LISTEN {}", self.channel())).await?;
        admin.send(&[]).await?;
        while let Some(frame) = admin.next_message().await? {
            let mut body = Reader::new(frame.body);
            if frame.tag != Backend::NotificationResponse {
                continue;
            }
            let (_process, _channel, payload) = (body.u32()?, body.text()?, body.text()?);
            if let Some(answer) = serde_json::from_str(&payload).ok().and_then(handle) {
                self.broadcast(&answer).await;
            }
        }
        Ok(())
    }
}

/// Runs as long as the router. `handle` may return an answer.
pub(crate) async fn listen(shards: Arc<Shards>, shard: u16, handle: impl Fn(Message) -> Option<Message>) {
    loop {
        if let Some(target) = shards.topology.primary(shard)
            && let Err(error) = shards.receive(&target, &handle).await
        {
            tracing::debug!(why = error.describe(), shard, "cannot listen to other routers");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
