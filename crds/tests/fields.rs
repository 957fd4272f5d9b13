//! Generates docs/fields from the schemas. `QUARTET_WRITE_DOCS=1` writes the pages instead of comparing them.
#![cfg(test)]

use std::{env, fmt::Write, fs, path::Path};

use serde_json::{Map, Value, json};

type Fields = Map<String, Value>;

/// Kubernetes documents the content of these fields.
const OF_KUBERNETES: [&str; 6] = [
    "env",
    "networkPolicy.clients.from",
    "scheduling.affinity",
    "scheduling.tolerations",
    "scheduling.topologySpread",
    "status.conditions",
];
const TABLE_HEAD: &str = "| field | type | default | meaning |\n|---|---|---|---|\n";

#[test]
fn the_pages_of_fields_match_the_types() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/fields");
    for (name, page) in pages() {
        let file = folder.join(format!("{name}.md"));
        if env::var_os("QUARTET_WRITE_DOCS").is_some() {
            fs::create_dir_all(&folder).unwrap();
            fs::write(&file, &page).unwrap();
        }
        let is_current = fs::read_to_string(&file).is_ok_and(|written| written == page);
        assert!(is_current, "write docs/fields/{name}.md again with QUARTET_WRITE_DOCS=1");
    }
}

/// A page for the fields that are the same in all kinds, and one for the other fields of each kind.
fn pages() -> Vec<(String, String)> {
    let mut kinds: Vec<(String, [Fields; 2])> = Vec::new();
    for (_, crd) in quartet_crds::all() {
        let schema = json!(crd.spec.versions[0].schema);
        let parts = ["spec", "status"].map(|part| children(&schema["openAPIV3Schema"]["properties"][part]));
        kinds.push((crd.spec.names.kind, parts));
    }
    let mut common = kinds[0].1.clone();
    for (part, fields) in common.iter_mut().enumerate() {
        fields.retain(|name, field| kinds.iter().all(|(_, own)| own[part].get(name) == Some(&*field)));
    }
    let links: Vec<_> =
        kinds.iter().map(|(kind, _)| format!("[{kind}]({}.md)", kind.to_lowercase())).collect();
    let others = format!("Each kind has more: {}.", links.join(", "));
    let mut pages = vec![("common".to_owned(), page("all kinds", &others, &common))];
    for (kind, mut own) in kinds {
        for (fields, common) in own.iter_mut().zip(&common) {
            fields.retain(|name, _| !common.contains_key(name));
        }
        let others = "See also the [fields of all kinds](common.md).";
        pages.push((kind.to_lowercase(), page(&format!("a {kind}"), others, &own)));
    }
    pages
}

fn page(subject: &str, others: &str, [spec, status]: &[Fields; 2]) -> String {
    let mut page = format!(
        "# Fields of {subject}\n\n<!-- Generated from the types in crds/src: edit those. -->\n\n\
         These fields are in `spec`, except for those of the [status](#status). {others}\n\
         Durations and sizes are written [like this](../common.md#values).\n\n{TABLE_HEAD}"
    );
    let (plain, nested): (Vec<_>, Vec<_>) =
        spec.iter().partition(|(name, field)| documented_children(name, field).is_empty());
    for (name, field) in plain {
        rows(&mut page, name, field, false);
    }
    for (name, field) in nested {
        write!(page, "\n## {name}\n\n{TABLE_HEAD}").unwrap();
        rows(&mut page, name, field, false);
    }
    write!(page, "\n## status\n\n{TABLE_HEAD}").unwrap();
    for (name, field) in status {
        rows(&mut page, &format!("status.{name}"), field, false);
    }
    page
}

/// Adds the row of a field, and those of the fields in it.
fn rows(page: &mut String, path: &str, field: &Value, is_required: bool) {
    let element = field.get("items").unwrap_or(field);
    let default = match &field["default"] {
        _ if path.starts_with("status.") => String::new(),
        _ if is_required => "required".to_owned(),
        Value::Null | Value::Object(_) | Value::Array(_) => String::new(),
        Value::String(text) => format!("`{text}`"),
        other => format!("`{other}`"),
    };
    let meaning = field["description"].as_str().or(element["description"].as_str()).unwrap_or_default();
    let meaning = meaning.replace('\n', " ").replace('|', "\\|");
    writeln!(page, "| `{path}` | {} | {default} | {meaning} |", type_and_limits(field)).unwrap();
    let brackets = if field["type"] == "array" { "[]" } else { "" };
    for (name, child) in documented_children(path, field) {
        let is_required = element["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        rows(page, &format!("{path}{brackets}.{name}"), &child, is_required);
    }
}

fn children(field: &Value) -> Fields {
    field.get("items").unwrap_or(field)["properties"].as_object().cloned().unwrap_or_default()
}

fn documented_children(path: &str, field: &Value) -> Fields {
    if OF_KUBERNETES.contains(&path) { Fields::new() } else { children(field) }
}

fn type_and_limits(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        let names: Vec<_> = values.iter().filter_map(Value::as_str).map(|name| format!("`{name}`")).collect();
        return names.join(", ");
    }
    let (name, limits, unit) = match field["type"].as_str() {
        None => return "number or string".to_owned(),
        Some("string") if field["format"] == "date-time" => return "time".to_owned(),
        Some("string") if field["pattern"].is_null() => ("string", ["minLength", "maxLength"], " characters"),
        Some("array") => ("list", ["minItems", "maxItems"], " entries"),
        Some("object") if field["additionalProperties"].is_object() => {
            ("map", ["minProperties", "maxProperties"], " entries")
        }
        Some(other) => (other, ["minimum", "maximum"], ""),
    };
    match limits.map(|limit| field[limit].as_f64()) {
        [Some(least), Some(most)] => format!("{name}, {least} to {most}{unit}"),
        [None, Some(most)] => format!("{name}, up to {most}{unit}"),
        [_, None] => name.to_owned(),
    }
}
