//! Reads several pieces at once, and returns them in order.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use crate::parts::interrupted;
use crate::{Error, Folder, Reservation, Transfer};

/// How many pieces a verification holds: one that it checks, and three ahead.
pub const VERIFIED_AT_ONCE: usize = 4;

/// The download of one piece, which has not begun.
pub struct Download {
    bytes: u64,
    content: BoxFuture<'static, Result<Bytes, Error>>,
}

/// Never waits for memory: with none to spare, it reads one piece at a time. Dropping it cancels its downloads.
pub struct ReadAhead<'a> {
    transfer: Transfer,
    pieces_max: usize,
    rest: Box<dyn Iterator<Item = Download> + Send + 'a>,
    /// The next download to begin.
    waiting: Option<Download>,
    running: VecDeque<Running>,
    /// The memory of the piece that the caller works on.
    returned: Option<Reservation>,
}

struct Running {
    /// A task, so that the connection is read while the caller is busy.
    task: JoinSet<Result<Bytes, Error>>,
    memory: Reservation,
}

impl Download {
    pub fn new(bytes: u64, content: impl Future<Output = Result<Bytes, Error>> + Send + 'static) -> Self {
        Self { bytes, content: Box::pin(content) }
    }
}

impl<'a> ReadAhead<'a> {
    /// `pieces_max` includes the piece that the caller works on. The memory comes from the budget of `folder`.
    pub fn new(folder: &Folder, pieces_max: usize, all: impl Iterator<Item = Download> + Send + 'a) -> Self {
        let mut rest = Box::new(all);
        Self {
            transfer: folder.transfer(),
            pieces_max: pieces_max.max(1),
            waiting: rest.next(),
            rest,
            running: VecDeque::new(),
            returned: None,
        }
    }

    /// The next piece, or the error of its download. The caller must be done with the piece before it.
    pub async fn next_piece(&mut self) -> Result<Bytes, Error> {
        drop(self.returned.take());
        self.begin_downloads();

        let ended = || Error::new("there are no more pieces to read");
        let Running { mut task, memory } = self.running.pop_front().ok_or_else(ended)?;
        self.returned = Some(memory);
        task.join_next().await.ok_or_else(ended)?.map_err(interrupted)?
    }

    fn begin_downloads(&mut self) {
        while self.running.len() < self.pieces_max
            && let Some(memory) = self.waiting.as_ref().and_then(|next| self.transfer.try_reserve(next.bytes))
            && let Some(download) = std::mem::replace(&mut self.waiting, self.rest.next())
        {
            let mut task = JoinSet::new();
            task.spawn(download.content);
            self.running.push_back(Running { task, memory });
        }
    }
}
