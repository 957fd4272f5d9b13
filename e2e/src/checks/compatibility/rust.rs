//! Compares the paths and signatures of the Rust client, as rustdoc reports them. cargo-semver-checks would not see a changed type.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::command::Command;
use crate::earlier::Earlier;
use crate::machine::rust::cargo_in_background;
use crate::paths::Paths;

const CLIENT: &str = "quartet_client";
/// The types that the manual offers. They stay, with all types that their methods and fields lead to.
const OFFERED: [&str; 4] = ["SyncClient", "StorageClient", "LockGuard", "Credentials"];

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
    let cargo = cargo.args(["doc", "-p", "quartet-client", "--lib", "--no-deps"]);
    let cargo = cargo.env("RUSTDOC", paths.checkout().join("e2e/rustdoc-json"));
    cargo.with_progress(&paths.logs().join("check-compatibility.log")).await?;
    Command::new("mv").arg(output).arg(to).text().await?;
    Ok(())
}

fn read(folder: &Path) -> Result<Items> {
    let doc: Value = serde_json::from_slice(&std::fs::read(folder.join(format!("{CLIENT}.json")))?)?;
    let mut items = Items::new();
    add(&doc, &reachable(&doc), &doc["root"], CLIENT, &mut items).context("read the items of the client")?;
    ensure!(items.keys().any(|(_, kind)| kind == "function"), "no functions in {}", folder.display());
    Ok(items)
}

/// The IDs of the [`OFFERED`] types, of their parts, and of the types that these name.
fn reachable(doc: &Value) -> BTreeSet<String> {
    let all = doc["index"].as_object().into_iter().flat_map(|index| index.values());
    let offered = all.filter(|item| OFFERED.iter().any(|name| item["name"] == *name));
    let mut open: Vec<_> = offered.map(|item| &item["id"]).collect();

    let mut found = BTreeSet::new();
    while let Some(id) = open.pop() {
        let Some((_, inner)) = content(doc, id) else { continue };
        // The implementation of a trait must stay, but its methods belong to the trait.
        if found.insert(id.to_string()) && inner["trait"].is_null() {
            open.extend(children(inner));
            named_types(inner, &mut open);
        }
    }
    found
}

fn named_types<'a>(value: &'a Value, ids: &mut Vec<&'a Value>) {
    ids.extend(value.pointer("/resolved_path/id"));
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    for part in fields.chain(value.as_array().into_iter().flatten()) {
        named_types(part, ids);
    }
}

/// The kind of an item, and its description. None for an item of another crate.
fn content<'a>(doc: &'a Value, id: &Value) -> Option<(&'a String, &'a Value)> {
    doc["index"][id.to_string()]["inner"].as_object()?.iter().next()
}

fn children(inner: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["/items", "/impls", "/variants", "/kind/plain/fields", "/kind/struct/fields", "/kind/tuple"];
    lists.into_iter().filter_map(|list| inner.pointer(list)?.as_array()).flatten().filter(|id| !id.is_null())
}

/// Adds an item under this path, and all that it contains, as far as they are `kept`.
fn add(doc: &Value, kept: &BTreeSet<String>, id: &Value, path: &str, items: &mut Items) -> Result<()> {
    let Some((kind, inner)) = content(doc, id) else { return Ok(()) };
    if kind != "module" && kind != "use" && !kept.contains(&id.to_string()) {
        return Ok(());
    }

    let signature = match kind.as_str() {
        "use" if inner["is_glob"] == true => return add(doc, kept, &inner["id"], path, items),
        "use" => {
            let name = inner["name"].as_str().context("a re-export has no name")?;
            return add(doc, kept, &inner["id"], &format!("{path}::{name}"), items);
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
    if kind != "impl" && kind != "module" {
        items.insert((path.to_owned(), kind.clone()), without_places(doc, &signature));
    }
    for child in children(inner) {
        let name = doc["index"][child.to_string()]["name"].as_str();
        add(doc, kept, child, &name.map_or(path.to_owned(), |name| format!("{path}::{name}")), items)?;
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
    // Applications build and match these types, so they get no new fields or variants.
    let added = new.keys().filter(|(path, kind)| {
        (kind == "variant" || kind == "struct_field")
            && !old.contains_key(&(path.clone(), kind.clone()))
            && path.rsplit_once("::").is_some_and(|(owner, _)| is_released(owner))
    });
    changed.chain(added.map(|(path, kind)| format!("{path}: {kind} added to a released type"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "#[derive(Clone)] pub struct SyncClient { pub a: u8 }
        impl SyncClient { pub fn get(&self) -> Option<m::S> { None } pub fn put(&self) {} }
        pub mod m { pub struct S { pub e: E } pub enum E { A(u8) } }
        pub mod internal { pub struct S { pub a: u8 } pub fn f() {} }";

    async fn items(source: &str) -> Items {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("quartet_client.rs");
        std::fs::write(&file, source).unwrap();
        let rustdoc = Command::new(Paths::find().unwrap().checkout().join("e2e/rustdoc-json"));
        rustdoc.arg(file).args(["--edition=2024", "-o"]).arg(folder.path()).text().await.unwrap();
        read(folder.path()).unwrap()
    }

    #[tokio::test]
    async fn items_may_be_added_or_moved_behind_their_paths_and_internal_ones_may_change() {
        let new = "mod private { #[derive(Clone, Debug)] pub struct SyncClient { pub a: u8 } pub enum E { A(u8) } }
            pub use private::*; pub struct New { pub a: u8 }
            impl SyncClient { pub fn get(&self) -> Option<m::S> { None } pub fn put(&self) {} pub fn new(_: New) {} }
            pub mod m { pub use crate::private::E; pub struct S { pub e: E } }
            pub mod internal { pub struct S { pub b: u16 } }";
        assert_eq!(breaks(&items(OLD).await, &items(new).await), [""; 0]);
    }

    #[tokio::test]
    async fn each_break_is_named() {
        let new = "pub struct SyncClient { pub a: u8, pub b: u8 }
            impl SyncClient { pub fn get(&self, more: u8) -> Option<m::S> { None } fn put(&self) {} }
            pub mod m { pub struct S { pub e: E } pub enum E { A(u16), B } }";
        let found = breaks(&items(OLD).await, &items(new).await);
        let paths: Vec<_> =
            found.iter().map(|line| line[CLIENT.len() + 2..].split_once(": ").unwrap().0).collect();
        assert_eq!(
            paths,
            ["SyncClient", "SyncClient::get", "SyncClient::put", "m::E::A::0", "SyncClient::b", "m::E::B"]
        );
    }
}
