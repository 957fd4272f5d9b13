//! `backup` and `restart`: each sets an annotation of the resource to a new value.

use anyhow::{Result, anyhow, ensure};
use k8s_openapi::api::core::v1::Pod;
use quartet_crds::common::{BackupStatus, CommonSpec};
use serde_json::json;

use crate::dialog::{Dialog, Step, step};
use crate::objects::is_ready;
use crate::resource::Resource;

const BACKUP: &str = "quartet.dev/backup";

pub(crate) async fn backup(resource: &Resource, dialog: &Dialog) -> Result<()> {
    resource.ensure_active()?;
    ensure!(
        resource.spec::<CommonSpec>()?.backup.is_some(),
        "{resource} has no bucket for backups; set spec.backup.s3"
    );
    ensure!(!resource.is_standby(), "{resource} is a standby; its backups begin after its promotion");
    request(resource, BACKUP).await?;

    let check = async |now: &Resource| {
        let waiting = || {
            Step::Continue(format!(
                "The backup starts as soon as it can. So far: {}",
                now.explain("BackedUp")
            ))
        };
        // A later request of somebody else replaces ours.
        let request = now.metadata.annotations.as_ref().and_then(|all| all.get(BACKUP));
        Ok(request.and_then(|request| backup_step(&now.status.backup, request)).unwrap_or_else(waiting))
    };
    dialog.wait(resource, check).await
}

/// None until the requested backup has started.
fn backup_step(status: &BackupStatus, request: &str) -> Option<Step> {
    let attempt = status.last_backup_attempt.as_ref()?;
    if attempt.request.as_deref() != Some(request) {
        return None;
    }

    let name = &attempt.name;
    Some(if status.backups.iter().any(|backup| backup.name == *name) {
        Step::Break(Ok(format!("Backup {name} is complete.")))
    } else if let (Some(error), Some(_)) = (&attempt.error, &attempt.ended_at) {
        Step::Break(Err(anyhow!("backup {name} failed, and the operator will try again: {error}")))
    } else {
        Step::Continue(format!("Taking backup {name}"))
    })
}

pub(crate) async fn restart(resource: &Resource, dialog: &Dialog) -> Result<()> {
    resource.ensure_active()?;
    dialog.confirm(&format!(
        "The members of {resource} restart one at a time. Their clients must reconnect, and what has no replica is \
         unavailable meanwhile. Nothing on the volumes is lost."
    ))?;
    let old = resource.members().await?;
    request(resource, "quartet.dev/restart").await?;

    let is_new = |pod: &Pod| old.iter().all(|old| old.metadata.uid != pod.metadata.uid);
    let check = async |now: &Resource| {
        let pods = now.members().await?;
        let back = pods.iter().filter(|pod| is_ready(pod) && is_new(pod)).count();
        let all = pods.len().max(old.len());
        let step = step(now, back == all && now.is_settled(), format!("{now} has restarted."));
        Ok(step.map_continue(|what| format!("{back}/{all} restarted. {what}")))
    };
    dialog.wait(resource, check).await
}

async fn request(resource: &Resource, annotation: &str) -> Result<()> {
    resource
        .patch(json!({"metadata": {"annotations": {annotation: jiff::Timestamp::now().to_string()}}}))
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requested_backup_decides_the_outcome() {
        let time = "2026-01-01T00:00:00Z";
        let stored = json!({"name": "stored", "startedAt": time, "completedAt": time, "bytes": 1});
        let step = |mut attempt: serde_json::Value| {
            attempt["member"] = json!(0);
            attempt["revision"] = json!("1");
            let status = json!({"lastBackupAttempt": attempt, "backups": [stored]});
            backup_step(&serde_json::from_value(status).unwrap(), "2")
        };
        assert!(step(json!({"name": "stored"})).is_none());
        assert!(step(json!({"name": "stored", "request": "1"})).is_none());
        assert!(matches!(step(json!({"name": "stored", "request": "2"})), Some(Step::Break(Ok(_)))));
        let mut attempt = json!({"name": "new", "request": "2", "error": "of an earlier attempt"});
        assert!(matches!(step(attempt.clone()), Some(Step::Continue(_))));
        attempt["endedAt"] = json!(time);
        assert!(matches!(step(attempt), Some(Step::Break(Err(_)))));
    }
}
