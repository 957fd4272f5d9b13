//! Refuses changes of the fields that the data depends on, as the API server does for a resource.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::spec::Spec;

/// The values of this start and of all earlier ones.
pub(super) struct Fixed {
    file: PathBuf,
    values: BTreeMap<String, String>,
}

pub(super) fn check(data: &Path, spec: &Spec) -> anyhow::Result<Fixed> {
    let file = data.join("fixed.json");
    let known = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut values: BTreeMap<String, String> = known.unwrap_or_default();
    for (field, value) in spec.fixed() {
        let known = values.entry(field.clone()).or_insert(value.clone());
        if *known != value {
            bail!("spec.{field} cannot be changed from {known} to {value}: use another --data");
        }
    }
    Ok(Fixed { file, values })
}

impl Fixed {
    /// Call it when the values have taken effect, so that a wrong one can be corrected.
    pub(super) fn record(&self) -> anyhow::Result<()> {
        std::fs::write(&self.file, serde_json::to_vec(&self.values)?)
            .with_context(|| format!("cannot write {}", self.file.display()))
    }
}
