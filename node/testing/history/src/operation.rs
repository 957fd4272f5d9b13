//! One request of one client, including retries with the same idempotency key.

use serde::Serialize;

/// Times are in microseconds, by one clock that all clients of a history share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Operation<Q, A> {
    pub client: u32,
    /// When the request was first sent.
    pub start_us: u64,
    /// When its outcome was known, or None if it never was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_us: Option<u64>,
    pub request: Q,
    pub outcome: Outcome<A>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome<A> {
    Answered(A),
    /// The request had no effect.
    Failed,
    /// The request may have had its effect, may have it later, or never.
    Unknown,
}

impl<Q, A> Operation<Q, A> {
    pub fn answer(&self) -> Option<&A> {
        match &self.outcome {
            Outcome::Answered(answer) => Some(answer),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    /// From then on the request has no further effect. None if there is no such time.
    pub fn settled_us(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Unknown => None,
            Outcome::Answered(_) | Outcome::Failed => self.end_us,
        }
    }
}
