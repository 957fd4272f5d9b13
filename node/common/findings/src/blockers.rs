//! Decides when waits for locks are `SessionsBlocked`, for both databases. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::Finding;

/// Clients must wait behind the same transaction in every sample for this long.
const LASTING: Duration = Duration::from_mins(1);
/// A finding must not come and go while its clients time out and try again.
const BRIDGED: Duration = Duration::from_secs(15);

/// The transactions that clients wait behind, by a text that differs for each transaction.
#[derive(Default)]
pub struct Blockers(BTreeMap<String, Blocker>);

struct Blocker {
    first: Instant,
    last: Instant,
    finding: Finding,
}

impl Blockers {
    /// Takes the first blockers of one sample, each with its finding. Returns that of the oldest one, if it has lasted.
    pub fn observe(
        &mut self,
        now: Instant,
        sample: impl IntoIterator<Item = (String, Finding)>,
    ) -> Option<Finding> {
        for (transaction, finding) in sample {
            self.0.entry(transaction).or_insert(Blocker { first: now, last: now, finding }).last = now;
        }
        self.0.retain(|_, blocker| {
            blocker.last == now || (blocker.has_lasted() && now - blocker.last < BRIDGED)
        });

        let oldest =
            self.0.values().filter(|blocker| blocker.has_lasted()).min_by_key(|blocker| blocker.first);
        oldest.map(|blocker| blocker.finding.clone())
    }
}

impl Blocker {
    fn has_lasted(&self) -> bool {
        self.last - self.first >= LASTING
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FindingKind;

    /// Each character is a sample, 10 s after the last one. A letter is a transaction that clients wait behind.
    fn reported(samples: &str) -> String {
        let mut blockers = Blockers::default();
        let start = Instant::now();
        let report = |(number, name): (u64, char)| {
            let blocker = (name.to_string(), Finding::new(FindingKind::SessionsBlocked, name));
            let found =
                blockers.observe(start + Duration::from_secs(10 * number), (name != '.').then_some(blocker));
            found.map_or(".".to_owned(), |finding| finding.cause)
        };
        (0..).zip(samples.chars()).map(report).collect()
    }

    #[test]
    fn only_the_same_transaction_in_every_sample_of_a_minute_is_reported() {
        assert_eq!(reported("aaaaaaaa.a..."), "......aaaaa..");
        assert_eq!(reported("aaabbbcccdddd"), ".............", "a queue that advances");
        assert_eq!(reported("aaaaaa.aaaaaa"), ".............");
    }
}
