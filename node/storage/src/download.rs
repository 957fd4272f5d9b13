//! Streams ranges of blocks to a client, with bounded memory. Each chunk is checked before it is sent.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use quartet_serve::Refusal;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use uuid::Uuid;

use crate::blocks::CHUNK_BYTES;
use crate::names::{self, NamingError};
use crate::naming::File;
use crate::naming::message::{Keys, ObjectRead};
use crate::pins::Pinned;
use crate::read::Reader;
use crate::storage::Storage;

/// So little fits into the buffer of a socket, and needs neither a stream nor reserved memory.
const SENT_AT_ONCE_BYTES: usize = 16 << 10;
/// The name of these requests in a finding.
const SCOPE: &str = "downloads";

pub(crate) struct Download {
    storage: Arc<Storage>,
    /// What is left to read. The reader is that of the first range.
    ranges: VecDeque<(Uuid, Range<u64>)>,
    reader: Option<Reader>,
    /// The records of the next ranges, as far as they are known.
    files: VecDeque<File>,
    first: Option<Bytes>,
    /// Ends when the last piece was sent. A slow client then holds only one chunk in memory.
    sent: Option<oneshot::Receiver<()>>,
    _memory: OwnedSemaphorePermit,
    _pinned: Option<Pinned>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it was deleted or replaced while it was read")]
    Deleted,
    #[error("{}", .0.detail().message)]
    Refused(Refusal),
}

impl From<NamingError> for Unreadable {
    fn from(error: NamingError) -> Self {
        Self::Refused(error.into())
    }
}

/// Bytes that the server has not sent yet.
struct Unsent {
    piece: Bytes,
    _sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Download {
    /// Reads the first chunk, so that the response to an unreadable file is an error. `known` saves a query.
    pub(crate) async fn open(
        storage: &Arc<Storage>,
        mut ranges: VecDeque<(Uuid, Range<u64>)>,
        known: Option<&File>,
    ) -> Result<Self, Unreadable> {
        ranges.retain(|(_, range)| !range.is_empty());
        let known = known.filter(|file| ranges.front().is_some_and(|(key, _)| *key == file.key));
        let size_bytes = ranges.iter().map(|(_, range)| range.end - range.start).sum();
        let memory = storage.memory.download(size_bytes, ranges.len()).await.map_err(Unreadable::Refused)?;
        let chunk = CHUNK_BYTES as u64;
        let chunks: u64 = ranges.iter().map(|(_, it)| it.end.div_ceil(chunk) - it.start / chunk).sum();
        let pinned = (chunks > 1).then(|| storage.pins.pin(ranges.iter().map(|(key, _)| *key).collect()));
        let files = if pinned.is_some() && storage.view.layout().has_rules() {
            let keys = ranges.iter().map(|(key, _)| key.as_bytes().to_vec()).collect();
            let found = storage.names.objects(ObjectRead::Blocks(Keys { keys })).await?.blocks;
            if found.len() < ranges.len() {
                return Err(Unreadable::Deleted);
            }
            found.into_iter().map(names::file).collect::<Result<_, _>>()?
        } else {
            known.cloned().into_iter().collect()
        };
        let storage = Arc::clone(storage);
        let mut download = Self {
            storage,
            ranges,
            files,
            reader: None,
            first: None,
            sent: None,
            _memory: memory,
            _pinned: pinned,
        };
        download.first = download.read().await?;
        Ok(download)
    }

    /// An error aborts the connection, so that the client detects the incomplete response.
    pub(crate) fn into_body(mut self) -> Body {
        if let Some(all) =
            self.first.take_if(|first| self.ranges.is_empty() && first.len() <= SENT_AT_ONCE_BYTES)
        {
            self.storage.metrics.sent(all.len() as u64);
            // A copy, because a short range is a part of a whole chunk.
            return Bytes::copy_from_slice(&all).into();
        }
        Body::from_stream(stream::try_unfold(self, |mut download| async {
            if let Some(sent) = download.sent.take().filter(|_| !download.ranges.is_empty()) {
                let _ = sent.await;
            }
            let Some(piece) = download.next().await? else { return Ok::<_, Unreadable>(None) };
            download.storage.metrics.sent(piece.len() as u64);
            let (sender, sent) = oneshot::channel();
            download.sent = Some(sent);
            Ok(Some((Bytes::from_owner(Unsent { piece, _sent: sender }), download)))
        }))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Unreadable> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.read().await,
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Unreadable> {
        let Some((key, range)) = self.ranges.pop_front() else { return Ok(None) };
        let (names, chunk_bytes) = (&self.storage.names, CHUNK_BYTES as u64);
        let mut reader = if let Some(reader) = self.reader.take() {
            reader
        } else {
            let file = match self.files.pop_front() {
                Some(file) => file,
                None => names.file(key).await?.ok_or(Unreadable::Deleted)?,
            };
            Reader::for_client(&self.storage, &file, &range)
        };
        let chunk = match reader.next().await.and_then(|chunk| chunk.ok_or("the file is incomplete".into())) {
            Ok(chunk) => chunk,
            Err(_) if names.file(key).await?.is_none() => return Err(Unreadable::Deleted),
            Err(why) => {
                let refusal = Refusal::unavailable("unreadable", why);
                self.storage.shell.findings().request_failed(SCOPE, &refusal.detail().code);
                return Err(Unreadable::Refused(refusal));
            }
        };
        let mut piece =
            chunk.slice(usize::try_from(range.start % chunk_bytes).unwrap_or(0).min(chunk.len())..);
        piece.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
        let rest = range.start + piece.len() as u64..range.end;
        if !rest.is_empty() {
            self.ranges.push_front((key, rest));
            self.reader = Some(reader);
        }
        if self.ranges.is_empty() {
            self.storage.shell.findings().request_succeeded(|| SCOPE);
        }
        Ok(Some(piece))
    }
}
