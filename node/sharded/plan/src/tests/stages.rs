//! The imports of the crate follow the order of its stages, and have no cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const FOLDERS: [&str; 8] = ["parse", "schema", "bind", "route", "build", "plan", "code", "catalog"];

#[test]
fn modules_import_only_earlier_stages_and_not_in_a_circle() {
    let mut imports = BTreeMap::new();
    for (at, folder) in FOLDERS.iter().enumerate() {
        for entry in fs::read_dir(format!("{}/src/{folder}", env!("CARGO_MANIFEST_DIR"))).unwrap() {
            let path = entry.unwrap().path();
            let module = format!("{folder}::{}", path.file_stem().unwrap().display());
            let used: &mut BTreeSet<String> = imports.entry(module.clone()).or_default();
            for rest in text(&path).replace("super::", &format!("crate::{folder}::")).split("crate::").skip(1)
            {
                let mut words =
                    rest.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|it| !it.is_empty());
                let (stage, name) = (words.next().unwrap(), words.next().unwrap());
                assert!(FOLDERS[..=at].contains(&stage), "{module} imports {stage}");
                used.insert(format!("{stage}::{name}"));
            }
        }
    }
    while let Some((leaf, _)) =
        imports.iter().find(|(_, used)| used.iter().all(|it| !imports.contains_key(it)))
    {
        imports.remove(&leaf.clone());
    }
    assert!(imports.is_empty(), "some of these import each other: {:?}", imports.keys());
}

fn text(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| text(&it.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}
