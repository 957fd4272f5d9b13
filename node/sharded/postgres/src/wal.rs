//! The WAL files in a data directory.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use quartet_client::database::Lsn;

/// `initdb`'s default.
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;

/// The space that all segments take, including unused ones.
pub(crate) fn size(data: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for file in fs::read_dir(data.join("pg_wal"))? {
        if file?.file_name().to_str().and_then(segment).is_some() {
            bytes += SEGMENT_BYTES;
        }
    }
    Ok(bytes)
}

/// Where the replay of restored or rewound data starts.
pub(crate) fn replay_start(data: &Path) -> Option<u64> {
    let label = fs::read_to_string(data.join("backup_label")).ok()?;
    let start =
        label.lines().find_map(|line| line.strip_prefix("START WAL LOCATION: ")?.split(' ').next())?;
    start.parse().ok().map(|Lsn(start)| start)
}

/// Whether rewound data lacks WAL between its last common checkpoint with the primary and `consistent_at`. `pg_rewind`
/// succeeds even then. It has copied all WAL of the primary, so the server would wait for the rest without end.
pub(crate) fn is_missing(data: &Path, consistent_at: u64) -> bool {
    let files = fs::read_dir(data.join("pg_wal")).into_iter().flatten().flatten();
    let names: Vec<String> = files.filter_map(|file| file.file_name().into_string().ok()).collect();
    // There is no label if there was nothing to rewind.
    replay_start(data).is_some_and(|start| has_gap(start, consistent_at, &names))
}

/// Segments after the newest one were created during the rewind. The primary streams them.
fn has_gap(start: u64, end: u64, names: &[String]) -> bool {
    let present: BTreeSet<u64> = names.iter().filter_map(|name| segment(name)).collect();
    let first = start / SEGMENT_BYTES;
    let newest = present.last().map_or(first, |newest| first.max(*newest));
    (first..end.div_ceil(SEGMENT_BYTES).min(newest + 1)).any(|segment| !present.contains(&segment))
}

/// A name has eight hexadecimal digits each for the timeline, the 4 GiB of WAL, and the segment in these.
pub(crate) fn segment(name: &str) -> Option<u64> {
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok();
    Some((number(name.get(8..16)?)? << 32) / SEGMENT_BYTES + number(name.get(16..)?)?)
}

/// The timeline in the name of a segment.
pub(crate) fn timeline(name: &str) -> Option<u32> {
    u32::from_str_radix(name.get(..8)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segments_that_the_primary_has_removed_are_missing() {
        let start = 0xFE00_0028;
        let all = ["0000000100000000000000FE", "0000000200000000000000FF", "000000020000000100000000"];
        let all = all.map(str::to_owned);
        for end in [0x1_0000_0010, 0x1_0500_0000] {
            assert!(!has_gap(start, end, &all));
            assert!(has_gap(start, end, &[]));
            for gone in 0..2 {
                let mut names = all.clone();
                names[gone] = "00000002.history".into();
                assert!(has_gap(start, end, &names), "{gone}");
            }
        }
    }
}
