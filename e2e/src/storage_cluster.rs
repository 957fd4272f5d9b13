//! The tested StorageCluster, and files in it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::storage::{StorageClient, StoredFile, s3};
use quartet_crds::storage_cluster::StorageCluster;
use sha2::{Digest, Sha256};

use crate::command::Command;
use crate::endpoint::HttpKind;
use crate::subject::{Kind, Subject};
use crate::wait::until;

/// kube-proxy updates the routes of a Service a moment after the pods are ready.
const ROUTE_DEADLINE: Duration = Duration::from_mins(2);

pub type Cluster = Subject<StorageCluster>;

impl Kind for StorageCluster {
    const READY_DEADLINE: Duration = Duration::from_mins(4);
}

impl HttpKind for StorageCluster {
    const CLIENT_PORT: u16 = 8080;
    const PRIVATE_PATH: &str = "/files";
}

impl Subject<StorageCluster> {
    /// A client for any member, through the Service. Waits until a member responds.
    pub async fn client(&self) -> Result<StorageClient> {
        let client = self.endpoint().await?.storage_client()?;
        until(&format!("Service {} to respond", self.name), ROUTE_DEADLINE, async || {
            ensure!(client.is_ready().await?, "no member is ready");
            Ok(())
        })
        .await?;
        Ok(client)
    }

    /// Sends a request to S3 through the Service, signed with the values in the Secret of a key. Returns the answer.
    pub async fn s3(&self, key: &str, path: &str, put: Option<&str>) -> Result<String> {
        let secret = format!("{}-s3-{key}", self.name);
        let value = async |field| self.secret_value(&secret, field).await;
        let endpoint = format!("http://{}.{}.svc:{}", self.name, self.stage.namespace, s3::PORT);
        ensure!(value("AWS_ENDPOINT_URL").await? == endpoint, "the endpoint in {secret} is not {endpoint}");
        let user = format!("{}:{}", value("AWS_ACCESS_KEY_ID").await?, value("AWS_SECRET_ACCESS_KEY").await?);
        let scope = format!("aws:amz:{}:s3", value("AWS_REGION").await?);
        // Older versions of curl do not add this header.
        let hash = format!("x-amz-content-sha256: {}", hex::encode(Sha256::digest(put.unwrap_or_default())));
        let curl =
            Command::new("curl")
                .args(["-sS", "--fail", "--noproxy", "*", "--max-time", "10", "--aws-sigv4", &scope])
                .args(["--user", &user, "-H", &hash])
                .args(put.into_iter().flat_map(|content| {
                    ["-X", "PUT", "-H", "content-type: text/plain", "--data-raw", content]
                }));
        let url = self.stage.service_url(&self.name, s3::PORT).await?;
        Ok(curl.arg(format!("{url}{path}")).text().await?)
    }
}

/// A stored file with its expected content.
pub struct Uploaded {
    pub stored: StoredFile,
    content: Vec<u8>,
}

impl Uploaded {
    /// Uploads a file of this size. Its content is its repeated name.
    pub async fn upload(client: &StorageClient, name: &str, bytes: usize) -> Result<Self> {
        let content: Vec<u8> = name.bytes().cycle().take(bytes).collect();
        let stored = client.put(name, content.clone()).await.with_context(|| format!("upload {name}"))?;
        Ok(Self { stored, content })
    }

    pub async fn reads_back(&self, client: &StorageClient) -> Result<()> {
        let name = &self.stored.original_filename;
        let answer = client.get(self.stored.file_key).await.with_context(|| format!("read {name}"))?;
        let content = answer.bytes().await.with_context(|| format!("read {name}"))?;
        ensure!(
            content == self.content,
            "{name} has changed: read {} bytes that differ from the uploaded ones",
            content.len()
        );
        Ok(())
    }
}
