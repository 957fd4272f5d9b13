//! Requests and answers of the cache as clients see them, and the guarantees that are checked.
//!
//! After a write was acknowledged, no client reads an older value. A miss is always allowed, because a cache may lose
//! values. Every put of a history writes a different value, so that each answer identifies its put. Versions define the
//! order, which must match the clients' clock. This proves linearizability of each key without a search.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{Operation, Outcome};

pub type CacheOperation = Operation<CacheRequest, CacheAnswer>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum CacheRequest {
    /// `value` must be unique in the history.
    Put {
        key: String,
        value: u64,
    },
    Delete {
        key: String,
    },
    Get {
        key: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum CacheAnswer {
    /// Answers Put and Delete.
    Written { version: u64 },
    /// Answers Get.
    Found { value: u64, version: u64 },
    /// Answers Get.
    Missing,
}

/// A violation for one key.
pub type Violation = crate::Violation<Breach>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    #[error("stale read of version {version} after version {newer} was acknowledged: {stale:?}")]
    Stale { version: u64, newer: u64, stale: Box<CacheOperation> },
    #[error("a write got version {version} after version {newer} was acknowledged")]
    VersionWentBack { version: u64, newer: u64 },
    #[error("value {value} was read, but never written")]
    Invented { value: u64 },
    #[error("version {version} was used for more than one write")]
    VersionUsedAgain { version: u64 },
    #[error("value {value} was written once, but stored as versions {first} and {second}")]
    AppliedTwice { value: u64, first: u64, second: u64 },
}

impl CacheRequest {
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Delete { key } | Self::Get { key } => key,
        }
    }
}

pub fn check(history: &[CacheOperation]) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<&CacheOperation>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.request.key()).or_default().push(operation);
    }
    for (key, mut operations) in keys {
        operations.sort_by_key(|operation| operation.start_us);
        let checked = check_values(&operations).and_then(|()| check_order(&operations));
        checked.map_err(|what| Violation { of: key.to_owned(), what })?;
    }
    Ok(())
}

/// Checks that each version belongs to one write: of a value, or None for a deletion.
fn check_values(operations: &[&CacheOperation]) -> Result<(), Breach> {
    let mut put: BTreeMap<u64, &CacheOperation> = BTreeMap::new();
    let mut versions: BTreeMap<u64, Option<u64>> = BTreeMap::new();
    let mut written: BTreeMap<u64, u64> = BTreeMap::new();
    for operation in operations {
        if let CacheRequest::Put { value, .. } = operation.request
            && operation.outcome != Outcome::Failed
        {
            put.insert(value, operation);
        }
    }
    for operation in operations {
        let (version, value) = match (&operation.request, operation.answer()) {
            (CacheRequest::Put { value, .. }, Some(CacheAnswer::Written { version })) => {
                (*version, Some(*value))
            }
            (CacheRequest::Delete { .. }, Some(CacheAnswer::Written { version })) => (*version, None),
            (CacheRequest::Get { .. }, Some(CacheAnswer::Found { value, version })) => {
                let known = put.get(value).is_some_and(|put| Some(put.start_us) <= operation.end_us);
                if !known {
                    return Err(Breach::Invented { value: *value });
                }
                (*version, Some(*value))
            }
            _ => continue,
        };
        if *versions.entry(version).or_insert(value) != value {
            return Err(Breach::VersionUsedAgain { version });
        }
        if let Some(value) = value {
            let first = *written.entry(value).or_insert(version);
            if first != version {
                return Err(Breach::AppliedTwice { value, first, second: version });
            }
        }
    }
    Ok(())
}

/// Checks that versions increase. `operations` must be sorted by start time.
fn check_order(operations: &[&CacheOperation]) -> Result<(), Breach> {
    let version = |operation: &CacheOperation| match operation.answer() {
        Some(CacheAnswer::Written { version } | CacheAnswer::Found { version, .. }) => Some(*version),
        Some(CacheAnswer::Missing) | None => None,
    };
    let mut ended: Vec<(u64, u64)> =
        operations.iter().filter_map(|operation| Some((operation.end_us?, version(operation)?))).collect();
    ended.sort_unstable();
    let mut ended = ended.into_iter().peekable();
    let mut newest = 0;
    for operation in operations {
        while let Some((_, version)) = ended.next_if(|(end, _)| *end < operation.start_us) {
            newest = newest.max(version);
        }
        let Some(version) = version(operation) else { continue };
        let reads = matches!(operation.request, CacheRequest::Get { .. });
        if reads && version < newest {
            let stale = Box::new((*operation).clone());
            return Err(Breach::Stale { version, newer: newest, stale });
        }
        if !reads && version <= newest {
            return Err(Breach::VersionWentBack { version, newer: newest });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(start_us: u64, end_us: u64, request: CacheRequest, answer: CacheAnswer) -> CacheOperation {
        let outcome = Outcome::Answered(answer);
        Operation { client: 0, start_us, end_us: Some(end_us), request, outcome }
    }

    fn put(start: u64, end: u64, value: u64, version: u64) -> CacheOperation {
        done(start, end, CacheRequest::Put { key: "k".into(), value }, CacheAnswer::Written { version })
    }

    fn delete(start: u64, end: u64, version: u64) -> CacheOperation {
        done(start, end, CacheRequest::Delete { key: "k".into() }, CacheAnswer::Written { version })
    }

    fn get(start: u64, end: u64, value: u64, version: u64) -> CacheOperation {
        done(start, end, CacheRequest::Get { key: "k".into() }, CacheAnswer::Found { value, version })
    }

    fn missing(start: u64, end: u64) -> CacheOperation {
        done(start, end, CacheRequest::Get { key: "k".into() }, CacheAnswer::Missing)
    }

    fn unanswered(start_us: u64, value: u64, outcome: Outcome<CacheAnswer>) -> CacheOperation {
        let request = CacheRequest::Put { key: "k".into(), value };
        Operation { client: 0, start_us, end_us: None, request, outcome }
    }

    fn verdict(history: &[CacheOperation]) -> Result<(), Breach> {
        check(history).map_err(|violation| violation.what)
    }

    #[test]
    fn values_may_be_lost_and_concurrent_reads_may_return_either_value() {
        let history =
            [put(0, 10, 1, 1), missing(11, 12), get(13, 14, 1, 1), put(20, 30, 2, 2), get(21, 22, 1, 1)];
        assert_eq!(verdict(&history), Ok(()));
        assert_eq!(verdict(&[unanswered(0, 7, Outcome::Unknown), get(5, 6, 7, 1), missing(8, 9)]), Ok(()));
    }

    #[test]
    fn detects_stale_reads() {
        let stale = |history: &[CacheOperation]| matches!(verdict(history), Err(Breach::Stale { .. }));
        assert!(stale(&[put(0, 10, 1, 1), put(11, 20, 2, 2), get(21, 30, 1, 1)]));
        assert!(stale(&[put(0, 10, 1, 1), delete(11, 20, 2), get(21, 30, 1, 1)]));
        // The same holds after a client has read the newer value, even before the write is acknowledged.
        let history = [put(0, 10, 1, 1), put(11, 90, 2, 2), get(12, 20, 2, 2), get(21, 30, 1, 1)];
        assert!(stale(&history));
    }

    #[test]
    fn detects_versions_that_go_back_or_are_reused() {
        let back = verdict(&[put(0, 10, 1, 5), put(11, 20, 2, 4)]);
        assert!(matches!(back, Err(Breach::VersionWentBack { .. })), "{back:?}");
        let again = verdict(&[put(0, 10, 1, 1), put(5, 20, 2, 1)]);
        assert!(matches!(again, Err(Breach::VersionUsedAgain { .. })), "{again:?}");
        let twice = verdict(&[unanswered(0, 1, Outcome::Unknown), get(1, 2, 1, 1), get(3, 4, 1, 3)]);
        assert!(matches!(twice, Err(Breach::AppliedTwice { .. })), "{twice:?}");
    }

    #[test]
    fn detects_values_that_were_never_written() {
        for history in [vec![get(0, 1, 9, 1)], vec![unanswered(0, 9, Outcome::Failed), get(1, 2, 9, 1)]] {
            assert!(matches!(verdict(&history), Err(Breach::Invented { .. })));
        }
    }
}
