//! Sizes in a spec, as Kubernetes quantities.

use std::{borrow::Cow, cmp::Ordering, fmt};

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quartet_input::amount;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

/// A size: `256Mi`, `1.5Gi`, `256MiB`, `1G`. A valid one is kept as a whole number with a unit of Kubernetes, which the API
/// server and members of every version read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct Bytes(String);

/// Without the unit `m`, which means thousandths.
pub const PATTERN: &str =
    r"^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$";

/// The same, or `auto` in any case.
pub(crate) const AUTO_PATTERN: &str = r"^(([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])|[aA][uU][tT][oO])$";

impl Bytes {
    pub fn new(text: impl Into<String>) -> Self {
        let text: String = text.into();
        let is_plain = milli(&text).is_some() && !text.contains('.');
        match amount::size(&text) {
            Ok(bytes) if !is_plain => Self(amount::plain_size(bytes)),
            _ => Self(text),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// None for `auto`, and for text that the schema refuses.
    pub fn bytes(&self) -> Option<u128> {
        self.0.starts_with(|c: char| c.is_ascii_digit()).then(|| milli(&self.0))?.map(|milli| milli / 1000)
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

/// Reads the memory of a container: a quantity of Kubernetes, or any other size.
pub(crate) fn memory<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Quantity>, D::Error> {
    let plain =
        |given: Quantity| if milli(&given.0).is_some() { given } else { Quantity(Bytes::new(given.0).0) };
    Ok(Option::<Quantity>::deserialize(deserializer)?.map(plain))
}

/// Any Kubernetes quantity without an exponent, in thousandths, rounded up as Kubernetes does. None if the text is invalid.
pub fn milli(text: &str) -> Option<u128> {
    let unit_at = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || fraction.len() > 3 {
        return None;
    }
    let scale: u128 = match unit {
        "m" => 1,
        "" => 1000,
        "k" => 1000 * 1000,
        "M" => 1000 * 1000_u128.pow(2),
        "G" => 1000 * 1000_u128.pow(3),
        "T" => 1000 * 1000_u128.pow(4),
        "P" => 1000 * 1000_u128.pow(5),
        "Ki" => 1000 << 10,
        "Mi" => 1000 << 20,
        "Gi" => 1000 << 30,
        "Ti" => 1000 << 40,
        "Pi" => 1000 << 50,
        _ => return None,
    };
    let digits = format!("{whole}{fraction:0<3}").parse::<u128>().ok()?;
    Some(digits.checked_mul(scale)?.div_ceil(1000))
}

/// Compares two quantities. None if one of them is invalid.
pub fn compare(left: &str, right: &str) -> Option<Ordering> {
    Some(milli(left)?.cmp(&milli(right)?))
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl JsonSchema for Bytes {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Bytes".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "maxLength": 24, "pattern": PATTERN})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_binary_and_decimal() {
        assert_eq!(Bytes::new("1Gi").bytes(), Some(1 << 30));
        assert_eq!(Bytes::new("256Mi").bytes(), Some(256 << 20));
        assert_eq!(Bytes::new("1G").bytes(), Some(1_000_000_000));
        assert_eq!(Bytes::new("512").bytes(), Some(512));
        assert_eq!(Bytes::new("1.5Gi").bytes(), Some(1536 << 20));
    }

    /// A changed text would restart the members.
    #[test]
    fn members_and_volumes_get_a_whole_number_and_such_a_text_is_unchanged() {
        let passed = ["1024Mi", "1.5Gi", "256MiB", "1 gb"].map(|text| Bytes::new(text).to_string());
        assert_eq!(passed, ["1024Mi", "1536Mi", "256Mi", "1G"]);
    }

    #[test]
    fn processors_are_counted_in_thousandths() {
        assert_eq!(milli("100m"), Some(100));
        assert_eq!(milli("1.5"), Some(1500));
        assert_eq!(compare("1", "1000m"), Some(Ordering::Equal));
        assert_eq!(compare("1Gi", "1G"), Some(Ordering::Greater));
    }

    /// The API server stores `0.5m` as `1m`, and fractions of a byte in thousandths.
    #[test]
    fn amounts_are_what_the_api_server_makes_of_them() {
        assert_eq!(compare("0.5m", "1m"), Some(Ordering::Equal));
        assert_eq!(compare("12.345Gi", "13255342817280m"), Some(Ordering::Equal));
        assert_eq!(compare("999999999999.999Ti", "1099511627775998900488372224m"), Some(Ordering::Equal));
        assert_eq!(milli(&format!("{}Pi", "9".repeat(30))), None);
    }

    #[test]
    fn other_text_is_no_quantity() {
        for text in ["", "Gi", "-1", "1Zi", "1e3", "many"] {
            assert_eq!(milli(text), None, "{text}");
        }
    }
}
