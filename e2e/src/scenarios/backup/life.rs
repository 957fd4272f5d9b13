//! Tests a wrong key, then backups with faults, then a restore under the old name.
//!
//! The bucket is paused before pods are killed, so that the backup or the restore cannot end first.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quartet_client::backup::parse_name;
use quartet_crds::common::StoredBackup;
use serde_json::{Value, json};

use super::steps::{self, BACKUP_DEADLINE, backups};
use super::{Bucket, NAME, SOON, Saved, spec, with};
use crate::faults::target::Target;
use crate::faults::{Fault, operator, process};
use crate::kubectl::Kubectl;
use crate::paths::Paths;
use crate::stage::Stage;
use crate::storage_cluster;
use crate::subject::{Kind, Subject, is};
use crate::told::Told;
use crate::wait::until;

const REPLICAS: u16 = 3;
/// Before each of two backups.
const MEBIBYTES: usize = 8;
/// With `keep: 1`: the first backup, which stands for the scheduled one, and the newest.
const KEPT: usize = 2;
/// Three of these scenarios may share the machine.
const READY_DEADLINE: Duration = Duration::from_mins(6);
/// Lets the members learn of the chosen backup, and ask the bucket for it.
const STALL: Duration = Duration::from_secs(4);
const WRONG_KEY: &str = "SignatureDoesNotMatch";

struct Life {
    stage: Stage,
    bucket: Bucket,
    server: storage_cluster::Cluster,
    kills_operator: bool,
}

pub(super) async fn run<S: Saved>(stage: Stage) -> Result<()> {
    Box::pin(whole::<S>(stage, false)).await
}

pub(super) async fn with_operator_killed<S: Saved>(stage: Stage) -> Result<()> {
    Box::pin(whole::<S>(stage, true)).await
}

async fn whole<S: Saved>(stage: Stage, kills_operator: bool) -> Result<()> {
    let (bucket, server) = Bucket::beside(&stage, S::HTTPS).await?;
    let life = Life { stage, bucket, server, kills_operator };
    let Life { stage, bucket, server, .. } = &life;
    // No scheduled time falls into the scenario.
    let day = (jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now()).day() + 13) % 28 + 1;
    let backup = json!({"s3": bucket.s3(), "schedule": format!("0 0 {day} * *"), "keep": 1});
    let (spec, mut saved) = (with(&spec::<S>(REPLICAS, 2 * MEBIBYTES), "backup", backup), S::default());

    bucket.publish_with(stage, "wrong").await?;
    let cluster = step("created", Subject::create_within(stage, NAME, spec.clone(), READY_DEADLINE)).await?;
    step("written", saved.write(&cluster, MEBIBYTES)).await?;
    step("wrong key reported", wrong_key_is_reported(&cluster)).await?;
    bucket.publish(stage).await?;
    let first = step("first backup", steps::backed_up(&cluster, None, BACKUP_DEADLINE)).await?;
    ensure!(bucket.has_manifest(&first.name).await?, "{} is not in the bucket", first.name);

    step("written again", saved.write(&cluster, MEBIBYTES)).await?;
    let second = step("requested backup", steps::back_up(&cluster)).await?;
    println!("    {}: {} bytes, {}: {} bytes", first.name, first.bytes, second.name, second.bytes);
    let is_small = usize::try_from(second.bytes)? < (MEBIBYTES << 20) * 3 / 2;
    ensure!(is_small || !S::IS_INCREMENTAL, "the second backup has sent old data again");
    cluster.tells(Told::Event("BackedUp"), &[&second.name]).await?;

    let third = step("interrupted backup repeated", life.interrupt_backup::<S>(&cluster)).await?;
    step("old backup removed", life.is_removed(&cluster, &second.name)).await?;
    ensure!(bucket.has_manifest(&first.name).await?, "manual backups have replaced {}", first.name);
    step("verified", steps::verified(&cluster)).await?;
    steps::metrics(&cluster, true, Some(&third)).await?;
    let last = if S::Kind::title() == "ShardedDatabase" {
        step("differential backup", back_up_changes(&cluster, &third)).await?
    } else {
        third
    };

    let time = step("written after the backup", saved.write_late(&cluster)).await?;
    step("copied", life.copy(&cluster, &saved, time.as_deref())).await?;
    let (secret, key) = S::CREDENTIAL;
    let old = cluster.secret_value(secret, key).await?;
    step("deleted", steps::lose(&cluster)).await?;

    bucket.publish(stage).await?;
    let mut restore = json!({"s3": bucket.s3()});
    if let Some(time) = time {
        restore["time"] = json!(time);
    }
    let cluster =
        step("restored", life.interrupt_restore::<S>(with(&spec, "restore", restore), &last)).await?;
    ensure!(cluster.secret_value(secret, key).await? != old, "the Secret {secret} has its old value");
    step("checked", saved.check(&cluster)).await?;
    step("restored resource backed up", life.has_own_folder(&cluster, &last)).await?;
    tokio::try_join!(stage.clear(), server.stage.clear()).map(drop)
}

/// Boxes the work, which keeps the future of the scenario small.
pub(super) fn step<T>(
    name: &'static str,
    work: impl Future<Output = Result<T>>,
) -> impl Future<Output = Result<T>> {
    Box::pin(async move {
        let started = Instant::now();
        let result = work.await.with_context(|| format!("step \"{name}\""))?;
        println!("    {name} after {:.1?}", started.elapsed());
        Ok(result)
    })
}

async fn wrong_key_is_reported<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    steps::refused(cluster, ("BackedUp", "BackupFailed"), &[WRONG_KEY]).await?;
    cluster.tells(Told::Event("BackupFailed"), &[WRONG_KEY]).await?;
    steps::metrics(cluster, false, None).await?;
    let status = cluster.ready(SOON).await?;
    is(&status, "BackedUp", "False", "BackupFailed")?;
    ensure!(backups(&status)?.backups.is_empty(), "a backup is listed");
    Ok(())
}

/// Follows "Differential backups" in the manual.
async fn back_up_changes<K: Kind>(cluster: &Subject<K>, full: &StoredBackup) -> Result<StoredBackup> {
    // The restore needs this backup, so the one that is taken later must not replace it.
    cluster.change(json!({"backup": {"fullEvery": "7d", "keep": 2}})).await?;
    cluster.ready(SOON).await?;

    let backup = steps::back_up(cluster).await?;
    ensure!(
        backup.base.as_ref() == Some(&full.name) && backup.bytes < full.bytes,
        "{backup:?} follows {full:?}"
    );
    cluster.tells(Told::Event("BackedUp"), &[&backup.name, &full.name]).await?;
    steps::verified(cluster).await?;
    Ok(backup)
}

impl Life {
    /// Returns the backup that the operator has taken instead.
    async fn interrupt_backup<S: Saved>(&self, cluster: &Subject<S::Kind>) -> Result<StoredBackup> {
        let paused = self.pause_bucket().await?;
        let request = steps::request(cluster).await?;
        let running = until("a running backup", SOON, async || {
            let last = backups(&cluster.status().await?)?.last_backup_attempt.context("no attempt")?;
            ensure!(last.request.as_ref() == Some(&request) && last.ended_at.is_none(), "{last:?}");
            Ok(last)
        })
        .await?;
        self.kill(&format!("{}-{}", S::TAKERS, running.member)).await?;
        paused.heal().await?;
        cluster.tells(Told::Event("BackupFailed"), &[&running.name]).await?;
        let repeated = steps::backed_up(cluster, Some(&request), BACKUP_DEADLINE).await?;
        cluster.ready(READY_DEADLINE).await?;
        self.is_removed(cluster, &running.name).await?;
        Ok(repeated)
    }

    async fn is_removed<K: Kind>(&self, cluster: &Subject<K>, backup: &str) -> Result<()> {
        until(&format!("{backup} to be removed"), SOON, async || {
            let listed = backups(&cluster.status().await?)?.backups;
            ensure!(
                listed.len() == KEPT && listed.iter().all(|it| it.name != backup),
                "{listed:?} are listed"
            );
            for kept in listed {
                ensure!(self.bucket.has_manifest(&kept.name).await?, "{} is not in the bucket", kept.name);
            }
            let left = self.bucket.objects(backup).await?;
            ensure!(left.is_empty(), "the bucket has {left:?}");
            Ok(())
        })
        .await
    }

    /// Restores with the plugin into another namespace, while the source runs.
    async fn copy<S: Saved>(&self, source: &Subject<S::Kind>, saved: &S, time: Option<&str>) -> Result<()> {
        let staging = self.bucket.other_namespace(&self.stage).await?;
        let kubectl = Kubectl::for_stage(&Paths::find()?, &self.stage).await?;
        let (kind, namespace) = (S::Kind::title(), &staging.namespace);
        let time = time.map_or_default(|time| format!("--time {time}"));
        let restore = format!("kubectl quartet restore {kind}/{NAME} --to {namespace}/{NAME} {time}");
        println!("    {}", kubectl.shell(&restore).await?.trim());

        let mut copy = source.clone();
        copy.stage = staging;
        saved.check(&copy).await?;
        copy.stage.clear().await
    }

    async fn interrupt_restore<S: Saved>(
        &self,
        spec: Value,
        wanted: &StoredBackup,
    ) -> Result<Subject<S::Kind>> {
        let cluster = Subject::<S::Kind>::apply(&self.stage, NAME, spec).await?;
        let chosen = |status: &_| backups(status)?.restore.and_then(|it| it.backup).context("none is chosen");
        let status =
            cluster.wait_status("a chosen backup", READY_DEADLINE, |it| chosen(it).map(drop)).await?;
        let paused = self.pause_bucket().await?;
        ensure!(chosen(&status)? == wanted.name, "{} was chosen, not {}", chosen(&status)?, wanted.name);
        tokio::time::sleep(STALL).await;
        if backups(&cluster.status().await?)?.restore.is_some_and(|it| it.completed_at.is_some()) {
            println!("    the restore has ended before the bucket was paused");
        }
        let killed = self.kill(S::RESTORER).await?;
        paused.heal().await?;
        let restore = backups(&cluster.ready(READY_DEADLINE).await?)?.restore.context("no status.restore")?;
        self.stage.wait_pod(S::RESTORER, Some(&killed), READY_DEADLINE).await?;
        ensure!(restore.completed_at.is_some(), "Ready before the restore is complete: {restore:?}");
        cluster.tells(Told::Event("Restored"), &[&wanted.name]).await?;
        Ok(cluster)
    }

    async fn has_own_folder<K: Kind>(&self, restored: &Subject<K>, old: &StoredBackup) -> Result<()> {
        let new = steps::backed_up(restored, None, BACKUP_DEADLINE).await?;
        let [new_folder, old_folder] = [&new.name, &old.name].map(|name| parse_name(name).map(|it| it.0));
        ensure!(new_folder != old_folder, "{} is in the old folder", new.name);
        ensure!(self.bucket.has_manifest(&old.name).await?, "{} was removed", old.name);
        Ok(())
    }

    async fn pause_bucket(&self) -> Result<Fault> {
        process::pause(&self.server.target(0).await?).await
    }

    /// The operator ends first, so that its successor finds the member gone.
    async fn kill(&self, pod: &str) -> Result<Target> {
        let stage = &self.stage;
        if self.kills_operator {
            let kill = async || process::kill(&operator::leader(&stage.client).await?).await;
            until("the operator to be killed", SOON, kill).await?;
        }
        until(&format!("{pod} to be killed"), SOON, async || {
            let target = stage.target(pod).await?;
            process::kill(&target).await?;
            Ok(target)
        })
        .await
    }
}
