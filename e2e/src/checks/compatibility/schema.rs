//! Finds changes of a JSON schema after which an accepted document may be refused, or mean something else.

use serde_json::Value;

/// A keyword that this function does not know must stay the same.
pub(super) fn compare(path: &str, old: &Value, new: &Value, breaks: &mut Vec<String>) {
    let (Some(before), Some(after)) = (old.as_object(), new.as_object()) else {
        breaks.extend((old != new).then(|| format!("{path}: removed or replaced")));
        return;
    };
    for key in before.keys().chain(after.keys().filter(|key| !before.contains_key(*key))) {
        let (was, is) = (&old[key], &new[key]);
        let is_compatible = match key.as_str() {
            "description" | "title" => true,
            "properties" | "definitions" | "$defs" => {
                for (name, field) in was.as_object().into_iter().flatten() {
                    compare(&format!("{path}.{name}"), field, &is[name], breaks);
                }
                true
            }
            "items" | "additionalProperties" => {
                compare(&format!("{path}[]"), was, is, breaks);
                true
            }
            "default" if !was.is_null() => {
                compare_values(path, was, is, breaks);
                true
            }
            "pattern" => {
                was == is || was.as_str().zip(is.as_str()).is_some_and(|(was, is)| matches_more(was, is))
            }
            "nullable" => is == true || was != true,
            "required" => list(is).iter().all(|name| list(was).contains(name)),
            "enum" => is.is_null() || (!was.is_null() && list(was).iter().all(|it| list(is).contains(it))),
            "x-kubernetes-validations" => {
                let fields = new_fields(old, new);
                let rules = list(is).iter().filter_map(|it| it["rule"].as_str());
                let added = rules.filter(|rule| {
                    !list(was).iter().any(|it| it["rule"].as_str().is_some_and(|old| implies(old, rule)))
                });
                let general = added.filter(|rule| {
                    !rule.split(|c: char| !c.is_alphanumeric()).any(|word| fields.contains(&word))
                });
                breaks.extend(general.map(|rule| format!("{path}: a new rule names no new field: {rule}")));
                true
            }
            _ if key.starts_with("max") => is.is_null() || (!was.is_null() && is.as_f64() >= was.as_f64()),
            _ if key.starts_with("min") => is.as_f64() <= was.as_f64(),
            _ => was == is,
        };
        breaks.extend((!is_compatible).then(|| format!("{path}: {key} was {was}, and is {is}")));
    }
}

/// Whether the new rule is the old one, perhaps with more alternatives.
fn implies(old: &str, new: &str) -> bool {
    // Only `?:` binds less than `||`.
    let alternatives = new
        .strip_prefix(&format!("{old} || "))
        .or_else(|| new.strip_suffix(&format!(" || {old}")).map(|_| new));
    let between = |start, end| inner(old, start, end).zip(inner(new, start, end));

    old == new
        || alternatives.is_some_and(|text| !text.contains('?'))
        || between("self.matches('", "')").is_some_and(|(old, new)| matches_more(old, new))
        || between("self.lowerAscii() in [", "]")
            .is_some_and(|(old, new)| new.starts_with(&format!("{old}, ")) && !new.contains(']'))
}

/// Whether the pattern `^OLD$` has become `^(OLD|MORE)$`.
fn matches_more(old: &str, new: &str) -> bool {
    let more = inner(old, "^", "$").and_then(|old| inner(new, &format!("^({old}|"), ")$"));
    more.is_some_and(|more| !more.contains(')'))
}

fn inner<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.strip_prefix(start)?.strip_suffix(end)
}

/// Defaults may only get new fields.
pub(super) fn compare_values(path: &str, old: &Value, new: &Value, breaks: &mut Vec<String>) {
    if let Some(fields) = old.as_object().filter(|_| new.is_object()) {
        for (name, value) in fields {
            compare_values(&format!("{path}.{name}"), value, &new[name], breaks);
        }
        return;
    }

    if old != new {
        breaks.push(super::changed_default(path, old, new));
    }
}

/// The names of the added fields, at any depth.
fn new_fields<'a>(old: &Value, new: &'a Value) -> Vec<&'a str> {
    let mut names = new.get("items").map_or_default(|items| new_fields(&old["items"], items));
    for (name, field) in new["properties"].as_object().into_iter().flatten() {
        names.extend(old["properties"].get(name).map_or(vec![name.as_str()], |was| new_fields(was, field)));
    }
    names
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn breaks(old: &Value, new: &Value) -> Vec<String> {
        let nested = |field: &Value| json!({"properties": {"list": {"items": field}}});
        let mut breaks = Vec::new();
        compare("spec", &nested(old), &nested(new), &mut breaks);
        breaks
    }

    #[test]
    fn a_schema_may_accept_more_but_not_less() {
        let rule = |rule: &str| json!({"x-kubernetes-validations": [{"rule": rule}]});
        for (narrow, wide) in [
            (json!({"properties": {}}), json!({"properties": {"a": {}}})),
            (json!({"required": ["a"]}), json!({})),
            (json!({"enum": [1]}), json!({"enum": [1, 2]})),
            (json!({"enum": [1]}), json!({})),
            (json!({"maxItems": 1}), json!({"maxItems": 2})),
            (json!({"maxLength": 1}), json!({})),
            (json!({"minimum": 1}), json!({})),
            (json!({"pattern": "^a$"}), json!({"pattern": "^(a|b)$"})),
            (rule("a"), rule("a || b")),
            (rule("a"), rule("b || a")),
            (rule("self.matches('^a$')"), rule("self.matches('^(a|b)$')")),
            (rule("self.lowerAscii() in ['a']"), rule("self.lowerAscii() in ['a', 'b']")),
            (json!({"default": {"a": 1}}), json!({"default": {"a": 1, "b": 2}})),
            (rule("self > 1"), json!({})),
        ] {
            assert_eq!(breaks(&narrow, &wide), [""; 0]);
            assert!(breaks(&wide, &narrow)[0].starts_with("spec.list[]"), "{narrow}");
        }
    }

    #[test]
    fn types_defaults_and_unknown_keywords_must_stay() {
        for key in ["type", "default", "pattern", "oneOf"] {
            assert_eq!(breaks(&json!({key: "a"}), &json!({key: "b"})).len(), 1, "{key}");
        }
    }

    #[test]
    fn a_new_field_may_have_a_new_rule() {
        let new = json!({"properties": {"a": {}}, "x-kubernetes-validations": [{"rule": "!has(self.a)"}]});
        assert_eq!(breaks(&json!({}), &new), [""; 0]);
    }
}
