//! Makes a schema accept every spelling that the Rust types read: `1m30s`, `256MiB`, `SYNC`.
//!
//! The API server stores what people wrote, and its rules see that text. So rules are written for plain values, and this
//! module converts the fields in them. A rule that compares an enum field must call `lowerAscii()` on it.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaProps, JSONSchemaPropsOrArray, ValidationRule,
};

use crate::{duration, quantity};

/// Functions of the rules, and how their argument is converted to what they read.
const CONVERSIONS: [(&str, &str); 2] = [
    ("duration(", ".lowerAscii().replace(' ', '')"),
    (
        "quantity(",
        ".upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')",
    ),
];
/// The API server's own message for a pattern only repeats the pattern.
const FORMATS: [(&str, &str); 4] = [
    (duration::DAYS_PATTERN, "must be a duration in s, m, h and d, like 30s, 12h or 7d"),
    (duration::PATTERN, "must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h"),
    (quantity::PATTERN, "must be a size like 512Mi, 1.5Gi, 256MiB or 2G"),
    (quantity::AUTO_PATTERN, "must be a size like 512Mi, 1.5Gi, 256MiB or 2G, or auto"),
];
const NAME_CHARS_MAX: i64 = 32;

/// `root`: the schema of a whole resource. Its status is left as it is, because only the operator writes it.
pub(crate) fn accept(root: &mut JSONSchemaProps) {
    convert_arguments(root);
    root.properties.iter_mut().filter_map(|fields| fields.get_mut("spec")).for_each(accept_in_field);
}

/// The expression of a rule that tests a field for a pattern of the schema.
pub(crate) fn matches(field: &str, pattern: &str) -> String {
    format!("{field}.matches('{}')", pattern.replace(r"\.", "[.]"))
}

fn accept_in_field(schema: &mut JSONSchemaProps) {
    convert_arguments(schema);
    if let Some((pattern, message)) = FORMATS.iter().find(|(it, _)| schema.pattern.as_deref() == Some(it)) {
        add_rule(schema, matches("self", pattern), (*message).to_owned());
    }
    if let Some(values) = schema.enum_.take() {
        let names: Vec<&str> = values.iter().filter_map(|value| value.0.as_str()).collect();
        let listed = names.join(", ");
        let rule = format!("self.lowerAscii() in ['{}']", names.join("', '").to_ascii_lowercase());
        add_rule(schema, rule, format!("Unsupported value: must be one of {listed}"));
        let described = schema.description.take().map_or_else(String::new, |text| text + " ");
        schema.description = Some(format!("{described}One of {listed}, in any case."));
        schema.max_length = Some(NAME_CHARS_MAX);
    }
    schema.properties.iter_mut().flat_map(|fields| fields.values_mut()).for_each(accept_in_field);
    if let Some(JSONSchemaPropsOrArray::Schema(item)) = &mut schema.items {
        accept_in_field(item);
    }
}

fn add_rule(schema: &mut JSONSchemaProps, rule: String, message: String) {
    let rule = ValidationRule { rule, message: Some(message), ..ValidationRule::default() };
    schema.x_kubernetes_validations.get_or_insert_default().insert(0, rule);
}

/// Converts the argument of each call that is a field, not a literal.
fn convert_arguments(schema: &mut JSONSchemaProps) {
    for ValidationRule { rule, .. } in schema.x_kubernetes_validations.iter_mut().flatten() {
        for (function, conversion) in CONVERSIONS {
            let convert = |(at, call): (usize, &str)| {
                if at == 0 || call.starts_with('\'') {
                    call.to_owned()
                } else {
                    call.replacen(')', &format!("{conversion})"), 1)
                }
            };
            *rule = rule.split(function).enumerate().map(convert).collect::<Vec<_>>().join(function);
        }
    }
}
