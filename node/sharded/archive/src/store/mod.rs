//! Reads and removes what pgBackRest has written.
//!
//! ```text
//! backup/STANZA/backup.info                              the labels of its base backups
//! backup/STANZA/LABEL/backup.manifest                    written last
//! archive/STANZA/VERSION-1/TIMELINE+LOG/SEGMENT-SHA1.zst
//! ```
//!
//! Its own commands do not fit: `info` and `verify` succeed when they cannot read the bucket, `verify` reads all backups
//! each time, and `expire` removes by count. Its next backup drops removed labels from `backup.info`.

mod manifest;
mod verify;

use std::collections::{BTreeMap, BTreeSet};

use futures::{TryStreamExt, future};
pub use manifest::Contents;
use manifest::Ini;
use quartet_backup::{Error, Folder};
pub use verify::Checked;

use crate::{REPOSITORY, Stanza};

const MANIFEST: &str = "backup.manifest";
const SEGMENT_BYTES: u64 = 16 << 20;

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

    /// See [`crate::Task::Keep`].
    pub async fn keep(&self, labels: &[String]) -> Result<(), Error> {
        let mut starts = BTreeMap::new();
        for label in labels {
            starts.insert(label.as_str(), proven(self.contents(label).await)?.ok().map(|it| it.start));
        }
        let Some((newest, _)) = starts.iter().rfind(|(_, start)| start.is_some()) else { return Ok(()) };
        remove(&self.bases, |name| label_of(name).is_some_and(|it| it < *newest && !starts.contains_key(it)))
            .await?;
        // None is the least: if the start of a backup is unknown, all WAL stays.
        let Some(Some(start)) = starts.values().min() else { return Ok(()) };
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
    let old = folder.list().try_filter_map(|(name, _)| future::ok(is_old(&name).then_some(name)));
    folder.delete(old.try_collect().await?).await
}

/// The backup's label in `20270131-030000F/…`, or in the name of its manifest's copy in `backup.history`.
fn label_of(name: &str) -> Option<&str> {
    let name = name.strip_prefix("backup.history/").map_or(Some(name), |rest| rest.rsplit('/').next())?;
    let label = name.split(['/', '.']).next()?;
    jiff::civil::DateTime::strptime("%Y%m%d-%H%M%SF", label).is_ok().then_some(label)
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
        for name in ["20270131-030000F/bundle/1", "backup.history/2027/20270131-030000F.manifest.gz"] {
            assert_eq!(label_of(name), Some("20270131-030000F"));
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
    async fn nothing_is_removed_for_a_backup_that_cannot_be_read() {
        let cluster = Folder::in_memory();
        let store = Store::new(&cluster, &Stanza::new(0, jiff::Timestamp::UNIX_EPOCH));
        store.bases.put("20270101-030000F/bundle/1", "old").await.unwrap();
        store.bases.put("20270102-030000F/backup.manifest", "<html>").await.unwrap();
        store.wal.put(&format!("15-1/0/{}-abc.zst", segment_name(1, 1)), "old").await.unwrap();
        store.keep(&[]).await.unwrap();
        store.keep(&["20270102-030000F".into(), "20270103-030000F".into()]).await.unwrap();
        store.remove_unfinished().await.unwrap_err();
        assert_eq!(cluster.list().try_collect::<Vec<_>>().await.unwrap().len(), 3);
    }
}
