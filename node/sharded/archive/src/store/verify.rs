//! Whether a base backup can be restored up to its first point: by listings, or by reading it back.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;

use bytes::Bytes;
use digest_io::IoWrapper;
use futures::TryStreamExt;
use quartet_backup::{Bookmark, Download, Error, Folder, ReadAhead, VERIFIED_AT_ONCE};
use ruzstd::decoding::StreamingDecoder;
use sha1::{Digest, Sha1};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::manifest::{Stored, end};
use super::segment_set::{SegmentSet, history_name};
use super::{SEGMENT_BYTES, Store, full_label, proven, segment_name, segment_of};
use crate::point::Mark;

/// A router has little memory, so the pieces under way take only 8 MiB together.
const PIECE_BYTES: u32 = if cfg!(test) { 7 } else { 2 << 20 };

/// Base backups that were complete, so that a manifest is read again only if its folder has changed.
#[derive(Clone, Default)]
pub struct Checked(BTreeMap<String, Complete>);

#[derive(Clone, Copy)]
struct Complete {
    /// Hashes of the names and sizes in its folder, and in that of its full backup.
    listing: (u64, Option<u64>),
    start: u64,
}

/// A compressed segment of WAL in the bucket.
struct Segment {
    name: String,
    /// Within the folder of the WAL. It contains the checksum.
    key: String,
    bytes: u64,
}

impl Store {
    /// What each base backup lacks to reach its mark, by label. Takes four requests, and one for each 1000 objects.
    pub async fn check(
        &self,
        bases: &BTreeMap<String, Mark>,
        checked: &mut Checked,
    ) -> Result<BTreeMap<String, Error>, Error> {
        let (labels, wal) = match (proven(self.labels().await)?, proven(self.segments().await)?) {
            (Ok(labels), Ok(wal)) => (labels, wal),
            (Err(error), _) | (_, Err(error)) => {
                return Ok(bases.keys().map(|it| (it.clone(), error.clone())).collect());
            }
        };
        let (mut listings, mut objects) = (BTreeMap::<String, u64>::new(), self.bases.list());
        while let Some((name, size)) = objects.try_next().await? {
            if let Some((label, name)) = name.split_once('/') {
                *listings.entry(label.to_owned()).or_default() ^= xxh3_64_with_seed(name.as_bytes(), size);
            }
        }
        let (mut segments, mut objects) = (SegmentSet::default(), wal.list());
        while let Some((name, _)) = objects.try_next().await? {
            segments.insert(&name);
        }
        let listing_of =
            |label: &str| Some((*listings.get(label)?, listings.get(full_label(label)).copied()));
        checked.0.retain(|label, known| listing_of(label) == Some(known.listing));
        let mut lacking = BTreeMap::new();
        for (label, mark) in bases {
            let check = async {
                let gone = || Error::Missing(self.bases.child(label).to_string());
                let listing = listing_of(label).filter(|_| labels.contains(label)).ok_or_else(gone)?;
                let start = match checked.0.get(label) {
                    Some(known) => known.start,
                    None => self.complete_contents(label).await?.start,
                };
                checked.0.insert(label.clone(), Complete { listing, start });
                let missing = segments.first_missing(mark.timeline, needed(start, mark));
                missing.map_or(Ok(()), |name| Err(Error::Missing(format!("the WAL file {name} in {wal}"))))
            };
            lacking.extend(proven(check.await)?.err().map(|error| (label.clone(), error)));
        }
        Ok(lacking)
    }

    /// Reads the base backup and the WAL up to the mark, and compares all checksums. Of a differential backup, it reads
    /// only the changed files.
    pub async fn verify(&self, label: &str, mark: &Mark) -> Result<(), Error> {
        self.verify_from(Bookmark::default(), label, mark).await
    }

    /// The same, without the objects of the base backup that an earlier attempt has checked.
    pub async fn verify_from(&self, mut bookmark: Bookmark, label: &str, mark: &Mark) -> Result<(), Error> {
        let (contents, folder) = (self.complete_contents(label).await?, self.bases.child(label));
        if let Some(damage) = contents.damage() {
            return Err(Error::Unusable(format!("shard {}: {damage}", mark.stanza.shard())));
        }
        verify_objects(&folder, &contents.objects, &mut bookmark).await?;

        let wal = self.segments().await?;
        if let Some(name) = history_name(mark.timeline) {
            wal.get(&name).await?;
        }
        verify_segments(&wal, mark.timeline, needed(contents.start, mark)).await
    }

    /// Fails if an object is missing or too short.
    async fn complete_contents(&self, label: &str) -> Result<super::Contents, Error> {
        let contents = self.contents(label).await?;
        has_objects(&self.bases.child(label), &contents.objects).await?;
        if !contents.inherited.is_empty() {
            has_objects(&self.bases.child(full_label(label)), &contents.inherited).await?;
        }
        Ok(contents)
    }
}

async fn has_objects(folder: &Folder, objects: &BTreeMap<String, Vec<Stored>>) -> Result<(), Error> {
    let sizes: BTreeMap<String, u64> = folder.list().try_collect().await?;
    for (name, files) in objects {
        match sizes.get(name) {
            None => return Err(Error::Missing(folder.child(name).to_string())),
            Some(size) if *size < end(files) => return Err(Error::Damaged(folder.child(name).to_string())),
            Some(_) => {}
        }
    }
    Ok(())
}

/// The numbers of the segments. A backup and its first point have the same timeline.
fn needed(start: u64, mark: &Mark) -> Range<u64> {
    start / SEGMENT_BYTES..mark.position.0.div_ceil(SEGMENT_BYTES)
}

async fn verify_objects(
    folder: &Folder,
    objects: &BTreeMap<String, Vec<Stored>>,
    bookmark: &mut Bookmark,
) -> Result<(), Error> {
    let start = bookmark.start().to_owned();
    let mut pieces = read_objects(folder, objects, &start);
    for (name, files) in objects {
        if *name > start {
            verify_object(&mut pieces, &folder.child(name), files).await?;
            bookmark.advance(name).await?;
        }
    }
    Ok(())
}

/// The bytes of all files in the objects after `start`, and no others. A piece can span neighboring files of an object.
fn read_objects<'a>(
    folder: &'a Folder,
    objects: &'a BTreeMap<String, Vec<Stored>>,
    start: &'a str,
) -> ReadAhead<'a> {
    let unchecked = objects.iter().filter(move |(name, _)| name.as_str() > start);
    let downloads = unchecked.flat_map(move |(name, files)| {
        let neighbors = files.chunk_by(|file, next| file.range.end == next.range.start);
        neighbors.flat_map(piece_ranges).map(move |range| download_range(folder.clone(), name.clone(), range))
    });
    ReadAhead::new(folder, VERIFIED_AT_ONCE, downloads)
}

fn piece_ranges(neighbors: &[Stored]) -> impl Iterator<Item = Range<u64>> + use<> {
    let first = neighbors.first().map_or(0, |file| file.range.start);
    let last = end(neighbors);
    (first..last).step_by(PIECE_BYTES as usize).map(move |at| at..last.min(at + u64::from(PIECE_BYTES)))
}

fn download_range(folder: Folder, name: String, range: Range<u64>) -> Download {
    let bytes = range.end - range.start;
    Download::new(bytes, async move {
        let piece = folder.get_range(&name, range).await?;
        if piece.len() as u64 != bytes {
            return Err(Error::new(format!("cannot read {}: the answer is incomplete", folder.child(&name))));
        }
        Ok(piece)
    })
}

async fn verify_object(pieces: &mut ReadAhead<'_>, object: &Folder, files: &[Stored]) -> Result<(), Error> {
    // What is left of the last piece.
    let mut piece = Bytes::new();
    for Stored { range, sha1: wanted } in files {
        let (mut sha1, mut at) = (Sha1::new(), range.start);
        while at < range.end {
            if piece.is_empty() {
                piece = pieces.next_piece().await?;
            }
            let part = piece.split_to(piece.len().min(usize::try_from(range.end - at).unwrap_or(usize::MAX)));
            at += part.len() as u64;
            sha1 = blocking(move || sha1.chain_update(part)).await?;
        }
        if hex::encode(sha1.finalize()) != *wanted {
            return Err(Error::Damaged(object.to_string()));
        }
    }
    Ok(())
}

async fn verify_segments(wal: &Folder, timeline: u32, numbers: Range<u64>) -> Result<(), Error> {
    let mut listed = BTreeMap::<Option<(u32, u64)>, (String, u64)>::new();
    let mut segments = Vec::new();
    for number in numbers {
        let (segment, key) = (segment_name(timeline, number), Some((timeline, number)));
        let folder = wal.child(&segment[..16]);
        if !listed.contains_key(&key) {
            listed = folder
                .list()
                .map_ok(|(name, bytes)| (segment_of(&name), (name, bytes)))
                .try_collect()
                .await?;
        }
        let (name, bytes) =
            listed.get(&key).ok_or_else(|| Error::Missing(folder.child(&segment).to_string()))?;
        segments.push(Segment { key: format!("{}/{name}", &segment[..16]), name: segment, bytes: *bytes });
    }

    let mut contents = read_segments(wal, &segments);
    for Segment { name, key, .. } in &segments {
        let content = contents.next_piece().await?;
        let sha1 = blocking(move || segment_sha1(&content)).await?;
        if sha1.is_none_or(|sha1| *key != format!("{}/{name}-{sha1}.zst", &name[..16])) {
            return Err(Error::Damaged(wal.child(key).to_string()));
        }
    }
    Ok(())
}

/// The compressed segments under way take no more memory than one that cannot be compressed.
fn read_segments<'a>(wal: &'a Folder, segments: &'a [Segment]) -> ReadAhead<'a> {
    let largest_bytes = segments.iter().map(|segment| segment.bytes).max().unwrap_or(0);
    let fitting = usize::try_from(SEGMENT_BYTES / largest_bytes.max(1)).unwrap_or(1);
    let downloads = segments.iter().map(move |segment| {
        let (wal, key, bytes) = (wal.clone(), segment.key.clone(), segment.bytes);
        Download::new(bytes, async move { wal.get_sized(&key, bytes).await })
    });
    ReadAhead::new(wal, fitting.min(VERIFIED_AT_ONCE), downloads)
}

/// None if it cannot be decompressed.
fn segment_sha1(mut compressed: &[u8]) -> Option<String> {
    let mut content = StreamingDecoder::new(&mut compressed).ok()?.take(SEGMENT_BYTES + 1);
    let mut sha1 = IoWrapper(Sha1::new());
    std::io::copy(&mut content, &mut sha1).ok()?;
    compressed.is_empty().then(|| hex::encode(sha1.0.finalize()))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::caused("the check was interrupted", &error))
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    #[tokio::test]
    async fn each_changed_byte_of_a_bundled_file_is_found() {
        let (folder, content) = (Folder::in_memory(), (0..50).collect::<Vec<u8>>());
        let ranges = [0..3, 3..7, 7..30, 33..34, 34..50];
        let file = |range: &Range<usize>| Stored {
            range: range.start as u64..range.end as u64,
            sha1: hex::encode(Sha1::digest(&content[range.clone()])),
        };
        let names = ["first", "second", "third"];
        let objects: BTreeMap<String, Vec<Stored>> =
            names.iter().map(|name| ((*name).to_owned(), ranges.iter().map(file).collect())).collect();
        for name in names {
            folder.put(name, content.clone()).await.unwrap();
        }

        for name in names {
            for at in 0..content.len() {
                let mut changed = content.clone();
                changed[at] ^= 1;
                folder.put(name, changed).await.unwrap();
                let found = verify_objects(&folder, &objects, &mut Bookmark::default()).await.err();
                let is_in_file = ranges.iter().any(|range| range.contains(&at));
                assert_eq!(found, is_in_file.then(|| Error::Damaged(folder.child(name).to_string())), "{at}");
            }
            folder.put(name, content.clone()).await.unwrap();
        }
    }

    #[test]
    fn a_segment_of_another_length_has_no_checksum() {
        let content = "a record of WAL".repeat(50);
        let whole = compress_to_vec(content.as_bytes(), CompressionLevel::Fastest);
        assert_eq!(segment_sha1(&whole), Some(hex::encode(Sha1::digest(content))));
        assert!((0..whole.len()).all(|length| segment_sha1(&whole[..length]).is_none()));
        assert_eq!(segment_sha1(&[&whole[..], b"more"].concat()), None);
    }
}
