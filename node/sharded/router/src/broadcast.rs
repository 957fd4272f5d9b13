//! Messages between routers. They travel as notifications of PostgreSQL, so routers need not know each other.
//!
//! A router sends through one shard and listens on all. A message can be lost when a primary fails.

use std::sync::Arc;
use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_client::database::INTERNAL_USER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::deadlock::Waiter;
use crate::instance::QueryError;
use crate::server::Router;
use crate::sessions::CancelKey;
use crate::shards::Target;
use crate::wire::{Backend, Reader};

const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Messages that a version does not know are ignored.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Message {
    Cancel(CancelKey),
    /// The definitions in this database have changed. With the ID of the router that has changed them.
    Definitions(String, u64),
    Waiting(Waiter),
}

impl Router {
    pub(crate) async fn broadcast(&self, message: &Message) {
        // Plain data can always be serialized.
        let payload = escape_literal(&serde_json::to_string(message).unwrap_or_default());
        let sql = format!("SET LOCAL synchronous_commit = off; NOTIFY {}, {payload}", self.channel());
        let shards = self.settings.borrow().shards;
        for target in (0..shards).filter_map(|shard| self.shards.topology.primary(shard)) {
            let sent = async { self.shards.at("postgres", &target).await?.query(&sql).await };
            if matches!(timeout(SEND_TIMEOUT, sent).await, Ok(Ok(_))) {
                return;
            }
        }
    }

    pub(crate) async fn definitions_changed(&self, database: &str) {
        self.catalogs.forget(database);
        self.broadcast(&Message::Definitions(database.to_owned(), self.id)).await;
    }

    /// A name that users cannot know, because they may notify and listen, too.
    fn channel(&self) -> String {
        let password =
            self.shards.users.password(INTERNAL_USER).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
        let digest = Sha256::digest(format!("channel {password}"));
        format!("quartet_{:x}", digest.first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }

    async fn receive(&self, target: &Target) -> Result<(), QueryError> {
        let mut admin = self.shards.at("postgres", target).await?;
        // The connection is busy from here on, so it never returns to the pool.
        admin.query(&format!("LISTEN {}", self.channel())).await?;
        admin.send(&[]).await?;
        while let Some(frame) = admin.next_message().await? {
            let mut body = Reader::new(frame.body);
            if frame.tag != Backend::NotificationResponse {
                continue;
            }
            let (_process, _channel, payload) = (body.u32()?, body.text()?, body.text()?);
            match serde_json::from_str(&payload) {
                Ok(Message::Cancel(key)) => drop(self.sessions.cancel(key)),
                Ok(Message::Definitions(database, from)) if from != self.id => {
                    self.catalogs.forget(&database);
                }
                Ok(Message::Waiting(waiter)) => self.waiters.record(waiter),
                Ok(Message::Definitions(..)) | Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Runs as long as the router.
pub(crate) async fn listen(router: Arc<Router>, shard: u16) {
    loop {
        if let Some(target) = router.shards.topology.primary(shard)
            && let Err(error) = router.receive(&target).await
        {
            tracing::debug!(why = error.describe(), shard, "cannot listen to other routers");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
