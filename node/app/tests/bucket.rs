//! A bucket in a StorageCluster, and the operator's part of backups and restores.

use std::path::Path;

use jiff::Timestamp;
use quartet_backup::{Bucket, Chosen, Folder, Restore, Target};
use quartet_client::admin::MemberClient;
use quartet_client::backup::holes::Hole;
use quartet_client::backup::{self, BACKUP_FILE, RESTORE_FILE, Report, Start};
use quartet_client::journal::{LongTask, TaskProgress};
use quartet_test_support::{Cluster, until};
use serde_json::json;

pub(crate) struct Server {
    pub(crate) cluster: Cluster,
    pub(crate) s3: Bucket,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let cluster = Cluster::start(&["storage"]).await;
        let s3 = Bucket {
            endpoint: format!("http://127.0.0.1:{}", cluster.s3[0]),
            region: backup::DEFAULT_REGION.into(),
            bucket: "backups".into(),
            prefix: "prod".into(),
            access_key_id: "app".into(),
            secret_access_key: "a/secret+of-the-test".into(),
            ..Bucket::default()
        };
        let key = json!({"accessKeyId": s3.access_key_id, "secretAccessKey": s3.secret_access_key});
        write(
            &cluster.s3_settings(),
            &json!({"buckets": [s3.bucket], "keys": [key], "domains": ["localhost"]}),
        );
        let server = Self { cluster, s3 };
        until("the bucket exists", async || server.prefix().folders().await.ok()).await;
        server
    }

    pub(crate) fn prefix(&self) -> Folder {
        Folder::open(&self.s3).unwrap()
    }

    pub(crate) fn target(&self, kind: &str, cluster: &str) -> Target {
        Target {
            revision: "1".into(),
            s3: self.s3.clone(),
            kind: kind.into(),
            cluster: cluster.into(),
            keep: 2,
        }
    }

    pub(crate) fn restore(&self, kind: &str, backup: &str) -> Restore {
        let (s3, kind, backup) = (self.s3.clone(), kind.into(), backup.into());
        Restore { revision: "1".into(), s3, kind, backup, time: None, chosen: None }
    }
}

/// `folder`: where the members read their settings.
pub(crate) fn set_target(folder: &Path, target: &Target) {
    write(&folder.join(BACKUP_FILE), &json!(target));
}

pub(crate) fn set_restore(folder: &Path, restore: &Restore) {
    write(&folder.join(RESTORE_FILE), &json!(restore));
}

/// Returns the name of the backup.
pub(crate) async fn start_backup(member: &MemberClient, target: &Target) -> String {
    let start = async || {
        let report =
            member.backups().await.ok().filter(|it| it.revision.as_ref() == Some(&target.revision))?;
        let start = Start { name: backup::name(&target.cluster, Timestamp::now()) };
        let is_new = report.ended.is_none_or(|ended| ended.name != start.name);
        (is_new && member.start_backup(&start).await.is_ok()).then_some(start.name)
    };
    until("the backup starts", start).await
}

/// Returns the name of the backup, or its error.
pub(crate) async fn back_up(member: &MemberClient, target: &Target) -> Result<String, String> {
    let name = start_backup(member, target).await;
    let ended = async || member.backups().await.ok()?.ended.filter(|ended| ended.name == name);
    let name = until("the backup ends", ended).await.error.map_or(Ok(name), Err)?;
    checked(member).await;
    Ok(name)
}

/// The member's report after verification and retention.
pub(crate) async fn checked(member: &MemberClient) -> Report {
    let is_done = |it: &Report| !it.checks.is_busy && (it.catalog.is_some() || it.error.is_some());
    until("the backups are checked", async || member.backups().await.ok().filter(is_done)).await
}

/// The first hole in the archive after this backup.
pub(crate) async fn hole_after(member: &MemberClient, backup: &str) -> Option<Hole> {
    until("the member answers", async || member.backups().await.ok()).await.holes.after.remove(backup)
}

pub(crate) fn names_object(hole: &Hole, object: &Folder) -> bool {
    object.to_string().starts_with(hole.object.trim_end_matches('*'))
}

/// Lets the member find the backup, and tells all members in `folder` to restore it.
pub(crate) async fn choose(
    member: &MemberClient,
    folder: &Path,
    restore: &Restore,
) -> Result<Chosen, String> {
    let answer = async || {
        let report = member.backups().await.ok()?.restore.filter(|it| it.revision == restore.revision)?;
        report.found.map(Ok).or(report.error.map(Err))
    };
    let chosen = until("the member finds a backup", answer).await?;
    set_restore(folder, &Restore { chosen: Some(chosen.clone()), ..restore.clone() });
    Ok(chosen)
}

pub(crate) fn write(path: &Path, value: &serde_json::Value) {
    let next = path.with_extension("next");
    std::fs::write(&next, value.to_string()).unwrap();
    std::fs::rename(next, path).unwrap();
}

/// Waits until the member reports this task.
pub(crate) async fn progress(member: &MemberClient, task: LongTask) -> TaskProgress {
    let running =
        async || member.journal().await.ok()?.progress.into_iter().find(|running| running.task == task);
    until(&format!("the member reports a {task:?}"), running).await
}
