//! `backup` and `restart`: each sets an annotation of the resource to a new value.

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};

use crate::dialog::{Dialog, Step, step};
use crate::kubectl::{is_ready, list, text, uid};
use crate::resource::Resource;

const BACKUP: &str = "quartet.dev/backup";

pub(crate) async fn backup(resource: &Resource, dialog: &Dialog) -> Result<()> {
    resource.ensure_active()?;
    ensure!(
        resource.spec()["backup"].is_object(),
        "{resource} has no bucket for backups; set spec.backup.s3"
    );
    request(resource, BACKUP).await?;
    let check = async |now: &Resource| {
        let waiting =
            || Step::Continue(format!("Waiting for the backup to start. {}", now.explain("BackedUp")));
        Ok(backup_step(&now.object).unwrap_or_else(waiting))
    };
    dialog.wait(resource, check).await
}

/// None until the requested backup has started. A later request of somebody else replaces ours.
fn backup_step(object: &Value) -> Option<Step> {
    let attempt = &object["status"]["lastBackupAttempt"];
    if attempt["request"].as_str()? != object["metadata"]["annotations"][BACKUP] {
        return None;
    }
    let name = text(&attempt["name"]);
    Some(if list(&object["status"]["backups"]).iter().any(|it| it["name"] == name) {
        Step::Break(Ok(format!("Backup {name} is complete.")))
    } else if let Some(error) = attempt["error"].as_str().filter(|_| attempt["endedAt"].is_string()) {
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
    let check = async |now: &Resource| {
        let pods = now.members().await?;
        let back =
            pods.iter().filter(|pod| is_ready(pod) && old.iter().all(|it| uid(it) != uid(pod))).count();
        let all = pods.len().max(old.len());
        let step = step(now, back == all && now.is_ready(), format!("{now} has restarted."));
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
        let step = |attempt: Value| {
            let status = json!({"lastBackupAttempt": attempt, "backups": [{"name": "stored"}]});
            backup_step(&json!({"metadata": {"annotations": {BACKUP: "2"}}, "status": status}))
        };
        assert!(step(json!({"name": "stored"})).is_none());
        assert!(step(json!({"name": "stored", "request": "1"})).is_none());
        assert!(matches!(step(json!({"name": "stored", "request": "2"})), Some(Step::Break(Ok(_)))));
        let mut attempt = json!({"name": "new", "request": "2", "error": "of an earlier attempt"});
        assert!(matches!(step(attempt.clone()), Some(Step::Continue(_))));
        attempt["endedAt"] = json!("2026-01-01T00:00:00Z");
        assert!(matches!(step(attempt), Some(Step::Break(Err(_)))));
    }
}
