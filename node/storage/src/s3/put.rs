//! Writing the content of objects and parts, from a request or from another object.

use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use futures::StreamExt;
use s3s::auth::Credentials;
use s3s::{S3Error, S3Request, S3Result, StdError, dto, s3_error};
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use super::access::check_bucket;
use super::errors::{custom, refused};
use super::form::FormFile;
use super::get::{Found, Wanted};
use super::headers::{self, Verdict};
use super::sums::{Claimed, Sums, with_checksum};
use super::{Api, name};
use crate::blocks::CHUNK_BYTES;
use crate::clock;
use crate::download::Download;
use crate::naming::message::{
    Algorithm, Checksum, Condition, Expiry, Extent, Object, ObjectChange, ObjectCommand, ObjectRead, answer,
};
use crate::naming::{File, object_block_key};
use crate::upload::{Received, Upload};

pub(super) enum Source<'a> {
    Form(Box<FormFile<'a>>),
    Body(Option<dto::StreamingBlob>),
    Object(Box<Download>),
}

/// Content that is complete and checked, but not stored yet.
pub(super) struct Content {
    received: Received,
    pub(super) md5: Vec<u8>,
    pub(super) checksum: Option<Checksum>,
    _memory: OwnedSemaphorePermit,
}

impl Content {
    pub(super) fn extent(&self) -> Extent {
        let size_bytes = self.received.size_bytes();
        Extent { block: if size_bytes == 0 { Vec::new() } else { self.received.key().into() }, size_bytes }
    }
}

impl Api {
    pub(super) async fn put(
        &self,
        mut request: S3Request<dto::PutObjectInput>,
    ) -> S3Result<dto::PutObjectOutput> {
        let headers = headers::all(&mut request)?;
        let name = name(&request.input.bucket, &request.input.key)?;
        let (stored, condition) = (headers::to_store(&headers)?, headers::condition(&headers, ""));
        let tags = self.header_tags(&headers).await?;
        let (claimed, size_bytes) = (Claimed::of(&headers, request.trailing_headers)?, length(&headers));
        // The command checks the same. For a small object, that is early enough.
        if size_bytes.is_none_or(|size| size > CHUNK_BYTES as u64) {
            self.check_target(&name, condition.as_ref()).await?;
        }
        let content = self.receive(Source::Body(request.input.body), size_bytes, claimed.algorithm).await?;
        claimed.check(&content.md5, content.checksum.as_ref())?;
        let about = Object { name, headers: stored, tags, ..Object::default() };
        let (object, expiration) = self.store_object(about, condition, content).await?;
        let output = dto::PutObjectOutput {
            expiration,
            e_tag: Some(dto::ETag::Strong(object.etag())),
            checksum_type: object.checksum.as_ref().map(Checksum::kind),
            ..Default::default()
        };
        Ok(with_checksum!(output, object.checksum.as_ref(), 0))
    }

    /// Writes new blocks, so that the copy does not depend on its source.
    pub(super) async fn copy(
        &self,
        mut request: S3Request<dto::CopyObjectInput>,
    ) -> S3Result<dto::CopyObjectOutput> {
        let headers = headers::all(&mut request)?;
        let (input, condition) = (&request.input, headers::condition(&headers, ""));
        let name = name(&input.bucket, &input.key)?;
        let replaced = match input.metadata_directive.as_ref().map(dto::MetadataDirective::as_str) {
            None | Some("COPY") => None,
            Some("REPLACE") => Some(headers::to_store(&headers)?),
            Some(_) => {
                return Err(s3_error!(InvalidArgument, "x-amz-metadata-directive must be COPY or REPLACE"));
            }
        };
        let tags = match input.tagging_directive.as_ref().map(dto::TaggingDirective::as_str) {
            None | Some("COPY") => None,
            Some("REPLACE") => Some(self.header_tags(&headers).await?),
            Some(_) => {
                return Err(s3_error!(InvalidArgument, "x-amz-tagging-directive must be COPY or REPLACE"));
            }
        };
        let algorithm = Claimed::of(&headers, None)?.algorithm;
        self.check_target(&name, condition.as_ref()).await?;
        let (source, size_bytes, download) =
            self.source(request.credentials.as_ref(), &input.copy_source, &headers, None).await?;
        if source.name == name && replaced.is_none() && tags.is_none() && algorithm.is_none() {
            return Err(s3_error!(InvalidRequest, "a copy of an object to itself must replace its metadata"));
        }
        let algorithm = algorithm.or(source.checksum.as_ref().map(Checksum::algorithm));
        let content = self.receive(download, Some(size_bytes), algorithm).await?;
        let (headers, tags) = (replaced.unwrap_or(source.headers), tags.unwrap_or(source.tags));
        let about = Object { name, headers, tags, ..Object::default() };
        let (object, expiration) = self.store_object(about, condition, content).await?;
        let result = dto::CopyObjectResult {
            e_tag: Some(dto::ETag::Strong(object.etag())),
            last_modified: Some(headers::time(object.modified_ms)),
            checksum_type: object.checksum.as_ref().map(Checksum::kind),
            ..Default::default()
        };
        let result = with_checksum!(result, object.checksum.as_ref(), 0);
        Ok(dto::CopyObjectOutput { copy_object_result: Some(result), expiration, ..Default::default() })
    }

    /// Opens the source of a copy, and returns the number of bytes to copy. `range`: `bytes=FIRST-LAST`.
    pub(super) async fn source(
        &self,
        credentials: Option<&Credentials>,
        source: &dto::CopySource,
        headers: &HeaderMap,
        range: Option<&str>,
    ) -> S3Result<(Object, u64, Source<'static>)> {
        let dto::CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(s3_error!(NotImplemented, "x-amz-copy-source must be BUCKET/KEY"));
        };
        check_bucket(&self.key(credentials)?, bucket)?;
        headers::check_version(version_id.as_deref())?;
        let choose = |object: &Object| {
            if headers::judge(headers, headers::SOURCE, object) != Verdict::Read {
                return Err(s3_error!(PreconditionFailed, "the source does not meet the condition"));
            }
            let size = object.size_bytes;
            match range.map(dto::Range::parse) {
                None => Ok(Wanted::new(object, None)),
                Some(Ok(dto::Range::Int { first, last: Some(last) })) if last < size => {
                    Ok(Wanted::new(object, Some(first..last + 1)))
                }
                Some(Ok(dto::Range::Int { last: Some(_), .. })) => {
                    Err(s3_error!(InvalidRange, "the source has {size} bytes"))
                }
                Some(_) => {
                    Err(s3_error!(InvalidArgument, "x-amz-copy-source-range must be bytes=FIRST-LAST"))
                }
            }
        };
        let (Found { object, .. }, Wanted { bytes, .. }, download) =
            self.open(&name(bucket, key)?, choose).await?;
        Ok((object, bytes.end - bytes.start, Source::Object(Box::new(download))))
    }

    /// Sends the content to its owners. `size_bytes`: None if unknown.
    pub(super) async fn receive(
        &self,
        mut source: Source<'_>,
        size_bytes: Option<u64>,
        algorithm: Option<Algorithm>,
    ) -> S3Result<Content> {
        let (storage, key) = (&self.storage, object_block_key(Uuid::new_v4()));
        let at_most = if let Source::Form(file) = &source { file.request_bytes } else { size_bytes };
        let memory = storage.memory.upload(at_most, &storage.view.counts).await.map_err(refused)?;
        let upload = Upload::begin(storage, key, size_bytes.unwrap_or(0), Sums::new(algorithm));
        let mut upload = upload.await.map_err(refused)?;
        if matches!(source, Source::Object(_)) {
            self.copy_accepted.notify_one();
        }
        let (mut left, wrong_length) =
            (size_bytes, || s3_error!(IncompleteBody, "the body does not have its stated length"));
        while let Some(piece) = source.next().await? {
            left =
                left.map(|left| left.checked_sub(piece.len() as u64).ok_or_else(wrong_length)).transpose()?;
            upload.add(piece).await.map_err(refused)?;
        }
        if left > Some(0) {
            return Err(wrong_length());
        }
        let (received, sums) = upload.end().await.map_err(refused)?;
        let (md5, checksum) = sums.finish();
        Ok(Content { received, md5, checksum, _memory: memory })
    }

    /// Makes the content durable, and executes the command that gives it an owner.
    pub(super) async fn store(
        &self,
        name: String,
        content: Content,
        command: ObjectCommand,
    ) -> S3Result<answer::Kind> {
        if content.received.size_bytes() == 0 {
            return self.execute(command).await;
        }
        let with_block = |block| ObjectCommand { block: Some(block), ..command }.into();
        Ok(content.received.commit(File { name, ..File::default() }, with_block).await.map_err(refused)??)
    }

    /// `about`: its name, headers and tags. Also returns the value of `x-amz-expiration`.
    pub(super) async fn store_object(
        &self,
        about: Object,
        condition: Option<Condition>,
        content: Content,
    ) -> S3Result<(Object, Option<String>)> {
        let object = Object {
            size_bytes: content.received.size_bytes(),
            modified_ms: clock::current_ms(&self.storage).await,
            md5: content.md5.clone(),
            checksum: content.checksum.clone(),
            extents: vec![content.extent()],
            ..about
        };
        let command = ObjectCommand { condition, ..ObjectChange::Put(object.clone()).into() };
        match self.store(object.name.clone(), content, command).await? {
            answer::Kind::Objects(stored) => Ok((object, stored.expiry.as_ref().map(Expiry::header))),
            _ => Ok((object, None)),
        }
    }

    /// Refuses before a large body is read.
    pub(super) async fn check_target(&self, name: &str, condition: Option<&Condition>) -> S3Result {
        let found = self.read(ObjectRead::Object(name.to_owned())).await?;
        let checked = condition.map_or(Ok(()), |condition| condition.check(found.objects.first()));
        Ok(checked.map_err(crate::names::NamingError::Refused)?)
    }
}

impl Source<'_> {
    async fn next(&mut self) -> S3Result<Option<Bytes>> {
        match self {
            Self::Form(file) => file.next().await,
            Self::Body(None) => Ok(None),
            Self::Body(Some(body)) => body.next().await.transpose().map_err(|error| body_error(&error)),
            Self::Object(download) => Ok(download.next().await?),
        }
    }
}

/// The length of the content, without the framing of a streamed upload.
pub(super) fn length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get("x-amz-decoded-content-length")
        .or(headers.get(header::CONTENT_LENGTH))?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// `s3s` does not export the types of these errors.
fn body_error(error: &StdError) -> S3Error {
    let text = error.to_string();
    if text.contains("Sha256Mismatch") {
        custom(
            "XAmzContentSHA256Mismatch",
            StatusCode::BAD_REQUEST,
            "the body does not match x-amz-content-sha256".into(),
        )
    } else if text.contains("SignatureMismatch") {
        s3_error!(SignatureDoesNotMatch, "the signature of a chunk is wrong")
    } else {
        s3_error!(IncompleteBody, "the body cannot be read: {text}")
    }
}
