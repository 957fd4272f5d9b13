//! Reads the position of the data from the storage engine, with `mariadbd --wsrep-recover`.

use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};

use quartet_client::galera::Position;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use super::process::how;
use super::recovered::{self, NoHistory};
use super::{Children, PROGRAM};

#[derive(Clone, Debug)]
pub struct Recovery {
    pub children: Children,
    /// The server's configuration file.
    pub config: PathBuf,
    /// A directory for its socket.
    pub run: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("cannot run {PROGRAM} to recover the position")]
    Run(#[source] io::Error),
    /// `corrupt`: InnoDB reported corrupt data. Otherwise the cause may be a full disk or a wrong setting, for example.
    #[error("MariaDB cannot start ({how}): {errors}")]
    Failed { how: String, errors: String, corrupt: bool },
}

/// Only the end of the output is kept. It contains the position.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
const CHUNK_BYTES: usize = 16 << 10;

impl Recovery {
    pub async fn run(&self) -> Result<Result<Position, NoHistory>, RecoveryError> {
        let mut command = Command::new(PROGRAM);
        command
            .arg(format!("--defaults-file={}", self.config.display()))
            .args(["--wsrep-recover", "--skip-networking", "--wsrep-cluster-address=gcomm://"])
            .arg(format!("--socket={}", self.run.join("recovery.sock").display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = self.children.spawn(&mut command).map_err(RecoveryError::Run)?;
        let output = read(child.stderr.take()).await;
        let status = self.children.wait(&mut child).await;
        let output = String::from_utf8_lossy(&output);
        if let Some(position) = recovered::position(&output) {
            return Ok(position);
        }
        let errors = recovered::errors(output.lines()).unwrap_or_else(|| "it reported no position".into());
        // If it was killed, its errors prove nothing.
        let exited = status.as_ref().is_ok_and(|status: &ExitStatus| status.code().is_some());
        let corrupt = exited && recovered::is_corrupt(&output);
        Err(RecoveryError::Failed { how: how(status), errors, corrupt })
    }
}

/// Reads until all writers have closed the output.
async fn read(output: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut text = Vec::new();
    let Some(mut output) = output else { return text };
    let mut chunk = vec![0; CHUNK_BYTES];
    while let Ok(length @ 1..) = output.read(&mut chunk).await {
        text.extend_from_slice(&chunk[..length]);
        if text.len() > 2 * OUTPUT_BYTES_MAX {
            text.drain(..text.len() - OUTPUT_BYTES_MAX);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_a_long_output_is_kept() {
        let noise: String = (0..OUTPUT_BYTES_MAX).map(|line| line.to_string()).collect();
        let output = format!("{noise}\nWSREP: Recovered position: 7bec1de7-e5b2-11f1-8da7-aa0419e22e6c:1\n");
        let kept = read(Some(output.as_bytes())).await;
        assert!(kept.len() <= 2 * OUTPUT_BYTES_MAX && output.as_bytes().ends_with(&kept));
        assert!(recovered::position(&String::from_utf8(kept).unwrap()).is_some());
    }
}
