//! Compares the checkout with the last release: the Rust client, documented flags, the schemas of the CRDs, and the chart's values.

mod flags;
mod rust;
mod schema;

use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::earlier::{self, Earlier};
use crate::machine::rust::{PROGRAMS, build};
use crate::objects;
use crate::paths::Paths;

/// The defaults that have changed on purpose since the last release: the end of a field's path or of a command line, its
/// old default, and its new one. The upgrade notes explain each. Empty this list after a release.
const CHANGED_DEFAULTS: [(&str, &str, &str); 7] = [
    (".spec.tls.enabled", "false", "true"),
    (".spec.replication.mode", "\"async\"", "\"sync\""),
    (".spec.partitions", "8", "1"),
    (" --partitions", "8", "1"),
    (" sync --http", "0.0.0.0:8100", "127.0.0.1:8100"),
    (" storage --http", "0.0.0.0:8080", "127.0.0.1:8080"),
    (" --listen", "the port of its entry in --peers, or 8101", "its entry in --peers, or 127.0.0.1:8101"),
];

/// The validation rules that refuse more than the last release did, on purpose: a part of each one's text. Empty this list
/// after a release too.
const ADDED_RULES: [&str; 1] = ["self.spec.restore.backup == oldSelf.spec.restore.backup"];

pub(super) async fn check(paths: &Paths, profile: &str) -> Result<()> {
    let earlier = Earlier::build(paths, &earlier::release()).await?;
    let mut breaks = manifests(&earlier.source(), paths.checkout())?;
    let programs = build(paths, profile).await?;
    let known = flags::known_words(&earlier.source())?;
    for program in PROGRAMS {
        let (old, new) =
            (flags::read(&earlier.bin().join(program)).await?, flags::read(&programs.join(program)).await?);
        breaks.extend(flags::breaks(&old, &new, &known).into_iter().map(|what| format!("{program}{what}")));
    }
    breaks.extend(rust::check(paths, &earlier).await?);

    breaks.retain(|found| !is_intended(found));
    ensure!(breaks.is_empty(), "not compatible with {}:\n  {}", earlier::release(), breaks.join("\n  "));
    Ok(())
}

fn changed_default(place: &str, old: impl Display, new: impl Display) -> String {
    format!("{place}: the default was {old}, and is {new}")
}

fn is_intended(found: &str) -> bool {
    CHANGED_DEFAULTS.iter().any(|(place, old, new)| found.ends_with(&changed_default(place, old, new)))
        || ADDED_RULES.iter().any(|rule| found.contains(rule))
}

/// Compares the CRDs and the chart of two source trees.
fn manifests(old: &Path, new: &Path) -> Result<Vec<String>> {
    let mut breaks = Vec::new();
    let current = schemas(new)?;
    for (name, released) in schemas(old)? {
        schema::compare(&name, &released, current.get(&name).unwrap_or(&Value::Null), &mut breaks);
    }
    schema::compare_values(
        "values",
        &of_chart(old, "values.yaml")?,
        &of_chart(new, "values.yaml")?,
        &mut breaks,
    );
    Ok(breaks)
}

fn schemas(source: &Path) -> Result<serde_json::Map<String, Value>> {
    let mut schemas = serde_json::Map::new();
    schemas.insert("values".to_owned(), of_chart(source, "values.schema.json")?);
    for crd in objects::documents(&objects::read_folder(&source.join("crds"))?)? {
        let spec = &crd.data["spec"];
        for version in spec["versions"].as_array().context("a CRD has no versions")? {
            let name = format!("{}/{}", spec["names"]["kind"], version["name"]).replace('"', "");
            schemas.insert(name, version["schema"]["openAPIV3Schema"].clone());
        }
    }
    Ok(schemas)
}

fn of_chart(source: &Path, file: &str) -> Result<Value> {
    let path = source.join("charts/quartet").join(file);
    let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    Ok(serde_norway::from_str(&text)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refused(old: &Value, new: &Value) -> usize {
        let mut breaks = Vec::new();
        schema::compare("Kind/v1.spec", old, new, &mut breaks);
        breaks.iter().filter(|found| !is_intended(found)).count()
    }

    #[test]
    fn only_the_listed_defaults_may_change() {
        let default = |field: &str, value: Value| json!({"properties": {field: {"default": value}}});
        for (field, old, new, count) in [
            ("partitions", json!(8), json!(1), 0),
            ("partitions", json!(8), json!(11), 1),
            ("replicas", json!(8), json!(1), 1),
            ("replication", json!({"mode": "async"}), json!({"mode": "sync"}), 0),
            ("tls", json!({"enabled": false}), json!({"enabled": true}), 0),
            ("tls", json!({"required": false}), json!({"required": true}), 1),
        ] {
            assert_eq!(refused(&default(field, old), &default(field, new)), count, "{field}");
        }
    }

    #[test]
    fn a_required_field_may_become_an_alternative_to_a_new_one() {
        let old = json!({"properties": {"tokens": {}}, "required": ["tokens"]});
        let rules = json!([{"rule": "!has(self.open) || !self.open || !has(self.tokens)"}]);
        let new = json!({"properties": {"tokens": {}, "open": {}}, "x-kubernetes-validations": rules});
        assert_eq!(refused(&old, &new), 0);
    }
}
