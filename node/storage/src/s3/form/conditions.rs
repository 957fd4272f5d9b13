//! The signed policy of a form: until when it is valid, and what its fields may be.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::Value;

use super::Fields;
use crate::s3::sums::algorithm_of_header;

/// Need no condition.
const EXEMPT: [&str; 4] = ["policy", "x-amz-signature", "signature", "awsaccesskeyid"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FormPolicy {
    expiration: Timestamp,
    conditions: Vec<Value>,
}

/// Each condition must hold, and each field must have one. Returns the sizes that the file may have.
pub(super) fn check(fields: &Fields, now: Timestamp) -> S3Result<RangeInclusive<u64>> {
    let json = BASE64_STANDARD.decode(fields.required("policy")?.replace(['\r', '\n'], ""));
    let json = json.map_err(|_| s3_error!(InvalidPolicyDocument, "policy must be base64"))?;
    let policy: FormPolicy =
        serde_json::from_slice(&json).map_err(|error| s3_error!(InvalidPolicyDocument, "policy: {error}"))?;
    if policy.conditions.is_empty() {
        return Err(s3_error!(InvalidPolicyDocument, "policy: conditions must not be empty"));
    }
    if now >= policy.expiration {
        return Err(s3_error!(AccessDenied, "the policy of the form has expired"));
    }
    let (mut sizes, mut covered) = (0..=u64::MAX, BTreeSet::new());
    for condition in &policy.conditions {
        let mut compare = |name: &str, wanted: &Value, is_start: bool| {
            let wanted = text(wanted).ok_or_else(|| invalid(condition))?;
            let name = name.to_ascii_lowercase();
            let value = fields.get(&name).unwrap_or_default();
            let holds = match (is_start, name.as_str()) {
                (false, _) => value == wanted,
                // Browsers use the last type of a list.
                (true, "content-type") => value.split(',').all(|it| it.trim_start().starts_with(&wanted)),
                (true, _) => value.starts_with(&wanted),
            };
            covered.insert(name);
            holds
                .then_some(())
                .ok_or_else(|| s3_error!(AccessDenied, "the form does not meet the condition {condition}"))
        };
        if let Some(pairs) = condition.as_object().filter(|pairs| !pairs.is_empty()) {
            pairs.iter().try_for_each(|(name, wanted)| compare(name, wanted, false))?;
            continue;
        }
        let Some([Value::String(operator), first, second]) = condition.as_array().map(Vec::as_slice) else {
            return Err(invalid(condition));
        };
        let size =
            |value| text(value).and_then(|it| it.parse::<u64>().ok()).ok_or_else(|| invalid(condition));
        match (operator.to_ascii_lowercase().as_str(), first.as_str().and_then(|it| it.strip_prefix('$'))) {
            ("eq", Some(name)) => compare(name, second, false)?,
            ("starts-with", Some(name)) => compare(name, second, true)?,
            ("content-length-range", _) => {
                sizes = size(first)?.max(*sizes.start())..=size(second)?.min(*sizes.end());
            }
            _ => return Err(invalid(condition)),
        }
    }
    // The signer does not know the checksum of the file.
    let is_free = |name: &str| {
        EXEMPT.contains(&name) || name.starts_with("x-ignore-") || algorithm_of_header(name).is_some()
    };
    match fields.0.keys().find(|name| !covered.contains(*name) && !is_free(name)) {
        Some(name) => Err(s3_error!(AccessDenied, "the policy has no condition for the field {name:?}")),
        None => Ok(sizes),
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))
}

fn invalid(condition: &Value) -> S3Error {
    s3_error!(
        InvalidPolicyDocument,
        "the condition {condition} must be {{FIELD: TEXT}}, [\"eq\" or \"starts-with\", \"$FIELD\", TEXT] or \
         [\"content-length-range\", MIN, MAX]"
    )
}
