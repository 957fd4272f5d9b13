//! Reports a fault only when samples have shown it for a while.

use std::time::{Duration, Instant};

use crate::Finding;

/// A fault is reported when it has been seen for this long, and until it has not been seen for as long.
const LASTING: Duration = Duration::from_secs(15);

/// Ignores a short peak, and bridges the moments in which a used-up limit has a little room.
#[derive(Default)]
pub struct Lasting(Option<Seen>);

struct Seen {
    first: Instant,
    last: Instant,
    finding: Finding,
}

impl Lasting {
    /// Takes what one sample shows, and returns what to report.
    pub fn add(&mut self, now: Instant, finding: Option<Finding>) -> Option<Finding> {
        let before = self.0.take();
        self.0 = match finding {
            Some(finding) => Some(Seen { first: before.map_or(now, |seen| seen.first), last: now, finding }),
            None => before.filter(|seen| now - seen.last < LASTING),
        };

        self.0.as_ref().filter(|seen| seen.last - seen.first >= LASTING).map(|seen| seen.finding.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FindingKind;

    /// Each character is a sample, five seconds after the last. `x` is one with the fault.
    fn reported(samples: &str) -> String {
        let mut lasting = Lasting::default();
        let start = Instant::now();
        let report = |(number, sample): (u64, char)| {
            let finding =
                (sample == 'x').then(|| Finding::new(FindingKind::ConnectionsExhausted, "it refuses logins"));
            if lasting.add(start + Duration::from_secs(5 * number), finding).is_some() { 'x' } else { '.' }
        };
        (0..).zip(samples.chars()).map(report).collect()
    }

    #[test]
    fn a_peak_is_not_reported_and_a_short_gap_does_not_end_a_finding() {
        assert_eq!(reported("xxx...xxx..."), "............");
        assert_eq!(reported("xxxx..x....."), "...xxxxxx...");
    }
}
