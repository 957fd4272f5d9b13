//! Whether a backup can be differential. That is decided for all shards together, so that it has one base.

use jiff::Timestamp;
use quartet_archive::point::Details;
use quartet_archive::store::{Checked, Store, full_label};
use quartet_backup::{Error, Folder, Reader, catalog};

use super::BackupCoordinator;
use super::archives::Archive;

impl BackupCoordinator {
    /// The full backup that the next one builds on. None if that must be full.
    pub(super) async fn next_base(
        &self,
        cluster: &Folder,
        archives: &[Archive],
    ) -> Result<Option<Reader>, Error> {
        let Some(full_every) = self.options.backups.full_every() else { return Ok(None) };
        let Some(full) = catalog::next_base(cluster, full_every, Timestamp::now()).await? else {
            return Ok(None);
        };

        if let Some(cause) = obstacle(&full, archives).await? {
            tracing::info!(base = full.manifest().summary.name, cause, "taking a full backup early");
            return Ok(None);
        }
        Ok(Some(full))
    }
}

/// pgBackRest cannot be told which full backup to use, so its choice is checked.
pub(super) fn ensure_built_on(full: &Reader, taken: &Details) -> Result<(), Error> {
    let expected = Details::of(full.manifest())?.shards;
    if taken
        .shards
        .iter()
        .map(|base| full_label(&base.label))
        .eq(expected.iter().map(|base| base.label.as_str()))
    {
        return Ok(());
    }
    Err(Error::new(format!("not all shards have built on {}", full.manifest().summary.name)))
}

/// Why these primaries cannot build on `full`.
async fn obstacle(full: &Reader, archives: &[Archive]) -> Result<Option<String>, Error> {
    let details = Details::of(full.manifest())?;
    // pgBackRest finds changed files by their times, which mean nothing on another instance.
    let histories = archives.iter().map(|archive| (&archive.end.stanza, archive.end.timeline));
    if histories.ne(details.point.shards.iter().map(|mark| (&mark.stanza, mark.timeline))) {
        return Ok(Some("a shard has a new primary or a new archive".into()));
    }

    for (mark, base) in details.point.shards.iter().zip(&details.shards) {
        let store = Store::new(full.cluster(), &mark.stanza);
        let bases = [(base.label.clone(), mark.clone())].into();
        if let Some((_, damage)) = store.check(&bases, &mut Checked::default()).await?.pop_first() {
            return Ok(Some(damage.to_string()));
        }
        if store.was_written_after(&base.label, full.stored_at()).await? {
            // A bucket that refuses deletions must still get the new backup.
            if let Err(error) = full.verify_again().await {
                tracing::warn!(%error, "cannot have a changed backup verified again");
            }
            return Ok(Some("an object of the base was overwritten".into()));
        }
        if !store.is_next_base(&base.label).await? {
            return Ok(Some("pgBackRest would not use this base".into()));
        }
    }
    Ok(None)
}
