//! The bucket of the backups, and requests to it from this machine.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use quartet_client::backup::parse_name;
use quartet_client::storage::s3::{self, S3Key};
use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::SOON;
use crate::stage::Stage;
use crate::storage_cluster::Cluster;
use crate::wait::until;

const SECRET: &str = "bucket";
const PREFIX: &str = "prod";
const REQUEST_DEADLINE: Duration = Duration::from_secs(10);

pub struct Bucket {
    name: &'static str,
    /// `HOST:PORT` for this machine.
    address: String,
    key: S3Key,
    /// The bucket's URL for the members.
    endpoint: String,
    ca: Option<String>,
}

impl Bucket {
    /// A bucket that pods reach at the same address as this machine.
    pub fn at(name: &'static str, address: String, key: S3Key) -> Self {
        Self { name, endpoint: format!("http://{address}"), address, key, ca: None }
    }

    /// Creates a StorageCluster of one member in a namespace of its own, which the caller clears. `https`: how pods reach it.
    pub async fn beside(stage: &Stage, https: bool) -> Result<(Self, Cluster)> {
        let name = "backups";
        let own = sibling(stage, "bucket").await?;
        let spec = json!({
            "replicas": 1, "storage": {"size": "2Gi"},
            "s3": {"buckets": [{"name": name}], "keys": [{"name": "app"}]},
        });
        let server = Cluster::create_within(&own, "files", spec, SOON).await?;
        let value = async |key: &str| server.secret_value("files-s3-app", key).await;
        let bucket = until("the bucket to exist", SOON, async || {
            let mut bucket = Self {
                name,
                address: format!("{}:{}", own.service_address("files").await?, s3::PORT),
                key: S3Key {
                    access_key_id: value("AWS_ACCESS_KEY_ID").await?,
                    secret_access_key: value("AWS_SECRET_ACCESS_KEY").await?,
                    buckets: None,
                    read_only: false,
                },
                endpoint: value("AWS_ENDPOINT_URL").await?,
                ca: None,
            };
            // TLS is not required, so that this machine needs none.
            if https {
                bucket.endpoint = bucket.endpoint.replacen("http:", "https:", 1);
                bucket.ca = Some(value("ca.crt").await?);
            }
            bucket.list(PREFIX).await?;
            Ok(bucket)
        })
        .await?;
        Ok((bucket, server))
    }

    /// `s3` in `spec.backup` and `spec.restore`.
    pub fn s3(&self) -> Value {
        json!({"bucket": self.name, "prefix": PREFIX, "secretRef": {"name": SECRET}})
    }

    /// Writes the Secret that [`Self::s3`] names.
    pub async fn publish(&self, stage: &Stage) -> Result<()> {
        self.publish_with(stage, &self.key.secret_access_key).await
    }

    /// Creates a namespace for restored copies, with the Secret. The caller clears it.
    pub(super) async fn other_namespace(&self, stage: &Stage) -> Result<Stage> {
        let other = sibling(stage, "copy").await?;
        self.publish(&other).await?;
        Ok(other)
    }

    pub(super) async fn publish_with(&self, stage: &Stage, secret_access_key: &str) -> Result<()> {
        let mut values = json!({
            "AWS_ACCESS_KEY_ID": self.key.access_key_id, "AWS_SECRET_ACCESS_KEY": secret_access_key,
            "AWS_ENDPOINT_URL": self.endpoint,
        });
        if let Some(ca) = &self.ca {
            values["ca.crt"] = json!(ca);
        }
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "stringData": values});
        stage.apply(&secret.to_string()).await.map(drop)
    }

    /// Keys and sizes of the objects in the folder of a backup.
    pub(super) async fn objects(&self, backup: &str) -> Result<BTreeMap<String, u64>> {
        let (cluster, _) = parse_name(backup).with_context(|| format!("{backup} is no name of a backup"))?;
        self.list(&format!("{PREFIX}/{cluster}/{backup}/")).await
    }

    pub(super) async fn has_manifest(&self, backup: &str) -> Result<bool> {
        Ok(self.objects(backup).await?.keys().any(|key| key.ends_with("/manifest.json")))
    }

    pub(super) async fn get(&self, key: &str) -> Result<Vec<u8>> {
        self.ask(Method::GET, &format!("/{key}"), Vec::new()).await
    }

    pub(super) async fn put(&self, key: &str, content: Vec<u8>) -> Result<()> {
        self.ask(Method::PUT, &format!("/{key}"), content).await.map(drop)
    }

    /// Only the first page.
    async fn list(&self, prefix: &str) -> Result<BTreeMap<String, u64>> {
        let query = format!("?list-type=2&prefix={}", prefix.replace('/', "%2F"));
        let listing = String::from_utf8(self.ask(Method::GET, &query, Vec::new()).await?)?;
        let object = |entry: &str| {
            let field = |tag: &str| Some(entry.split_once(tag)?.1.split_once('<')?.0);
            Some((field("<Key>")?.to_owned(), field("<Size>")?.parse().ok()?))
        };
        let objects: Option<_> = listing.split("<Contents>").skip(1).map(object).collect();
        objects.with_context(|| format!("cannot read the listing {listing}"))
    }

    async fn ask(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Vec<u8>> {
        let target = format!("/{}{path}", self.name);
        let payload = hex::encode(Sha256::digest(&body));
        let headers = self.key.sign(method.as_str(), &self.address, &target, &payload, Timestamp::now());
        let http = quartet_client::http().timeout(REQUEST_DEADLINE).build()?;
        let request = http.request(method, format!("http://{}{target}", self.address)).body(body);
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let answer = request.send().await?;
        let (status, content) = (answer.status(), answer.bytes().await?);
        ensure!(status.is_success(), "{target} returned {status}: {}", String::from_utf8_lossy(&content));
        Ok(content.to_vec())
    }
}

/// A further namespace of the same scenario.
async fn sibling(stage: &Stage, suffix: &str) -> Result<Stage> {
    let scenario = format!("{}-{suffix}", stage.namespace.trim_start_matches("e2e-"));
    Stage::create(stage.client.clone(), &scenario, stage.images.clone()).await
}
