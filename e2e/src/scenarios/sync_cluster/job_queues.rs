//! A rolling update while Celery and Sidekiq run numbered jobs, with retries and delays.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use tokio::try_join;

use crate::jobs::{self, LIBRARIES};
use crate::stage::Stage;
use crate::sync_cluster::Cluster;
use crate::wait::until;

const STEP: Duration = Duration::from_mins(3);
const WHOLE: Duration = Duration::from_mins(15);

pub(super) async fn rolled(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, "jobs", json!({"replicas": 3})).await?;
    let uri = cluster.secret_value("jobs-token-app", "redis-uri").await?;
    let uri = uri.replace(&format!("jobs.{}.svc", stage.namespace), &stage.service_address("jobs").await?);

    let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
    let mut programs = Vec::new();
    for (library, folder) in LIBRARIES.iter().zip(&folders) {
        programs.push(jobs::program(library, &uri, folder.path()).await?.deadline(WHOLE));
    }

    let update = async {
        try_join_all(folders.iter().map(|folder| jobs_advance(folder.path()))).await?;
        let members = cluster.targets(3).await?;
        // The patterns of the manual. A change of them restarts the members.
        cluster
            .change(json!({"cache": {"durableKeys": ["celery-task-meta-*", "celery-taskset-meta-*"]}}))
            .await?;
        try_join_all(members.iter().map(|old| stage.wait_pod(&old.pod, Some(old), STEP))).await?;
        cluster.ready(STEP).await?;

        for folder in &folders {
            jobs_advance(folder.path()).await?;
            std::fs::write(folder.path().join("end"), "0")?;
        }
        Ok(())
    };
    let reports = programs.into_iter().map(async |program| anyhow::Ok(program.text().await?));
    let (reports, ()) = try_join!(try_join_all(reports), update)?;
    for (library, report) in LIBRARIES.iter().zip(reports) {
        println!("    {library}: {}", report.trim());
    }
    Ok(())
}

async fn jobs_advance(folder: &Path) -> Result<()> {
    let done = || std::fs::read_to_string(folder.join("done")).unwrap_or_default().lines().count();
    let before = done();
    until("jobs to run", STEP, async || {
        ensure!(done() >= before + 30, "only {} have run", done() - before);
        Ok(())
    })
    .await
}
