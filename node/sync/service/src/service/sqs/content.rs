//! What a message has besides its body: attributes, their digests, and its ID.

use std::collections::BTreeMap;

use bytes::Bytes;
use md5::{Digest, Md5};
use prost::Message;
use quartet_queue::declared::Settings;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Code, SqsError};
use crate::service::request::{decode, encode};

const ATTRIBUTES_MAX: usize = 10;
const NAME_BYTES_MAX: usize = 256;

pub(super) type Attributes = BTreeMap<String, Attribute>;

/// Stored at the end of the body. Never reuse a tag.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Envelope {
    #[prost(btree_map = "string, message", tag = "1")]
    pub(super) attributes: Attributes,
    /// System attributes that the queue does not know, or that a move to another queue would change.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) system: BTreeMap<String, String>,
    /// A dead letter's original queue, and its ID there.
    #[prost(string, optional, tag = "3")]
    pub(super) source: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub(super) message_id: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Attribute {
    #[prost(string, tag = "1")]
    data_type: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GivenAttribute {
    data_type: Option<String>,
    string_value: Option<String>,
    binary_value: Option<String>,
}

impl Envelope {
    pub(super) fn of(message: &quartet_queue::Message) -> Result<Self, SqsError> {
        Self::decode(message.attributes.clone())
            .map_err(|error| Code::InternalFailure.because(format!("cannot read the attributes: {error}")))
    }

    /// A message without a delay, a group or a deduplication ID.
    pub(super) fn around(&self, body: &[u8]) -> quartet_queue::NewMessage {
        let attributes = self.encode_to_vec();
        quartet_queue::NewMessage {
            attribute_bytes: u32::try_from(attributes.len()).unwrap_or(u32::MAX),
            body: [body, &attributes].concat().into(),
            ..quartet_queue::NewMessage::default()
        }
    }
}

impl Attribute {
    fn is_binary(&self) -> bool {
        self.data_type.starts_with("Binary")
    }

    pub(super) fn to_json(&self) -> Value {
        if self.is_binary() {
            json!({"DataType": self.data_type, "BinaryValue": encode(&self.value)})
        } else {
            json!({"DataType": self.data_type, "StringValue": String::from_utf8_lossy(&self.value)})
        }
    }
}

/// Derived from the queue's ID of the message, so that a duplicate gets the same one.
pub(super) fn message_id(queue: &str, settings: &Settings, id: u64) -> String {
    let digest = Md5::digest(format!("{queue} {} {id}", settings.created_at_ms));
    uuid::Builder::from_random_bytes(digest.into()).into_uuid().to_string()
}

pub(super) fn md5(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// The digest that "Message metadata" in the developer guide of SQS describes.
pub(super) fn md5_of_attributes(attributes: &Attributes) -> String {
    let sized =
        |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()[..], bytes].concat();
    let mut digest = Md5::new();
    for (name, attribute) in attributes {
        digest.update(sized(name.as_bytes()));
        digest.update(sized(attribute.data_type.as_bytes()));
        digest.update([1 + u8::from(attribute.is_binary())]);
        digest.update(sized(&attribute.value));
    }
    hex::encode(digest.finalize())
}

/// The size of the attributes, as counted towards the size of a message.
pub(super) fn bytes_of(attributes: &Attributes) -> usize {
    attributes.iter().map(|(name, it)| name.len() + it.data_type.len() + it.value.len()).sum()
}

/// Whether XML allows all characters, which SQS requires.
pub(super) fn is_text(text: &str) -> bool {
    text.chars().all(|it| matches!(it, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..))
}

/// `field`: its name in the request.
pub(super) fn attributes(
    field: &str,
    given: BTreeMap<String, GivenAttribute>,
) -> Result<Attributes, SqsError> {
    if given.len() > ATTRIBUTES_MAX {
        return Err(SqsError::invalid(format!(
            "{field}: may be at most {ATTRIBUTES_MAX}, not {}",
            given.len()
        )));
    }
    let checked = |(name, given): (String, GivenAttribute)| match attribute(&name, given) {
        Ok(attribute) => Ok((name, attribute)),
        Err(why) => Err(SqsError::invalid(format!("{field}.{name:.256}: {why}"))),
    };
    given.into_iter().map(checked).collect()
}

fn attribute(name: &str, given: GivenAttribute) -> Result<Attribute, &'static str> {
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if name.len() > NAME_BYTES_MAX || !name.split('.').all(is_part) {
        return Err(
            "a name has 1 to 256 letters, digits, hyphens or underscores, and single periods between them",
        );
    }
    if ["aws.", "amazon."].iter().any(|prefix| name.to_ascii_lowercase().starts_with(prefix)) {
        return Err("names that start with AWS. or Amazon. are reserved");
    }
    let data_type =
        given.data_type.filter(|it| it.len() <= NAME_BYTES_MAX && is_text(it)).unwrap_or_default();
    let value: Bytes = match (data_type.split('.').next(), given.string_value, given.binary_value) {
        (Some("String"), Some(text), None) if is_text(&text) => text.into(),
        (Some("String"), ..) => return Err("needs only a StringValue, without control characters"),
        (Some("Number"), Some(text), None) if text.parse::<f64>().is_ok_and(f64::is_finite) => text.into(),
        (Some("Number"), ..) => return Err("needs only a StringValue, with a decimal number"),
        (Some("Binary"), None, Some(base64)) => decode(&base64).map_err(|_| "BinaryValue is not base64")?,
        (Some("Binary"), ..) => return Err("needs only a BinaryValue"),
        _ => return Err("DataType must be String, Number or Binary, optionally with a period and a label"),
    };
    if value.is_empty() {
        return Err("the value must not be empty");
    }
    Ok(Attribute { data_type, value })
}
