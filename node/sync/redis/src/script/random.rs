//! The random numbers of one call. Lua's own come from C's `rand`, whose state all scripts of a process would share.
//!
//! This is the additive generator of glibc's `random_r.c`, so a seed gives the same numbers as in Lua on Linux.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

/// Each number is the sum of those that came so many places before it.
const LONG_LAG: usize = 31;
const SHORT_LAG: usize = 3;

#[derive(Default)]
pub(super) struct Random {
    /// The oldest first. Empty until there is a seed.
    recent: VecDeque<u32>,
}

impl Random {
    /// `math.randomseed`.
    pub(super) fn seed(&mut self, seed: f64) {
        let first = match integer(seed) {
            0 => 1,
            other => other,
        };
        let multiply =
            |word: &i32| i32::try_from((i64::from(*word) * 16807).rem_euclid(i32::MAX.into())).ok();
        self.recent =
            std::iter::successors(Some(first), multiply).take(LONG_LAG).map(i32::cast_unsigned).collect();
        self.recent.rotate_left(SHORT_LAG);

        for _ in 0..10 * LONG_LAG {
            self.advance();
        }
    }

    /// `math.random`, with valid arguments.
    pub(super) fn draw(&mut self, first: Option<f64>, second: Option<f64>) -> f64 {
        if self.recent.is_empty() {
            let [a, b, c, d, ..] = RandomState::new().hash_one(0).to_le_bytes();
            self.seed(i32::from_le_bytes([a, b, c, d]).into());
        }

        let fraction = f64::from((self.advance() >> 1).cast_signed() % i32::MAX) / f64::from(i32::MAX);
        let (low, high) = match (first, second) {
            (None, _) => return fraction,
            (Some(high), None) => (1.0, f64::from(integer(high))),
            (Some(low), Some(high)) => (f64::from(integer(low)), f64::from(integer(high))),
        };
        (fraction * (high - low + 1.0)).floor() + low
    }

    fn advance(&mut self) -> u32 {
        let next = self.recent[0].wrapping_add(self.recent[LONG_LAG - SHORT_LAG]);
        self.recent.pop_front();
        self.recent.push_back(next);
        next
    }
}

#[expect(clippy::cast_possible_truncation, reason = "as in Lua")]
fn integer(number: f64) -> i32 {
    number as i64 as i32
}
