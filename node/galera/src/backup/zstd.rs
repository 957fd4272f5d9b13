//! Passes a part of a backup through the program `zstd`.
//!
//! It is a process of its own, because a panic ends the manager, and the encoder in Rust panics on some data.

use std::process::Stdio;

use quartet_backup::{Error, Reader, Writer};
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};

use super::program::Program;
use super::pump::CHUNK_BYTES;
use crate::server::Children;

/// Returns the size of `content`.
pub(super) async fn write_part(
    children: &Children,
    backup: &mut Writer,
    part: &str,
    content: impl AsyncRead + Unpin,
) -> Result<u64, Error> {
    // The fastest level: the member serves clients meanwhile.
    let (program, input, output) = spawn(children, "-1")?;
    let (_, bytes, ()) = tokio::try_join!(program.wait(), copy(content, input), backup.part(part, output))?;
    Ok(bytes)
}

pub(super) async fn read_part(
    children: &Children,
    backup: &Reader,
    part: &str,
    into: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let (program, input, output) = spawn(children, "--decompress")?;
    match tokio::join!(backup.part(part, input), program.wait(), copy(output, into)) {
        // Either one may have caused the other.
        (Err(Error::Failed(first)), Err(second), _) => Err(Error::new(format!("{first}; {second}"))),
        (downloaded, ended, copied) => downloaded.and(ended).and(copied).map(drop),
    }
}

fn spawn<'a>(children: &'a Children, mode: &str) -> Result<(Program<'a>, ChildStdin, ChildStdout), Error> {
    let mut command = Command::new("zstd");
    command.args([mode, "--quiet", "--stdout"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut program = Program::spawn(children, &mut command).map_err(|error| {
        Error::new(format!("{error}. A compressed backup needs this program in the image"))
    })?;

    let pipes = program.child.stdin.take().zip(program.child.stdout.take());
    let (input, output) = pipes.ok_or_else(|| Error::new("zstd has no input or output"))?;
    Ok((program, input, output))
}

/// Closes both ends, also after an error, so that the programs behind them end.
async fn copy(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Result<u64, Error> {
    let copied = tokio::io::copy_buf(&mut BufReader::with_capacity(CHUNK_BYTES, from), &mut to).await;
    copied.map_err(|error| Error::caused("cannot pass the backup through zstd", &error))
}
