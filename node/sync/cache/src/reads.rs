//! Reads of lines that their homes do not know of yet. A home counts them as uses, or it would evict first the values
//! that are read most.

use std::collections::BTreeMap;
use std::time::Duration;

/// How long reads are collected, unless a write to the same home takes them along.
const REPORT_AFTER: Duration = Duration::from_millis(5);
/// A report is sent at once at this size, and takes no more keys.
const REPORT_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct UnreportedReads {
    /// The report for each partition, in the format of [`crate::message::Ask::what`].
    reports: BTreeMap<u32, String>,
    /// Increases with each report that is sent.
    round: u64,
    pub(crate) due_at: Option<Duration>,
}

impl UnreportedReads {
    /// `listed_in` belongs to the line, so that its key is listed once in each round.
    pub(crate) fn add(&mut self, now: Duration, partition: u32, key: &str, listed_in: &mut Option<u64>) {
        if listed_in.replace(self.round) == Some(self.round) {
            return;
        }
        let report = self.reports.entry(partition).or_default();
        if report.len() < REPORT_BYTES {
            push_number(report, key.len());
            report.push(':');
            report.push_str(key);
            self.due_at.get_or_insert(now + REPORT_AFTER);
        } else {
            self.due_at = Some(now);
        }
    }

    /// Removes the reports of some partitions.
    pub(crate) fn take(&mut self, is_wanted: impl Fn(u32) -> bool) -> Vec<(u32, String)> {
        let reports: Vec<_> = self.reports.extract_if(.., |partition, _| is_wanted(*partition)).collect();
        self.round += reports.len() as u64;
        self.due_at = self.due_at.filter(|_| !self.reports.is_empty());
        reports
    }
}

/// Several times as fast as `write!`.
fn push_number(text: &mut String, number: usize) {
    if number >= 10 {
        push_number(text, number / 10);
    }
    text.push(char::from(b"0123456789"[number % 10]));
}

pub(crate) fn keys(mut report: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (length, rest) = report.split_once(':')?;
        let key;
        (key, report) = rest.split_at_checked(length.parse().ok()?)?;
        Some(key)
    })
}
