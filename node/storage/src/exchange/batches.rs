//! Sends small blocks to other members. Those that arrive while a request is under way share the next one.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, RequestBuilder};
use tokio::sync::{mpsc, oneshot};

use super::PeerError;
use super::client::STALL_TIMEOUT;
use super::connections::{Connections, SILENT_AFTER};
use crate::blocks::batch::{self, BATCH_BLOCKS, SmallBlock};
use crate::naming::KnownNode;

/// A large batch is repeated later, so that it does not share a slow link with itself.
const SLOW_BYTES_PER_MS: u64 = 100;

type Waiting = (SmallBlock, oneshot::Sender<Result<(), PeerError>>);

/// One task for each member. It ends when its sender is dropped.
#[derive(Default)]
pub(super) struct Batches(Mutex<BTreeMap<u16, (KnownNode, mpsc::Sender<Waiting>)>>);

impl Batches {
    pub(super) async fn write(
        &self,
        connections: &Connections,
        node: &KnownNode,
        block: SmallBlock,
    ) -> Result<(), PeerError> {
        let (answer, answered) = oneshot::channel();
        let _ = self.queue_of(connections, node).send((block, answer)).await;
        answered.await.unwrap_or_else(|_| Err(PeerError::Unavailable("the request was not sent".into())))
    }

    fn queue_of(&self, connections: &Connections, node: &KnownNode) -> mpsc::Sender<Waiting> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, queue)) = queues.get(&node.ordinal).filter(|(known, _)| known == node) {
            return queue.clone();
        }
        let (queue, waiting) = mpsc::channel(BATCH_BLOCKS);
        tokio::spawn(keep_sending(connections.clone(), node.clone(), waiting));
        queues.insert(node.ordinal, (node.clone(), queue.clone()));
        queue
    }
}

async fn keep_sending(connections: Connections, node: KnownNode, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, BATCH_BLOCKS).await > 0 {
        let body = Bytes::from(batch::encode(waiting.iter().map(|(block, _)| block)));
        let silent_after = SILENT_AFTER + Duration::from_millis(body.len() as u64 / SLOW_BYTES_PER_MS);
        let complete = |request: RequestBuilder| request.timeout(STALL_TIMEOUT).body(body.clone());
        let sent = connections
            .send_repeatable((Method::POST, &node, "blocks"), complete, silent_after)
            .await
            .map(drop);

        for (_, answer) in waiting.drain(..) {
            let _ = answer.send(sent.clone());
        }
    }
}
