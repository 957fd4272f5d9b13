//! Reads the WAL of a stanza for a restore, with one request for each segment.
//!
//! pgBackRest's `archive-get` compares no checksum. A standby must know that its WAL is good before the bucket is lost.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};

use bytes::Bytes;
use futures::TryStreamExt;
use quartet_backup::{Error, Folder};
use ruzstd::decoding::StreamingDecoder;
use sha1::{Digest, Sha1};

use super::{SEGMENT_BYTES, Store};

const BUFFER_BYTES: usize = 256 << 10;

pub struct WalFiles {
    folder: Folder,
    /// The objects in the folder that was listed last, with their sizes.
    listed: BTreeMap<String, u64>,
}

pub struct ArchivedSegment {
    folder: Folder,
    /// `SEGMENT-SHA1.zst`.
    object: String,
    /// The size in the bucket. A download holds it in memory.
    pub bytes: u64,
}

impl Store {
    pub async fn wal_files(&self) -> Result<WalFiles, Error> {
        Ok(WalFiles { folder: self.segments().await?, listed: BTreeMap::new() })
    }
}

impl WalFiles {
    /// `name`: PostgreSQL's name for the history file of a timeline.
    pub async fn history(&self, name: &str) -> Result<Bytes, Error> {
        self.folder.get(name).await
    }

    /// `name`: PostgreSQL's name for the segment. One listing serves 256 in a row.
    pub async fn find(&mut self, name: &str) -> Result<ArchivedSegment, Error> {
        let folder = self.folder.child(name.get(..16).unwrap_or(name));
        let prefix = format!("{name}-");
        if !self.listed.keys().any(|object| object.starts_with(&prefix)) {
            self.listed = folder.list().try_collect().await?;
        }

        match self.listed.iter().find(|(object, _)| object.starts_with(&prefix)) {
            Some((object, bytes)) => Ok(ArchivedSegment { folder, object: object.clone(), bytes: *bytes }),
            None => Err(Error::Missing(format!("the WAL file {}", folder.child(name)))),
        }
    }
}

impl ArchivedSegment {
    /// Writes and syncs the content. After an error, the file is useless.
    pub async fn download(&self, into: File) -> Result<(), Error> {
        let compressed = self.folder.get(&self.object).await?;
        let unpacked = tokio::task::spawn_blocking(move || unpack(&compressed, into)).await;
        match unpacked.map_err(io::Error::other).flatten() {
            Ok(Some(sha1)) if self.object.ends_with(&format!("-{sha1}.zst")) => Ok(()),
            Ok(_) => Err(Error::Damaged(format!("the WAL file {}", self.folder.child(&self.object)))),
            Err(error) => Err(Error::caused("cannot write WAL to the volume", &error)),
        }
    }
}

/// Returns the checksum of the content, or None if it cannot be decompressed.
fn unpack(compressed: &[u8], mut into: File) -> io::Result<Option<String>> {
    let Ok(decoder) = StreamingDecoder::new(compressed) else { return Ok(None) };
    let mut content = decoder.take(SEGMENT_BYTES);
    let mut sha1 = Sha1::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let Ok(length) = content.read(&mut buffer) else { return Ok(None) };
        if length == 0 {
            into.sync_all()?;
            return Ok(Some(hex::encode(sha1.finalize())));
        }
        sha1.update(&buffer[..length]);
        into.write_all(&buffer[..length])?;
    }
}
