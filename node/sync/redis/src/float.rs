//! The sums of `INCRBYFLOAT`. Redis adds with more precision than `f64` and prints 17 decimal places, so that 0.1 + 0.2
//! is 0.3. Decimal numbers give the same, without the noise that Redis has from the 19th digit on.
//!
//! The scores of sorted sets are plain doubles.

use bytes::Bytes;

use crate::Reply;

const PLACES: usize = 17;
const TEXT_BYTES_MAX: usize = 5 << 10;

#[derive(Clone, Copy)]
pub(crate) struct Float {
    pub(crate) rounded: f64,
    /// The number in units of the last place. None if it is too large.
    exact: Option<i128>,
}

impl Float {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, Reply> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() < TEXT_BYTES_MAX).unwrap_or_default();
        let rounded = text.parse().ok().filter(|number: &f64| !number.is_nan());
        let rounded = rounded.ok_or_else(|| Reply::error("value is not a valid float"))?;
        let exact = scaled(text)
            .or_else(|| scaled(&rounded.to_string()))
            .or_else(|| scaled(&format!("{rounded:.PLACES$}")));
        Ok(Self { rounded, exact })
    }

    pub(crate) fn plus(self, other: Self) -> Result<Bytes, Reply> {
        let Some(sum) = self.exact.zip(other.exact).and_then(|(left, right)| left.checked_add(right)) else {
            let sum = Some(self.rounded + other.rounded).filter(|sum| sum.is_finite());
            return sum
                .map(|sum| sum.to_string().into())
                .ok_or_else(|| Reply::error("increment would produce NaN or Infinity"));
        };
        let mut digits = format!("{:01$}", sum.unsigned_abs(), PLACES + 1);
        digits.insert(digits.len() - PLACES, '.');
        Ok([if sum < 0 { "-" } else { "" }, digits.trim_end_matches('0').trim_end_matches('.')]
            .concat()
            .into())
    }
}

/// Refuses a number that is too large or too small for a double.
pub(crate) fn parse_score(text: &[u8]) -> Result<f64, Reply> {
    let mut digits = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let has_digits = digits.any(|digit| (b'1'..=b'9').contains(digit));
    match str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok()) {
        Some(score) if score.is_normal() || score.is_subnormal() => Ok(score),
        Some(score) if !score.is_nan() && !has_digits => Ok(score),
        _ => Err(Reply::error("value is not a valid float")),
    }
}

/// The format `%.17g` of C, which Redis 7.0 uses.
pub(crate) fn score_text(score: f64) -> String {
    let scientific = format!("{score:.16e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let trimmed = |text: &str| text.trim_end_matches('0').trim_end_matches('.').to_owned();
    match usize::try_from(16 - exponent) {
        Ok(0) => format!("{score:.0}"),
        Ok(places @ 1..=20) => trimmed(&format!("{score:.places$}")),
        _ => format!("{}e{exponent:+03}", trimmed(digits)),
    }
}

fn scaled(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<PLACES$}").parse().ok().filter(|_| fraction.len() <= PLACES)
}
