//! The sums of `INCRBYFLOAT`. Redis adds with more precision than `f64` and prints 17 decimal places, so that 0.1 + 0.2
//! is 0.3. Decimal numbers give the same, without the noise that Redis has from the 19th digit on.

use bytes::Bytes;

use crate::Reply;

const PLACES: usize = 17;
const TEXT_BYTES_MAX: usize = 5 << 10;

#[derive(Clone, Copy)]
pub(crate) struct Float {
    pub(crate) rounded: f64,
    /// In units of the last place. None if it is too large.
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

fn scaled(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<PLACES$}").parse().ok().filter(|_| fraction.len() <= PLACES)
}
