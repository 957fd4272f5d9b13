//! Reads and removes what pgBackRest has written.
//!
//! ```text
//! backup/STANZA/backup.info                              the labels of its base backups
//! backup/STANZA/LABEL/backup.manifest                    written last
//! archive/STANZA/VERSION-1/TIMELINE+LOG/SEGMENT-SHA1.zst
//! ```
//!
//! The label of a full backup is `TIMEF`. That of a differential one begins with it: `TIMEF_TIMED`.
//!
//! Its own commands do not fit: `info` and `verify` succeed when they cannot read the bucket, `verify` reads all backups
//! each time, and `expire` removes by count. Its next backup drops removed labels from `backup.info`.

mod manifest;
mod segment_set;
mod verify;
mod wal_files;
mod walk;

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use jiff::Timestamp;
use jiff::civil::DateTime;
pub use manifest::Contents;
use manifest::Ini;
use quartet_backup::{Error, Folder};
use quartet_client::database::Lsn;
pub use verify::Checked;
pub use wal_files::{ArchivedSegment, WalFiles};
pub use walk::WalWalk;

use crate::{REPOSITORY, Stanza};

const MANIFEST: &str = "backup.manifest";
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
/// The most that one request of S3 deletes.
const DELETIONS_AT_ONCE: usize = 1000;

/// The objects of one stanza. [`Error::Failed`] says nothing about them; other errors are proven damage.
pub struct Store {
    bases: Folder,
    wal: Folder,
}

impl Store {
    /// `cluster`: the cluster's folder.
    pub fn new(cluster: &Folder, stanza: &Stanza) -> Self {
        let part = |part| cluster.child(REPOSITORY).child(part).child(stanza.as_str());
        Self { bases: part("backup"), wal: part("archive") }
    }

    /// Those that pgBackRest would restore. They sort by time.
    pub async fn labels(&self) -> Result<BTreeSet<String>, Error> {
        let info = read(&self.bases, "backup.info").await?;
        Ok(info.section("backup:current").map(|(label, _)| label.to_owned()).collect())
    }

    pub async fn contents(&self, label: &str) -> Result<Contents, Error> {
        let folder = self.bases.child(label);
        let unknown = || Error::new(format!("{folder} was written by an unsupported version of pgBackRest"));
        Contents::of(&read(&folder, MANIFEST).await?).ok_or_else(unknown)
    }

    /// False if pgBackRest cannot add to the stanza, for example because somebody has deleted it.
    pub async fn is_usable(&self) -> Result<bool, Error> {
        Ok(proven(self.segments().await)?.is_ok() && proven(self.labels().await)?.is_ok())
    }

    /// Whether pgBackRest would build a differential backup on this full one. It takes the newest that has a manifest,
    /// and fails if it finds a trace of a later one.
    pub async fn is_next_base(&self, label: &str) -> Result<bool, Error> {
        let newest = proven(self.labels().await)?.unwrap_or_default().pop_last();
        if newest.as_deref().map(full_label) != Some(label) {
            return Ok(false);
        }

        let mut has_manifest = false;
        let mut objects = self.bases.list();
        while let Some((name, _)) = objects.try_next().await? {
            if label_of(&name).map(full_label) > Some(label) {
                return Ok(false);
            }
            has_manifest |= name.split_once('/') == Some((label, MANIFEST));
        }
        Ok(has_manifest)
    }

    /// Whether an object of this backup was written after `time`, by the bucket's clock.
    pub async fn was_written_after(&self, label: &str, time: Timestamp) -> Result<bool, Error> {
        self.bases.child(label).objects().try_any(|object| std::future::ready(object.modified > time)).await
    }

    /// Removes the other base backups that are older than the newest of these. A differential backup keeps its full one.
    /// Returns where the WAL that they need begins, or None if that is unknown for one of them.
    pub async fn keep_bases(&self, labels: &[String]) -> Result<Option<Lsn>, Error> {
        let mut starts = BTreeMap::new();
        for label in labels {
            starts.insert(label.as_str(), proven(self.contents(label).await)?.ok().map(|it| it.start));
        }
        let Some((newest, _)) = starts.iter().rfind(|(_, start)| start.is_some()) else { return Ok(None) };
        let kept: BTreeSet<&str> =
            labels.iter().flat_map(|label| [label.as_str(), full_label(label)]).collect();
        remove(&self.bases, |name| label_of(name).is_some_and(|it| it < *newest && !kept.contains(it)))
            .await?;
        // None is the least.
        Ok(starts.into_values().min().flatten().map(Lsn))
    }

    pub async fn remove_wal_before(&self, Lsn(start): Lsn) -> Result<(), Error> {
        remove(&self.wal, |name| segment_of(name).is_some_and(|(_, number)| number < start / SEGMENT_BYTES))
            .await
    }

    /// Removes what failed backups have left since the last complete one. No backup may be running.
    pub async fn remove_unfinished(&self) -> Result<(), Error> {
        let newest = self.labels().await?.pop_last();
        for name in self.bases.folders().await? {
            let folder = self.bases.child(&name);
            if label_of(&name) > newest.as_deref()
                && matches!(folder.get(MANIFEST).await, Err(Error::Missing(_)))
            {
                folder.clear().await?;
            }
        }
        Ok(())
    }

    /// The folder of the WAL.
    async fn segments(&self) -> Result<Folder, Error> {
        let info = read(&self.wal, "archive.info").await?;
        let id = info.value::<String>("db", "db-version").zip(info.value::<u32>("db", "db-id"));
        let (version, id) = id.ok_or_else(|| Error::new(format!("{} has an unknown format", self.wal)))?;
        Ok(self.wal.child(&format!("{version}-{id}")))
    }
}

/// The label of the full backup that this backup is or needs.
pub fn full_label(label: &str) -> &str {
    label.split_once('_').map_or(label, |(full, _)| full)
}

/// The outer error proves nothing, the inner one is damage.
fn proven<T>(result: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match result {
        Err(error @ Error::Failed(_)) => Err(error),
        known => Ok(known),
    }
}

/// Falls back to the file's copy, as pgBackRest does.
async fn read(folder: &Folder, name: &str) -> Result<Ini, Error> {
    let one = |name: String| async move {
        Ini::parse(folder.get(&name).await?.into())
            .ok_or_else(|| Error::Damaged(folder.child(&name).to_string()))
    };
    match proven(one(name.into()).await)? {
        Ok(ini) => Ok(ini),
        Err(error) => proven(one(format!("{name}.copy")).await)?.or(Err(error)),
    }
}

async fn remove(folder: &Folder, is_old: impl Fn(&str) -> bool) -> Result<(), Error> {
    let mut old = Vec::new();
    let mut objects = folder.list();
    while let Some((name, _)) = objects.try_next().await? {
        if is_old(&name) {
            old.push(name);
        }
        if old.len() == DELETIONS_AT_ONCE {
            folder.delete(std::mem::take(&mut old)).await?;
        }
    }
    folder.delete(old).await
}

/// The backup's label in `20270131-030000F/…`, or in the name of its manifest's copy in `backup.history`.
fn label_of(name: &str) -> Option<&str> {
    let name = name.strip_prefix("backup.history/").map_or(Some(name), |rest| rest.rsplit('/').next())?;
    let label = name.split(['/', '.']).next()?;
    let mut parts = label.splitn(2, '_').zip(["%Y%m%d-%H%M%SF", "%Y%m%d-%H%M%SD"]);
    parts.all(|(part, format)| DateTime::strptime(format, part).is_ok()).then_some(label)
}

/// The timeline, and the number of the segment from the start of all WAL.
fn segment_of(name: &str) -> Option<(u32, u64)> {
    let segment = name.rsplit('/').next()?.split_once('-').filter(|(segment, _)| segment.len() == 24)?.0;
    let word = |at: usize| u32::from_str_radix(segment.get(at..at + 8)?, 16).ok();
    Some((word(0)?, (u64::from(word(8)?) << 8) + u64::from(word(16)?)))
}

fn segment_name(timeline: u32, number: u64) -> String {
    format!("{timeline:08X}{:08X}{:08X}", number >> 8, number & 0xFF)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_backups_and_segments_can_be_old() {
        for label in ["20270131-030000F", "20270131-030000F_20270201-030000D"] {
            for name in [format!("{label}/bundle/1"), format!("backup.history/2027/{label}.manifest.gz")] {
                assert_eq!(label_of(&name), Some(label));
            }
        }
        for number in [1, 0xFF, 0x100, 0x12_3456] {
            assert_eq!(
                segment_of(&format!("15-1/0/{}-abc.zst", segment_name(10, number))),
                Some((10, number))
            );
        }
        assert_eq!(segment_name(10, 0x1FF), "0000000A00000001000000FF");
        for name in
            ["backup.info", "archive.info.copy", "15-1/00000002.history", "1/a", "20270131-030000F_a/b"]
        {
            assert_eq!((label_of(name), segment_of(name)), (None, None), "{name}");
        }
    }

    #[tokio::test]
    async fn more_objects_are_removed_than_one_request_takes() {
        let folder = Folder::in_memory();
        for number in 0..DELETIONS_AT_ONCE + 10 {
            folder.put(&number.to_string(), "").await.unwrap();
        }
        remove(&folder, |name| name != "7").await.unwrap();
        assert_eq!(folder.list().try_collect::<Vec<_>>().await.unwrap(), [("7".to_owned(), 0)]);
    }

    #[tokio::test]
    async fn nothing_is_removed_for_a_backup_that_cannot_be_read() {
        let cluster = Folder::in_memory();
        let store = Store::new(&cluster, &Stanza::new(0, Timestamp::UNIX_EPOCH));
        store.bases.put("20270101-030000F/bundle/1", "old").await.unwrap();
        store.bases.put("20270102-030000F/backup.manifest", "<html>").await.unwrap();
        store.wal.put(&format!("15-1/0/{}-abc.zst", segment_name(1, 1)), "old").await.unwrap();
        assert_eq!(store.keep_bases(&[]).await.unwrap(), None);
        let unreadable = ["20270102-030000F".into(), "20270103-030000F".into()];
        assert_eq!(store.keep_bases(&unreadable).await.unwrap(), None);
        store.remove_unfinished().await.unwrap_err();
        assert_eq!(cluster.list().try_collect::<Vec<_>>().await.unwrap().len(), 3);
    }
}
