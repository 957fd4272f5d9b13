//! Compares the public paths and signatures that rustdoc reports. cargo-semver-checks would not see a changed type.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::command::Command;
use crate::earlier::Earlier;
use crate::machine::rust::cargo_in_background;
use crate::paths::Paths;

/// These crates are part of no program.
const FOR_TESTS: [&str; 5] =
    ["quartet_e2e", "quartet_setup", "quartet_sim", "quartet_history", "quartet_test_support"];
/// Applications build and match its types, so these get no new fields or variants.
const CLIENT: &str = "quartet_client::";

/// The signature of each public item, by its path and its kind.
type Items = BTreeMap<(String, String), Value>;

pub(super) async fn check(paths: &Paths, earlier: &Earlier) -> Result<Vec<String>> {
    let (old, new) = (earlier.source().join("rustdoc"), paths.output().join("rustdoc"));
    if !old.exists() {
        // Cargo keeps the workspace's crates apart for each wrapper, and shares the libraries.
        let wrapper = earlier.source().join("env");
        std::fs::copy("/usr/bin/env", &wrapper)?;
        let cargo = cargo_in_background(paths).dir(earlier.source());
        document(paths, cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper), &old).await?;
    }
    document(paths, cargo_in_background(paths), &new).await?;
    Ok(breaks(&read(&old)?, &read(&new)?))
}

async fn document(paths: &Paths, cargo: Command, to: &Path) -> Result<()> {
    let output = paths.cargo_target().join("doc");
    for folder in [&output, to] {
        std::fs::remove_dir_all(folder).ok();
    }
    let cargo = cargo.args(["doc", "--workspace", "--lib", "--no-deps"]);
    let cargo = cargo.env("RUSTDOC", paths.checkout().join("e2e/rustdoc-json"));
    cargo.with_progress(&paths.logs().join("check-compatibility.log")).await?;
    Command::new("mv").arg(output).arg(to).text().await?;
    Ok(())
}

fn read(folder: &Path) -> Result<Items> {
    let mut items = Items::new();
    for file in std::fs::read_dir(folder)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        let Some(name) = name.strip_suffix(".json").filter(|name| !FOR_TESTS.contains(name)) else {
            continue;
        };
        let doc: Value = serde_json::from_slice(&std::fs::read(file.path())?)?;
        add(&doc, &doc["root"], name, &mut items).with_context(|| format!("read the items of {name}"))?;
    }
    ensure!(items.keys().any(|(_, kind)| kind == "function"), "no functions in {}", folder.display());
    Ok(items)
}

/// Adds an item under this path, and all that it contains.
fn add(doc: &Value, id: &Value, path: &str, items: &mut Items) -> Result<()> {
    let item = |id: &Value| &doc["index"][id.to_string()];
    let inner = item(id)["inner"].as_object().and_then(|inner| inner.iter().next());
    let Some((kind, inner)) = inner else {
        items.insert((path.to_owned(), "item of another crate".to_owned()), Value::Null);
        return Ok(());
    };
    let signature = match kind.as_str() {
        "use" if inner["is_glob"] == true => return add(doc, &inner["id"], path, items),
        "use" => {
            let name = inner["name"].as_str().context("a re-export has no name")?;
            return add(doc, &inner["id"], &format!("{path}::{name}"), items);
        }
        "impl" if !inner["trait"].is_null() => {
            let name = without_places(doc, &inner["trait"]);
            let is_implied = !inner["blanket_impl"].is_null()
                || (inner["is_synthetic"] == true && name["path"] != "Send" && name["path"] != "Sync");
            if !is_implied && inner["is_negative"] == false {
                items.insert((path.to_owned(), format!("impl {name}")), Value::Null);
            }
            return Ok(());
        }
        "function" => {
            let inputs = inner["sig"]["inputs"].as_array().context("a function has no inputs")?;
            let types: Vec<_> = inputs.iter().map(|input| &input[1]).collect();
            json!([types, inner["sig"]["output"], inner["generics"], inner["header"]["is_async"]])
        }
        "struct_field" => inner.clone(),
        _ => json!([inner["type"], inner["generics"]]),
    };
    if kind != "impl" {
        items.insert((path.to_owned(), kind.clone()), without_places(doc, &signature));
    }
    let lists = ["/items", "/impls", "/variants", "/kind/plain/fields", "/kind/struct/fields", "/kind/tuple"];
    for child in
        lists.iter().filter_map(|list| inner.pointer(list)?.as_array()).flatten().filter(|id| !id.is_null())
    {
        let name = item(child)["name"].as_str();
        add(doc, child, &name.map_or(path.to_owned(), |name| format!("{path}::{name}")), items)?;
    }
    Ok(())
}

/// Reduces each type to its name, because it may move to another private module.
fn without_places(doc: &Value, value: &Value) -> Value {
    match value {
        Value::Array(values) => values.iter().map(|it| without_places(doc, it)).collect(),
        Value::Object(fields) if fields.contains_key("id") => {
            let name = doc["paths"][value["id"].to_string()]["path"].as_array().and_then(|path| path.last());
            json!({"path": name.unwrap_or(&value["path"]), "args": without_places(doc, &value["args"])})
        }
        Value::Object(fields) => {
            fields.iter().map(|(key, it)| (key.clone(), without_places(doc, it))).collect()
        }
        other => other.clone(),
    }
}

fn breaks(old: &Items, new: &Items) -> Vec<String> {
    let changed = old.iter().filter_map(|(item @ (path, kind), was)| match new.get(item) {
        None => Some(format!("{path}: {kind} removed")),
        Some(is) => (is != was).then(|| format!("{path}: {kind} has another signature")),
    });
    let is_released = |path: &str| old.keys().any(|(released, _)| released == path);
    let added = new.keys().filter(|(path, kind)| {
        path.starts_with(CLIENT)
            && (kind == "variant" || kind == "struct_field")
            && !old.contains_key(&(path.clone(), kind.clone()))
            && path.rsplit_once("::").is_some_and(|(owner, _)| is_released(owner))
    });
    changed.chain(added.map(|(path, kind)| format!("{path}: {kind} added to a released type"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "#[derive(Clone)] pub struct S { pub a: u8 } pub enum E { A(u8) }
        impl S { pub fn get(&self) -> u8 { 0 } } pub mod m { pub fn f(x: u8, s: crate::S) {} pub fn g() {} }";

    async fn items(source: &str) -> Items {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("quartet_client.rs");
        std::fs::write(&file, source).unwrap();
        let rustdoc = Command::new(Paths::find().unwrap().checkout().join("e2e/rustdoc-json"));
        rustdoc.arg(file).args(["--edition=2024", "-o"]).arg(folder.path()).text().await.unwrap();
        read(folder.path()).unwrap()
    }

    #[tokio::test]
    async fn items_may_be_added_and_moved_behind_their_paths() {
        let new = "mod private { #[derive(Clone, Debug)] pub struct S { pub a: u8 } pub fn renamed(y: u8, s: S) {} }
            pub use private::*; pub enum E { A(u8) } pub struct New { pub a: u8 }
            impl S { pub fn get(&self) -> u8 { 1 } } pub mod m { pub use crate::private::renamed as f; pub fn g() {} }";
        assert_eq!(breaks(&items(OLD).await, &items(new).await), [""; 0]);
    }

    #[tokio::test]
    async fn each_break_is_named() {
        let new = "pub struct S { pub a: u8, pub b: u8 } pub enum E { A(u16), B }
            impl S { pub fn get(&self, more: u8) -> u8 { 0 } } pub mod m { pub fn f(x: u16, s: crate::S) {} fn g() {} }";
        let found = breaks(&items(OLD).await, &items(new).await);
        let paths: Vec<_> =
            found.iter().map(|line| line[CLIENT.len()..].split_once(": ").unwrap().0).collect();
        assert_eq!(paths, ["E::A::0", "S", "S::get", "m::f", "m::g", "E::B", "S::b"]);
    }
}
