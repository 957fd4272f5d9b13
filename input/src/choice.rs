//! Names of enum values, in any case.

use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error, IntoDeserializer, Visitor};

/// For a field that is an enum without data, or an `Option` of one: `#[serde(deserialize_with = "any_case")]`.
pub fn any_case<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    let name = Option::<String>::deserialize(deserializer)?;
    T::deserialize(Name { name, error: PhantomData })
}

struct Name<E> {
    name: Option<String>,
    error: PhantomData<E>,
}

impl<'de, E: Error> Deserializer<'de> for Name<E> {
    type Error = E;

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, E> {
        let name = self.name.as_deref().unwrap_or("null");
        let known = variants.iter().find(|variant| variant.eq_ignore_ascii_case(name.trim()));
        visitor.visit_enum(known.copied().unwrap_or(name).into_deserializer())
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        if self.name.is_some() { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    enum Policy {
        IfNotPresent,
        Never,
    }

    #[test]
    fn a_name_is_read_in_any_case_and_an_unknown_one_lists_the_others() {
        for name in ["IfNotPresent", "ifnotpresent", " IFNOTPRESENT\n"] {
            assert_eq!(any_case::<_, Policy>(json!(name)).unwrap(), Policy::IfNotPresent);
        }
        assert_eq!(any_case::<_, Option<Policy>>(json!("never")).unwrap(), Some(Policy::Never));
        assert_eq!(any_case::<_, Option<Policy>>(Value::Null).unwrap(), None);
        let error = any_case::<_, Policy>(json!("Often")).unwrap_err().to_string();
        assert_eq!(error, "unknown variant `Often`, expected `IfNotPresent` or `Never`");
    }
}
