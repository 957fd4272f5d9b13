//! Uses what the kernel has in memory, and never waits for the disk. That saves handing the work to another thread.

use std::fs::File;
use std::path::Path;

/// None if the path is not in memory, or the system cannot tell.
pub(super) fn open(path: &Path) -> Option<File> {
    cfg_select! {
        target_os = "linux" => {
            use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
            // Writing the time of access could wait for the disk.
            let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOATIME;
            openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED).ok().map(File::from)
        }
        _ => {
            let _ = path;
            None
        }
    }
}

/// Whether the whole buffer was filled.
pub(super) fn read(file: &File, buffer: &mut [u8], from: u64) -> bool {
    cfg_select! {
        target_os = "linux" => {
            use rustix::io::{ReadWriteFlags, preadv2};
            Ok(buffer.len()) == preadv2(file, &mut [std::io::IoSliceMut::new(buffer)], from, ReadWriteFlags::NOWAIT)
        }
        _ => {
            let _ = (file, buffer, from);
            false
        }
    }
}

/// Starts to write these new bytes to the disk, so that a later sync has less to wait for.
pub(super) fn start_writing(file: &File, from: u64, length: u64) {
    cfg_select! {
        target_os = "linux" => {
            // Linux keeps the pages that are not on the disk yet. The sync reports errors.
            let _ = rustix::fs::fadvise(file, from, length.try_into().ok(), rustix::fs::Advice::DontNeed);
        }
        _ => {
            let _ = (file, from, length);
        }
    }
}
