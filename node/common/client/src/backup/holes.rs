//! Objects that a continuous archive once had, and that are now missing in the bucket.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Empty on all members but the one that checks the archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Holes {
    /// The first hole after each backup, by the backup's name.
    pub after: BTreeMap<String, Hole>,
    /// The member has only just begun to check, so it may not know a hole that was reported before.
    pub is_pending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    /// The URL of the missing object. `*` stands for an end of its name that is unknown.
    pub object: String,
    /// The latest time that can be restored without the object. If it is before the backup's end, there is no such time.
    pub until: Timestamp,
}
