//! Names in the cache for the keys of all databases, and for scripts.
//!
//! Text in database 0 is its own name, which HTTP uses too. Every other name is NUL, a letter for the space, and then
//! `t` and the text, or `x` and the bytes in hexadecimal. Names are in the log: never change this.

use std::borrow::Cow;

use crate::Reply;

pub const KEY_BYTES_MAX: usize = 1024;
const PATTERN_BYTES_MAX: usize = 256;
pub const DATABASES: u8 = 16;
/// The space after the databases. Its keys are digests.
pub const SCRIPTS: u8 = DATABASES;

/// `space`: a database or [`SCRIPTS`]. Never empty.
pub fn name(space: u8, key: &[u8]) -> Result<String, Reply> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Reply::error(format!("a key may have at most {KEY_BYTES_MAX} bytes, not {}", key.len())));
    }
    let mut name = String::new();
    write_name(space, key, &mut name);
    Ok(name)
}

/// Like [`name`], without a copy for text in database 0. None if the key is too long.
pub fn borrowed_name(space: u8, key: &[u8]) -> Option<Cow<'_, str>> {
    match str::from_utf8(key) {
        Ok(text) if is_own_name(space, key) && key.len() <= KEY_BYTES_MAX => Some(text.into()),
        _ => name(space, key).ok().map(Cow::Owned),
    }
}

fn is_own_name(space: u8, text: &[u8]) -> bool {
    space == 0 && text.first().is_some_and(|first| *first != 0)
}

/// Replaces the content of `name`.
pub fn write_name(space: u8, key: &[u8], name: &mut String) {
    name.clear();
    let text = str::from_utf8(key).ok();
    if text.is_none() || !is_own_name(space, key) {
        name.extend(['\0', char::from(b'a' + space), if text.is_some() { 't' } else { 'x' }]);
    }
    match text {
        Some(text) => name.push_str(text),
        None => name.push_str(&hex::encode(key)),
    }
}

pub fn is_in(space: u8, name: &str) -> bool {
    space_of(name) == Some(space)
}

pub(crate) fn space_of(name: &str) -> Option<u8> {
    match name.as_bytes() {
        [0, rest @ ..] => rest.first()?.checked_sub(b'a'),
        _ => Some(0),
    }
}

/// Each name of the space that [`may_begin_with`] the prefix begins with one of these. None unless the prefix is plain text.
pub(crate) fn beginnings(space: u8, prefix: &[u8]) -> Option<Vec<String>> {
    let text = str::from_utf8(prefix).ok().filter(|text| !text.is_empty() && !text.starts_with('\0'))?;
    let letter = char::from(b'a' + space);
    let mut beginnings = vec![format!("\0{letter}t{text}"), format!("\0{letter}x")];
    if space == 0 {
        beginnings.push(text.to_owned());
    }
    Some(beginnings)
}

/// Always true for a key that is not text.
pub(crate) fn may_begin_with(name: &str, prefix: &[u8]) -> bool {
    match name.as_bytes() {
        [0, _, b'x', ..] => true,
        [0, _, b't', text @ ..] | text => text.starts_with(prefix),
    }
}

/// The reverse of [`name`].
pub fn key(name: &str) -> Option<Vec<u8>> {
    match name.as_bytes() {
        [0, _, b't', text @ ..] => Some(text.to_vec()),
        [0, _, b'x', digits @ ..] => hex::decode(digits).ok(),
        [0, ..] => None,
        text => Some(text.to_vec()),
    }
}

pub fn check_pattern(pattern: &[u8]) -> Result<(), Reply> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Reply::error(format!("a pattern may have at most {PATTERN_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// What all keys that match the pattern begin with.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default()
}

/// The patterns of `SCAN`: `*`, `?`, `[a-z]`, `[^a]` and `\`.
pub fn matches(mut pattern: &[u8], mut key: &[u8]) -> bool {
    // What follows the last star, and the part of the key that the star has not taken.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            (star, pattern) = (Some((rest, key)), rest);
            continue;
        }
        let Some((byte, after)) = key.split_first() else { return pattern.is_empty() };
        (pattern, key) = match (after_byte(pattern, *byte), star) {
            (Some(rest), _) => (rest, after),
            (None, Some((rest, [_, untaken @ ..]))) => *star.insert((rest, untaken)),
            (None, _) => return false,
        };
    }
}

/// The rest of the pattern, if its first element matches the byte.
fn after_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (mut set, is_negated) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', set @ ..] => (set, true),
        [b'[', set @ ..] => (set, false),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => return (*literal == byte).then_some(rest),
    };
    let mut is_found = false;
    loop {
        let (from, to, rest) = match set {
            [] | [b']', ..] => return (is_found != is_negated).then(|| set.get(1..).unwrap_or_default()),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_found |= (*from..=*to).contains(&byte);
        set = rest;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    proptest! {
        #[test]
        fn a_name_belongs_to_one_key_of_one_space(space in 0..=SCRIPTS, given in vec(select(&b"\0abtx\xff"[..]), 0..5)) {
            let name = name(space, &given).unwrap();
            prop_assert_eq!((0..=SCRIPTS).filter(|space| is_in(*space, &name)).collect::<Vec<_>>(), [space]);
            prop_assert_eq!(key(&name), Some(given));
        }
    }
}
