//! Sends small blocks to other members. Those that arrive while a request is under way share the next one.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use quartet_security::MemberHttp;
use reqwest::Method;
use tokio::sync::{mpsc, oneshot};

use super::PeerError;
use super::client::{STALL_TIMEOUT, request, send_request};
use crate::blocks::batch::{self, BATCH_BLOCKS, SmallBlock};
use crate::naming::KnownNode;

type Waiting = (SmallBlock, oneshot::Sender<Result<(), PeerError>>);

/// One task for each member. It ends when its sender is dropped.
#[derive(Default)]
pub(super) struct Batches(Mutex<BTreeMap<u16, (KnownNode, mpsc::Sender<Waiting>)>>);

impl Batches {
    pub(super) async fn write(
        &self,
        http: &MemberHttp,
        node: &KnownNode,
        block: SmallBlock,
    ) -> Result<(), PeerError> {
        let (answer, answered) = oneshot::channel();
        let _ = self.queue_of(http, node).send((block, answer)).await;
        answered.await.unwrap_or_else(|_| Err(PeerError::Unavailable("the request was not sent".into())))
    }

    fn queue_of(&self, http: &MemberHttp, node: &KnownNode) -> mpsc::Sender<Waiting> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, queue)) = queues.get(&node.ordinal).filter(|(known, _)| known == node) {
            return queue.clone();
        }
        let (queue, waiting) = mpsc::channel(BATCH_BLOCKS);
        tokio::spawn(keep_sending(http.clone(), node.clone(), waiting));
        queues.insert(node.ordinal, (node.clone(), queue.clone()));
        queue
    }
}

async fn keep_sending(http: MemberHttp, node: KnownNode, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, BATCH_BLOCKS).await > 0 {
        let request = request(&http, Method::POST, &node, "blocks").timeout(STALL_TIMEOUT);
        let body = batch::encode(waiting.iter().map(|(block, _)| block));
        let sent = send_request(request.body(body)).await.map(drop);
        for (_, answer) in waiting.drain(..) {
            let _ = answer.send(sent.clone());
        }
    }
}
