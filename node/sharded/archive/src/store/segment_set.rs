//! Which files of WAL an archive has. A busy month has millions, so consecutive segments are held as one range. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{segment_name, segment_of};

/// From a sorted listing, it grows only with the number of timelines and gaps.
#[derive(Default)]
pub(super) struct SegmentSet {
    /// The end of each range, by its timeline and its start. Ranges do not touch.
    ranges: BTreeMap<(u32, u64), u64>,
    /// The timelines that have a history file.
    histories: BTreeSet<u32>,
}

impl SegmentSet {
    /// `name`: of any object in the folder of the WAL.
    pub(super) fn insert(&mut self, name: &str) {
        if let Some(timeline) = name.strip_suffix(".history") {
            self.histories.extend(u32::from_str_radix(timeline, 16).ok());
        } else if let Some((timeline, number)) = segment_of(name) {
            let range = self.range_at(timeline, number);
            if range.end == number {
                let end = self.ranges.remove(&(timeline, number + 1)).unwrap_or(number + 1);
                self.ranges.insert((timeline, range.start), end);
            }
        }
    }

    /// The name of the first file that is missing to replay these segments.
    pub(super) fn first_missing(&self, timeline: u32, numbers: Range<u64>) -> Option<String> {
        let gap = self.range_at(timeline, numbers.start).end;
        if gap < numbers.end {
            return Some(segment_name(timeline, gap));
        }
        history_name(timeline).filter(|_| !self.histories.contains(&timeline))
    }

    /// The range that contains this segment or ends just before it. Otherwise an empty one at its place.
    fn range_at(&self, timeline: u32, number: u64) -> Range<u64> {
        match self.ranges.range((timeline, 0)..=(timeline, number)).next_back() {
            Some((&(_, start), &end)) if end >= number => start..end,
            _ => number..number,
        }
    }
}

/// The first timeline has no history.
pub(super) fn history_name(timeline: u32) -> Option<String> {
    (timeline > 1).then(|| format!("{timeline:08X}.history"))
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;

    fn object(timeline: u32, number: u64) -> String {
        let segment = segment_name(timeline, number);
        format!("{}/{segment}-abc.zst", &segment[..16])
    }

    #[test]
    fn a_long_archive_takes_one_range_for_each_timeline_and_gap() {
        let mut set = SegmentSet::default();
        for (timeline, numbers) in [(1, 1..30_000), (2, 30_000..40_000), (2, 40_001..60_000)] {
            for number in numbers {
                set.insert(&object(timeline, number));
                assert!(set.ranges.len() <= 3);
            }
        }

        assert_eq!(set.first_missing(1, 1..30_000), None);
        assert_eq!(set.first_missing(2, 30_000..60_000), Some(segment_name(2, 40_000)));
        assert_eq!(set.first_missing(2, 30_000..40_000).unwrap(), "00000002.history");
    }

    #[test]
    fn a_listing_with_gaps_and_repetitions_in_any_order_gives_the_answers_of_a_plain_set() {
        for seed in 0..100 {
            let mut set = SegmentSet::default();
            let mut plain = BTreeSet::new();
            set.insert("00000002.history");
            for step in 0..seed {
                let random = xxh3_64_with_seed(&u64::to_le_bytes(step), seed);
                let (timeline, number) = (1 + u32::from(random > u64::MAX / 2), 250 + random % 12);
                set.insert(&object(timeline, number));
                plain.insert((timeline, number));
            }

            for timeline in [1, 2] {
                for numbers in (249..264).flat_map(|start| (start..264).map(move |end| start..end)) {
                    let missing = numbers.clone().find(|number| !plain.contains(&(timeline, *number)));
                    let missing = missing.map(|number| segment_name(timeline, number));
                    assert_eq!(set.first_missing(timeline, numbers), missing, "seed {seed}");
                }
            }
        }
    }
}
