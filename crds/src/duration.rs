//! Durations in a spec.

use std::{borrow::Cow, fmt, time};

use kube::core::Rule;
use quartet_input::amount;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// `500ms`, `1.5s`, `1m30s` or `12h`. A valid one is kept as one whole number with a unit, which members of every version read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct Duration(String);

/// Only units that the rules' function `duration` knows.
pub const PATTERN: &str = r"^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$";

/// The same, after a number of days: `7d`, `1d12h`, `168h`.
pub const DAYS_PATTERN: &str = r"^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$";

/// Schema of a field that also accepts days.
pub(crate) fn with_days(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "minLength": 2, "maxLength": 24, "pattern": DAYS_PATTERN})
}

/// The same for a period after which data is deleted. People write `1M` for a month, and it would be a minute.
pub(crate) fn retention(generator: &mut SchemaGenerator) -> Schema {
    let rule = Rule::new("!self.matches('M($|[^sS])')")
        .message("M is ambiguous: write 30d for a month, or m for minutes");
    let mut schema = with_days(generator);
    schema.insert("x-kubernetes-validations".to_owned(), serde_json::json!([rule]));
    schema
}

/// Rule of a field that also accepts days. The rules' function `duration` cannot read them.
pub(crate) fn at_least_2s(field: &str) -> Rule {
    let rule = "self.matches('[dD]') ? self.matches('[1-9][0-9.]* ?[dD]') : duration(self) >= duration('2s')";
    Rule::new(rule).message(format!("{field} must be at least 2s").as_str())
}

impl Duration {
    pub fn new(text: impl Into<String>) -> Self {
        let text: String = text.into();
        let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
        match amount::duration(&text) {
            Ok(length) if !matches!(unit, "ms" | "s" | "m" | "h" | "d") => {
                Self(format!("{}ms", length.as_millis()))
            }
            _ => Self(text),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// None if the text is no duration.
    pub fn length(&self) -> Option<time::Duration> {
        amount::duration(&self.0).ok()
    }
}

impl From<String> for Duration {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl JsonSchema for Duration {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "maxLength": 24, "pattern": PATTERN})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_has_its_length() {
        for (text, millis) in [("500ms", 500), ("1.5s", 1500), ("1m30s", 90_000), ("12h", 43_200_000)] {
            assert_eq!(Duration::new(text).length(), Some(time::Duration::from_millis(millis)), "{text}");
        }
    }

    /// A changed text would restart the members.
    #[test]
    fn members_get_one_number_with_a_unit_and_such_a_text_is_unchanged() {
        let passed = ["60s", "2m", "1m30s", "1.5S"].map(|text| Duration::new(text).to_string());
        assert_eq!(passed, ["60s", "2m", "90000ms", "1500ms"]);
    }

    #[test]
    fn other_text_has_none() {
        for text in ["", "15", "s", "-1s", "1m30"] {
            assert_eq!(Duration::new(text).length(), None, "{text}");
        }
    }
}
