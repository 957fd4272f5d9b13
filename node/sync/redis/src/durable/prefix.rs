//! The prefixes of keys, such as `app:page:` in `app:page:17`.

use xxhash_rust::xxh3::xxh3_64_with_seed;

const PREFIX_BYTES_MAX: usize = 128;

/// The same for names that differ only in numbers, in digests, and in what follows their last separator.
pub(super) fn hash(name: &str) -> u64 {
    let words = name.rsplit(|it: char| !it.is_alphanumeric()).skip(1);
    let words = words
        .filter(|word| !word.contains(char::is_numeric) && word.contains(|it: char| !it.is_ascii_hexdigit()));
    words.fold(0, |hash, word| xxh3_64_with_seed(word.as_bytes(), hash))
}

/// The longest prefix that at least an eighth of the keys have, as a pattern. It is safe in YAML and in a metric's
/// label, and never has the end of a key, which may be a secret.
pub(super) fn most_common_pattern(mut keys: Vec<Vec<u8>>) -> String {
    keys.sort_unstable();
    let (mut group, mut length, mut prefix) = (&keys[..], 0, &[][..]);
    loop {
        let groups = group.chunk_by(|left, right| part(left, length) == part(right, length));
        let groups =
            groups.filter(|it| 8 * it.len() >= keys.len() && (prefix.is_empty() || it.first() != it.last()));
        let groups = groups.filter_map(|it| Some((it, part(&it[0], length)?)));
        let Some((largest, next)) = groups.max_by_key(|(it, _)| it.len()) else { break };
        (group, length) = (largest, length + next.len());
        // A number at the end is usually part of an ID or an address.
        if next.iter().any(|byte| byte.is_ascii_alphabetic() || !byte.is_ascii()) {
            prefix = &group[0][..length.min(PREFIX_BYTES_MAX)];
        }
    }
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !br#"*[]\"',"#.contains(&byte);
    prefix.iter().map(|byte| if is_plain(*byte) { char::from(*byte) } else { '?' }).chain(['*']).collect()
}

/// The part from `start` through the next separator, or else the letters before a number.
fn part(key: &[u8], start: usize) -> Option<&[u8]> {
    let rest = key.get(start..)?;
    let separator = rest.iter().position(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric());
    let end =
        separator.map(|at| at + 1).or_else(|| rest.iter().position(u8::is_ascii_digit).filter(|at| *at > 0));
    rest.get(..end?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pattern_matches_the_most_common_keys_and_not_their_neighbors() {
        for (common, expected) in [
            ("app:page:", "app:page:*"),
            ("app:1:views.cache.", "app:1:views.cache.*"),
            ("limit/10.0.0.", "limit/*"),
            ("seen", "seen*"),
            ("a\"\n*ä:", "a?????:*"),
            ("", "*"),
        ] {
            let keys = (0..100).map(|at| format!("{}{at}", if at < 10 { "app:lock:" } else { common }));
            assert_eq!(most_common_pattern(keys.map(String::into_bytes).collect()), expected);
        }
    }
}
