//! Which key may do what, and which operations, parameters and headers exist.

use std::time::Duration;

use async_trait::async_trait;
use quartet_client::storage::s3::{S3Key, S3Settings};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use super::gate::Parameters;
use super::lenient::Verified;
use super::public::not_public;
use super::sums::algorithm_of_header;
use super::{Api, Host, Operation};

/// A new cluster needs a moment after its first election.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    Writes,
}

/// The effect of an operation, its parameters, and the starts of its headers after `x-amz-`.
fn rule(operation: &str) -> Option<(Effect, &'static str, &'static str)> {
    use Effect::{Reads, Writes};
    Some(match operation {
        "ListBuckets" => (Reads, "prefix max-buckets continuation-token bucket-region", ""),
        "HeadBucket" => (Reads, "", ""),
        "GetBucketLocation" => (Reads, "location", ""),
        "GetBucketVersioning" => (Reads, "versioning", ""),
        "GetBucketCors" => (Reads, "cors", ""),
        "CreateBucket" | "DeleteBucket" => (Writes, "", ""),
        "PutBucketCors" | "DeleteBucketCors" => (Writes, "cors", ""),
        "ListObjects" => (Reads, "prefix delimiter encoding-type max-keys marker", ""),
        "ListObjectsV2" => (
            Reads,
            "list-type prefix delimiter encoding-type max-keys start-after continuation-token fetch-owner metadata",
            "",
        ),
        "ListObjectVersions" => {
            (Reads, "versions prefix delimiter encoding-type max-keys key-marker version-id-marker", "")
        }
        "GetObject" | "HeadObject" => (
            Reads,
            "partNumber versionId response-cache-control response-content-disposition response-content-encoding \
             response-content-language response-content-type response-expires",
            "",
        ),
        "GetObjectTagging" | "GetBucketTagging" => (Reads, "tagging versionId", ""),
        "PutObjectTagging" | "DeleteObjectTagging" | "PutBucketTagging" | "DeleteBucketTagging" => {
            (Writes, "tagging versionId", "")
        }
        "GetObjectAcl" | "GetBucketAcl" => (Reads, "acl versionId", ""),
        "PutObjectAcl" | "PutBucketAcl" => (Writes, "acl versionId", ""),
        "GetBucketPolicy" => (Reads, "policy", ""),
        "GetBucketPolicyStatus" => (Reads, "policyStatus", ""),
        "PutBucketPolicy" | "DeleteBucketPolicy" => (Writes, "policy", "confirm-remove-self-bucket-access"),
        "GetBucketLifecycleConfiguration" => (Reads, "lifecycle withUpdatedAt", ""),
        "PutBucketLifecycleConfiguration" | "DeleteBucketLifecycle" => {
            (Writes, "lifecycle", "transition-default-minimum-object-size")
        }
        "PutObject" => (Writes, "x-amz-tagging", "meta- tagging"),
        "CopyObject" => (Writes, "", "meta- metadata-directive tagging copy-source"),
        "DeleteObject" => (Writes, "versionId", ""),
        "DeleteObjects" => (Writes, "delete", ""),
        "CreateMultipartUpload" => (Writes, "uploads x-amz-tagging", "meta- tagging"),
        "UploadPart" => (Writes, "uploadId partNumber", ""),
        "UploadPartCopy" => (Writes, "uploadId partNumber", "copy-source"),
        "CompleteMultipartUpload" => (Writes, "uploadId", "mp-object-size"),
        "AbortMultipartUpload" => (Writes, "uploadId", ""),
        "ListParts" => (Reads, "uploadId max-parts part-number-marker", ""),
        "ListMultipartUploads" => {
            (Reads, "uploads prefix delimiter encoding-type max-uploads key-marker upload-id-marker", "")
        }
        _ => return None,
    })
}

/// Whether a header means nothing here but what every object has, or is handled for all operations.
pub(super) fn is_common_header(name: &str, value: &str) -> bool {
    match name.strip_prefix("x-amz-").unwrap_or(name) {
        "date"
        | "content-sha256"
        | "decoded-content-length"
        | "trailer"
        | "user-agent"
        | "api-version"
        | "checksum-mode"
        | "checksum-algorithm"
        | "checksum-type"
        | "sdk-checksum-algorithm"
        | "te"
        | "request-payer"
        | "bypass-governance-retention" => true,
        "acl" => ["private", "public-read", "bucket-owner-full-control", ""].contains(&value),
        "storage-class" => value == "STANDARD",
        "object-ownership" => value == "BucketOwnerEnforced",
        "bucket-object-lock-enabled" => value.eq_ignore_ascii_case("false"),
        "tagging" => value.is_empty(),
        _ => algorithm_of_header(name).is_some(),
    }
}

/// Parameters of signatures, and headers that SDKs move into a presigned URL.
fn is_common_parameter(name: &str, value: &str) -> bool {
    const SIGNATURES: &str = "x-id awsaccesskeyid expires signature content-type content-md5 x-amz-algorithm \
                              x-amz-credential x-amz-expires x-amz-signedheaders x-amz-signature";
    let name = name.to_ascii_lowercase();
    SIGNATURES.split(' ').any(|known| known == name)
        || name.starts_with("x-amz-meta-")
        || (name.starts_with("x-amz-") && is_common_header(&name, value))
}

/// Whether a parameter is the application's own, such as `?v=2`. A word without a value may be a new operation of S3.
/// Deletions and changes of settings ignore nothing.
fn is_ignored(operation: &str, effect: Effect, name: &str, value: &str) -> bool {
    const OF_S3: &str = "accelerate acl analytics attributes cors delete encryption intelligent-tiering inventory \
                         legal-hold lifecycle list-type location logging metadatatable metrics notification object-lock \
                         ownershipcontrols partnumber policy policystatus publicaccessblock renameobject replication \
                         requestpayment restore retention select session tagging torrent uploadid uploads versionid \
                         versioning versions website";
    let name = name.to_ascii_lowercase();
    let is_of_s3 =
        name.starts_with("x-amz-") || name.starts_with("response-") || OF_S3.split(' ').any(|it| it == name);
    let may_be_operation = value.is_empty() && name.bytes().all(|byte| !byte.is_ascii_digit());
    !is_of_s3
        && !may_be_operation
        && (effect == Effect::Reads || matches!(operation, "PutObject" | "UploadPart"))
}

/// The error names the field that is wrong.
pub fn check_s3_settings(S3Settings { buckets, keys }: &S3Settings) -> Result<(), String> {
    let mut names = buckets.iter().chain(keys.iter().flat_map(|key| key.buckets.iter().flatten()));
    if let Some(name) = names.find(|name| !s3s::path::check_bucket_name(name)) {
        return Err(format!(
            "buckets: {name:?} must be 3 to 63 lower-case letters, digits, dots and hyphens"
        ));
    }
    for (place, S3Key { access_key_id: id, secret_access_key: secret, .. }) in keys.iter().enumerate() {
        if id.is_empty()
            || id.contains(['/', ' ', ','])
            || keys[..place].iter().any(|it| it.access_key_id == *id)
        {
            return Err(format!(
                "keys[{place}].accessKeyId: must be unique, and a word without slashes and commas"
            ));
        }
        if secret.is_empty() {
            return Err(format!("keys[{place}].secretAccessKey: must not be empty"));
        }
    }
    Ok(())
}

impl Api {
    pub(super) fn key(&self, credentials: Option<&Credentials>) -> S3Result<S3Key> {
        let id = &credentials.ok_or_else(|| s3_error!(AccessDenied, "the request is not signed"))?.access_key;
        self.key_with_id(id)
    }

    /// Refuses a request that may mean another bucket than the one it was parsed with.
    pub(super) async fn check_rivals(&self, host: &Host, key: &S3Key, created: Option<&str>) -> S3Result {
        // A new bucket of such a name would shut out every client of this host name.
        let is_expected = |rival: &&String| {
            created == Some(rival.as_str()) || key.buckets.iter().flatten().any(|bucket| bucket == *rival)
        };
        if let Some(rival) = host.rivals.iter().find(is_expected) {
            return Err(host.ambiguous(rival));
        }
        self.check_host(host).await
    }

    pub(super) async fn check_started(&self) -> S3Result {
        if !self.storage.view.layout().is_upgraded() {
            let upgraded = tokio::time::timeout(UPGRADE_TIMEOUT, self.storage.view.upgraded()).await;
            upgraded
                .map_err(|_| s3_error!(ServiceUnavailable, "S3 starts when all members run this version"))?;
        }
        // If this fails, the request itself reports why.
        let _ = self.storage.created_buckets.create_declared(&self.storage).await;
        Ok(())
    }

    /// An earlier member would drop what it does not know.
    pub(super) async fn check_rules_supported(&self) -> S3Result {
        tokio::time::timeout(UPGRADE_TIMEOUT, self.storage.view.with_rules()).await.map_err(|_| {
            s3_error!(
                ServiceUnavailable,
                "policies, lifecycle rules and tags need all members to run this version"
            )
        })
    }

    async fn check_style(&self, request: &mut S3AccessContext<'_>, host: &Host, key: &S3Key) -> S3Result {
        let operation = request.s3_op().name().to_owned();
        let created = request.s3_path().get_bucket_name().filter(|_| operation == "CreateBucket");
        self.check_rivals(host, key, created).await?;
        // In the wrong style, DeleteObject would be DeleteBucket. Some SDKs state what they mean.
        let is_object = request.s3_path().get_object_key().is_some();
        let parameters = request.extensions_mut().get::<Parameters>().map(|it| &it.0);
        let stated =
            parameters.and_then(|it| it.get("x-id")).filter(|it| !is_object && it.ends_with("Object"));
        let lists_objects = parameters.is_some_and(|it| it.contains_key("list-type"));
        if stated.is_some() || (lists_objects && operation == "ListBuckets") {
            return Err(s3_error!(InvalidRequest, "the path lacks the bucket or the key"));
        }
        Ok(())
    }

    pub(super) fn key_with_id(&self, id: &str) -> S3Result<S3Key> {
        let settings = self.settings.borrow();
        let key =
            settings.keys.iter().find(|key| key.access_key_id == id && !key.secret_access_key.is_empty());
        key.cloned().ok_or_else(|| s3_error!(InvalidAccessKeyId, "the access key does not exist"))
    }
}

pub(super) fn check_bucket(key: &S3Key, bucket: &str) -> S3Result {
    if key.buckets.as_ref().is_none_or(|buckets| buckets.iter().any(|allowed| allowed == bucket)) {
        return Ok(());
    }
    Err(s3_error!(AccessDenied, "the access key may not use the bucket {bucket}"))
}

#[async_trait]
impl S3Auth for Api {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.claimed_key(access_key)?.secret_access_key.into())
    }
}

#[async_trait]
impl S3Access for Api {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let host = request.extensions_mut().remove::<Host>().ok_or_else(|| s3_error!(InternalError))?;
        if self.is_anonymous {
            // The error would tell a stranger which buckets exist.
            let hide = |error: S3Error| {
                if *error.code() == S3ErrorCode::InvalidRequest { not_public() } else { error }
            };
            self.check_host(&host).await.map_err(hide)?;
            return self.check_anonymous(request).await;
        }
        let verified = request.extensions_mut().get::<Verified>().and_then(|it| it.credentials.clone());
        let key = self.key(request.credentials().or(verified.as_ref()))?;
        self.signature.pass();
        let operation = request.s3_op().name().to_owned();
        self.check_started().await?;
        self.check_style(request, &host, &key).await?;
        request.s3_path().get_bucket_name().map_or(Ok(()), |bucket| check_bucket(&key, bucket))?;
        let (effect, parameters, headers) =
            rule(&operation).ok_or_else(|| s3_error!(NotImplemented, "{operation} is not supported"))?;
        if let Some(Operation(known)) = request.extensions_mut().get() {
            let _ = known.set(operation.clone());
        }
        if effect == Effect::Writes && key.read_only {
            return Err(s3_error!(AccessDenied, "the access key may only read"));
        }
        for (name, value) in request.extensions_mut().get::<Parameters>().into_iter().flat_map(|it| &it.0) {
            if !parameters.split_whitespace().any(|known| known == name)
                && !is_common_parameter(name, value)
                && !is_ignored(&operation, effect, name, value)
            {
                return Err(s3_error!(NotImplemented, "{operation} does not support the parameter {name:?}"));
            }
        }
        for (name, value) in request.headers() {
            let Some(rest) = name.as_str().strip_prefix("x-amz-") else { continue };
            let is_own = headers.split_whitespace().any(|start| rest.starts_with(start))
                && !rest.starts_with("copy-source-server");
            if !is_own && !is_common_header(name.as_str(), value.to_str().unwrap_or("?")) {
                return Err(s3_error!(
                    NotImplemented,
                    "{operation} does not support the header {name}, or its value"
                ));
            }
        }
        let is_asked = |(name, value): (&String, &String)| {
            name.eq_ignore_ascii_case("x-amz-acl") && value == "public-read"
        };
        if request.extensions_mut().get::<Parameters>().is_some_and(|it| it.0.iter().any(is_asked))
            || request.headers().get_all("x-amz-acl").iter().any(|acl| acl == "public-read")
        {
            let path = request.s3_path();
            self.check_acl(true, path.get_bucket_name().unwrap_or_default(), path.get_object_key()).await?;
        }
        Ok(())
    }
}
