//! A manager's own files on its volume.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::Path;

/// Keeps other managers away while the returned file is open. None if another one has the lock.
pub fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::create(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// None if the file does not exist.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Replaces a file atomically and durably, through `.NAME.new` in the same folder.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut name = OsString::from(".");
    name.extend(path.file_name());
    name.push(".new");
    let partial = path.with_file_name(name);

    let mut file = File::create(&partial)?;
    file.write_all(content)?;
    file.sync_all()?;

    fs::rename(&partial, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Deletes a file or a whole folder, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The size of the files below a folder, as a measure of progress. It skips what it cannot read, and ends after 100,000 files.
pub fn folder_bytes(folder: &Path) -> u64 {
    sum_files(folder, &mut 100_000)
}

fn sum_files(folder: &Path, files_left: &mut usize) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let mut sum = 0;
    for entry in entries.flatten() {
        if *files_left == 0 {
            break;
        }
        *files_left -= 1;
        // Does not follow symlinks.
        let Ok(kind) = entry.metadata() else { continue };
        sum += if kind.is_dir() { sum_files(&entry.path(), files_left) } else { kind.len() };
    }
    sum
}
