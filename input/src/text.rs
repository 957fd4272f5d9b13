//! Text as editors and shells save it, and text in URLs.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Deserializer};

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The text without a byte order mark.
pub fn unmarked(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// A value that was saved as a file, such as a password: without a byte order mark, and without line breaks at the end.
pub fn line(text: &str) -> &str {
    unmarked(text).trim_end_matches(['\r', '\n'])
}

/// For an optional field that people paste a file into: `#[serde(default, deserialize_with = "pasted")]`.
pub fn pasted<'de, D: Deserializer<'de>, T: From<String> + Default>(deserializer: D) -> Result<T, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.map_or_default(|text| unmarked(&text).to_owned().into()))
}

/// Reads UTF-8, or UTF-16 that has a byte order mark, which Windows PowerShell writes. The result has no mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors { Err(format!("it is not valid {}", encoding.name())) } else { Ok(text) }
}

/// Percent-encodes text as one part of a URL: a segment of the path, a value in the query, a user or a password.
pub fn in_url(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn other_encodings_are_refused_with_the_cause() {
        assert_eq!(decode(b"caf\xe9").unwrap_err(), "it is not valid UTF-8");
        assert!(decode(b"\xff\xfea\0b").unwrap_err().contains("UTF-16"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn text_is_the_same_in_every_encoding(text in "[^\u{feff}]{0,20}") {
            let marked = format!("\u{feff}{text}");
            let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            for saved in [text.clone().into(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                prop_assert_eq!(decode(&saved).unwrap(), &*text);
            }
        }
    }
}
