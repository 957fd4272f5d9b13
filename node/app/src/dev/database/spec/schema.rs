//! Applies the limits and rules of a schema to values, in the words of the API server.

use anyhow::bail;
use regex::Regex;
use serde_json::Value;

/// Checks one value. The fields and items in it are not checked.
pub(super) fn check_value(path: &str, value: &Value, schema: &Value) -> anyhow::Result<()> {
    let found = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let wanted = if schema["x-kubernetes-int-or-string"] == true {
        Some("integer,string")
    } else {
        schema["type"].as_str()
    };
    if let Some(wanted) = wanted.filter(|it| !it.contains(found) && (*it, found) != ("number", "integer")) {
        bail!("{path}: Invalid value: \"{found}\": must be of type {wanted}");
    }
    if let Some(name) = names(&schema["required"]).find(|name| value[name].is_null()) {
        bail!("{}: Required value", format!("{path}.{name}").trim_start_matches('.'));
    }
    let (size, limits, unit) = match value {
        Value::String(text) => (text.chars().count(), ["minLength", "maxLength"], "characters"),
        Value::Array(items) => (items.len(), ["minItems", "maxItems"], "items"),
        Value::Object(fields) => (fields.len(), ["minProperties", "maxProperties"], "items"),
        _ => return Ok(()),
    };
    match limits.map(|limit| schema[limit].as_u64()) {
        [Some(least), _] if least > size as u64 => bail!("{path}: should have at least {least} {unit}"),
        [_, Some(most)] if most < size as u64 => bail!("{path}: must have at most {most} {unit}"),
        _ => check_keys(path, value, schema),
    }
}

/// Why a value is outside of its range or pattern. Unlike an error of [`check_value`], this lets the rules run.
pub(super) fn mismatch(value: &Value, schema: &Value) -> anyhow::Result<Option<String>> {
    if let (Some(text), Some(pattern)) = (value.as_str(), schema["pattern"].as_str())
        && !Regex::new(pattern)?.is_match(text)
    {
        return Ok(Some(format!("should match '{pattern}'")));
    }
    Ok(match [value, &schema["minimum"], &schema["maximum"]].map(Value::as_f64) {
        [Some(value), Some(least), _] if value < least => {
            Some(format!("should be greater than or equal to {least}"))
        }
        [Some(value), _, Some(most)] if value > most => {
            Some(format!("should be less than or equal to {most}"))
        }
        _ => None,
    })
}

/// Evaluates the CEL rules for a new resource.
pub(super) fn check_rules(resource: &Value, mut schema: Value) -> anyhow::Result<()> {
    keep_needed_rules(&mut schema, &[resource]);
    let Err(errors) =
        kube_cel::Validator::new().validate_compiled(&kube_cel::compile_schema(&schema), resource, None)
    else {
        return Ok(());
    };
    // A malformed value fails one rule, and others cannot read it.
    let failed = errors.iter().find(|error| error.kind == kube_cel::ErrorKind::ValidationFailure);
    bail!(failed.map_or_else(|| errors.to_string(), ToString::to_string))
}

/// Compiling a rule is slow. This removes the rules for changes, and those of fields that none of `values` has.
fn keep_needed_rules(schema: &mut Value, values: &[&Value]) {
    if let Some(Value::Array(rules)) = schema.get_mut("x-kubernetes-validations") {
        rules.retain(|it| {
            !values.is_empty() && it["rule"].as_str().is_some_and(|rule| !rule.contains("oldSelf"))
        });
    }
    if let Some(item) = schema.get_mut("items") {
        keep_needed_rules(
            item,
            &values.iter().filter_map(|list| list.as_array()).flatten().collect::<Vec<_>>(),
        );
    }
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        keep_needed_rules(field, &values.iter().filter_map(|value| value.get(name)).collect::<Vec<_>>());
    }
}

/// Refuses two items of a list with the same key.
fn check_keys(path: &str, list: &Value, schema: &Value) -> anyhow::Result<()> {
    let mut seen = Vec::new();
    for (at, item) in list.as_array().into_iter().flatten().enumerate() {
        let key = names(&schema["x-kubernetes-list-map-keys"])
            .filter_map(|name| Some((name.to_owned(), item.get(name)?.clone())));
        let key: serde_json::Map<_, _> = key.collect();
        if !key.is_empty() && seen.contains(&key) {
            bail!("{path}[{at}]: Duplicate value: {}", Value::Object(key));
        }
        seen.push(key);
    }
    Ok(())
}

fn names(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}
