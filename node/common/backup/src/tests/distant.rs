//! A bucket in memory whose requests for pieces take time, can fail, and are counted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::time::Instant;

use crate::{Budget, Folder};

#[derive(Debug, Default)]
pub(super) struct DistantBucket {
    objects: InMemory,
    requests: Mutex<Requests>,
}

/// The requests for pieces.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// In milliseconds, by the piece's number. The default is 100.
    pub(super) delays: BTreeMap<usize, u64>,
    pub(super) failing: BTreeSet<usize>,
    pub(super) begun: Vec<Instant>,
    pub(super) running: usize,
    pub(super) running_max: usize,
}

/// Also ends a request that is cancelled.
struct Request<'a>(&'a DistantBucket);

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.0.requests().running -= 1;
    }
}

impl DistantBucket {
    /// Returns the bucket and its root.
    pub(super) fn new(budget: Budget) -> (Arc<Self>, Folder) {
        let bucket = Arc::new(Self::default());
        let folder = Folder::of_store(bucket.clone()).with_budget(budget);
        (bucket, folder)
    }

    pub(super) fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap()
    }

    /// The most requests that ran at once since the last call.
    pub(super) fn take_running_max(&self) -> usize {
        std::mem::take(&mut self.requests().running_max)
    }

    async fn pass(&self, key: &Path) -> Result<()> {
        let Ok(number) = key.filename().unwrap().parse::<usize>() else { return Ok(()) };
        let delay = {
            let mut requests = self.requests();
            requests.begun.push(Instant::now());
            requests.running += 1;
            requests.running_max = requests.running_max.max(requests.running);
            requests.delays.get(&number).copied().unwrap_or(100)
        };
        let _request = Request(self);
        tokio::time::sleep(Duration::from_millis(delay)).await;

        if self.requests().failing.contains(&number) {
            return Err(object_store::Error::Generic { store: "distant", source: "refused".into() });
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl ObjectStore for DistantBucket {
    async fn put_opts(&self, key: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.pass(key).await?;
        self.objects.put_opts(key, payload, options).await
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        self.pass(key).await?;
        self.objects.get_opts(key, options).await
    }

    async fn put_multipart_opts(
        &self,
        key: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(key, options).await
    }

    fn delete_stream(&self, keys: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(keys)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}

impl fmt::Display for DistantBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("distant")
    }
}
