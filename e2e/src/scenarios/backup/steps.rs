//! What a user does with the backups of any kind, and sees of them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use quartet_crds::common::{BackupStatus, StoredBackup};
use serde::Serialize;
use serde_json::json;

use super::SOON;
use crate::cluster::OPERATOR_NAMESPACE;
use crate::faults::operator;
use crate::forward::Forward;
use crate::subject::{Kind, Subject, is};
use crate::wait::until;

/// Includes a failed attempt and the pause after it.
pub(super) const BACKUP_DEADLINE: Duration = Duration::from_mins(4);
const DELETION_DEADLINE: Duration = Duration::from_mins(3);
const METRICS_PORT: u16 = 8080;

/// The fields about backups in the status of any kind.
pub(super) fn backups(status: &impl Serialize) -> Result<BackupStatus> {
    Ok(serde_json::from_value(serde_json::to_value(status)?)?)
}

/// The latest time that can be restored, according to the status.
pub(super) async fn restorable_until<K: Kind>(cluster: &Subject<K>) -> Result<Timestamp> {
    let status = backups(&cluster.status().await?)?;
    Ok(status.restorable_until.context("the status has no restorableUntil")?.0)
}

/// Sets the annotation, and returns its value.
pub(super) async fn request<K: Kind>(cluster: &Subject<K>) -> Result<String> {
    let value = uuid::Uuid::new_v4().to_string();
    let patch = Patch::Merge(json!({"metadata": {"annotations": {"quartet.dev/backup": value}}}));
    cluster.api().patch(&cluster.name, &PatchParams::default(), &patch).await?;
    Ok(value)
}

/// Takes a backup now.
pub async fn back_up<K: Kind>(cluster: &Subject<K>) -> Result<StoredBackup> {
    backed_up(cluster, Some(&request(cluster).await?), BACKUP_DEADLINE).await
}

/// Waits until the last attempt has succeeded and is listed. `request`: the annotation that it must have seen.
pub(super) async fn backed_up<K: Kind>(
    cluster: &Subject<K>,
    request: Option<&str>,
    deadline: Duration,
) -> Result<StoredBackup> {
    let newest = |status: &K::Status| {
        is(status, "BackedUp", "True", "BackupCurrent")?;
        let known = backups(status)?;
        let last = known.last_backup_attempt.context("no backup has started")?;
        let is_done = last.request.as_deref() == request && last.ended_at.is_some();
        let newest = known.backups.into_iter().next().filter(|newest| is_done && newest.name == last.name);
        newest.with_context(|| format!("the last attempt is {last:?}"))
    };
    newest(&cluster.wait_status("a backup", deadline, |status| newest(status).map(drop)).await?)
}

/// Waits until the data of every listed backup has been read back.
pub(super) async fn verified<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    let all = cluster.wait_status("verified backups", BACKUP_DEADLINE, |status| {
        let listed = backups(status)?.backups;
        let is_verified = |it: &StoredBackup| it.verified.as_ref().is_some_and(|at| at.0 >= it.started_at.0);
        ensure!(!listed.is_empty() && listed.iter().all(is_verified), "{listed:?} are listed");
        Ok(())
    });
    all.await.map(drop)
}

/// Waits until the condition is False with this reason, and its message has all `parts`.
pub(super) async fn refused<K: Kind>(
    cluster: &Subject<K>,
    (condition, reason): (&str, &str),
    parts: &[&str],
) -> Result<()> {
    let message = |status: &K::Status| {
        let message = is(status, condition, "False", reason)?.message;
        ensure!(parts.iter().all(|part| message.contains(part)), "not all of {parts:?} are in: {message}");
        Ok(message)
    };
    let status = cluster.wait_status(reason, SOON, |status| message(status).map(drop)).await?;
    println!("    {reason}: {}", message(&status)?);
    Ok(())
}

/// Waits for the resource's metrics at the operator's leader.
pub(super) async fn metrics<K: Kind>(
    cluster: &Subject<K>,
    backed_up: bool,
    newest: Option<&StoredBackup>,
) -> Result<()> {
    let (stage, kind) = (&cluster.stage, K::title().to_lowercase());
    let labels =
        format!(r#"kind="{kind}",resource_namespace="{}",resource="{}""#, stage.namespace, cluster.name);
    let started = newest.map_or(0, |backup| backup.started_at.0.as_second());
    let wanted = [
        format!("quartet_backed_up{{{labels}}} {}", u8::from(backed_up)),
        format!("quartet_last_backup_timestamp_seconds{{{labels}}} {started}"),
    ];
    until(&format!("the metrics {wanted:?}"), SOON, async || {
        let pods = Api::namespaced(stage.client.clone(), OPERATOR_NAMESPACE);
        let forward = Forward::open(pods, &operator::leader(&stage.client).await?.pod, METRICS_PORT).await?;
        let answer = quartet_client::http().build()?.get(format!("{}/metrics", forward.url())).send().await?;
        let text = answer.error_for_status()?.text().await?;
        let found: Vec<_> = text.lines().filter(|line| line.contains(&labels)).collect();
        ensure!(wanted.iter().all(|line| found.contains(&line.as_str())), "there are {found:?}");
        Ok(())
    })
    .await
}

/// Deletes the resource, its volumes, and all Secrets of its namespace.
pub(super) async fn lose<K: Kind>(cluster: &Subject<K>) -> Result<()> {
    cluster.delete_with_pods(DELETION_DEADLINE).await?;
    let (stage, now, own) =
        (&cluster.stage, DeleteParams::default(), ListParams::default().labels(&cluster.labels()));
    stage.api::<PersistentVolumeClaim>().delete_collection(&now, &own).await?;
    stage.api::<Secret>().delete_collection(&now, &ListParams::default()).await?;
    until("the claims to be deleted", DELETION_DEADLINE, async || {
        let left = cluster.claims().await?;
        ensure!(left.is_empty(), "{left:?} still exist");
        Ok(())
    })
    .await
}
