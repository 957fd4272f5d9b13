//! Compares the checkout with the last release: public Rust items, flags, the schemas of the CRDs, and the chart's values.

mod flags;
mod rust;
mod schema;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::earlier::{self, Earlier};
use crate::machine::rust::{PROGRAMS, build};
use crate::objects;
use crate::paths::Paths;

pub(super) async fn check(paths: &Paths, profile: &str) -> Result<()> {
    let earlier = Earlier::build(paths, &earlier::release()).await?;
    let mut breaks = manifests(&earlier.source(), paths.checkout())?;
    let programs = build(paths, profile).await?;
    for program in PROGRAMS {
        let (old, new) =
            (flags::read(&earlier.bin().join(program)).await?, flags::read(&programs.join(program)).await?);
        breaks.extend(flags::breaks(&old, &new).into_iter().map(|what| format!("{program}{what}")));
    }
    breaks.extend(rust::check(paths, &earlier).await?);
    ensure!(breaks.is_empty(), "not compatible with {}:\n  {}", earlier::release(), breaks.join("\n  "));
    Ok(())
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
