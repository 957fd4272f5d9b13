//! Durations and sizes: decimal numbers with units, in any case. The arithmetic is exact.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
/// Nanoseconds of each unit.
const TIME_UNITS: [(&[&str], u128); 7] = [
    (&["ns"], 1),
    (&["us", "µs"], 1000),
    (&["ms", "msec", "millisecond", "milliseconds"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["d", "day", "days"], 86_400 * SECOND),
];
/// Bytes of each unit, as Kubernetes writes it. The largest first.
const SIZE_UNITS: [(&str, u64); 9] = [
    ("Ti", 1 << 40),
    ("T", 1_000_000_000_000),
    ("Gi", 1 << 30),
    ("G", 1_000_000_000),
    ("Mi", 1 << 20),
    ("M", 1_000_000),
    ("Ki", 1 << 10),
    ("k", 1000),
    ("", 1),
];

/// The sum of numbers with units: `250ms`, `1.5s`, `1m30s`, `2 min`, `7d`. The milliseconds of the result fit in a `u64`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration like 250ms, 1.5s, 1m30s or 1h");
    let (mut rest, mut sum) = (text.trim(), 0_u128);
    loop {
        let (number, unit, after) = split(rest);
        let unit = unit.to_lowercase();
        let (_, nanos) = TIME_UNITS.iter().find(|(names, _)| names.contains(&&*unit)).ok_or_else(wrong)?;
        sum = times(number, *nanos).and_then(|part| sum.checked_add(part)).ok_or_else(wrong)?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    let millis = u64::try_from(sum / 1_000_000).map_err(|_| wrong())?;
    Ok(Duration::from_millis(millis) + Duration::from_nanos((sum % 1_000_000) as u64))
}

/// Bytes: `1048576`, `1.5Gi`, `256MiB`, `2 GB`. Units with `i` are powers of 1024, the others of 1000. Rounded up.
pub fn size(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a size like 64Mi, 1.5Gi, 256MiB or 1048576");
    let (number, unit, "") = split(text.trim()) else { return Err(wrong()) };
    if unit == "m" {
        // Thousandths in Kubernetes, mebibytes in Docker and Java.
        return Err(format!("{text:?} is ambiguous; write {number}Mi or {number}M"));
    }
    let unit = unit.strip_suffix(['b', 'B']).unwrap_or(unit);
    let (_, bytes) = SIZE_UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)).ok_or_else(wrong)?;
    times(number, u128::from(*bytes)).and_then(|bytes| u64::try_from(bytes).ok()).ok_or_else(wrong)
}

/// A whole number with the largest unit that is exact: `1536Mi`. Kubernetes and [`size`] read it.
pub fn plain_size(bytes: u64) -> String {
    let exact = SIZE_UNITS.iter().find(|(_, unit)| bytes >= *unit && bytes.is_multiple_of(*unit));
    exact.map_or_else(|| "0".to_owned(), |(name, unit)| format!("{}{name}", bytes / unit))
}

/// The first number, its unit, and the rest.
fn split(text: &str) -> (&str, &str, &str) {
    let (number, rest) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
    (number, unit, rest.trim_start())
}

/// `number` × `unit`, rounded up. None if it is no decimal number, or too large.
fn times(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    Some(digits.checked_mul(unit)?.div_ceil(divisor))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn durations_are_sums_of_numbers_with_units() {
        for (text, millis) in [
            ("250ms", 250),
            ("30 s", 30_000),
            ("5M", 300_000),
            (" 7d\r\n", 604_800_000),
            ("1m30s", 90_000),
            ("1h 30m", 5_400_000),
            ("1.5s", 1500),
            (".5s", 500),
            ("0.1h", 360_000),
            ("2 Minutes", 120_000),
            ("0s", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for wrong in ["", "30", "s", "-1s", "1m30", "1,5s", "1.2.3s", ".s", "30x", "999999999999999999d"] {
            assert!(duration(wrong).unwrap_err().contains("like 250ms"), "{wrong}");
        }
    }

    #[test]
    fn sizes_are_bytes_or_have_a_unit() {
        for (text, bytes) in [
            ("1048576", 1 << 20),
            ("512Ki", 512 << 10),
            ("1G", 1_000_000_000),
            ("1.5Gi", 1536 << 20),
            ("256MiB", 256 << 20),
            ("256 mib", 256 << 20),
            ("2 GB", 2_000_000_000),
            ("4K", 4000),
            ("7B", 7),
            ("0.1Ki", 103),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for wrong in ["", "Mi", "-1", "1,5Gi", "1Xi", "1Gi1", "1BB", "1iB", "99999999999Ti"] {
            assert!(size(wrong).unwrap_err().contains("like 64Mi"), "{wrong}");
        }
        assert!(size("256m").unwrap_err().contains("write 256Mi or 256M"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_duration_is_read_as_the_standard_library_writes_it(nanos: u64) {
            let written = Duration::from_nanos(nanos);
            prop_assert_eq!(duration(&format!("{written:?}")), Ok(written));
        }

        #[test]
        fn a_plain_size_is_exact(number: u32, shift in 0..32) {
            let bytes = u64::from(number) << shift;
            prop_assert_eq!(size(&plain_size(bytes)), Ok(bytes));
        }

        #[test]
        fn errors_quote_the_text(text in "([0-9.]{0,45}[ a-zA-Zµ-]{0,3}|\\PC){0,4}") {
            for error in [duration(&text).err(), size(&text).err()].into_iter().flatten() {
                let quoted = format!("{text:?}");
                prop_assert!(error.starts_with(&quoted));
            }
        }
    }
}
