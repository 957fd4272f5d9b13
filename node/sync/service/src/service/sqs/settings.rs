//! The attributes of a queue: their limits and defaults.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quartet_queue::declared::Settings;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Code, SqsError};
use super::{is_fifo, is_name};

pub(super) type Texts = BTreeMap<String, String>;

/// An attribute that is a number.
pub(super) struct Number {
    name: &'static str,
    pub(super) range: RangeInclusive<u64>,
    default: u64,
}

pub(super) const DELAY: Number = Number { name: "DelaySeconds", range: 0..=900, default: 0 };
pub(super) const MESSAGE_BYTES: Number =
    Number { name: "MaximumMessageSize", range: 1024..=1 << 20, default: 1 << 20 };
pub(super) const WAIT: Number = Number { name: "ReceiveMessageWaitTimeSeconds", range: 0..=20, default: 0 };
pub(super) const VISIBILITY: Number = Number { name: "VisibilityTimeout", range: 0..=43_200, default: 30 };
/// The default is only reported: no message is deleted unless the user asked for it.
const RETENTION: Number = Number { name: "MessageRetentionPeriod", range: 60..=1_209_600, default: 345_600 };
const NUMBERS: [Number; 5] = [DELAY, MESSAGE_BYTES, WAIT, VISIBILITY, RETENTION];

pub(super) const BY_CONTENT: &str = "ContentBasedDeduplication";
pub(super) const SCOPE: &str = "DeduplicationScope";
/// The other attributes of FIFO queues, with their values. The first is the default.
const FIFO_CHOICES: [(&str, [&str; 2]); 3] = [
    (BY_CONTENT, ["false", "true"]),
    (SCOPE, ["queue", "messageGroup"]),
    ("FifoThroughputLimit", ["perQueue", "perMessageGroupId"]),
];
pub(super) const REDRIVE: &str = "RedrivePolicy";
/// Refused, because they would promise a protection that is not there.
const UNSUPPORTED: [&str; 4] = ["Policy", "RedriveAllowPolicy", "KmsMasterKeyId", "SqsManagedSseEnabled"];
const KEY_REUSE: &str = "KmsDataKeyReusePeriodSeconds";

impl Number {
    pub(super) fn of(&self, settings: &Settings) -> u64 {
        settings.attributes.get(self.name).and_then(|text| text.parse().ok()).unwrap_or(self.default)
    }
}

pub(super) fn has(settings: &Settings, name: &str, value: &str) -> bool {
    settings.attributes.get(name).is_some_and(|it| it == value)
}

/// Whether SQS has this attribute, although this queue does not.
pub(super) fn is_optional(name: &str) -> bool {
    [REDRIVE, KEY_REUSE, "FifoQueue"].contains(&name)
        || UNSUPPORTED.contains(&name)
        || FIFO_CHOICES.iter().any(|(choice, _)| *choice == name)
}

/// The attributes that can be set, with defaults.
pub(super) fn effective(queue: &str, settings: &Settings) -> Texts {
    let mut all: Texts =
        NUMBERS.iter().map(|number| (number.name.into(), number.default.to_string())).collect();
    all.insert("SqsManagedSseEnabled".into(), "false".into());
    if is_fifo(queue) {
        all.insert("FifoQueue".into(), "true".into());
        all.extend(FIFO_CHOICES.map(|(name, [default, _])| (name.into(), default.into())));
    }
    all.extend(settings.attributes.clone());
    all
}

pub(super) fn set(queue: &str, settings: &mut Settings, given: &Texts) -> Result<(), SqsError> {
    for (name, text) in given {
        let wrong = |why: String| Code::InvalidAttributeValue.because(format!("{name}: {why}"));
        let value = if let Some(number) = NUMBERS.iter().find(|number| number.name == name) {
            let (from, to) = (number.range.start(), number.range.end());
            let value = text.trim().parse().ok().filter(|value| number.range.contains(value));
            let value: u64 =
                value.ok_or_else(|| wrong(format!("must be a whole number from {from} to {to}")))?;
            if name == RETENTION.name {
                settings.retention_ms = value * 1000;
            }
            value.to_string()
        } else if let Some((_, choices)) = FIFO_CHOICES.iter().find(|(it, _)| is_fifo(queue) && *it == name) {
            let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(text.trim()));
            (*choice.ok_or_else(|| wrong(format!("must be {}", choices.join(" or "))))?).to_owned()
        } else if name == REDRIVE && text.trim().is_empty() {
            // The target stays, for dead letters that have not been moved yet.
            settings.deliveries_max = 0;
            settings.attributes.remove(name);
            continue;
        } else if name == REDRIVE {
            redrive(queue, settings, text).map_err(|why| SqsError::invalid(format!("{REDRIVE}: {why}")))?
        } else if name == "FifoQueue" {
            if !text.trim().eq_ignore_ascii_case(&is_fifo(queue).to_string()) {
                return Err(SqsError::invalid(
                    "FifoQueue: must be true if and only if the name ends with .fifo",
                ));
            }
            continue;
        } else if UNSUPPORTED.contains(&name.as_str()) || name == KEY_REUSE {
            if !(name == KEY_REUSE || text.is_empty() || text.eq_ignore_ascii_case("false")) {
                return Err(wrong(
                    "is not supported; use the cluster's `auth` and an encrypted volume".into(),
                ));
            }
            continue;
        } else {
            return Err(Code::InvalidAttributeName
                .because(format!("{name:.80}: is not an attribute of this type of queue")));
        };
        settings.attributes.insert(name.clone(), value);
    }
    Ok(())
}

/// Returns the policy as SQS shows it.
fn redrive(queue: &str, settings: &mut Settings, text: &str) -> Result<String, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Policy {
        dead_letter_target_arn: String,
        max_receive_count: Option<Value>,
    }
    let Policy { dead_letter_target_arn: arn, max_receive_count } =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    let count = match max_receive_count {
        None => Some(10),
        Some(Value::String(text)) => text.trim().parse().ok(),
        Some(other) => other.as_u64().and_then(|count| u32::try_from(count).ok()),
    };
    let count =
        count.filter(|count| (1..=1000).contains(count)).ok_or("maxReceiveCount must be from 1 to 1000")?;
    let target =
        arn.rsplit(':').next().filter(|name| arn.starts_with("arn:") && arn.len() <= 256 && is_name(name));
    let target = target.ok_or("deadLetterTargetArn must be the QueueArn of a queue")?;
    if target == queue || is_fifo(target) != is_fifo(queue) {
        return Err("the dead-letter queue must be another queue of the same type, FIFO or standard".into());
    }
    (settings.deliveries_max, settings.dead_letter_target) = (count, Some(target.into()));
    Ok(json!({"deadLetterTargetArn": arn, "maxReceiveCount": count}).to_string())
}
