//! Requests to other members.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use futures::stream;
use quartet_client::ErrorBody;
use quartet_client::storage::Recovered;
use quartet_security::Security;
use reqwest::{Method, RequestBuilder, Response};
use tokio::sync::mpsc;
use tokio::time::timeout;
use uuid::Uuid;

use super::batches::Batches;
use super::connections::{Connections, SILENT_AFTER};
use super::{Checksum, Health, Pong, Transfer, WriteResponse};
use crate::blocks::batch::SmallBlock;
use crate::blocks::{CHUNK_BYTES, Digests, Written};
use crate::clock::Readings;
use crate::names::now_ms;
use crate::naming::{KnownNode, View};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time without data while a block is read. Allows for a busy disk.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Part of an upload. If the channel closes before `End`, the upload was canceled.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    Chunk(Bytes),
    End,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("no response: {0}")]
    Unavailable(String),
    #[error("{message}")]
    Refused { status: u16, message: String },
}

impl PeerError {
    fn unavailable(error: &dyn std::error::Error) -> Self {
        // Only the last source names the actual problem.
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Unavailable(cause.to_string())
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Refused { status: 507, .. })
    }
}

pub(crate) struct Peers {
    connections: Connections,
    view: Arc<View>,
    pub(crate) health: Health,
    pub(crate) readings: Readings,
    health_timeout: Duration,
    batches: Batches,
}

impl Peers {
    pub(crate) fn new(
        view: Arc<View>,
        health_timeout: Duration,
        security: Security,
    ) -> Result<Self, reqwest::Error> {
        Ok(Self {
            connections: Connections::new(security)?,
            view,
            health: Health::default(),
            readings: Readings::default(),
            health_timeout,
            batches: Batches::default(),
        })
    }

    /// Writes a block on `node` while it is received.
    pub(crate) async fn put(
        &self,
        node: &KnownNode,
        key: Uuid,
        pieces: mpsc::Receiver<Piece>,
    ) -> Result<Written, PeerError> {
        let body = stream::unfold(Some(pieces), |pieces| async {
            let mut pieces = pieces?;
            match pieces.recv().await {
                Some(Piece::Chunk(chunk)) => Some((Ok(chunk), Some(pieces))),
                Some(Piece::End) => None,
                // An error aborts the connection, so that the other member does not take the block for complete.
                None => Some((Err(io::Error::other("the upload was canceled")), None)),
            }
        });
        let request = self.request(Method::PUT, node, &format!("blocks/{key}"));
        let answer = send_request(request.body(reqwest::Body::wrap_stream(body))).await?;
        let written: WriteResponse = json(answer).await?;
        let digest = u128::from_str_radix(&written.digest, 16).unwrap_or_default();
        Ok(Written { size_bytes: written.size_bytes, digest })
    }

    /// Writes a small block on `node`, in one request with others.
    pub(crate) async fn put_small(&self, node: &KnownNode, block: SmallBlock) -> Result<(), PeerError> {
        self.batches.write(&self.connections, node, block).await
    }

    /// Reads at least so many chunks of a block, starting with `first`.
    pub(crate) async fn read(
        &self,
        node: &KnownNode,
        key: Uuid,
        first: u64,
        chunks: u64,
        size_bytes: u64,
    ) -> Result<RemoteBlock, PeerError> {
        let path = format!("blocks/{key}");
        let complete = |request: RequestBuilder| request.query(&[("first", first), ("chunks", chunks)]);
        let sent = self.connections.send_repeatable((Method::GET, node, &path), complete, SILENT_AFTER);
        let answer = timeout(STALL_TIMEOUT, Box::pin(sent)).await.map_err(|_| stall_error())??;

        let mut block = RemoteBlock { answer, gathered: BytesMut::new(), digests: Digests::default() };
        let table = usize::try_from(Digests::table_bytes(size_bytes)).unwrap_or(usize::MAX);
        block.digests = Digests::of_bytes(block.read_exact(table).await?.to_vec());
        Ok(block)
    }

    pub(crate) async fn remove(&self, node: &KnownNode, key: Uuid) -> Result<(), PeerError> {
        let request = self.request(Method::DELETE, node, &format!("blocks/{key}"));
        send_request(request.timeout(CONNECT_TIMEOUT)).await.map(|_| ())
    }

    pub(crate) async fn checksum(&self, node: &KnownNode, key: Uuid) -> Result<Checksum, PeerError> {
        let request = self.request(Method::GET, node, &format!("blocks/{key}/checksum"));
        json(send_request(request).await?).await
    }

    pub(crate) async fn recover(&self, node: &KnownNode) -> Result<Recovered, PeerError> {
        json(send_request(self.request(Method::POST, node, "recover")).await?).await
    }

    /// Checks the health of all other members.
    pub(crate) async fn check_all(&self) {
        let nodes = self.view.nodes();
        let others = nodes.iter().filter(|node| node.ordinal != self.view.node);
        join_all(others.map(|node| self.check(node))).await;
    }

    /// The copies that the other members are making, without waiting for those that are down.
    pub(crate) async fn transfers(&self) -> Vec<(u16, Transfer)> {
        let nodes = self.view.nodes();
        let up = nodes.iter().filter(|it| it.ordinal != self.view.node && !self.health.is_down(it.ordinal));
        let each = up.map(|node| async {
            let transfers = self.ping(node).await.map_or_default(|pong| pong.transfers);
            transfers.into_iter().map(|transfer| (node.ordinal, transfer))
        });
        join_all(each).await.into_iter().flatten().collect()
    }

    /// Whether another member takes a backup, or does not answer and is not known to be down.
    pub(crate) async fn may_back_up(&self) -> bool {
        let nodes = self.view.nodes();
        let up = nodes.iter().filter(|it| it.ordinal != self.view.node && !self.health.is_down(it.ordinal));
        join_all(up.map(|node| self.ping(node)))
            .await
            .iter()
            .any(|pong| !pong.as_ref().is_ok_and(|it| !it.backs_up))
    }

    /// Those of these blocks that other members are sending to clients. All, if one that is not down does not answer.
    pub(crate) async fn pinned(&self, keys: &[Uuid]) -> Vec<Uuid> {
        let nodes = self.view.nodes();
        let up = nodes.iter().filter(|it| it.ordinal != self.view.node && !self.health.is_down(it.ordinal));
        let each = up.map(|node| async {
            let request = self.request(Method::POST, node, "pinned").timeout(self.health_timeout);
            match send_request(request.json(keys)).await {
                Ok(answer) => json(answer).await.unwrap_or_else(|_| keys.to_vec()),
                Err(_) => keys.to_vec(),
            }
        });
        join_all(each).await.concat()
    }

    /// The time in ms of each other member that answers.
    pub(crate) async fn clocks(&self) -> Vec<u64> {
        let nodes = self.view.nodes();
        let up = nodes.iter().filter(|it| it.ordinal != self.view.node && !self.health.is_down(it.ordinal));
        join_all(up.map(|node| self.ping(node)))
            .await
            .into_iter()
            .flatten()
            .filter_map(|pong| pong.now_ms)
            .collect()
    }

    async fn ping(&self, node: &KnownNode) -> Result<Pong, PeerError> {
        let complete =
            |request: RequestBuilder| request.query(&[("from", self.view.node)]).timeout(self.health_timeout);
        let silent_after = SILENT_AFTER.min(self.health_timeout / 2);
        json(self.connections.send_repeatable((Method::GET, node, "ping"), complete, silent_after).await?)
            .await
    }

    async fn check(&self, node: &KnownNode) {
        let began = Instant::now();
        match self.ping(node).await {
            Ok(Pong { space, now_ms: time_ms, .. }) => {
                if let Some(time_ms) = time_ms {
                    self.readings.record(node.ordinal, time_ms);
                }
                if self.health.record_response(node.ordinal, space, began.elapsed(), now_ms()) {
                    tracing::info!(node = node.ordinal + 1, "member is up");
                    // Copies that needed this member may be possible now.
                    self.view.work.notify_one();
                }
            }
            Err(error) => {
                if !self.health.is_down(node.ordinal) {
                    tracing::warn!(node = node.ordinal + 1, %error, "member is down");
                }
                self.health.record_failure(node.ordinal);
            }
        }
    }

    fn request(&self, method: Method, node: &KnownNode, path: &str) -> RequestBuilder {
        self.connections.request(method, node, path)
    }
}

/// A block that another member sends.
#[derive(Debug)]
pub(crate) struct RemoteBlock {
    answer: Response,
    gathered: BytesMut,
    digests: Digests,
}

impl RemoteBlock {
    pub(crate) fn digests(&self) -> &Digests {
        &self.digests
    }

    /// Returns the chunk unchecked; the caller compares its checksum.
    pub(crate) async fn chunk(&mut self, length: usize) -> Result<Bytes, PeerError> {
        debug_assert!(length <= CHUNK_BYTES);
        self.read_exact(length).await
    }

    /// Reads the end of the answer, so that its connection is used again.
    pub(crate) async fn close(mut self) {
        let _ = timeout(CONNECT_TIMEOUT, self.answer.chunk()).await;
    }

    async fn read_exact(&mut self, length: usize) -> Result<Bytes, PeerError> {
        while self.gathered.len() < length {
            let piece = timeout(STALL_TIMEOUT, self.answer.chunk()).await.map_err(|_| stall_error())?;
            match piece.map_err(|error| PeerError::unavailable(&error))? {
                Some(piece) => self.gathered.extend_from_slice(&piece),
                None => {
                    return Err(PeerError::Unavailable(
                        "the connection closed before the end of the block".into(),
                    ));
                }
            }
        }
        Ok(self.gathered.split_to(length).freeze())
    }
}

fn stall_error() -> PeerError {
    PeerError::Unavailable(format!("no data for {} s", STALL_TIMEOUT.as_secs()))
}

pub(super) async fn send_request(request: RequestBuilder) -> Result<Response, PeerError> {
    let answer = request.send().await.map_err(|error| PeerError::unavailable(&error))?;
    let status = answer.status();
    if status.is_success() {
        return Ok(answer);
    }
    let message = match answer.json::<ErrorBody>().await {
        Ok(body) => body.error.message,
        Err(_) => format!("the response was {status}"),
    };
    Err(PeerError::Refused { status: status.as_u16(), message })
}

async fn json<A: serde::de::DeserializeOwned>(answer: Response) -> Result<A, PeerError> {
    answer.json().await.map_err(|error| PeerError::unavailable(&error))
}
