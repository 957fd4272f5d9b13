//! Takes, chooses and removes backups.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use quartet_archive::point::{Details, Point};
use quartet_archive::{REPOSITORY, Stanza, Task, location};
use quartet_backup::{Archive, Error, Folder, Manifest, Reader, Restore, Source, Writer, async_trait};
use serde_json::{Value, json};

use super::Coordinator;
use super::archives::{self, of_shard};

/// New settings need some time to reach all pods.
const PATIENCE: Duration = Duration::from_secs(45);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[async_trait]
impl Source for Coordinator {
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error> {
        let began = Instant::now();
        let archives = loop {
            match self.archives_of(backup.cluster()).await {
                Err(_) if began.elapsed() < PATIENCE => tokio::time::sleep(RETRY_INTERVAL).await,
                archives => break archives?,
            }
        };
        let jobs = archives.iter().map(|it| self.run_job(it, it.end.stanza.clone(), Task::BackUp));
        let shards: Vec<_> = try_join_all(jobs).await?.into_iter().flatten().collect();
        // On the same primaries, so the WAL of the base backups is archived when that of the point is.
        let point = self.make_point(&archives, None).await?;
        point.store(backup.cluster()).await?;
        let version = async {
            let mut admin = self.router.shards.admin("postgres", 0).await?;
            admin.value("SELECT current_setting('server_version_num')::int / 10000").await
        };
        let version = version.await.map_err(|error| of_shard(0, &error.describe()))?;
        backup.add_bytes(shards.iter().map(|base| base.bytes).sum());
        Ok(json!(Details { version, shards, point }))
    }

    async fn choose(&self, backup: &Reader, wanted: &Restore) -> Result<Option<String>, Error> {
        let details = Details::of(backup.manifest())?;
        if self.options.version.as_ref().is_some_and(|version| *version != details.version) {
            return Err(Error::new(format!(
                "spec.version must be \"{}\", as in the backup",
                details.version
            )));
        }
        let point = match wanted.time {
            None if wanted.backup == backup.manifest().summary.name => details.point,
            time => details.last_point(backup, time).await?,
        };
        point.check_sharding(&self.router.settings.borrow())?;
        Ok(Some(point.at.to_string()))
    }

    async fn prune(&self, cluster: &Folder, kept: &[Manifest]) -> Result<(), Error> {
        let kept = kept.iter().map(Details::of).collect::<Result<Vec<_>, _>>()?;
        let (Some(newest), Some(oldest)) = (kept.first(), kept.last()) else { return Ok(()) };
        Point::remove_before(cluster, oldest.point.at).await?;
        let mut labels = BTreeMap::<Stanza, Vec<String>>::new();
        for (stanza, base) in kept.iter().flat_map(|it| it.point.stanzas().zip(&it.shards)) {
            labels.entry(stanza.clone()).or_default().push(base.label.clone());
        }
        let archives = self.archives_of(cluster).await?;
        for part in ["backup", "archive"] {
            let folder = cluster.child(REPOSITORY).child(part);
            for stanza in folder.folders().await?.into_iter().filter_map(|name| Stanza::try_from(name).ok()) {
                let is_old = newest
                    .point
                    .stanzas()
                    .nth(stanza.shard())
                    .is_some_and(|it| it.created() > stanza.created());
                if is_old
                    && !labels.contains_key(&stanza)
                    && archives.iter().all(|it| it.end.stanza != stanza)
                {
                    folder.child(stanza.as_str()).clear().await?;
                }
            }
        }
        for (stanza, labels) in labels {
            if let Some(archive) = archives.get(stanza.shard()) {
                self.run_job(archive, stanza, Task::Keep(labels)).await?;
            }
        }
        Ok(())
    }

    fn archive(&self) -> Archive {
        let state = self.state();
        let gap = state.gap.map(|(shard, since)| {
            format!("WAL of shard {shard} from before {since:.0} is missing; later times need a new backup")
        });
        // A failover delays one point.
        let is_late = state.checked.is_some_and(|checked| checked.elapsed() > 2 * self.interval());
        let late = || state.error.clone().unwrap_or_else(|| "the archiving of WAL is behind".into());
        Archive {
            problem: gap.or_else(|| is_late.then(late)),
            needs_backup_after: state.gap.map(|(_, since)| since),
            until: state.until,
        }
    }
}

impl Coordinator {
    async fn archives_of(&self, cluster: &Folder) -> Result<Vec<archives::Archive>, Error> {
        let target = self.options.backups.target().ok_or_else(|| Error::new("backups were turned off"))?;
        if Folder::open(&target.s3)?.child(&target.cluster).to_string() != cluster.to_string() {
            return Err(Error::new("spec.backup.s3 has changed"));
        }
        self.archives(&location(&target)).await
    }
}
