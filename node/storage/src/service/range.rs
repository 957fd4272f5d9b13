//! The header `Range` (RFC 9110, section 14).

use std::ops::Range;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Also for a header that cannot be read, and for several parts.
    Whole,
    /// Not empty, and within the file.
    Part(Range<u64>),
    Unsatisfiable,
}

pub(super) fn wanted(header: &str, size_bytes: u64) -> Wanted {
    let Some((_, ranges)) = header.split_once('=').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))
    else {
        return Wanted::Whole;
    };
    let ranges = ranges.split(',').map(str::trim).filter(|range| !range.is_empty());
    let each = ranges.map(|range| one(range, size_bytes).unwrap_or(Wanted::Whole));
    let together = each.reduce(|some, next| match (some, next) {
        (Wanted::Unsatisfiable, other) | (other, Wanted::Unsatisfiable) => other,
        _ => Wanted::Whole,
    });
    together.unwrap_or(Wanted::Whole)
}

/// None if the range cannot be read.
fn one(range: &str, size_bytes: u64) -> Option<Wanted> {
    let part = match range.split_once('-')? {
        // The end of an empty file is satisfiable, but `Content-Range` cannot express it.
        ("", length) if size_bytes == 0 && number(length)? > 0 => return Some(Wanted::Whole),
        ("", length) => size_bytes.saturating_sub(number(length)?)..size_bytes,
        (first, "") => number(first)?..size_bytes,
        (first, last) => number(first)?..size_bytes.min(number(last)?.saturating_add(1)),
    };
    Some(if part.is_empty() { Wanted::Unsatisfiable } else { Wanted::Part(part) })
}

/// A number that is too large is beyond the end of every file.
fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn ranges_end_with_the_file_and_other_headers_are_ignored() {
        assert_eq!(wanted("bytes=0-", 0), Wanted::Unsatisfiable);
        assert_eq!(wanted("bytes=-99", 10), Wanted::Part(0..10));
        assert_eq!(wanted("bytes=-99", 0), Wanted::Whole);
        for ignored in
            ["bytes=0-1,3-4", "lines=1-2", "bytes", "bytes=", "bytes=-", "bytes=+1-2", "bytes=1-2-3"]
        {
            assert_eq!(wanted(ignored, 10), Wanted::Whole, "{ignored}");
        }
    }

    fn position() -> impl Strategy<Value = u128> {
        prop_oneof![8 => 0..14_u128, 1 => Just(u128::from(u64::MAX)), 1 => any::<u128>()]
    }

    /// The RFC's definition, byte by byte.
    fn selects((first, last): (Option<u128>, Option<u128>), size: u128, byte: u128) -> bool {
        match first {
            Some(first) => first <= byte && last.is_none_or(|last| byte <= last),
            None => last.is_some_and(|length| size - byte <= length),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 5000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_part_has_exactly_the_selected_bytes(
            size in 1..12_u64,
            ranges in prop::collection::vec(
                prop_oneof![
                    (position().prop_map(Some), prop::option::of(position())),
                    (Just(None), position().prop_map(Some)),
                ],
                1..4,
            ),
            (unit, comma) in ("[bB]ytes", "[ \t]?,[ ,]?"),
        ) {
            let text = |end: Option<u128>| end.map(|end| end.to_string()).unwrap_or_default();
            let texts: Vec<_> = ranges.iter().map(|(first, last)| format!("{}-{}", text(*first), text(*last))).collect();
            let bytes = |range| (0..size).filter(|byte| selects(range, size.into(), (*byte).into())).collect();
            let parts: Vec<Vec<u64>> = ranges.into_iter().map(bytes).filter(|part: &Vec<_>| !part.is_empty()).collect();
            match wanted(&format!("{unit}={}", texts.join(&comma)), size) {
                Wanted::Part(part) => prop_assert_eq!(parts, [part.collect::<Vec<_>>()]),
                Wanted::Unsatisfiable => prop_assert!(parts.is_empty()),
                Wanted::Whole => prop_assert!(parts.len() > 1),
            }
        }

        #[test]
        fn no_header_selects_nothing_or_leaves_the_file(
            header in "(bytes=)?([0-9]{0,22}[-, =]|\\PC){0,6}",
            size in prop_oneof![0..3_u64, Just(u64::MAX), any::<u64>()],
        ) {
            if let Wanted::Part(part) = wanted(&header, size) {
                prop_assert!(part.start < part.end && part.end <= size);
            }
        }
    }
}
