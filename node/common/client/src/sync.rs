//! A client for SyncCluster. It does not retry: only the caller knows which requests can be repeated.

use std::time::Duration;

use reqwest::{RequestBuilder, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cache::{Cached, Delete, Deleted as CacheDeleted, Put, Written};
use crate::error::ClientError;
use crate::lock::{Acquire, Grant, LockStatus, Locks, OwnerReleased, Release, Released, Renew};
use crate::queue::{
    Consume, Consumed, Deleted, Peeked, Publish, Published, QueueStatus, Queues, Settle, Settled,
};
use crate::request::{self, Credentials, accepted, json, unanswered};
use crate::status::{RaftStatus, Status};

/// Client for one member or a Service. Cheap to clone; clones share connections.
#[derive(Clone, Debug)]
pub struct SyncClient {
    http: reqwest::Client,
    base: Url,
    timeout: Duration,
    key: Option<String>,
}

impl SyncClient {
    /// `base` is a URL such as `http://demo:8100`.
    pub fn new(base: &str) -> Result<Self, ClientError> {
        Self::with_credentials(base, &Credentials::default())
    }

    pub fn with_credentials(base: &str, credentials: &Credentials) -> Result<Self, ClientError> {
        Self::with_http(credentials.client(base)?, base)
    }

    pub fn with_http(http: reqwest::Client, base: &str) -> Result<Self, ClientError> {
        Ok(Self { http, base: request::base(base)?, timeout: Duration::from_secs(10), key: None })
    }

    /// Timeout of each request, in addition to the time that it waits for a lock or message. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Adds an idempotency key to every POST. Use one key for one request and its retries.
    #[must_use]
    pub fn keyed(&self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self.clone() }
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.key.is_some()
    }

    pub(crate) fn unkeyed(&self) -> Self {
        Self { key: None, ..self.clone() }
    }

    pub async fn acquire(&self, acquire: &Acquire) -> Result<Grant, ClientError> {
        self.post(&["lock", "acquire"], acquire, acquire.wait_ms).await
    }

    pub async fn renew(&self, renew: &Renew) -> Result<Grant, ClientError> {
        self.post(&["lock", "renew"], renew, None).await
    }

    pub async fn release(&self, release: &Release) -> Result<Released, ClientError> {
        self.post(&["lock", "release"], release, None).await
    }

    /// Releases all locks of the owner, and cancels its waiting requests.
    pub async fn release_owner(&self, owner: &str) -> Result<OwnerReleased, ClientError> {
        self.send(self.http.delete(self.url(&["lock", "owner", owner])), None).await
    }

    pub async fn lock(&self, resource: &str) -> Result<LockStatus, ClientError> {
        self.get(&["lock"], &[("resource", resource)]).await
    }

    /// The first locks with this prefix, by name.
    pub async fn locks(&self, prefix: &str) -> Result<Locks, ClientError> {
        self.get(&["locks"], &[("prefix", prefix)]).await
    }

    pub async fn publish(&self, publish: &Publish) -> Result<Published, ClientError> {
        self.post(&["queue", "publish"], publish, None).await
    }

    pub async fn consume(&self, consume: &Consume) -> Result<Consumed, ClientError> {
        self.post(&["queue", "consume"], consume, consume.wait_ms).await
    }

    pub async fn ack(&self, settle: &Settle) -> Result<Settled, ClientError> {
        self.post(&["queue", "ack"], settle, None).await
    }

    pub async fn nack(&self, settle: &Settle) -> Result<Settled, ClientError> {
        self.post(&["queue", "nack"], settle, None).await
    }

    pub async fn extend(&self, settle: &Settle) -> Result<Settled, ClientError> {
        self.post(&["queue", "extend"], settle, None).await
    }

    pub async fn queue(&self, queue: &str) -> Result<QueueStatus, ClientError> {
        self.get(&["queue"], &[("queue", queue)]).await
    }

    /// The oldest messages, without delivering them.
    pub async fn peek(&self, queue: &str) -> Result<Peeked, ClientError> {
        self.get(&["queue", "peek"], &[("queue", queue)]).await
    }

    pub async fn delete_queue(&self, queue: &str) -> Result<Deleted, ClientError> {
        self.send(self.http.delete(self.url(&["queue"])).query(&[("queue", queue)]), None).await
    }

    /// The first queues with messages, by name.
    pub async fn queues(&self) -> Result<Queues, ClientError> {
        self.get(&["queues"], &[]).await
    }

    pub async fn cache_put(&self, put: &Put) -> Result<Written, ClientError> {
        self.post(&["cache", "put"], put, None).await
    }

    /// None if there is no value.
    pub async fn cache_get(&self, key: &str) -> Result<Option<Cached>, ClientError> {
        match self.get(&["cache", "get"], &[("key", key)]).await {
            Err(error) if error.code() == Some("not_found") => Ok(None),
            answer => answer.map(Some),
        }
    }

    pub async fn cache_delete(&self, key: &str) -> Result<CacheDeleted, ClientError> {
        self.post(&["cache", "delete"], &Delete { key: key.to_owned() }, None).await
    }

    pub async fn status(&self) -> Result<Status, ClientError> {
        self.get(&["status"], &[]).await
    }

    pub async fn raft_status(&self) -> Result<RaftStatus, ClientError> {
        self.get(&["raft", "status"], &[]).await
    }

    /// True if the member is ready.
    pub async fn is_ready(&self) -> Result<bool, ClientError> {
        let answer = self.http.get(self.url(&["readyz"])).timeout(self.timeout).send().await;
        Ok(answer.map_err(unanswered)?.status().is_success())
    }

    fn url(&self, path: &[&str]) -> Url {
        request::join(&self.base, path)
    }

    async fn get<A: DeserializeOwned>(
        &self,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<A, ClientError> {
        self.send(self.http.get(self.url(path)).query(query), None).await
    }

    async fn post<A: DeserializeOwned>(
        &self,
        path: &[&str],
        body: &impl Serialize,
        waits_ms: Option<u64>,
    ) -> Result<A, ClientError> {
        self.send(self.http.post(self.url(path)).json(body), waits_ms).await
    }

    async fn send<A: DeserializeOwned>(
        &self,
        mut request: RequestBuilder,
        waits_ms: Option<u64>,
    ) -> Result<A, ClientError> {
        if let Some(key) = &self.key {
            request = request.header("idempotency-key", key.as_bytes());
        }
        let timeout = self.timeout + Duration::from_millis(waits_ms.unwrap_or(0));
        json(accepted(request.timeout(timeout).send().await).await?).await
    }
}
