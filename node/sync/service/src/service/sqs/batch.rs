//! Batches, whose entries succeed or fail one by one. A single request is a batch of one.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Code, SqsError};
use super::is_word;

pub(super) const ENTRIES_MAX: u8 = 10;

/// One for each entry, in order.
pub(super) type Outcomes = Vec<Result<Value, SqsError>>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Batch<T> {
    pub(super) queue_url: String,
    #[serde(default = "Vec::new")]
    pub(super) entries: Vec<Entry<T>>,
}

#[derive(Deserialize)]
pub(super) struct Entry<T> {
    #[serde(rename = "Id")]
    id: String,
    #[serde(flatten)]
    asked: T,
}

/// The IDs, and what they ask for.
pub(super) fn split<T>(entries: Vec<Entry<T>>) -> Result<(Vec<String>, Vec<T>), SqsError> {
    let count = || format!("Entries: must be 1 to {ENTRIES_MAX}, not {}", entries.len());
    if entries.is_empty() {
        return Err(Code::EmptyBatchRequest.because(count()));
    }
    if entries.len() > usize::from(ENTRIES_MAX) {
        return Err(Code::TooManyEntriesInBatchRequest.because(count()));
    }
    if !entries.iter().all(|entry| is_word(&entry.id)) {
        return Err(Code::InvalidBatchEntryId
            .because("Id: must have 1 to 80 letters, digits, hyphens or underscores"));
    }
    if entries.iter().map(|entry| &entry.id).collect::<BTreeSet<_>>().len() < entries.len() {
        return Err(Code::BatchEntryIdsNotDistinct.because("Id: must be different in each entry"));
    }
    Ok(entries.into_iter().map(|entry| (entry.id, entry.asked)).unzip())
}

pub(super) fn answer(ids: Vec<String>, outcomes: Outcomes) -> Value {
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for (id, outcome) in ids.into_iter().zip(outcomes) {
        match outcome {
            Ok(mut answer) => {
                answer["Id"] = id.into();
                successful.push(answer);
            }
            Err(SqsError { code, message }) => {
                failed.push(
                    json!({"Id": id, "SenderFault": true, "Code": code.old_name(), "Message": message}),
                );
            }
        }
    }
    json!({"Successful": successful, "Failed": failed})
}

pub(super) fn single(mut outcomes: Outcomes) -> Result<Value, SqsError> {
    outcomes.pop().unwrap_or_else(|| Err(Code::InternalFailure.because("the answer is missing")))
}
