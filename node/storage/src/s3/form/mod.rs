//! Uploads from forms (presigned POST). The fields come first, and the file is read only after they were checked.

mod conditions;

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::extract::multipart::{Field, MultipartError};
use axum::extract::{DefaultBodyLimit, FromRequest, Multipart, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::StreamExt;
use hmac::{Hmac, KeyInit, Mac};
use jiff::Timestamp;
use percent_encoding::utf8_percent_encode;
use quartet_client::signature::{ALGORITHM, sign_text};
use quartet_client::storage::s3::S3Key;
use s3s::xml::{Deserialize, Deserializer, Serializer};
use s3s::{HttpResponse, S3Error, S3Result, dto, s3_error};
use subtle::ConstantTimeEq;

use super::access::{check_bucket, is_common_header};
use super::list::ESCAPED;
use super::put::Source;
use super::sums::{Claimed, check_no_cdata};
use super::{Api, Host, Operation, answer, headers, name};
use crate::naming::message::Object;
use crate::naming::{bucket_of, key_of};

/// The largest total size of all names and values. S3 allows 20 KB.
const FIELDS_BYTES_MAX: usize = 64 << 10;
const FIELDS_MAX: usize = 256;
/// The parser collects what it cannot pass on yet, such as a header without an end.
const UNPARSED_BYTES_MAX: usize = 512 << 10;
const KEY_BYTES_MAX: usize = 1024;

/// The fields of a form, by their names in lower case.
#[derive(Default)]
struct Fields(BTreeMap<String, String>);

pub(super) struct FormFile<'a> {
    field: Field<'a>,
    /// The file is shorter. None if unknown.
    pub(super) request_bytes: Option<u64>,
    sizes: RangeInclusive<u64>,
    read_bytes: u64,
    unparsed_bytes: Arc<AtomicUsize>,
}

pub(super) fn is_form(request: &Request) -> bool {
    let is_form = |kind: &[u8]| kind.to_ascii_lowercase().trim_ascii().starts_with(b"multipart/form-data");
    request.method() == Method::POST
        && request.headers().get_all(header::CONTENT_TYPE).iter().any(|it| is_form(it.as_bytes()))
}

impl Api {
    pub(super) async fn post(&self, host: Host, request: Request) -> S3Result<HttpResponse> {
        let path = request.uri().path().trim_end_matches('/');
        let bucket = match &host.bucket {
            Some(bucket) => path.is_empty().then_some(bucket.as_str()),
            None => path.strip_prefix('/'),
        };
        let bucket = bucket.filter(|bucket| s3s::path::check_bucket_name(bucket)).map(str::to_owned);
        let bucket = bucket
            .ok_or_else(|| s3_error!(MethodNotAllowed, "a form must be sent to the URL of a bucket"))?;
        if let Some(Operation(known)) = request.extensions().get() {
            let _ = known.set("PostObject".to_owned());
        }
        let bucket_url = answer::url(request.headers(), request.extensions(), path);
        let request_bytes = axum::body::HttpBody::size_hint(request.body()).exact();
        let unparsed_bytes = Arc::<AtomicUsize>::default();
        let (mut form, mut fields) = (open(request, Arc::clone(&unparsed_bytes)).await?, Fields::default());
        loop {
            let field = form.next_field().await.map_err(malformed)?;
            let field =
                field.ok_or_else(|| s3_error!(InvalidArgument, "the form needs the field \"file\""))?;
            if !field.name().is_some_and(|name| name.eq_ignore_ascii_case("file")) {
                fields.add(field).await?;
                continue;
            }
            fields.complete(&bucket, field.file_name().unwrap_or_default())?;
            let key = self.signer(&fields)?;
            self.signature.pass();
            let sizes = conditions::check(&fields, Timestamp::now())?;
            check_bucket(&key, &bucket)?;
            if key.read_only {
                return Err(s3_error!(AccessDenied, "the access key may only read"));
            }
            self.check_started().await?;
            self.check_rivals(&host, &key, None).await?;
            let file = FormFile { field, request_bytes, sizes, read_bytes: 0, unparsed_bytes };
            return stored(&fields, &bucket_url, &self.store_form(&bucket, &fields, file).await?);
        }
    }

    /// The key that has signed the policy.
    fn signer(&self, fields: &Fields) -> S3Result<S3Key> {
        let policy =
            fields.get("policy").ok_or_else(|| s3_error!(AccessDenied, "the form has no signed policy"))?;
        let (key, given, expected) = if let Some(id) = fields.get("awsaccesskeyid") {
            let key = self.claimed_key(id)?;
            let mac = Hmac::<sha1::Sha1>::new_from_slice(key.secret_access_key.as_bytes());
            let mac = mac.map_err(|_| s3_error!(InternalError))?.chain_update(policy);
            (key, fields.required("signature")?, BASE64_STANDARD.encode(mac.finalize().into_bytes()))
        } else {
            let (id, scope) = fields.required("x-amz-credential")?.split_once('/').unwrap_or_default();
            let is_s3 = matches!(scope.split('/').collect::<Vec<_>>()[..], [_, _, "s3", "aws4_request"]);
            if fields.required("x-amz-algorithm")? != ALGORITHM || !is_s3 {
                return Err(s3_error!(
                    InvalidArgument,
                    "x-amz-algorithm must be {ALGORITHM}, and x-amz-credential KEY/DATE/REGION/s3/aws4_request"
                ));
            }
            let key = self.claimed_key(id)?;
            let expected = sign_text(&key.secret_access_key, scope, policy);
            (key, fields.required("x-amz-signature")?, expected)
        };
        let is_signed: bool = given.as_bytes().ct_eq(expected.as_bytes()).into();
        is_signed
            .then_some(key)
            .ok_or_else(|| s3_error!(SignatureDoesNotMatch, "the signature of the policy is wrong"))
    }

    async fn store_form(&self, bucket: &str, fields: &Fields, file: FormFile<'_>) -> S3Result<Object> {
        let (key, headers) = (fields.required("key")?, fields.headers()?);
        if headers.get_all("x-amz-acl").iter().any(|acl| acl == "public-read") {
            self.check_acl(true, bucket, Some(key)).await?;
        }
        let tags = if let Some(xml) = fields.get("tagging").filter(|xml| !xml.is_empty()) {
            check_no_cdata(xml.as_bytes())?;
            let tagging = dto::Tagging::deserialize(&mut Deserializer::new(xml.as_bytes()));
            self.new_tags(tagging.map_err(|error| s3_error!(MalformedXML, "tagging: {error}"))?.tag_set)
                .await?
        } else {
            self.header_tags(&headers).await?
        };
        let about = Object {
            name: name(bucket, key)?,
            headers: headers::to_store(&headers)?,
            tags,
            ..Object::default()
        };
        let (claimed, condition) = (Claimed::of(&headers, None)?, headers::condition(&headers, ""));
        self.check_target(&about.name, condition.as_ref()).await?;
        let content = self.receive(Source::Form(Box::new(file)), None, claimed.algorithm).await?;
        claimed.check(&content.md5, content.checksum.as_ref())?;
        Ok(self.store_object(about, condition, content).await?.0)
    }
}

impl Fields {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn required(&self, name: &str) -> S3Result<&str> {
        self.get(name)
            .ok_or_else(|| s3_error!(InvalidArgument, "the form needs the field {name:?}, before the file"))
    }

    async fn add(&mut self, field: Field<'_>) -> S3Result {
        let name = field.name().unwrap_or_default().to_ascii_lowercase();
        let value = String::from_utf8(field.bytes().await.map_err(malformed)?.to_vec());
        if !value.is_ok_and(|value| self.0.insert(name.clone(), value).is_none()) {
            return Err(s3_error!(InvalidArgument, "the field {name:?} must be UTF-8, and not repeated"));
        }
        let bytes: usize = self.0.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > FIELDS_BYTES_MAX || self.0.len() > FIELDS_MAX {
            return Err(s3_error!(
                MaxPostPreDataLengthExceededError,
                "at most {FIELDS_MAX} fields with {FIELDS_BYTES_MAX} bytes may precede the file"
            ));
        }
        Ok(())
    }

    /// Makes the fields say where the file really goes, so that the conditions apply to that.
    fn complete(&mut self, bucket: &str, file_name: &str) -> S3Result {
        if self.0.insert("bucket".to_owned(), bucket.to_owned()).is_some_and(|given| given != bucket) {
            return Err(s3_error!(AccessDenied, "the field \"bucket\" differs from the bucket in the URL"));
        }
        let file_name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
        let key = Some(self.required("key")?).filter(|key| key.len().max(file_name.len()) <= KEY_BYTES_MAX);
        let key = key
            .map(|key| key.replace("${filename}", file_name))
            .filter(|key| (1..=KEY_BYTES_MAX).contains(&key.len()));
        let key =
            key.ok_or_else(|| s3_error!(InvalidArgument, "key must have 1 to {KEY_BYTES_MAX} bytes"))?;
        self.0.insert("key".to_owned(), key);
        // Once each, which bounds their size.
        for (_, value) in self.0.iter_mut().filter(|(name, _)| headers::is_stored(name)) {
            *value = value.replacen("${filename}", file_name, 1);
        }
        Ok(())
    }

    /// The fields that a PUT would have as headers.
    fn headers(&self) -> S3Result<HeaderMap> {
        let mut all = HeaderMap::new();
        for (name, value) in &self.0 {
            let name = if name == "acl" { "x-amz-acl" } else { name };
            match name {
                "x-amz-algorithm" | "x-amz-credential" | "x-amz-signature" => continue,
                "content-md5" | "if-match" | "if-none-match" | "x-amz-tagging" => {}
                _ if headers::is_stored(name) => {}
                _ if !name.starts_with("x-amz-") => continue,
                _ if is_common_header(name, value) => {}
                _ => {
                    return Err(s3_error!(
                        NotImplemented,
                        "forms do not support the field {name:?}, or its value"
                    ));
                }
            }
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) = header
                .ok_or_else(|| s3_error!(InvalidArgument, "the field {name:?} is not a valid header"))?;
            all.append(name, value);
        }
        Ok(all)
    }
}

impl FormFile<'_> {
    pub(super) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        self.unparsed_bytes.store(0, Ordering::Relaxed);
        let piece = self.field.chunk().await.map_err(malformed)?;
        self.read_bytes += piece.as_ref().map_or(0, |piece| piece.len() as u64);
        let (least, most) = (*self.sizes.start(), *self.sizes.end());
        match piece {
            _ if self.read_bytes > most => {
                Err(s3_error!(EntityTooLarge, "the file must have at most {most} bytes"))
            }
            None if self.read_bytes < least => {
                Err(s3_error!(EntityTooSmall, "the file must have at least {least} bytes"))
            }
            piece => Ok(piece),
        }
    }
}

async fn open(mut request: Request, unparsed_bytes: Arc<AtomicUsize>) -> S3Result<Multipart> {
    DefaultBodyLimit::disable().apply(&mut request);
    let count = move |piece: Result<Bytes, axum::Error>| {
        let piece = piece.map_err(io::Error::other)?;
        let fits = unparsed_bytes.fetch_add(piece.len(), Ordering::Relaxed) <= UNPARSED_BYTES_MAX;
        fits.then_some(piece).ok_or_else(|| io::Error::other("too much precedes the file"))
    };
    let request = request.map(|body| Body::from_stream(body.into_data_stream().map(count)));
    Multipart::from_request(request, &()).await.map_err(|error| s3_error!(MalformedPOSTRequest, "{error}"))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn malformed(error: MultipartError) -> S3Error {
    s3_error!(
        MalformedPOSTRequest,
        "the form is incomplete, or has more than {FIELDS_BYTES_MAX} bytes before the field \"file\": {}",
        error.body_text()
    )
}

/// The answer that the form asks for. As in S3, an invalid wish is ignored.
fn stored(fields: &Fields, bucket_url: &str, object: &Object) -> S3Result<HttpResponse> {
    let (bucket, key, etag) =
        (bucket_of(&object.name), key_of(&object.name), format!("\"{}\"", object.etag()));
    let mut location = format!("{bucket_url}/{}", utf8_percent_encode(key, ESCAPED));
    let redirect = fields.get("success_action_redirect").or(fields.get("redirect"));
    let redirect = redirect.and_then(|url| reqwest::Url::parse(url).ok());
    let (mut answer, mut xml) = (Response::builder().header(header::ETAG, &etag), Vec::new());
    let status = match (redirect, fields.get("success_action_status")) {
        (Some(mut url), _) => {
            url.query_pairs_mut().extend_pairs([("bucket", bucket), ("key", key), ("etag", &etag)]);
            location = url.into();
            StatusCode::SEE_OTHER
        }
        (None, Some("201")) => {
            let parts = [("Location", location.as_str()), ("Bucket", bucket), ("Key", key), ("ETag", &etag)];
            let mut out = Serializer::new(&mut xml);
            out.decl()
                .and_then(|()| {
                    out.element("PostResponse", |out| {
                        parts.iter().try_for_each(|(name, text)| out.content(name, text))
                    })
                })
                .map_err(S3Error::internal_error)?;
            answer = answer.header(header::CONTENT_TYPE, "application/xml");
            StatusCode::CREATED
        }
        (None, Some("200")) => StatusCode::OK,
        (None, _) => StatusCode::NO_CONTENT,
    };
    answer.status(status).header(header::LOCATION, location).body(xml.into()).map_err(S3Error::internal_error)
}
