//! Objects below a prefix of a bucket.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Response, request::Builder};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use jiff::Timestamp;
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutOptions, RetryConfig};
use quartet_client::backup::options::RequestStyle;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::connection::{BodySha256, Connection, Followed, root_cause};
use crate::environment::Environment;
use crate::journal::{ByteCounter, RunningTask};
use crate::{Bucket, Budget, Error, RequestError, Transfer};

const PACED_BYTES_PER_SECOND: u32 = 32 << 20;
const PACED_REQUEST: Duration = Duration::from_millis(10);

/// Cheap to clone. Names may contain slashes.
#[derive(Clone)]
pub struct Folder {
    store: Arc<dyn ObjectStore>,
    /// None in memory.
    connection: Option<Connection>,
    bucket: String,
    path: Path,
    /// Counts the successful requests of all clones.
    answers: watch::Sender<u32>,
    /// When the last paced read has its turn.
    pace: Option<Arc<Mutex<Instant>>>,
    counter: ByteCounter,
    budget: Budget,
}

#[derive(Clone, Debug)]
pub struct Object {
    pub name: String,
    pub bytes: u64,
    /// When the object was last written, by the bucket's clock.
    pub modified: Timestamp,
}

impl Folder {
    /// The folder of the bucket's prefix. Makes no request. Later ones use path style and no encryption header, and are
    /// repeated for 15 s. Members use [`crate::Backups::open`].
    pub fn open(s3: &Bucket) -> Result<Self, Error> {
        Self::connect(s3, RequestStyle::default(), None, Environment::of_process())
    }

    pub(crate) fn connect(
        s3: &Bucket,
        style: RequestStyle,
        followed: Option<Followed>,
        environment: Arc<Environment>,
    ) -> Result<Self, Error> {
        let unusable =
            |error: &(dyn std::error::Error + 'static)| Error::caused(format!("cannot use {s3:?}"), error);
        let endpoint = reqwest::Url::parse(&s3.endpoint).map_err(|error| unusable(&error))?;
        let connection = Connection::new(s3, style, followed, environment)?;
        let answers = connection.answers.clone();
        // The connection signs and repeats. With a key, object_store sets up no other source of credentials.
        let builder = AmazonS3Builder::new()
            .with_http_connector(connection.clone())
            .with_endpoint(endpoint.as_str().trim_end_matches('/'))
            .with_region(&s3.region)
            .with_bucket_name(&s3.bucket)
            .with_access_key_id("unused")
            .with_secret_access_key("unused")
            .with_skip_signature(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        let store = Arc::new(builder.build().map_err(|error| unusable(&error))?);
        let (connection, bucket) = (Some(connection), s3.bucket.clone());
        Ok(Self { connection, bucket, answers, ..Self::of_store(store) }.child(&s3.prefix))
    }

    /// A folder in memory, for tests.
    pub fn in_memory() -> Self {
        Self::of_store(Arc::new(object_store::memory::InMemory::new()))
    }

    pub(crate) fn of_store(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store,
            connection: None,
            bucket: "memory".into(),
            path: Path::default(),
            answers: watch::Sender::new(0),
            pace: None,
            counter: ByteCounter::default(),
            budget: Budget::default(),
        }
    }

    pub(crate) fn with_budget(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    /// A new transfer, within the budget of the process.
    pub fn transfer(&self) -> Transfer {
        self.budget.transfer()
    }

    /// Limits the reads of the result and its clones to 32 MiB and 100 objects a second.
    #[must_use]
    pub fn paced(&self) -> Self {
        Self { pace: Some(Arc::new(Mutex::new(Instant::now()))), ..self.clone() }
    }

    /// From now on, requests are repeated for as long as the member's settings name this bucket, unless it refuses them.
    /// This holds for all folders that come from the same call of `open`.
    pub fn wait_out_outages(&self) {
        if let Some(connection) = &self.connection {
            connection.wait_out_outages();
        }
    }

    /// What the result and its clones send and receive is the progress of `task`.
    #[must_use]
    pub fn counting(&self, task: &RunningTask) -> Self {
        Self { counter: task.counter(), ..self.clone() }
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
        self.put_with(name, content.into(), PutOptions::default()).await
    }

    /// Like [`Self::put`], but the request is signed without hashing the content again.
    pub(crate) async fn put_hashed(&self, name: &str, content: Bytes, sha256: [u8; 32]) -> Result<(), Error> {
        let mut options = PutOptions::default();
        options.extensions.insert(BodySha256(sha256));
        self.put_with(name, content, options).await
    }

    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let content = self.get_unpaced(name).await?;
        self.wait_for_turn(content.len() as u64).await;
        Ok(content)
    }

    /// Like [`Self::get`], but a paced folder waits before the request, so that concurrent reads begin at its pace.
    /// `bytes` is the expected size, and is not checked.
    pub async fn get_sized(&self, name: &str, bytes: u64) -> Result<Bytes, Error> {
        self.wait_for_turn(bytes).await;
        self.get_unpaced(name).await
    }

    /// Reads a range of bytes, for objects that do not fit into memory. It is paced like [`Self::get_sized`].
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        self.wait_for_turn(range.end.saturating_sub(range.start)).await;
        self.received(name, self.store.get_range(&self.key(name), range).await)
    }

    /// Signs and repeats another program's request, whose path begins with the bucket. The status 404 proves that the object
    /// is missing.
    pub async fn relay(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, RequestError> {
        let connection = self.connection.as_ref().ok_or_else(|| Error::new("this folder is in memory"))?;
        let sent_bytes = body.len();
        let response = connection.relay(request, body).await?;
        self.counter.add(sent_bytes + response.body().len());
        Ok(response)
    }

    /// Like [`Self::relay`], for callers that do not need S3's code.
    pub async fn send(&self, request: Builder, body: Bytes) -> Result<Response<Bytes>, Error> {
        self.relay(request, body).await.map_err(RequestError::into_error)
    }

    async fn put_with(&self, name: &str, content: Bytes, options: PutOptions) -> Result<(), Error> {
        let bytes = content.len();
        let put = self.store.put_opts(&self.key(name), content.into(), options).await;
        put.map_err(|error| self.failed("write", name, &error))?;
        self.counter.add(bytes);
        Ok(())
    }

    async fn get_unpaced(&self, name: &str) -> Result<Bytes, Error> {
        self.received(name, async { self.store.get(&self.key(name)).await?.bytes().await }.await)
    }

    fn received(&self, name: &str, got: object_store::Result<Bytes>) -> Result<Bytes, Error> {
        let content = match got {
            Err(object_store::Error::NotFound { .. }) => Err(Error::Missing(self.child(name).to_string())),
            got => got.map_err(|error| self.failed("read", name, &error)),
        }?;
        self.counter.add(content.len());
        Ok(content)
    }

    async fn wait_for_turn(&self, bytes: u64) {
        let Some(pace) = &self.pace else { return };
        let cost = PACED_REQUEST.max(Duration::from_secs(bytes) / PACED_BYTES_PER_SECOND);
        let mut last = pace.lock().await;
        let turn = Instant::now().max(*last + cost);
        *last = turn;
        drop(last);
        tokio::time::sleep_until(turn).await;
    }

    /// Names and sizes of [`Self::objects`].
    pub fn list(&self) -> BoxStream<'static, Result<(String, u64), Error>> {
        self.objects().map_ok(|object| (object.name, object.bytes)).boxed()
    }

    /// At any depth, sorted by name.
    pub fn objects(&self) -> BoxStream<'static, Result<Object, Error>> {
        let folder = self.clone();
        let entry = move |found: object_store::Result<object_store::ObjectMeta>| match found {
            Ok(found) => Ok(Object {
                name: folder.name(&found.location)?,
                bytes: found.size,
                modified: Timestamp::from_millisecond(found.last_modified.timestamp_millis())
                    .map_err(|error| Error::caused(format!("cannot list {folder}"), &error))?,
            }),
            Err(error) => Err(folder.failed("list", "", &error)),
        };
        self.store.list(Some(&self.path)).map(entry).boxed()
    }

    /// Names of the folders in this one.
    pub async fn folders(&self) -> Result<Vec<String>, Error> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await;
        let listed = listed.map_err(|error| self.failed("list", "", &error))?;
        listed.common_prefixes.iter().map(|path| self.name(path)).collect()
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

    pub(crate) fn answers(&self) -> u32 {
        *self.answers.borrow()
    }

    /// Ends when no request has succeeded for this time.
    pub(crate) async fn stalled(&self, time: Duration) {
        let mut answers = self.answers.subscribe();
        while tokio::time::timeout(time, answers.changed()).await.is_ok() {}
    }

    fn key(&self, name: &str) -> Path {
        self.path.parts().chain(Path::from(name).parts()).collect()
    }

    fn name(&self, key: &Path) -> Result<String, Error> {
        let name = key.prefix_match(&self.path).map(|parts| parts.collect::<Path>().into());
        name.ok_or_else(|| Error::new(format!("cannot list {self}: the answer contains {key}")))
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        Error::new(format!("cannot {verb} {}: {}", self.child(name), root_cause(error)))
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.path)
    }
}
