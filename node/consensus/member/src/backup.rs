//! Backs up the state of all groups, and gives it to the member that creates a new cluster.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quartet_backup::{Backups, Chosen, Error, Manifest, Reader, Restore, Source, Writer};
use quartet_replica::engine::{MemberCommand, SavedGroup};
use quartet_replica::{GroupId, Pieces};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncWrite;
use tokio_util::io::StreamReader;

use crate::Shell;

const JOIN_POLL: Duration = Duration::from_millis(100);

/// A backup that has one part for each group.
#[derive(Clone)]
pub struct Snapshots {
    pub(crate) shell: Shell,
    /// Of a new cluster.
    pub(crate) groups: u16,
    /// The role's name for a group.
    pub(crate) word: &'static str,
}

#[derive(Deserialize)]
struct Details {
    groups: u16,
}

#[async_trait]
impl Source for Snapshots {
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error> {
        Self::write(backup, self.save().await?).await
    }

    async fn choose(&self, backup: &Reader, _: &Restore) -> Result<Option<String>, Error> {
        self.check(backup.manifest()).await.map(|()| None)
    }
}

impl Snapshots {
    /// All groups at one point in time during this call.
    pub async fn save(&self) -> Result<Vec<SavedGroup>, Error> {
        self.shell.save().await.map_err(|why| Error::new(format!("cannot take a snapshot: {why}")))
    }

    /// Returns the details for the manifest.
    pub async fn write(backup: &mut Writer, groups: Vec<SavedGroup>) -> Result<Value, Error> {
        let details = json!({"groups": groups.len()});
        for (saved, group) in groups.into_iter().zip(0..) {
            let content = futures::stream::iter([io::Result::Ok(saved.encode())]);
            backup.part(&part(GroupId(group)), StreamReader::new(content)).await?;
        }
        Ok(details)
    }

    /// The size of the snapshots in a backup that fits this cluster.
    pub fn bytes(&self, backup: &Manifest) -> u64 {
        (0..self.groups).map(|group| backup.part_bytes(&part(GroupId(group)))).sum()
    }

    /// Loads the backup, unless this member belongs to a cluster or joins one meanwhile. A restart loads it again.
    pub(crate) async fn restore(self, backups: Backups) {
        let joined = async {
            while self.shell.groups().is_none() {
                tokio::time::sleep(JOIN_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = joined => backups.set_restore_error(None),
            () = backups.restoring(|backup, chosen| self.load(backup, chosen)) => {}
        }
    }

    async fn load(&self, backup: Reader, chosen: Chosen) -> Result<(), Error> {
        self.check(backup.manifest()).await?;
        // Members without an operator may use the same settings for several restores.
        let time_us = chosen.at.max(jiff::Timestamp::now()).as_microsecond().try_into().unwrap_or(0);
        for group in (0..self.groups).map(GroupId) {
            let failed = |why: String| Error::new(format!("cannot restore {} {}: {why}", self.word, group.0));
            let mut content = Gathered::default();
            backup.part(&part(group), &mut content).await?;
            let saved = SavedGroup::decode(content.0).map_err(|corrupt| failed(corrupt.to_string()))?;
            self.shell.command(MemberCommand::Load { group, saved, time_us }).await.map_err(failed)?;
        }
        tracing::info!(backup = chosen.backup, "loaded the backup");
        Ok(())
    }

    async fn check(&self, backup: &Manifest) -> Result<(), Error> {
        let (Details { groups }, name, word) = (backup.details()?, &backup.summary.name, self.word);
        if groups != self.groups {
            let own = self.groups;
            return Err(Error::new(format!(
                "spec.{word}s is {own}, but must be {groups} as in the backup {name}"
            )));
        }
        // A full cluster can be slightly above its capacity, and must fit into one of the same size.
        let (bytes, capacity) = (self.bytes(backup), self.shell.report().await.capacity_bytes);
        if bytes / 5 * 4 > capacity {
            return Err(Error::new(format!(
                "the backup {name} has {bytes} bytes of state, but a member has room for {capacity}; increase \
                 spec.storage.size or the memory in spec.resources"
            )));
        }
        Ok(())
    }
}

fn part(group: GroupId) -> String {
    format!("group-{}", group.0)
}

/// In pieces, so that decoding frees the memory as it goes.
#[derive(Default)]
struct Gathered(Pieces);

impl AsyncWrite for Gathered {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.push(Bytes::copy_from_slice(bytes));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
