//! Buckets, and deleting the objects in them.

use quartet_client::storage::s3::REGION;
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, dto, s3_error};

use super::access::check_bucket;
use super::errors::refused;
use super::headers::{self, time};
use super::{Api, name, sums};
use crate::names::{now_ms, unexpected_answer};
use crate::naming::message::{
    Bucket, Condition, Deletion, Deletions, ObjectChange, ObjectCommand, ObjectRead, Reason, answer,
};

const DELETIONS_MAX: usize = 1000;

/// All buckets and objects have one owner.
pub(super) fn owner() -> dto::Owner {
    dto::Owner { id: Some("quartet".into()), display_name: Some("quartet".into()) }
}

impl Api {
    pub(super) async fn bucket(&self, name: &str) -> S3Result<Bucket> {
        let mut found = self.storage.names.objects(ObjectRead::Bucket(name.to_owned())).await?;
        Ok(found.buckets.pop().ok_or_else(unexpected_answer)?)
    }

    /// The bucket with its policy, lifecycle rules and tags.
    pub(super) async fn bucket_settings(&self, name: &str) -> S3Result<Bucket> {
        match self.storage.names.objects(ObjectRead::Settings(name.to_owned())).await {
            // While an earlier version answers, no bucket has any.
            Err(error) if error.reason() == Some(Reason::Unsupported) => self.bucket(name).await,
            found => Ok(found?.buckets.pop().ok_or_else(unexpected_answer)?),
        }
    }

    /// Executes a change of level 2.
    pub(super) async fn configure(&self, change: ObjectChange) -> S3Result {
        self.check_rules_supported().await?;
        let command = ObjectCommand::from(change);
        if command.may_grow() {
            self.storage.memory.admit_file(&self.storage.view.counts).map_err(refused)?;
        }
        self.execute(command).await.map(drop)
    }

    pub(super) async fn buckets(
        &self,
        request: S3Request<dto::ListBucketsInput>,
    ) -> S3Result<dto::ListBucketsOutput> {
        let key = self.key(request.credentials.as_ref())?;
        let dto::ListBucketsInput { prefix, continuation_token, max_buckets, .. } = request.input;
        let mut buckets = self.read(ObjectRead::Buckets(())).await?.buckets;
        buckets.retain(|Bucket { name, .. }| {
            name.starts_with(prefix.as_deref().unwrap_or_default())
                && Some(name) > continuation_token.as_ref()
                && check_bucket(&key, name).is_ok()
        });
        let limit = max_buckets.map_or(Ok(usize::MAX), usize::try_from).ok().filter(|limit| *limit > 0);
        let limit = limit.ok_or_else(|| s3_error!(InvalidArgument, "max-buckets must be at least 1"))?;
        let continuation_token = (buckets.len() > limit).then(|| buckets[limit - 1].name.clone());
        let buckets = buckets.into_iter().take(limit).map(|bucket| dto::Bucket {
            bucket_arn: None,
            name: Some(bucket.name),
            creation_date: Some(time(bucket.created_ms)),
            bucket_region: Some(REGION.into()),
        });
        Ok(dto::ListBucketsOutput {
            buckets: Some(buckets.collect()),
            continuation_token,
            owner: Some(owner()),
            prefix,
        })
    }

    /// Succeeds if the bucket exists, as in the region us-east-1.
    pub(super) async fn add_bucket(
        &self,
        request: S3Request<dto::CreateBucketInput>,
    ) -> S3Result<dto::CreateBucketOutput> {
        let dto::CreateBucketInput { bucket: name, create_bucket_configuration: configuration, .. } =
            request.input;
        if configuration.is_some_and(|it| it.bucket.is_some() || it.location.is_some()) {
            return Err(s3_error!(NotImplemented, "directory buckets are not supported"));
        }
        let location = Some(format!("/{name}"));
        // rclone sends this before each upload, so it must work on full disks and cost no write.
        if let Err(error) = self.bucket(&name).await {
            if *error.code() != S3ErrorCode::NoSuchBucket {
                return Err(error);
            }
            self.execute(
                ObjectChange::CreateBucket(Bucket { name, created_ms: now_ms(), ..Bucket::default() }).into(),
            )
            .await?;
        }
        Ok(dto::CreateBucketOutput { location, bucket_arn: None })
    }

    pub(super) async fn find_bucket(
        &self,
        request: S3Request<dto::HeadBucketInput>,
    ) -> S3Result<S3Response<dto::HeadBucketOutput>> {
        let bucket = self.bucket(&request.input.bucket).await?;
        let mut response = S3Response::new(dto::HeadBucketOutput {
            bucket_region: Some(REGION.into()),
            ..Default::default()
        });
        response.headers.insert("x-quartet-objects", bucket.objects.into());
        response.headers.insert("x-quartet-bytes", bucket.size_bytes.into());
        Ok(response)
    }

    pub(super) async fn remove_bucket(
        &self,
        request: S3Request<dto::DeleteBucketInput>,
    ) -> S3Result<dto::DeleteBucketOutput> {
        let name = request.input.bucket;
        if self.settings.borrow().buckets.contains(&name) {
            return Err(s3_error!(
                AccessDenied,
                "remove the bucket from spec.s3.buckets or --s3-settings first"
            ));
        }
        self.execute(ObjectChange::DeleteBucket(name).into()).await?;
        Ok(dto::DeleteBucketOutput {})
    }

    pub(super) async fn location(
        &self,
        request: S3Request<dto::GetBucketLocationInput>,
    ) -> S3Result<dto::GetBucketLocationOutput> {
        self.bucket(&request.input.bucket).await?;
        Ok(dto::GetBucketLocationOutput::default())
    }

    /// Versioning was never enabled.
    pub(super) async fn versioning(
        &self,
        request: S3Request<dto::GetBucketVersioningInput>,
    ) -> S3Result<dto::GetBucketVersioningOutput> {
        self.bucket(&request.input.bucket).await?;
        Ok(dto::GetBucketVersioningOutput::default())
    }

    pub(super) async fn delete(
        &self,
        request: S3Request<dto::DeleteObjectInput>,
    ) -> S3Result<dto::DeleteObjectOutput> {
        let dto::DeleteObjectInput { bucket, key, version_id, .. } = request.input;
        headers::check_version(version_id.as_deref())?;
        let objects = vec![Deletion {
            name: name(&bucket, &key)?,
            condition: headers::condition(&request.headers, ""),
        }];
        if !self.delete_all(Deletions { bucket, objects }).await?.is_empty() {
            return Err(s3_error!(PreconditionFailed, "the object does not meet the condition"));
        }
        Ok(dto::DeleteObjectOutput::default())
    }

    pub(super) async fn delete_many(
        &self,
        request: S3Request<dto::DeleteObjectsInput>,
    ) -> S3Result<dto::DeleteObjectsOutput> {
        sums::check_xml(&request)?;
        let dto::DeleteObjectsInput { bucket, delete: dto::Delete { objects: asked, quiet }, .. } =
            request.input;
        if asked.len() > DELETIONS_MAX {
            return Err(s3_error!(MalformedXML, "at most {DELETIONS_MAX} objects can be deleted at once"));
        }
        let deletion = |object: &dto::ObjectIdentifier| {
            headers::check_version(object.version_id.as_deref())?;
            if object.size.is_some() || object.last_modified_time.is_some() {
                return Err(s3_error!(NotImplemented, "only the ETag is supported as a condition"));
            }
            let condition = object
                .e_tag
                .as_ref()
                .map(|it| Condition { one_of: vec![it.value().into()], none_of: vec![] });
            Ok(Deletion { name: name(&bucket, &object.key)?, condition })
        };
        let objects = asked.iter().map(deletion).collect::<S3Result<_>>()?;
        let kept = self.delete_all(Deletions { bucket, objects }).await?;
        let (failed, deleted): (Vec<_>, Vec<_>) =
            asked.into_iter().partition(|object| kept.iter().any(|name| super::key_of(name) == object.key));
        let deleted = deleted.into_iter().filter(|_| quiet != Some(true));
        let deleted = deleted.map(|it| dto::DeletedObject {
            key: Some(it.key),
            version_id: it.version_id,
            ..Default::default()
        });
        let errors = failed.into_iter().map(|object| dto::Error {
            code: Some("PreconditionFailed".into()),
            message: Some("the object does not meet the condition".into()),
            key: Some(object.key),
            version_id: object.version_id,
        });
        Ok(dto::DeleteObjectsOutput {
            deleted: Some(deleted.collect()),
            errors: Some(errors.collect()),
            ..Default::default()
        })
    }

    /// Returns the names whose condition failed.
    async fn delete_all(&self, deletions: Deletions) -> S3Result<Vec<String>> {
        match self.execute(ObjectChange::Delete(deletions).into()).await? {
            answer::Kind::Objects(kept) => Ok(kept.prefixes),
            _ => Err(unexpected_answer().into()),
        }
    }
}
