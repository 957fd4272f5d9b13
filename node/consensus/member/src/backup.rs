//! Backs up the state of all groups, and gives it to the member that creates a new cluster.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use quartet_backup::{Backups, Chosen, Error, Journal, Manifest, Reader, Restore, Source, Writer};
use quartet_client::journal::LongTask;
use quartet_replica::blobs::Content;
use quartet_replica::engine::{MemberCommand, SavedGroup};
use quartet_replica::{GroupId, Pieces};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWrite, DuplexStream};
use tokio_util::io::StreamReader;

use crate::Shell;

const JOIN_POLL: Duration = Duration::from_millis(100);

/// The largest size of a pack in a backup: far above what a member writes.
const PACK_BYTES_MAX: u64 = 64 << 20;

/// A backup that has a part for each group, and another for its packs, each after its length (8 bytes).
#[derive(Clone)]
pub struct Snapshots {
    pub(crate) shell: Shell,
    /// The number of Raft groups of a new cluster.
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
        let mut groups = self.save().await?;
        for (saved, group) in groups.iter_mut().zip(0..).filter(|(saved, _)| !saved.packs.is_empty()) {
            self.write_packs(backup, GroupId(group), std::mem::take(&mut saved.packs)).await?;
        }
        Self::write(backup, groups).await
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

    async fn write_packs(
        &self,
        backup: &mut Writer,
        group: GroupId,
        packs: Vec<Content>,
    ) -> Result<(), Error> {
        let content = futures::stream::iter(packs).then(|pack| async {
            let mut framed = Pieces::from(pack.bytes().to_be_bytes().to_vec());
            framed.push(self.shell.read_pack(pack).await.map_err(io::Error::other)?);
            io::Result::Ok(framed)
        });
        backup.part(&packs_part(group), StreamReader::new(content.boxed())).await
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
            () = backups.restoring(|backup, chosen| self.load(backup, chosen, backups.journal())) => {}
        }
    }

    async fn load(&self, backup: Reader, chosen: Chosen, journal: &Journal) -> Result<(), Error> {
        self.check(backup.manifest()).await?;
        // Not `chosen.at`, because members without an operator may use the same settings for several restores.
        let now = jiff::Timestamp::now();
        if now < chosen.at {
            let at = chosen.at;
            return Err(Error::new(format!(
                "chosen.at is {at}, but must not be after this member's time {now}"
            )));
        }
        let time_us = now.as_microsecond().try_into().unwrap_or(0);

        let packs = (0..self.groups).map(|group| backup.manifest().part_bytes(&packs_part(GroupId(group))));
        let total_bytes = self.bytes(backup.manifest()) + packs.sum::<u64>();
        let task = journal.begin(LongTask::Restore, Some(total_bytes));
        let backup = backup.counting(&task);
        for group in (0..self.groups).map(GroupId) {
            let failed = |why: String| Error::new(format!("cannot restore {} {}: {why}", self.word, group.0));
            if backup.manifest().part_bytes(&packs_part(group)) > 0 {
                let (name, (into, from)) = (packs_part(group), tokio::io::duplex(1 << 20));
                let load = async { self.load_packs(group, from).await.map_err(failed) };
                // Polled first, so that its error is reported and not the end of the stream.
                tokio::try_join!(biased; backup.part(&name, into), load)?;
            }
            let mut content = Gathered::default();
            backup.part(&part(group), &mut content).await?;
            let saved = SavedGroup::decode(content.0).map_err(|corrupt| failed(corrupt.to_string()))?;
            self.shell.command(MemberCommand::Load { group, saved, time_us }).await.map_err(failed)?;
        }
        tracing::info!(backup = chosen.backup, "loaded the backup");
        Ok(())
    }

    async fn load_packs(&self, group: GroupId, mut from: DuplexStream) -> Result<(), String> {
        let mut is_first = true;
        // A missing pack is found when the snapshot is loaded.
        while let Ok(bytes) = from.read_u64().await {
            let mut pack = vec![0; usize::try_from(bytes.min(PACK_BYTES_MAX)).unwrap_or(0)];
            from.read_exact(&mut pack).await.map_err(|error| error.to_string())?;
            self.shell.command(MemberCommand::LoadPack { group, pack: pack.into(), is_first }).await?;
            is_first = false;
        }
        Ok(())
    }

    async fn check(&self, backup: &Manifest) -> Result<(), Error> {
        let (Details { groups }, name, word) = (backup.details()?, &backup.summary.name, self.word);
        if groups != self.groups {
            let own = self.groups;
            return Err(Error::new(format!(
                "spec.{word}s is {own}, but must be {groups} as in the backup {name}; delete this resource, and create \
                 it with spec.{word}s: {groups}"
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

fn packs_part(group: GroupId) -> String {
    format!("packs-{}", group.0)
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
