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

/// Whether rewound data lacks WAL between its last common checkpoint with the primary and `consistent_at`. `pg_rewind`
/// succeeds even then. It has copied all WAL of the primary, so the server would wait for the rest without end.
pub(crate) fn is_missing(data: &Path, consistent_at: u64) -> bool {
    let label = fs::read_to_string(data.join("backup_label")).unwrap_or_default();
    let files = fs::read_dir(data.join("pg_wal")).into_iter().flatten().flatten();
    let names: Vec<String> = files.filter_map(|file| file.file_name().into_string().ok()).collect();
    has_gap(&label, consistent_at, &names)
}

fn has_gap(label: &str, end: u64, names: &[String]) -> bool {
    let start = label.lines().find_map(|line| line.strip_prefix("START WAL LOCATION: ")?.split(' ').next());
    // There is no label if there was nothing to rewind.
    let Some(Lsn(start)) = start.and_then(|start| start.parse().ok()) else { return false };
    let present: BTreeSet<u64> = names.iter().filter_map(|name| segment(name)).collect();
    (start / SEGMENT_BYTES..end.div_ceil(SEGMENT_BYTES)).any(|segment| !present.contains(&segment))
}

/// A name has eight hexadecimal digits each for the timeline, the 4 GiB of WAL, and the segment in these.
fn segment(name: &str) -> Option<u64> {
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok();
    Some((number(name.get(8..16)?)? << 32) / SEGMENT_BYTES + number(name.get(16..)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_segment_from_the_checkpoint_to_the_consistent_point_is_needed() {
        let label =
            "START WAL LOCATION: 0/FE000028 (file 0000000100000000000000FE)\nBACKUP METHOD: pg_rewind\n";
        let all = ["0000000100000000000000FE", "0000000200000000000000FF", "000000020000000100000000"];
        let all = all.map(str::to_owned);
        assert!(!has_gap(label, 0x1_0100_0000, &all));
        assert!(has_gap(label, 0x1_0100_0001, &all));
        for gone in 0..all.len() {
            let mut names = all.clone();
            names[gone] = "00000002.history".into();
            assert!(has_gap(label, 0x1_0000_0010, &names), "{gone}");
        }
        assert!(!has_gap("", 0x1_0000_0010, &[]));
    }
}
