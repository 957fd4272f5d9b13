//! The space that can be freed on a full volume: a reserve file, and files that recovery does not need.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::space::Space;

const RESERVE: &str = "manager/reserve";
const SEGMENT_BYTES: u64 = 16 << 20;

/// `root`: the directory of the volume.
pub(crate) fn measure(root: &Path) -> Space {
    let Ok(space) = statvfs(root) else { return Space::default() };
    let (total, free) = (space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize);
    let reserved = fs::metadata(root.join(RESERVE)).is_ok_and(|file| file.len() > 0);
    Space { total, free, reserved }
}

pub(crate) fn create(root: &Path, bytes: u64) -> io::Result<()> {
    let mut file = File::create(root.join(RESERVE))?;
    let created = match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(0).take(bytes), &mut file).map(drop),
        other => other.map_err(io::Error::from),
    };
    created.inspect_err(|_| release(root))
}

pub(crate) fn release(root: &Path) {
    let _ = fs::remove_file(root.join(RESERVE));
}

/// Deletes temporary files, and segments of WAL that are unused or end before `redo`. PostgreSQL must not run.
///
/// A standby that still needs the old segments is copied again.
pub(crate) fn prune(data: &Path, redo: u64) {
    let _ = fs::remove_dir_all(data.join("base/pgsql_tmp"));
    // After a copy or a rewind, recovery starts at the position in this file.
    let redo = if matches!(data.join("backup_label").try_exists(), Ok(false)) { redo } else { 0 };
    for entry in fs::read_dir(data.join("pg_wal")).into_iter().flatten().flatten() {
        let Some(start) = entry.file_name().to_str().and_then(segment_start) else { continue };
        if start + SEGMENT_BYTES <= redo || first_page(&entry.path()).is_ok_and(|page| page < start) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The position that the name of a segment stands for.
fn segment_start(name: &str) -> Option<u64> {
    let part = |at: usize| u64::from_str_radix(name.get(at..at + 8)?, 16).ok();
    (name.len() == 24).then_some((part(8)? << 32) + part(16)? * SEGMENT_BYTES)
}

/// `xlp_pageaddr` of the first page. It is 0 in a new segment, and an earlier position in a recycled one.
fn first_page(segment: &Path) -> io::Result<u64> {
    let mut header = [[0; 8]; 2];
    File::open(segment)?.read_exact(header.as_flattened_mut())?;
    Ok(u64::from_ne_bytes(header[1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wal_that_recovery_needs_is_never_deleted() {
        let data = tempfile::tempdir().unwrap();
        let wal = data.path().join("pg_wal");
        fs::create_dir(&wal).unwrap();
        let name = |number: u64| format!("0000000200000001{number:08X}");
        let start = |number: u64| (1 << 32) + number * SEGMENT_BYTES;
        for (number, page) in [(1, start(1)), (2, start(2)), (3, start(3)), (4, start(0)), (5, 0)] {
            fs::write(wal.join(name(number)), [[0; 8], page.to_ne_bytes()].concat()).unwrap();
        }
        fs::write(wal.join("00000002.history"), "").unwrap();
        let left = || (1..=5).filter(|number| wal.join(name(*number)).exists()).collect::<Vec<_>>();
        fs::write(data.path().join("backup_label"), "").unwrap();
        prune(data.path(), start(3) - 1);
        assert_eq!(left(), [1, 2, 3]);
        fs::remove_file(data.path().join("backup_label")).unwrap();
        prune(data.path(), start(3) - 1);
        assert_eq!(left(), [2, 3]);
        assert!(wal.join("00000002.history").exists());
    }
}
