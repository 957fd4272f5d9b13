//! Values of the user's Secrets that a spec refers to, such as passwords.

use std::collections::BTreeMap;

use k8s_openapi::{ByteString, api::core::v1::Secret};
use quartet_crds::conditions::Reason;

use crate::children::secrets;

const CHARACTERS_MAX: usize = 256;

/// The value, or why it cannot be used.
pub fn value(
    named: &BTreeMap<String, Secret>,
    name: &str,
    key: &str,
) -> Result<ByteString, (Reason, String)> {
    let missing = |message| (Reason::SecretNotFound, message);
    let secret = named.get(name);
    let secret = secret.ok_or_else(|| missing(format!("Secret \"{name}\" not found in this namespace")))?;
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    let value = value.ok_or_else(|| missing(format!("Secret \"{name}\" has no key \"{key}\"")))?;
    if is_fit(&value.0) {
        return Ok(value.clone());
    }
    let message = format!(
        "the value of \"{key}\" in Secret \"{name}\" must have 1 to {CHARACTERS_MAX} characters, without \
         line breaks or other control characters"
    );
    Err((Reason::SecretInvalid, message))
}

/// The value in one of the operator's own Secrets. None if an edit has made it invalid.
pub fn kept(secret: &Secret, key: &str) -> Option<ByteString> {
    secrets::value(secret, key).filter(|value| is_fit(&value.0))
}

/// Ignores a byte order mark, and line breaks at the end: editors add them, and all readers strip them.
fn is_fit(value: &[u8]) -> bool {
    let text = std::str::from_utf8(value).map(quartet_input::text::line);
    text.is_ok_and(|text| {
        (1..=CHARACTERS_MAX).contains(&text.chars().count()) && !text.chars().any(char::is_control)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_a_single_line() {
        assert!(is_fit("päss wörd'\"\\".as_bytes()) && is_fit(b"word\r\n") && is_fit(&[b'x'; 256]));
        for lagging in [&b""[..], b"\n", b"a\nb", b"a\0b", b"\xff\xfe", &[b'x'; 257]] {
            assert!(!is_fit(lagging), "{lagging:?}");
        }
    }
}
