//! Objects below a prefix of a bucket.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use reqwest::Certificate;

use crate::{Bucket, Error};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Also limits the upload of one object, because the answer follows it.
const READ_TIMEOUT: Duration = Duration::from_mins(2);
/// Long enough for the bucket's own failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Cheap to clone. Names may contain slashes.
#[derive(Clone)]
pub struct Folder {
    store: Arc<dyn ObjectStore>,
    bucket: String,
    path: Path,
}

/// In DER. Trusted if [`Bucket::ca`] is None.
pub fn public_cas() -> impl Iterator<Item = &'static [u8]> {
    webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(AsRef::as_ref)
}

#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

impl Folder {
    /// The folder of the bucket's prefix. Makes no request.
    pub fn open(s3: &Bucket) -> Result<Self, Error> {
        let unusable =
            |error: &(dyn std::error::Error + 'static)| Error::caused(format!("cannot use {s3:?}"), error);
        let cas = match &s3.ca {
            Some(ca) => Certificate::from_pem_bundle(ca.as_bytes()),
            None => public_cas().map(Certificate::from_der).collect(),
        };
        let http = quartet_client::http()
            .tls_certs_only(cas.map_err(|error| unusable(&error))?)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        // object_store panics on values that are not valid in a URL or a header.
        let endpoint = reqwest::Url::parse(&s3.endpoint).map_err(|error| unusable(&error))?;
        let words = [&s3.bucket, &s3.region, &s3.access_key_id].into_iter().chain(&s3.session_token);
        if !words.flat_map(|word| word.bytes()).all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::new(
                "bucket, region, key ID and token may contain only visible ASCII characters",
            ));
        }
        let mut builder = AmazonS3Builder::new()
            .with_http_connector(Connector(http.build().map_err(|error| unusable(&error))?))
            .with_endpoint(endpoint.as_str().trim_end_matches('/'))
            .with_region(&s3.region)
            .with_bucket_name(&s3.bucket)
            .with_access_key_id(&s3.access_key_id)
            .with_secret_access_key(&s3.secret_access_key)
            .with_retry(RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() });
        if let Some(token) = &s3.session_token {
            builder = builder.with_token(token);
        }
        let store = Arc::new(builder.build().map_err(|error| unusable(&error))?);
        Ok(Self { store, bucket: s3.bucket.clone(), path: Path::default() }.child(&s3.prefix))
    }

    /// For tests.
    pub fn in_memory() -> Self {
        let store = Arc::new(object_store::memory::InMemory::new());
        Self { store, bucket: "memory".into(), path: Path::default() }
    }

    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        Self { path: self.key(name), ..self.clone() }
    }

    /// Within the bucket, without a slash at either end.
    pub fn path(&self) -> &str {
        self.path.as_ref()
    }

    pub async fn put(&self, name: &str, content: impl Into<Bytes>) -> Result<(), Error> {
        let put = self.store.put(&self.key(name), content.into().into()).await;
        put.map(drop).map_err(|error| self.failed("write", name, &error))
    }

    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        match async { self.store.get(&self.key(name)).await?.bytes().await }.await {
            Err(object_store::Error::NotFound { .. }) => Err(Error::Missing(self.child(name).to_string())),
            got => got.map_err(|error| self.failed("read", name, &error)),
        }
    }

    /// Names and sizes of the objects at any depth.
    pub fn list(&self) -> BoxStream<'static, Result<(String, u64), Error>> {
        let folder = self.clone();
        let entry = move |found: object_store::Result<object_store::ObjectMeta>| match found {
            Ok(found) => Ok((folder.name(&found.location), found.size)),
            Err(error) => Err(folder.failed("list", "", &error)),
        };
        self.store.list(Some(&self.path)).map(entry).boxed()
    }

    /// Names of the folders in this one.
    pub async fn folders(&self) -> Result<Vec<String>, Error> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await;
        let listed = listed.map_err(|error| self.failed("list", "", &error))?;
        Ok(listed.common_prefixes.iter().map(|path| self.name(path)).collect())
    }

    /// An object that does not exist is no error.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        let keys: Vec<_> = names.iter().map(|name| Ok(self.key(name))).collect();
        let mut results = self.store.delete_stream(stream::iter(keys).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete in", "", &error)),
            }
        }
        Ok(())
    }

    /// Deletes all objects.
    pub async fn clear(&self) -> Result<(), Error> {
        self.delete(self.list().map_ok(|(name, _)| name).try_collect().await?).await
    }

    fn key(&self, name: &str) -> Path {
        self.path.parts().chain(Path::from(name).parts()).collect()
    }

    fn name(&self, key: &Path) -> String {
        key.prefix_match(&self.path).map(|parts| parts.collect::<Path>().into()).unwrap_or_default()
    }

    /// If the server has answered, its own words are enough.
    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let (what, text) = (format!("cannot {verb} {}", self.child(name)), error.to_string());
        let tag = |tag: &str| Some(text.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
        match (tag("Code"), tag("Message")) {
            (Some(code), Some(message)) => Error::new(format!("{what}: {code}: {message}")),
            (Some(code), None) => Error::new(format!("{what}: {code}")),
            (None, _) => {
                let first: &(dyn std::error::Error + 'static) = error;
                let causes = std::iter::successors(Some(first), |error| error.source());
                Error::caused(what, causes.last().unwrap_or(first))
            }
        }
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.path)
    }
}
