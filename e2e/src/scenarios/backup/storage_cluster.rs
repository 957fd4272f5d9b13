//! Files of several sizes, and an object.

use anyhow::{Context, Result, ensure};
use quartet_client::ClientError;
use quartet_crds::storage_cluster::StorageCluster;
use serde_json::{Value, json};

use super::{SOON, Saved};
use crate::storage_cluster::{Cluster, Uploaded};
use crate::wait::until;

const LARGE_MEBIBYTES: usize = 8;
const OBJECT: &str = "/reports/first.txt";
const CONTENT: &str = "stored through S3";

#[derive(Default)]
pub(super) struct Files {
    kept: Vec<Uploaded>,
    late: Option<Uploaded>,
}

impl Saved for Files {
    type Kind = StorageCluster;
    const CREDENTIAL: (&str, &str) = ("demo-s3-app", "AWS_SECRET_ACCESS_KEY");
    const IS_INCREMENTAL: bool = true;

    fn spec(replicas: u16) -> Value {
        json!({
            "replicas": replicas, "recovery": {"interval": "2s"},
            "s3": {"buckets": [{"name": "reports"}], "keys": [{"name": "app"}]},
        })
    }

    async fn write(&mut self, cluster: &Cluster, mebibytes: usize) -> Result<()> {
        let client = cluster.client().await?;
        let large = std::iter::repeat_n(LARGE_MEBIBYTES << 20, mebibytes.div_ceil(LARGE_MEBIBYTES));
        for bytes in [0, 1000].into_iter().chain(large) {
            self.kept.push(Uploaded::upload(&client, &format!("file-{}", self.kept.len()), bytes).await?);
        }
        until("an object to be stored", SOON, async || cluster.s3("app", OBJECT, Some(CONTENT)).await)
            .await?;
        Ok(())
    }

    async fn write_late(&mut self, cluster: &Cluster) -> Result<Option<String>> {
        let (client, last) = (cluster.client().await?, self.kept.last().context("no file")?.stored.file_key);
        until("a file to be deleted", SOON, async || Ok(client.delete(last).await?)).await?;
        self.late =
            Some(until("an upload", SOON, async || Uploaded::upload(&client, "late", 1000).await).await?);
        until("an object to be replaced", SOON, async || cluster.s3("app", OBJECT, Some("late")).await)
            .await?;
        Ok(None)
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        cluster.refuses(None).await?;

        let client = cluster.client().await?;
        for file in &self.kept {
            file.reads_back(&client).await?;
            let (name, checksum) = (&file.stored.original_filename, &file.stored.checksum_sha256);
            let listed = client.list(name, None, 1).await?.files;
            ensure!(listed.first().map(|it| &it.checksum_sha256) == Some(checksum), "{name} is {listed:?}");
        }
        if let Some(late) = &self.late {
            let found = client.get(late.stored.file_key).await;
            ensure!(
                matches!(found, Err(ClientError::Refused { status: 404, .. })),
                "the late file: {found:?}"
            );
        }
        let content = until("the object", SOON, async || cluster.s3("app", OBJECT, None).await).await?;
        ensure!(content == CONTENT, "the object has changed: {content}");
        Ok(())
    }
}
