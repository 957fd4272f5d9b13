//! Takes, checks, chooses and removes backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use jiff::Timestamp;
use quartet_archive::expiry::Expired;
use quartet_archive::point::{Details, Mark, Point};
use quartet_archive::store::{Store, WalWalk};
use quartet_archive::{REPOSITORY, Stanza, location};
use quartet_backup::{
    Archive, ArchiveWalk, Error, Folder, Manifest, Reader, Restore, Source, Writer, async_trait,
};
use serde_json::{Value, json};

use super::BackupCoordinator;
use super::archives::{self, of_shard};
use super::differential::ensure_built_on;

/// How long to wait for the archiving of WAL to start or to go on. The bucket may be away, and new settings need time to
/// reach all pods.
const RETRY_PERIOD: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Each has a folder for each stanza.
const REPOSITORY_PARTS: [&str; 2] = ["backup", "archive"];

#[async_trait]
impl Source for BackupCoordinator {
    async fn back_up(&self, backup: &mut Writer) -> Result<Value, Error> {
        // pgBackRest replaces its lists of backups, and each shard the end of its archive.
        backup.ensure_bucket_replaces().await?;

        let began = Instant::now();
        let archives = loop {
            match self.archives_of(backup.cluster()).await {
                Err(_) if began.elapsed() < RETRY_PERIOD => tokio::time::sleep(RETRY_INTERVAL).await,
                archives => break archives?,
            }
        };
        let full = self.next_base(backup.cluster(), &archives).await?;
        let shards = try_join_all(archives.iter().map(|it| self.base_backup(it, full.is_some()))).await?;
        // On the same primaries, so the WAL of the base backups is archived when that of the point is.
        let point = self.make_point(&archives, None, RETRY_PERIOD).await?;
        point.store(backup.cluster()).await?;
        let version = async {
            let mut admin = archives[0].shards.admin("postgres", 0).await?;
            admin.value("SELECT current_setting('server_version_num')::int / 10000").await
        };
        let version = version.await.map_err(|error| of_shard(0, &error.describe()))?;

        let mut damage = None;
        for (stanza, base) in point.stanzas().zip(&shards) {
            let contents = Store::new(backup.cluster(), stanza).contents(&base.label).await?;
            backup.add_bytes(contents.bytes());
            damage = damage.or(contents.damage().map(|why| format!("shard {}: {why}", stanza.shard())));
        }
        if let Some(why) = damage {
            backup.mark_damaged(why).await?;
        }

        let details = Details { version, shards, point };
        let Some(full) = full else { return Ok(json!(details)) };
        ensure_built_on(&full, &details)?;
        backup.set_base(&full);
        Ok(details.as_differential())
    }

    fn watches_progress(&self) -> bool {
        true
    }

    async fn check(&self, cluster: &Folder, backups: &[Reader]) -> Result<BTreeMap<String, String>, Error> {
        let all = backups.iter().map(|it| Details::of(it.manifest())).collect::<Result<Vec<_>, _>>()?;
        let (mut lacking, mut known) = (BTreeMap::new(), BTreeMap::new());
        for (stanza, bases) in by_stanza(&all) {
            let mut checked = self.state().bases.get(&stanza).cloned().unwrap_or_default();
            lacking.insert(stanza.clone(), Store::new(cluster, &stanza).check(&bases, &mut checked).await?);
            known.insert(stanza, checked);
        }
        self.state().bases = known;
        let cause = |(backup, details): (&Reader, &Details)| {
            let mut bases = details.point.stanzas().zip(&details.shards);
            let error = bases.find_map(|(stanza, base)| lacking.get(stanza)?.get(&base.label))?;
            Some((backup.manifest().summary.name.clone(), error.to_string()))
        };
        Ok(backups.iter().zip(&all).filter_map(cause).collect())
    }

    async fn verify(&self, backup: &Reader, _: Option<&Reader>) -> Result<(), Error> {
        let details = Details::of(backup.manifest())?;
        for (mark, base) in details.point.shards.iter().zip(&details.shards) {
            let bookmark = backup.bookmark(&format!("shard-{}", mark.stanza.shard())).await?;
            Store::new(backup.cluster(), &mark.stanza).verify_from(bookmark, &base.label, mark).await?;
        }
        Ok(())
    }

    async fn choose(&self, backup: &Reader, wanted: &Restore) -> Result<Option<String>, Error> {
        let details = Details::of(backup.manifest())?;
        let listed = self.inputs.as_ref().and_then(|inputs| inputs.borrow().generations.version.clone());
        if listed
            .as_ref()
            .or(self.options.version.as_ref())
            .is_some_and(|version| *version != details.version)
        {
            return Err(Error::new(format!(
                "spec.version must be \"{}\" from the start, as in the backup. Create a new resource",
                details.version
            )));
        }
        // The choice is final.
        if let Some((name, why)) =
            self.check(backup.cluster(), std::slice::from_ref(backup)).await?.pop_first()
        {
            return Err(Error::new(format!("spec.restore.backup: {name} cannot be restored: {why}")));
        }
        let exact_time = wanted.time.filter(|_| details.restores_exactly());
        let point = match exact_time {
            Some(time) => details.span(backup, time).await?.before,
            None if wanted.time.is_none() && wanted.backup == backup.manifest().summary.name => details.point,
            None => details.last_point(backup, wanted.time).await?,
        };
        point.check_sharding(&self.router.shards().settings.borrow())?;
        Ok(Some(exact_time.unwrap_or(point.at).to_string()))
    }

    async fn prune(&self, cluster: &Folder, kept: &[Manifest]) -> Result<(), Error> {
        let kept = kept.iter().map(Details::of).collect::<Result<Vec<_>, _>>()?;
        let (Some(newest), Some(oldest)) = (kept.first(), kept.last()) else { return Ok(()) };

        let bases = by_stanza(&kept);
        let mut wal_before = BTreeMap::new();
        for (stanza, bases) in &bases {
            let labels: Vec<_> = bases.keys().cloned().collect();
            if let Some(start) = Store::new(cluster, stanza).keep_bases(&labels).await? {
                wal_before.insert(stanza.clone(), start);
            }
        }
        let mut stanzas = stanzas_before(cluster, &newest.point).await?;
        stanzas.retain(|stanza| !bases.contains_key(stanza));

        let expired = Expired { points_before: oldest.point.at, wal_before, stanzas };
        let due = expired.record(cluster, Timestamp::now()).await?;
        if let Some(due) = &due {
            self.remove(cluster, due).await?;
        }
        self.has_more_to_prune.store(due != Some(expired), Ordering::Relaxed);
        Ok(())
    }

    fn has_more_to_prune(&self) -> bool {
        self.has_more_to_prune.load(Ordering::Relaxed)
    }

    fn walk_interval(&self, is_checker: bool) -> Option<Duration> {
        is_checker.then_some(self.options.interval)
    }

    fn walk(&self, backup: &Reader) -> Result<Option<Box<dyn ArchiveWalk>>, Error> {
        Ok(Some(Box::new(WalWalk::new(backup.cluster().clone(), backup.manifest())?)))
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

/// The labels of the base backups, each with its first point.
fn by_stanza(backups: &[Details]) -> BTreeMap<Stanza, BTreeMap<String, Mark>> {
    let mut stanzas = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (mark, base) in backups.iter().flat_map(|it| it.point.shards.iter().zip(&it.shards)) {
        stanzas.entry(mark.stanza.clone()).or_default().insert(base.label.clone(), mark.clone());
    }
    stanzas
}

/// The stanzas in the bucket that are older than the point's stanza of the same shard.
async fn stanzas_before(cluster: &Folder, point: &Point) -> Result<BTreeSet<Stanza>, Error> {
    let is_older = |stanza: &Stanza| {
        point.stanzas().nth(stanza.shard()).is_some_and(|newer| newer.created() > stanza.created())
    };

    let mut stanzas = BTreeSet::new();
    for part in REPOSITORY_PARTS {
        let names = cluster.child(REPOSITORY).child(part).folders().await?;
        stanzas.extend(names.into_iter().filter_map(|name| Stanza::try_from(name).ok()).filter(is_older));
    }
    Ok(stanzas)
}

impl BackupCoordinator {
    async fn remove(&self, cluster: &Folder, due: &Expired) -> Result<(), Error> {
        Point::remove_before(cluster, due.points_before).await?;
        for (stanza, start) in &due.wal_before {
            Store::new(cluster, stanza).remove_wal_before(*start).await?;
        }

        for stanza in &due.stanzas {
            if self.archives_of(cluster).await?.iter().any(|archive| archive.end.stanza == *stanza) {
                continue;
            }
            for part in REPOSITORY_PARTS {
                cluster.child(REPOSITORY).child(part).child(stanza.as_str()).clear().await?;
            }
        }
        Ok(())
    }

    async fn archives_of(&self, cluster: &Folder) -> Result<Vec<archives::Archive>, Error> {
        let target = self.options.backups.target().ok_or_else(|| Error::new("backups were turned off"))?;
        if Folder::open(&target.s3)?.child(&target.cluster).to_string() != cluster.to_string() {
            return Err(Error::new("spec.backup.s3 has changed"));
        }
        self.archives(&location(&target)).await
    }
}
