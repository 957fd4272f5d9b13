//! What a request without a signature may do, and who may change that.
//!
//! An object is public if the settings list its bucket, or if the bucket's policy allows it. A policy applies only while
//! some key may publish the bucket, so the settings alone can make everything private, also after a restore.

use quartet_client::storage::s3::S3Key;
use s3s::access::S3AccessContext;
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result, dto, s3_error};

use super::access::check_bucket;
use super::gate::Parameters;
use super::{Api, Operation, policy, sums};
use crate::naming::bucket_of;
use crate::naming::message::{Bucket, ObjectChange, ObjectRead, Objects, Pattern, Policy, Reason};

/// The same whether or not the bucket or object exists.
pub(super) fn not_public() -> S3Error {
    s3_error!(AccessDenied, "the request is not signed")
}

fn covers_all(patterns: &[Pattern]) -> bool {
    patterns.iter().any(|it| it.is_prefix && it.text.is_empty())
}

impl Api {
    /// Unknown parameters are ignored: links and web pages add their own.
    pub(super) async fn check_anonymous(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let bucket = request.s3_path().get_bucket_name();
        let bucket = bucket
            .filter(|it| self.is_declared_public(it) || self.has_publisher(it))
            .ok_or_else(not_public)?;
        self.check_started().await?;
        let operation = request.s3_op().name().to_owned();
        let is_allowed = match operation.as_str() {
            // `read_public` decides.
            "GetObject" | "HeadObject" | "ListObjects" | "ListObjectsV2" => true,
            "HeadBucket" => covers_all(&self.applied_policy(bucket).await?.listings),
            "GetBucketLocation" => self.applied_policy(bucket).await?.location,
            _ => false,
        };
        if !is_allowed {
            return Err(not_public());
        }
        // Otherwise a link could turn any uploaded picture into a web page.
        let parameters = request.extensions_mut().get::<Parameters>();
        if parameters.is_none_or(|it| it.0.keys().any(|name| name.starts_with("response-"))) {
            return Err(s3_error!(AccessDenied, "the parameters response-* need a signature"));
        }
        if let Some(Operation(known)) = request.extensions_mut().get() {
            let _ = known.set(operation);
        }
        Ok(())
    }

    /// One query reads both the policy and what it protects, so neither can change in between.
    pub(super) async fn read_public(&self, read: ObjectRead) -> S3Result<Objects> {
        let (bucket, is_object) = match &read {
            ObjectRead::Object(name) => (bucket_of(name).to_owned(), true),
            ObjectRead::Objects(listing) => (bucket_of(&listing.prefix).to_owned(), false),
            _ => return Err(not_public()),
        };
        match self.storage.names.objects(read).await {
            Ok(found) if is_object && self.is_declared_public(&bucket) => Ok(found),
            Ok(found) if found.is_public && self.has_publisher(&bucket) => Ok(found),
            Err(error) if error.reason() != Some(Reason::NoSuchBucket) => Err(error.into()),
            _ => Err(not_public()),
        }
    }

    /// Whether anyone may read the object. Without a key: every object of the bucket.
    pub(super) async fn is_public(&self, bucket: &str, key: Option<&str>) -> S3Result<bool> {
        if self.is_declared_public(bucket) {
            return Ok(true);
        }
        let objects = self.applied_policy(bucket).await?.objects;
        Ok(key.map_or_else(|| covers_all(&objects), |key| Pattern::any_matches(&objects, key)))
    }

    /// Whether anyone may read or list some part of the bucket.
    pub(super) async fn is_partly_public(&self, bucket: &str) -> S3Result<bool> {
        let Policy { objects, listings, .. } = self.applied_policy(bucket).await?;
        Ok(self.is_declared_public(bucket) || !objects.is_empty() || !listings.is_empty())
    }

    pub(super) async fn policy(
        &self,
        request: S3Request<dto::GetBucketPolicyInput>,
    ) -> S3Result<dto::GetBucketPolicyOutput> {
        let policy = self.bucket_settings(&request.input.bucket).await?.policy;
        let policy = policy.ok_or_else(|| s3_error!(NoSuchBucketPolicy, "the bucket has no policy"))?;
        Ok(dto::GetBucketPolicyOutput { policy: Some(policy.json) })
    }

    pub(super) async fn policy_status(
        &self,
        request: S3Request<dto::GetBucketPolicyStatusInput>,
    ) -> S3Result<dto::GetBucketPolicyStatusOutput> {
        self.bucket(&request.input.bucket).await?;
        let is_public = Some(self.is_partly_public(&request.input.bucket).await?);
        Ok(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public }) })
    }

    pub(super) async fn set_policy(
        &self,
        request: S3Request<dto::PutBucketPolicyInput>,
    ) -> S3Result<dto::PutBucketPolicyOutput> {
        self.check_publisher(&self.key(request.credentials.as_ref())?)?;
        sums::check_xml(&request)?;
        let name = request.input.bucket;
        let policy = policy::parse(&name, &request.input.policy).map_err(|why| {
            s3_error!(MalformedPolicy, "only policies that allow public reads are supported: {why}")
        })?;
        self.configure(ObjectChange::SetPolicy(Bucket { name, policy: Some(policy), ..Bucket::default() }))
            .await?;
        Ok(dto::PutBucketPolicyOutput {})
    }

    pub(super) async fn remove_policy(
        &self,
        request: S3Request<dto::DeleteBucketPolicyInput>,
    ) -> S3Result<dto::DeleteBucketPolicyOutput> {
        let name = request.input.bucket;
        if self.is_declared_public(&name) && self.bucket(&name).await?.policy.is_none() {
            return Err(s3_error!(
                AccessDenied,
                "the bucket stays public until publicRead is removed from s3.buckets"
            ));
        }
        if self.has_publisher(&name) {
            self.check_publisher(&self.key(request.credentials.as_ref())?)?;
        }
        self.configure(ObjectChange::SetPolicy(Bucket { name, ..Bucket::default() })).await?;
        Ok(dto::DeleteBucketPolicyOutput {})
    }

    /// Empty if none applies.
    async fn applied_policy(&self, bucket: &str) -> S3Result<Policy> {
        match self.bucket(bucket).await {
            Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => Ok(Policy::default()),
            found => Ok(found?.policy.filter(|_| self.has_publisher(bucket)).unwrap_or_default()),
        }
    }

    fn is_declared_public(&self, bucket: &str) -> bool {
        self.exposure.public.borrow().buckets.iter().any(|public| public == bucket)
    }

    fn can_publish(&self, key: &S3Key) -> bool {
        !key.read_only && self.exposure.public.borrow().publishers.contains(&key.access_key_id)
    }

    fn has_publisher(&self, bucket: &str) -> bool {
        self.settings
            .borrow()
            .keys
            .iter()
            .any(|key| self.can_publish(key) && check_bucket(key, bucket).is_ok())
    }

    fn check_publisher(&self, key: &S3Key) -> S3Result {
        if self.can_publish(key) {
            return Ok(());
        }
        Err(s3_error!(AccessDenied, "the access key may not change policies; set canPublish in s3.keys"))
    }
}
