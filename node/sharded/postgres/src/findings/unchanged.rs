//! Measures how long the checks have seen the same thing. Pure.

use std::time::Duration;

use super::INTERVAL;

/// It counts checks and reads no clock, so a pause of the whole pod does not count.
pub(super) struct Unchanged<T> {
    value: Option<T>,
    duration: Duration,
}

impl<T> Default for Unchanged<T> {
    fn default() -> Self {
        Self { value: None, duration: Duration::ZERO }
    }
}

impl<T: PartialEq> Unchanged<T> {
    /// Takes the result of one check, and returns for how long it has been this value. Zero for None.
    pub(super) fn observe(&mut self, value: Option<T>) -> Duration {
        let is_same = value.is_some() && value == self.value;
        self.duration = if is_same { self.duration + INTERVAL } else { Duration::ZERO };
        self.value = value;
        self.duration
    }
}
