//! The timelines of a primary, and whether it can continue an archive. Pure.

use quartet_client::database::Lsn;

use crate::End;
use crate::store::SEGMENT_BYTES;

#[derive(Clone)]
pub struct History {
    pub timeline: u32,
    /// The earlier timelines with their ends, oldest first.
    earlier: Vec<(u32, u64)>,
}

impl History {
    /// `text`: the history file of `timeline`.
    pub fn parse(timeline: u32, text: &str) -> Self {
        let entry = |line: &str| {
            let mut words = line.split_whitespace();
            Some((words.next()?.parse().ok()?, words.next()?.parse::<Lsn>().ok()?.0))
        };
        Self { timeline, earlier: text.lines().filter_map(entry).collect() }
    }

    /// Whether everything in the archive is part of this history. Two primaries can get the same timeline, so its writer
    /// counts, too. `writer`: the incarnation that has written the archive's timeline in this history, if that is known.
    pub fn continues(&self, end: &End, own: u64, writer: Option<u64>) -> bool {
        let reaches = |(timeline, until): &(u32, u64)| *timeline == end.timeline && *until >= end.position.0;
        (end.timeline, end.writer) == (self.timeline, own)
            || writer == Some(end.writer) && self.earlier.iter().any(reaches)
    }

    /// The file of the segment that starts here. A segment in which a timeline ends belongs to the next one.
    pub fn segment(&self, start: u64) -> String {
        let earlier = self.earlier.iter().find(|(_, until)| start + SEGMENT_BYTES <= *until);
        let timeline = earlier.map_or(self.timeline, |(timeline, _)| *timeline);
        format!("{timeline:08X}{:08X}{:08X}", start >> 32, (start & 0xFFFF_FFFF) / SEGMENT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::Stanza;

    fn history() -> History {
        History::parse(
            4,
            "1\t0/3000000\tno recovery target specified\n\n2\t1/50000A0\tno recovery target specified\n",
        )
    }

    #[test]
    fn a_segment_has_the_timeline_that_has_completed_it() {
        for (start, name) in [
            (0x200_0000, "000000010000000000000002"),
            (0x300_0000, "000000020000000000000003"),
            (0x1_0400_0000, "000000020000000100000004"),
            (0x1_0500_0000, "000000040000000100000005"),
        ] {
            assert_eq!(history().segment(start), name);
        }
    }

    #[test]
    fn an_archive_with_wal_of_another_history_is_not_continued() {
        let continues = |timeline, writer, position| {
            let end = End {
                stanza: Stanza::new(0, Timestamp::UNIX_EPOCH),
                timeline,
                writer,
                position: Lsn(position),
            };
            history().continues(&end, 7, Some(6))
        };
        assert!(continues(4, 7, 0x1_0900_0000) && continues(2, 6, 0x1_0500_0000));
        assert!(!continues(2, 6, 0x1_0600_0000), "the old primary has archived more than this one received");
        assert!(!continues(4, 8, 0) && !continues(2, 8, 0), "another instance had the same timeline");
        assert!(!continues(3, 6, 0) && !continues(5, 7, 0));
    }
}
