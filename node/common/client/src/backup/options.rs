//! The target of backups with all its options, as the operator writes it.
//!
//! A member prefers the [`FILE`] to [`BACKUP_FILE`](super::BACKUP_FILE), which has no options.

use serde::{Deserialize, Serialize};

use super::Target;

/// Contains an [`OptionsFile`].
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

impl From<Target> for ExtendedTarget {
    fn from(target: Target) -> Self {
        Self { target, options: TargetOptions::default() }
    }
}
