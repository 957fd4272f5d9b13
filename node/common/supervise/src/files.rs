//! Mounted settings, passwords and tokens, which can change at any time.

use std::io;
use std::path::{Path, PathBuf};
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
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

pub fn json<T: DeserializeOwned>(path: &Path) -> Result<T, FileError> {
    serde_json::from_str(&text(path)?)
        .map_err(|source| FileError::Unreadable { path: path.to_owned(), source })
}

/// Reads now, and then every second until the receiver is dropped. If reading fails, the previous value stays.
pub fn follow<T: PartialEq + Send + Sync + 'static>(
    read: impl Fn() -> Result<T, FileError> + Clone + Send + 'static,
) -> Result<watch::Receiver<T>, FileError> {
    let (tell, known) = watch::channel(read()?);
    tokio::spawn(async move {
        let mut failing = false;
        while !tell.is_closed() {
            tokio::time::sleep(INTERVAL).await;
            // A disk can hang.
            let new = match tokio::task::spawn_blocking(read.clone()).await {
                Ok(Ok(new)) => new,
                Ok(Err(error)) => {
                    if !failing {
                        let error = &error as &dyn std::error::Error;
                        tracing::warn!(error, "cannot read the settings; using the previous ones");
                    }
                    failing = true;
                    continue;
                }
                Err(_) => continue,
            };
            failing = false;
            tell.send_if_modified(|known| {
                let changed = *known != new;
                *known = new;
                changed
            });
        }
    });
    Ok(known)
}
