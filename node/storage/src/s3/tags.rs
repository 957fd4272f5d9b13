//! Tags of objects and buckets, with the limits of S3.

use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;
use s3s::{S3Request, S3Result, dto, s3_error};

use super::{Api, headers, name, sums};
use crate::naming::message::{Bucket, Object, ObjectChange, Tag};

pub(super) const OF_OBJECT_MAX: usize = 10;
const OF_BUCKET_MAX: usize = 50;
const KEY_CHARS_MAX: usize = 128;
const VALUE_CHARS_MAX: usize = 256;

/// Sorted by key.
pub(super) fn checked(given: Vec<dto::Tag>, count_max: usize) -> S3Result<Vec<Tag>> {
    let tag = |it: dto::Tag| Tag { key: it.key.unwrap_or_default(), value: it.value.unwrap_or_default() };
    let mut tags: Vec<Tag> = given.into_iter().map(tag).collect();
    tags.sort_by(|one, other| one.key.cmp(&other.key));
    if tags.len() > count_max || tags.windows(2).any(|pair| pair[0].key == pair[1].key) {
        return Err(s3_error!(InvalidTag, "at most {count_max} tags are allowed, each with another key"));
    }
    let fits = |text: &str, chars_max| text.chars().count() <= chars_max && !text.contains(char::is_control);
    if tags
        .iter()
        .any(|it| it.key.is_empty() || !fits(&it.key, KEY_CHARS_MAX) || !fits(&it.value, VALUE_CHARS_MAX))
    {
        return Err(s3_error!(
            InvalidTag,
            "the key of a tag must have 1 to {KEY_CHARS_MAX} characters and its value at most {VALUE_CHARS_MAX}, \
             without control characters"
        ));
    }
    Ok(tags)
}

fn listed(tags: Vec<Tag>) -> Vec<dto::Tag> {
    tags.into_iter().map(|Tag { key, value }| dto::Tag { key: Some(key), value: Some(value) }).collect()
}

impl Api {
    /// The tags of a new object, from `x-amz-tagging`.
    pub(super) async fn header_tags(&self, headers: &HeaderMap) -> S3Result<Vec<Tag>> {
        let invalid =
            || s3_error!(InvalidArgument, "x-amz-tagging must be KEY=VALUE&KEY=VALUE, encoded as in a URL");
        let decoded = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8().map(String::from).map_err(|_| invalid())
        };
        let mut tags = Vec::new();
        for value in headers.get_all("x-amz-tagging") {
            for pair in value.to_str().map_err(|_| invalid())?.split('&').filter(|pair| !pair.is_empty()) {
                let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                tags.push(dto::Tag { key: Some(decoded(key)?), value: Some(decoded(value)?) });
            }
        }
        self.new_tags(tags).await
    }

    pub(super) async fn new_tags(&self, given: Vec<dto::Tag>) -> S3Result<Vec<Tag>> {
        if !given.is_empty() {
            self.check_rules_supported().await?;
        }
        checked(given, OF_OBJECT_MAX)
    }

    pub(super) async fn tags(
        &self,
        request: S3Request<dto::GetObjectTaggingInput>,
    ) -> S3Result<dto::GetObjectTaggingOutput> {
        headers::check_version(request.input.version_id.as_deref())?;
        let found = self.object(&name(&request.input.bucket, &request.input.key)?).await?;
        Ok(dto::GetObjectTaggingOutput { tag_set: listed(found.object.tags), version_id: None })
    }

    pub(super) async fn set_tags(
        &self,
        request: S3Request<dto::PutObjectTaggingInput>,
    ) -> S3Result<dto::PutObjectTaggingOutput> {
        sums::check_xml(&request)?;
        let input = request.input;
        headers::check_version(input.version_id.as_deref())?;
        let (name, tags) = (name(&input.bucket, &input.key)?, checked(input.tagging.tag_set, OF_OBJECT_MAX)?);
        self.configure(ObjectChange::SetTags(Object { name, tags, ..Object::default() })).await?;
        Ok(dto::PutObjectTaggingOutput::default())
    }

    pub(super) async fn remove_tags(
        &self,
        request: S3Request<dto::DeleteObjectTaggingInput>,
    ) -> S3Result<dto::DeleteObjectTaggingOutput> {
        headers::check_version(request.input.version_id.as_deref())?;
        let name = name(&request.input.bucket, &request.input.key)?;
        self.configure(ObjectChange::SetTags(Object { name, ..Object::default() })).await?;
        Ok(dto::DeleteObjectTaggingOutput::default())
    }

    pub(super) async fn bucket_tags(
        &self,
        request: S3Request<dto::GetBucketTaggingInput>,
    ) -> S3Result<dto::GetBucketTaggingOutput> {
        let tags = self.bucket_settings(&request.input.bucket).await?.tags;
        if tags.is_empty() {
            return Err(s3_error!(NoSuchTagSet, "the bucket has no tags"));
        }
        Ok(dto::GetBucketTaggingOutput { tag_set: listed(tags) })
    }

    pub(super) async fn set_bucket_tags(
        &self,
        request: S3Request<dto::PutBucketTaggingInput>,
    ) -> S3Result<dto::PutBucketTaggingOutput> {
        sums::check_xml(&request)?;
        let (name, tags) = (request.input.bucket, checked(request.input.tagging.tag_set, OF_BUCKET_MAX)?);
        self.configure(ObjectChange::SetBucketTags(Bucket { name, tags, ..Bucket::default() })).await?;
        Ok(dto::PutBucketTaggingOutput {})
    }

    pub(super) async fn remove_bucket_tags(
        &self,
        request: S3Request<dto::DeleteBucketTaggingInput>,
    ) -> S3Result<dto::DeleteBucketTaggingOutput> {
        self.configure(ObjectChange::SetBucketTags(Bucket {
            name: request.input.bucket,
            ..Bucket::default()
        }))
        .await?;
        Ok(dto::DeleteBucketTaggingOutput {})
    }
}
