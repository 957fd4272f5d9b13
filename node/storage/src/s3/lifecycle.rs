//! Reads and checks the lifecycle rules of a bucket. A filter that is not understood in full would delete too much.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use percent_encoding::utf8_percent_encode;
use s3s::xml::{Serialize, Serializer};
use s3s::{S3Error, S3Request, S3Result, dto, s3_error};
use uuid::Uuid;

use super::gate::Xml;
use super::{Api, list, outline, sums, tags};
use crate::names::timestamp;
use crate::naming::message::{Bucket, Expiry, Lifecycle, LifecycleRule, ObjectChange};
use crate::naming::{DAY_MS, is_ambiguous};

const RULES_MAX: usize = 1000;
const XML_BYTES_MAX: usize = 256 << 10;
const ID_CHARS_MAX: usize = 255;
/// Keeps the year of an expiry at four digits.
const DAYS_MAX: u32 = 1_000_000;

impl Expiry {
    /// The value of `x-amz-expiration`.
    pub(super) fn header(&self) -> String {
        let date = timestamp(self.at_ms).strftime("%a, %d %b %Y %H:%M:%S GMT");
        format!("expiry-date=\"{date}\", rule-id=\"{}\"", utf8_percent_encode(&self.rule, list::ESCAPED))
    }
}

impl Api {
    pub(super) async fn lifecycle(
        &self,
        request: S3Request<dto::GetBucketLifecycleConfigurationInput>,
    ) -> S3Result<dto::GetBucketLifecycleConfigurationOutput> {
        let bucket = self.bucket_settings(&request.input.bucket).await?;
        let found = bucket
            .lifecycle
            .as_ref()
            .ok_or_else(|| s3_error!(NoSuchLifecycleConfiguration, "the bucket has no lifecycle rules"))?;
        let mut rules = found.document().map_err(S3Error::internal_error)?.rules;
        if bucket.has_suspended_rules() {
            for rule in &mut rules {
                rule.status = "Disabled".to_owned().into();
            }
        }
        Ok(dto::GetBucketLifecycleConfigurationOutput {
            rules: Some(rules),
            // The default of S3. Without transitions it has no effect.
            transition_default_minimum_object_size: Some("all_storage_classes_128K".to_owned().into()),
        })
    }

    pub(super) async fn set_lifecycle(
        &self,
        request: S3Request<dto::PutBucketLifecycleConfigurationInput>,
    ) -> S3Result<dto::PutBucketLifecycleConfigurationOutput> {
        sums::check_xml(&request)?;
        let (Some(given), Some(Xml(sent))) =
            (request.input.lifecycle_configuration, request.extensions.get())
        else {
            return Err(s3_error!(MalformedXML, "the body must have the rules, and must not be aws-chunked"));
        };
        outline::check(&sent.lock().unwrap_or_else(PoisonError::into_inner), &xml(&given)?)?;
        let (name, lifecycle) = (request.input.bucket, Some(checked(given)?));
        self.configure(ObjectChange::SetLifecycle(Bucket { name, lifecycle, ..Bucket::default() })).await?;
        Ok(dto::PutBucketLifecycleConfigurationOutput::default())
    }

    pub(super) async fn remove_lifecycle(
        &self,
        request: S3Request<dto::DeleteBucketLifecycleInput>,
    ) -> S3Result<dto::DeleteBucketLifecycleOutput> {
        self.configure(ObjectChange::SetLifecycle(Bucket {
            name: request.input.bucket,
            ..Bucket::default()
        }))
        .await?;
        Ok(dto::DeleteBucketLifecycleOutput {})
    }
}

fn xml(configuration: &dto::BucketLifecycleConfiguration) -> S3Result<Vec<u8>> {
    let mut xml = Vec::new();
    configuration.serialize(&mut Serializer::new(&mut xml)).map_err(S3Error::internal_error)?;
    Ok(xml)
}

fn checked(mut given: dto::BucketLifecycleConfiguration) -> S3Result<Lifecycle> {
    let (mut ids, mut rules) = (BTreeSet::new(), Vec::new());
    for given in &mut given.rules {
        let id = given.id.take().filter(|id| !id.is_empty()).unwrap_or_else(|| Uuid::new_v4().to_string());
        if id.chars().count() > ID_CHARS_MAX || !ids.insert(id.clone()) {
            return Err(s3_error!(
                InvalidArgument,
                "ID must be unique, and have at most {ID_CHARS_MAX} characters"
            ));
        }
        given.id = Some(id.clone());
        let rule = with_actions(LifecycleRule { id, ..filter(given)? }, given)?;
        match given.status.as_str() {
            "Enabled" => rules.push(rule),
            "Disabled" => {}
            _ => return Err(s3_error!(MalformedXML, "Status must be Enabled or Disabled")),
        }
    }
    let xml = xml(&given)?;
    if ids.len() > RULES_MAX || xml.len() > XML_BYTES_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "at most {RULES_MAX} rules with {XML_BYTES_MAX} bytes are allowed"
        ));
    }
    Ok(Lifecycle { xml, rules })
}

/// All parts of the filter must hold, whether or not they are inside `And`.
fn filter(given: &dto::LifecycleRule) -> S3Result<LifecycleRule> {
    let filter = given.filter.clone().unwrap_or_default();
    let and = filter.and.unwrap_or_default();
    let mut prefixes =
        [given.prefix.clone(), filter.prefix, and.prefix].into_iter().flatten().filter(|it| !it.is_empty());
    let prefix = prefixes.next().unwrap_or_default();
    if prefixes.any(|other| other != prefix) {
        return Err(s3_error!(MalformedXML, "a rule must have at most one Prefix"));
    }
    let size = |one: Option<i64>, other: Option<i64>| match one.or(other).map(u64::try_from).transpose() {
        Ok(size) if one.and(other).is_none() => Ok(size),
        _ => Err(s3_error!(
            InvalidArgument,
            "ObjectSizeGreaterThan and ObjectSizeLessThan must not be negative or repeated"
        )),
    };
    let tags = filter.tag.into_iter().chain(and.tags.into_iter().flatten()).collect();
    Ok(LifecycleRule {
        prefix,
        tags: tags::checked(tags, tags::OF_OBJECT_MAX)?,
        above_bytes: size(filter.object_size_greater_than, and.object_size_greater_than)?,
        below_bytes: size(filter.object_size_less_than, and.object_size_less_than)?,
        ..LifecycleRule::default()
    })
}

/// Actions for earlier versions and delete markers are accepted: there are none.
fn with_actions(mut rule: LifecycleRule, given: &dto::LifecycleRule) -> S3Result<LifecycleRule> {
    if given.transitions.is_some() || given.noncurrent_version_transitions.is_some() {
        return Err(s3_error!(NotImplemented, "Transition is not supported: there is one storage class"));
    }
    if is_ambiguous(given) {
        return Err(s3_error!(
            MalformedXML,
            "Days and Date delete objects; they cannot be used with ExpiredObjectDeleteMarker, or with an empty And"
        ));
    }
    let days = |days: i32, field: &str| {
        let days = u32::try_from(days).ok().filter(|days| (1..=DAYS_MAX).contains(days));
        days.ok_or_else(|| s3_error!(InvalidArgument, "{field} must be 1 to {DAYS_MAX}"))
    };
    if let Some(abort) = &given.abort_incomplete_multipart_upload {
        if !rule.tags.is_empty() || rule.above_bytes.or(rule.below_bytes).is_some() {
            return Err(s3_error!(
                InvalidRequest,
                "AbortIncompleteMultipartUpload allows only Prefix as its filter"
            ));
        }
        rule.abort_days = Some(days(abort.days_after_initiation.unwrap_or(0), "DaysAfterInitiation")?);
    }
    let expiration = given.expiration.clone().unwrap_or_default();
    let has_other_action = rule.abort_days.is_some()
        || expiration.expired_object_delete_marker.is_some()
        || given.noncurrent_version_expiration.is_some();
    match (expiration.days, expiration.date) {
        (Some(count), None) => rule.days = Some(days(count, "Days")?),
        (None, Some(date)) => {
            let date_ms = unix_ms(&date).filter(|ms| ms.is_multiple_of(DAY_MS));
            rule.date_ms =
                Some(date_ms.ok_or_else(|| {
                    s3_error!(InvalidArgument, "Date must be at midnight in UTC, after 1970")
                })?);
        }
        (None, None) if has_other_action => {}
        _ => {
            return Err(s3_error!(
                InvalidRequest,
                "a rule needs an Expiration with either Days or Date, or another action"
            ));
        }
    }
    Ok(rule)
}

/// None for the dates that stand for "not set" in clients: the years 1 and 1970.
fn unix_ms(date: &dto::Timestamp) -> Option<u64> {
    let mut seconds = Vec::new();
    date.format(dto::TimestampFormat::EpochSeconds, &mut seconds).ok()?;
    let seconds: f64 = str::from_utf8(&seconds).ok()?.parse().ok()?;
    let seconds = std::time::Duration::try_from_secs_f64(seconds.round()).ok()?;
    u64::try_from(seconds.as_millis()).ok().filter(|ms| *ms > 0)
}
