//! Settings of backups that members of version 0.4.0 do not know.
//!
//! Such a member would ignore them. So the [`FILE`] has the whole target, and replaces [`BACKUP_FILE`](super::BACKUP_FILE)
//! for the members that read it. The others get [`ExtendedTarget::for_released`].

use serde::{Deserialize, Serialize};

use super::Target;

/// Contains an [`OptionsFile`]. It is missing while all options have their defaults.
pub const FILE: &str = "backup-options.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OptionsFile {
    pub backup: Option<ExtendedTarget>,
    /// For the bucket in [`RESTORE_FILE`](super::RESTORE_FILE). That file is always written: a member without it would
    /// create an empty cluster.
    pub restore: RequestStyle,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtendedTarget {
    pub target: Target,
    pub options: TargetOptions,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TargetOptions {
    /// Retention also keeps what a restore to any time within this period needs.
    pub keep_for_seconds: Option<u64>,
    /// Whether a GaleraCluster compresses its backups.
    pub zstd: bool,
    pub requests: RequestStyle,
}

/// What a bucket demands of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestStyle {
    /// The bucket is part of the host name, not of the path.
    pub virtual_host: bool,
    /// The value of the header `x-amz-server-side-encryption`.
    pub encryption: Option<String>,
    pub kms_key_id: Option<String>,
}

impl ExtendedTarget {
    /// Settings with which a member that ignores the options does no harm. None if it must not use the bucket.
    pub fn for_released(&self) -> Option<Target> {
        let keep = if self.options.keep_for_seconds.is_some() { u16::MAX } else { self.target.keep };
        (self.options.requests == RequestStyle::default()).then(|| Target { keep, ..self.target.clone() })
    }
}

impl From<Target> for ExtendedTarget {
    fn from(target: Target) -> Self {
        Self { target, options: TargetOptions::default() }
    }
}
