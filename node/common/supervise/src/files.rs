//! Mounted settings, passwords and tokens, which can change at any time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::watch;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {path}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} has an unexpected format")]
    Unreadable { path: PathBuf, source: serde_json::Error },
    /// The error, with the path.
    #[error("{0}")]
    Wrong(String),
}

const INTERVAL: Duration = Duration::from_secs(1);
const BYTES_MAX: u64 = 1 << 20;

/// Reads a file, without a byte order mark and line breaks at the end.
pub fn text(path: &Path) -> Result<String, FileError> {
    let failed = |source| FileError::Read { path: path.to_owned(), source };
    let size = std::fs::metadata(path).map_err(failed)?.len();
    if size > BYTES_MAX {
        return Err(failed(io::Error::new(io::ErrorKind::FileTooLarge, format!("{size} bytes"))));
    }
    let text = std::fs::read_to_string(path).map_err(failed)?;
    Ok(quartet_input::text::line(&text).to_owned())
}

pub fn json<T: DeserializeOwned>(path: &Path) -> Result<T, FileError> {
    serde_json::from_str(&text(path)?)
        .map_err(|source| FileError::Unreadable { path: path.to_owned(), source })
}

/// None if the file does not exist. Every other failure stays an error.
pub fn optional<T>(read: Result<T, FileError>) -> Result<Option<T>, FileError> {
    match read {
        Err(FileError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// A user's password in a mounted Secret. None if it is missing or empty, or if the name is not that of a key.
pub fn password(folder: &Path, user: &str) -> Result<Option<String>, FileError> {
    // No file outside of the folder is read.
    if user.is_empty() || user.starts_with('.') || user.contains('/') {
        return Ok(None);
    }

    Ok(optional(text(&folder.join(user)))?.filter(|password| !password.is_empty()))
}

/// Reads files that were valid at first. Cheap to clone.
#[derive(Clone)]
pub struct LastValid<T, F> {
    read: F,
    /// The last valid content, with the error that was logged last.
    last: Arc<Mutex<(T, String)>>,
}

impl<T: Clone, F: Fn() -> Result<T, FileError>> LastValid<T, F> {
    pub fn new(read: F) -> Result<Self, FileError> {
        Ok(Self { last: Arc::new(Mutex::new((read()?, String::new()))), read })
    }

    /// If reading fails, it returns the previous value, and logs the error once. Blocks.
    pub fn read(&self) -> T {
        let (new, mut last) = ((self.read)(), self.last.lock().unwrap_or_else(PoisonError::into_inner));
        match new {
            Ok(new) => *last = (new, String::new()),
            Err(error) if last.1 != format!("{error:?}") => {
                last.1 = format!("{error:?}");
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "cannot read the settings; using the previous ones");
            }
            Err(_) => {}
        }
        last.0.clone()
    }
}

/// Reads now, and then every second until the receiver is dropped. If reading fails, the previous value stays.
pub fn follow<T: Clone + PartialEq + Send + Sync + 'static>(
    read: impl Fn() -> Result<T, FileError> + Clone + Send + 'static,
) -> Result<watch::Receiver<T>, FileError> {
    let files = LastValid::new(read)?;
    let (tell, known) = watch::channel(files.read());
    tokio::spawn(async move {
        while !tell.is_closed() {
            tokio::time::sleep(INTERVAL).await;
            // A disk can hang.
            let files = files.clone();
            let Ok(new) = tokio::task::spawn_blocking(move || files.read()).await else { continue };
            tell.send_if_modified(|known| {
                let changed = *known != new;
                if changed {
                    *known = new;
                }
                changed
            });
        }
    });
    Ok(known)
}
