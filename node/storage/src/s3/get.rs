//! Reading objects.

use std::collections::VecDeque;
use std::ops::Range;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Response, S3Result, dto, s3_error};
use uuid::Uuid;

use super::gate::Parameters;
use super::headers::{self, Verdict};
use super::sums::with_checksum;
use super::{Api, name, signed};
use crate::download::{Download, Unreadable};
use crate::names;
use crate::naming::File;
use crate::naming::message::{Checksum, Expiry, Object, ObjectRead};

/// An object that is replaced between finding and opening it is looked up again.
const ATTEMPTS: usize = 20;

pub(super) struct Found {
    pub(super) object: Object,
    first_block: Option<File>,
    expiry: Option<Expiry>,
}

/// What a request wants of an object.
pub(super) struct Wanted {
    pub(super) bytes: Range<u64>,
    is_part: bool,
}

impl Wanted {
    pub(super) fn new(object: &Object, part: Option<Range<u64>>) -> Self {
        Self { is_part: part.is_some(), bytes: part.unwrap_or(0..object.size_bytes) }
    }
}

/// The fields that the outputs of `GetObject` and `HeadObject` share.
macro_rules! described {
    ($output:ident, $request:expr, $found:expr, $wanted:expr) => {{
        let (input, Found { object, expiry, .. }, Wanted { bytes, is_part }) =
            (&$request.input, $found, $wanted);
        let is_asked = input.checksum_mode.is_some() && !is_part;
        let checksum = object.checksum.as_ref().filter(|_| is_asked);
        let output = dto::$output {
            accept_ranges: Some("bytes".into()),
            content_length: Some(signed(bytes.end - bytes.start)),
            content_range: is_part
                .then(|| format!("bytes {}-{}/{}", bytes.start, bytes.end - 1, object.size_bytes)),
            e_tag: Some(dto::ETag::Strong(object.etag())),
            expiration: expiry.as_ref().map(Expiry::header),
            last_modified: Some(headers::modified(object)),
            parts_count: input.part_number.and(object.parts.try_into().ok()).filter(|parts| *parts > 0),
            checksum_type: checksum.map(Checksum::kind),
            ..Default::default()
        };
        S3Response::with_headers(
            with_checksum!(output, checksum, object.parts),
            response_headers($request, object),
        )
    }};
}

impl Api {
    pub(super) async fn head(
        &self,
        request: S3Request<dto::HeadObjectInput>,
    ) -> S3Result<S3Response<dto::HeadObjectOutput>> {
        let input = &request.input;
        headers::check_version(input.version_id.as_deref())?;
        let found = self.object(&name(&input.bucket, &input.key)?).await?;
        let wanted = wanted(&request.headers, &found.object, input.range, input.part_number)?;
        Ok(described!(HeadObjectOutput, &request, &found, wanted))
    }

    pub(super) async fn get(
        &self,
        request: S3Request<dto::GetObjectInput>,
    ) -> S3Result<S3Response<dto::GetObjectOutput>> {
        let input = &request.input;
        headers::check_version(input.version_id.as_deref())?;
        let choose = |object: &Object| wanted(&request.headers, object, input.range, input.part_number);
        let (found, wanted, download) = self.open(&name(&input.bucket, &input.key)?, choose).await?;
        let mut response = described!(GetObjectOutput, &request, &found, wanted);
        response.output.body = Some(s3s::Body::http_body_unsync(download.into_body()).into());
        Ok(response)
    }

    pub(super) async fn object(&self, name: &str) -> S3Result<Found> {
        let mut found = self.read(ObjectRead::Object(name.to_owned())).await?;
        let object = found.objects.pop().ok_or_else(|| s3_error!(NoSuchKey, "the object does not exist"))?;
        Ok(Found {
            object,
            first_block: found.blocks.pop().map(names::file).transpose()?,
            expiry: found.expiry,
        })
    }

    pub(super) async fn open(
        &self,
        name: &str,
        choose: impl Fn(&Object) -> S3Result<Wanted>,
    ) -> S3Result<(Found, Wanted, Download)> {
        for _ in 0..ATTEMPTS {
            let found = self.object(name).await?;
            let wanted = choose(&found.object)?;
            match Download::open(
                &self.storage,
                ranges(&found.object, &wanted.bytes),
                found.first_block.as_ref(),
            )
            .await
            {
                Err(Unreadable::Deleted) => {}
                opened => return Ok((found, wanted, opened?)),
            }
        }
        Err(Unreadable::Deleted.into())
    }
}

fn wanted(
    headers: &HeaderMap,
    object: &Object,
    range: Option<dto::Range>,
    part: Option<i32>,
) -> S3Result<Wanted> {
    let with_header = |mut error: S3Error, name: HeaderName, value: String| {
        error.set_headers(
            HeaderValue::try_from(value).into_iter().map(|value| (name.clone(), value)).collect(),
        );
        error
    };
    match headers::judge(headers, "", object) {
        Verdict::Read => {}
        Verdict::Failed => {
            return Err(s3_error!(PreconditionFailed, "the object does not meet the condition"));
        }
        Verdict::NotModified => {
            return Err(with_header(
                S3ErrorCode::NotModified.into(),
                header::ETAG,
                format!("\"{}\"", object.etag()),
            ));
        }
    }
    let size = object.size_bytes;
    let bytes = match (range.filter(|_| headers::may_resume(headers, object)), part) {
        (None, None) => None,
        (Some(range), None) => {
            Some(range.check(size).ok().filter(|bytes| !bytes.is_empty()).ok_or_else(|| {
                let error = s3_error!(InvalidRange, "the object has {size} bytes");
                with_header(error, header::CONTENT_RANGE, format!("bytes */{size}"))
            })?)
        }
        (None, Some(number)) => {
            let part =
                usize::try_from(number).ok().and_then(|number| places(object).nth(number.checked_sub(1)?));
            let count = object.extents.len();
            let (_, bytes) = part.ok_or_else(|| s3_error!(InvalidPart, "partNumber must be 1 to {count}"))?;
            if bytes.is_empty() {
                return Ok(Wanted { bytes, is_part: false });
            }
            Some(bytes)
        }
        (Some(_), Some(_)) => {
            return Err(s3_error!(InvalidRequest, "range and partNumber exclude each other"));
        }
    };
    Ok(Wanted::new(object, bytes))
}

/// Each block, and its bytes of the object.
fn places(object: &Object) -> impl Iterator<Item = (Uuid, Range<u64>)> {
    object.extents.iter().scan(0, |end, extent| {
        *end += extent.size_bytes;
        Some((Uuid::from_slice(&extent.block).unwrap_or_default(), *end - extent.size_bytes..*end))
    })
}

/// The ranges of blocks that contain these bytes of the object.
fn ranges(object: &Object, bytes: &Range<u64>) -> VecDeque<(Uuid, Range<u64>)> {
    let within = |at: u64, place: &Range<u64>| at.clamp(place.start, place.end) - place.start;
    places(object).map(|(key, place)| (key, within(bytes.start, &place)..within(bytes.end, &place))).collect()
}

/// The stored headers, or those that parameters such as `response-content-type` ask for.
fn response_headers<T>(request: &S3Request<T>, object: &Object) -> HeaderMap {
    let mut headers = headers::stored(object);
    if !object.tags.is_empty() && request.credentials.is_some() {
        headers.insert("x-amz-tagging-count", object.tags.len().into());
    }
    let parameters = request.extensions.get::<Parameters>().into_iter().flat_map(|it| &it.0);
    for (name, value) in parameters.filter_map(|(name, value)| Some((name.strip_prefix("response-")?, value)))
    {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.insert(name, value);
        }
    }
    headers
}
