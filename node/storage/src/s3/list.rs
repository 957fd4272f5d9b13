//! The listings of a bucket.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::{S3Request, S3Result, dto, s3_error};
use uuid::Uuid;

use super::buckets::owner;
use super::headers::time;
use super::{Api, key_of, signed};
use crate::naming::message::{Checksum, Listing, Multipart, ObjectRead, Objects};

const LIMIT_MAX: u32 = 1000;
pub(super) const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

pub(super) fn limit(limit: Option<i32>, name: &str) -> S3Result<u32> {
    let limit = limit.map_or(Ok(LIMIT_MAX), u32::try_from);
    Ok(limit.map_err(|_| s3_error!(InvalidArgument, "{name} must not be negative"))?.min(LIMIT_MAX))
}

/// The parameters that all listings have.
struct Asked {
    bucket: String,
    prefix: Option<String>,
    delimiter: Option<String>,
    encoding: Option<dto::EncodingType>,
    limit: u32,
}

macro_rules! asked {
    ($input:expr, $limit:expr) => {
        Asked {
            bucket: $input.bucket,
            prefix: $input.prefix,
            delimiter: $input.delimiter,
            encoding: $input.encoding_type,
            limit: $limit,
        }
    };
}

impl Asked {
    fn listing(&self, after: Option<&str>) -> S3Result<Listing> {
        if self.encoding.as_ref().is_some_and(|it| it.as_str() != dto::EncodingType::URL) {
            return Err(s3_error!(InvalidArgument, "encoding-type must be url"));
        }
        let name = |key: Option<&str>| format!("{}/{}", self.bucket, key.unwrap_or_default());
        let delimiter = self.delimiter.clone().unwrap_or_default();
        Ok(Listing { prefix: name(self.prefix.as_deref()), delimiter, after: name(after), limit: self.limit })
    }

    fn text(&self, text: &str) -> String {
        if self.encoding.is_some() { utf8_percent_encode(text, ESCAPED).to_string() } else { text.to_owned() }
    }

    /// A parameter as the answer repeats it.
    fn echo(&self, parameter: Option<&String>) -> String {
        self.text(parameter.map_or("", String::as_str))
    }

    fn delimiter(&self) -> Option<String> {
        self.delimiter.as_deref().filter(|it| !it.is_empty()).map(|it| self.text(it))
    }

    fn prefixes(&self, found: &Objects) -> Vec<dto::CommonPrefix> {
        found
            .prefixes
            .iter()
            .map(|name| dto::CommonPrefix { prefix: Some(self.text(key_of(name))) })
            .collect()
    }

    fn objects(&self, found: &Objects, with_owner: bool) -> Vec<dto::Object> {
        let objects = found.objects.iter().map(|object| dto::Object {
            key: Some(self.text(key_of(&object.name))),
            size: Some(signed(object.size_bytes)),
            e_tag: Some(dto::ETag::Strong(object.etag())),
            last_modified: Some(time(object.modified_ms)),
            storage_class: Some(dto::ObjectStorageClass::from_static(dto::ObjectStorageClass::STANDARD)),
            owner: with_owner.then(owner),
            checksum_algorithm: object
                .checksum
                .as_ref()
                .map(|it| vec![dto::ChecksumAlgorithm::from_static(it.algorithm().name())]),
            checksum_type: object.checksum.as_ref().map(Checksum::kind),
            restore_status: None,
        });
        objects.collect()
    }
}

impl Api {
    pub(super) async fn list_v1(
        &self,
        request: S3Request<dto::ListObjectsInput>,
    ) -> S3Result<dto::ListObjectsOutput> {
        let input = request.input;
        let asked = asked!(input, limit(input.max_keys, "max-keys")?);
        let found = self.read(ObjectRead::Objects(asked.listing(input.marker.as_deref())?)).await?;
        Ok(dto::ListObjectsOutput {
            // S3 does not encode it in this version, and clients do not decode it.
            prefix: Some(asked.prefix.clone().unwrap_or_default()),
            marker: Some(asked.echo(input.marker.as_ref())),
            delimiter: asked.delimiter(),
            max_keys: asked.limit.try_into().ok(),
            is_truncated: Some(found.next.is_some()),
            next_marker: found.next.as_ref().map(|name| asked.text(key_of(name))),
            contents: Some(asked.objects(&found, true)),
            common_prefixes: Some(asked.prefixes(&found)),
            name: Some(asked.bucket),
            encoding_type: asked.encoding,
            ..Default::default()
        })
    }

    pub(super) async fn list_v2(
        &self,
        request: S3Request<dto::ListObjectsV2Input>,
    ) -> S3Result<dto::ListObjectsV2Output> {
        let input = request.input;
        let asked = asked!(input, limit(input.max_keys, "max-keys")?);
        let token = input.continuation_token.as_ref().filter(|token| !token.is_empty()).map(|token| {
            let key = BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|key| String::from_utf8(key).ok());
            key.ok_or_else(|| s3_error!(InvalidArgument, "continuation-token must be from the previous page"))
        });
        let after = token.transpose()?.or(input.start_after.clone());
        let found = self.read(ObjectRead::Objects(asked.listing(after.as_deref())?)).await?;
        Ok(dto::ListObjectsV2Output {
            prefix: Some(asked.echo(asked.prefix.as_ref())),
            start_after: input.start_after.map(|key| asked.text(&key)),
            continuation_token: input.continuation_token,
            delimiter: asked.delimiter(),
            max_keys: asked.limit.try_into().ok(),
            key_count: (found.objects.len() + found.prefixes.len()).try_into().ok(),
            is_truncated: Some(found.next.is_some()),
            next_continuation_token: found
                .next
                .as_ref()
                .map(|name| BASE64_URL_SAFE_NO_PAD.encode(key_of(name))),
            contents: Some(asked.objects(&found, input.fetch_owner == Some(true))),
            common_prefixes: Some(asked.prefixes(&found)),
            name: Some(asked.bucket),
            encoding_type: asked.encoding,
            ..Default::default()
        })
    }

    /// Each object has the version `null`. Tools that empty a bucket use this listing.
    pub(super) async fn list_versions(
        &self,
        request: S3Request<dto::ListObjectVersionsInput>,
    ) -> S3Result<dto::ListObjectVersionsOutput> {
        let input = request.input;
        let asked = asked!(input, limit(input.max_keys, "max-keys")?);
        let found = self.read(ObjectRead::Objects(asked.listing(input.key_marker.as_deref())?)).await?;
        let versions = asked.objects(&found, true).into_iter().map(|object| dto::ObjectVersion {
            key: object.key,
            size: object.size,
            e_tag: object.e_tag,
            last_modified: object.last_modified,
            owner: object.owner,
            storage_class: Some(dto::ObjectVersionStorageClass::from_static(
                dto::ObjectVersionStorageClass::STANDARD,
            )),
            version_id: Some("null".into()),
            is_latest: Some(true),
            ..Default::default()
        });
        Ok(dto::ListObjectVersionsOutput {
            prefix: Some(asked.echo(asked.prefix.as_ref())),
            key_marker: Some(asked.echo(input.key_marker.as_ref())),
            delimiter: asked.delimiter(),
            max_keys: asked.limit.try_into().ok(),
            is_truncated: Some(found.next.is_some()),
            next_key_marker: found.next.as_ref().map(|name| asked.text(key_of(name))),
            next_version_id_marker: found.next.as_ref().map(|_| "null".into()),
            versions: Some(versions.collect()),
            common_prefixes: Some(asked.prefixes(&found)),
            name: Some(asked.bucket),
            encoding_type: asked.encoding,
            ..Default::default()
        })
    }

    pub(super) async fn list_uploads(
        &self,
        request: S3Request<dto::ListMultipartUploadsInput>,
    ) -> S3Result<dto::ListMultipartUploadsOutput> {
        let input = request.input;
        let asked = asked!(input, limit(input.max_uploads, "max-uploads")?);
        let upload = input.upload_id_marker.as_deref().and_then(|id| Uuid::try_parse(id).ok());
        let after = input.key_marker.as_deref().map(|key| Multipart::id(key, upload.unwrap_or(Uuid::max())));
        let found = self.read(ObjectRead::Uploads(asked.listing(after.as_deref())?)).await?;
        let key = |id: &String| asked.text(key_of(Multipart::name(id)));
        let upload_id = |id: &String| Multipart::upload(id).simple().to_string();
        let uploads = found.uploads.iter().map(|upload| dto::MultipartUpload {
            key: Some(key(&upload.id)),
            upload_id: Some(upload_id(&upload.id)),
            initiated: Some(time(upload.created_ms)),
            owner: Some(owner()),
            initiator: Some(dto::Initiator { id: owner().id, display_name: owner().display_name }),
            storage_class: Some(dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
            checksum_algorithm: upload.algorithm(),
            checksum_type: upload.checksum.as_ref().map(Checksum::kind),
        });
        Ok(dto::ListMultipartUploadsOutput {
            prefix: Some(asked.echo(asked.prefix.as_ref())),
            key_marker: Some(asked.echo(input.key_marker.as_ref())),
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            delimiter: asked.delimiter(),
            max_uploads: asked.limit.try_into().ok(),
            is_truncated: Some(found.next.is_some()),
            next_key_marker: found.next.as_ref().map(key),
            next_upload_id_marker: found.next.as_ref().map(upload_id),
            uploads: Some(uploads.collect()),
            common_prefixes: Some(asked.prefixes(&found)),
            bucket: Some(asked.bucket),
            encoding_type: asked.encoding,
            ..Default::default()
        })
    }
}
