//! Each bucket's rules for requests from web pages.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Error, S3Request, S3Result, dto, s3_error};

use super::{Api, Host, sums};
use crate::naming::message::{Bucket, ObjectChange};

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const RULES_BYTES_MAX: usize = 16 << 10;

/// What a browser asks for.
pub(super) struct Asked {
    host: Host,
    bucket: String,
    origin: String,
    method: String,
    headers: Vec<String>,
}

impl Asked {
    pub(super) fn of(request: &Request, host: &Host) -> Option<Self> {
        let text = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
        let origin = text(header::ORIGIN)?.to_owned();
        let own_method = Some(request.method()).filter(|it| *it != Method::OPTIONS).map(Method::as_str);
        let headers = text(header::ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default().split(',');
        Some(Self {
            host: host.clone(),
            bucket: host.bucket.as_deref().or(request.uri().path().split('/').nth(1))?.to_owned(),
            origin,
            method: text(header::ACCESS_CONTROL_REQUEST_METHOD).or(own_method)?.to_owned(),
            headers: headers
                .map(|name| name.trim().to_ascii_lowercase())
                .filter(|name| !name.is_empty())
                .collect(),
        })
    }

    fn is_allowed_by(&self, rule: &dto::CORSRule) -> bool {
        let allows = |name: &String| {
            rule.allowed_headers.iter().flatten().any(|it| matches(&it.to_ascii_lowercase(), name))
        };
        rule.allowed_origins.iter().any(|pattern| matches(pattern, &self.origin))
            && rule.allowed_methods.contains(&self.method)
            && self.headers.iter().all(allows)
    }
}

/// A pattern has at most one `*`.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}

impl Api {
    /// Browsers do not sign it. So a bucket that does not exist gets the same answer as one without rules.
    pub(super) async fn preflight(&self, asked: Option<Asked>) -> S3Result<Response> {
        if asked.is_none() {
            return Err(s3_error!(
                InvalidRequest,
                "OPTIONS needs the headers origin and access-control-request-method"
            ));
        }
        let headers = self.cors_headers(asked).await;
        Ok(headers
            .ok_or_else(|| s3_error!(AccessDenied, "no CORS rule of the bucket allows the request"))?
            .into_response())
    }

    pub(super) async fn cors_headers(&self, asked: Option<Asked>) -> Option<HeaderMap> {
        let asked = asked?;
        self.check_host(&asked.host).await.ok()?;
        let rule =
            self.rules(&asked.bucket).await.ok()?.into_iter().find(|rule| asked.is_allowed_by(rule))?;
        let is_open = rule.allowed_origins.iter().any(|origin| origin == "*");
        let headers = [
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, if is_open { "*".into() } else { asked.origin }),
            (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, if is_open { String::new() } else { "true".into() }),
            (header::ACCESS_CONTROL_ALLOW_METHODS, rule.allowed_methods.join(", ")),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, asked.headers.join(", ")),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, rule.expose_headers.unwrap_or_default().join(", ")),
            (header::ACCESS_CONTROL_MAX_AGE, rule.max_age_seconds.map_or_default(|age| age.to_string())),
            (header::VARY, "origin, access-control-request-headers, access-control-request-method".into()),
        ];
        let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
        Some(
            headers
                .filter_map(|(name, value)| Some((name, HeaderValue::try_from(value.into_bytes()).ok()?)))
                .collect(),
        )
    }

    pub(super) async fn cors(
        &self,
        request: S3Request<dto::GetBucketCorsInput>,
    ) -> S3Result<dto::GetBucketCorsOutput> {
        Ok(dto::GetBucketCorsOutput { cors_rules: Some(self.rules(&request.input.bucket).await?) })
    }

    pub(super) async fn set_cors(
        &self,
        request: S3Request<dto::PutBucketCorsInput>,
    ) -> S3Result<dto::PutBucketCorsOutput> {
        sums::check_xml(&request)?;
        let dto::PutBucketCorsInput { bucket: name, cors_configuration: configuration, .. } = request.input;
        for rule in &configuration.cors_rules {
            if let Some(method) = rule.allowed_methods.iter().find(|it| !METHODS.contains(&it.as_str())) {
                return Err(s3_error!(
                    InvalidRequest,
                    "AllowedMethod {method:?} must be one of {}",
                    METHODS.join(", ")
                ));
            }
            let mut patterns = rule.allowed_origins.iter().chain(rule.allowed_headers.iter().flatten());
            if let Some(pattern) = patterns.find(|pattern| pattern.matches('*').count() > 1) {
                return Err(s3_error!(InvalidRequest, "{pattern:?} must have at most one *"));
            }
        }
        let mut cors = Vec::new();
        configuration.serialize(&mut Serializer::new(&mut cors)).map_err(S3Error::internal_error)?;
        if cors.len() > RULES_BYTES_MAX {
            return Err(s3_error!(
                InvalidRequest,
                "the CORS rules must have at most {RULES_BYTES_MAX} bytes"
            ));
        }
        self.execute(ObjectChange::SetCors(Bucket { name, cors, ..Bucket::default() }).into()).await?;
        Ok(dto::PutBucketCorsOutput {})
    }

    pub(super) async fn remove_cors(
        &self,
        request: S3Request<dto::DeleteBucketCorsInput>,
    ) -> S3Result<dto::DeleteBucketCorsOutput> {
        self.execute(
            ObjectChange::SetCors(Bucket { name: request.input.bucket, ..Bucket::default() }).into(),
        )
        .await?;
        Ok(dto::DeleteBucketCorsOutput {})
    }

    async fn rules(&self, bucket: &str) -> S3Result<Vec<dto::CORSRule>> {
        let xml = self.bucket(bucket).await?.cors;
        if xml.is_empty() {
            return Err(s3_error!(NoSuchCORSConfiguration, "the bucket has no CORS rules"));
        }
        let configuration = dto::CORSConfiguration::deserialize(&mut Deserializer::new(&xml));
        Ok(configuration.map_err(S3Error::internal_error)?.cors_rules)
    }
}
