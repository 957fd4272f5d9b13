//! Reads commits from WAL files, with PostgreSQL's `pg_waldump`.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use jiff::Timestamp;
use quartet_backup::Error;
use quartet_client::database::Lsn;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::Command;

use crate::archive::{History, Instance};
use crate::tools;
use crate::wal::SEGMENT_BYTES;

const PROGRAM: &str = "pg_waldump";
/// The position and the time are in this part of a line. The list of a commit's subtransactions can be very long.
const HEAD_BYTES: u64 = 256;

/// A folder with segments in a row.
pub(super) struct WalDump<'a> {
    pub(super) instance: &'a Instance,
    pub(super) folder: &'a Path,
}

/// The commits up to the first one that is later than a time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Commits {
    /// Where the last of them begins.
    pub(super) last: Option<u64>,
    pub(super) has_later: bool,
}

impl WalDump<'_> {
    /// The file for the segment with this number. `pg_waldump` reads one timeline, so all have the names of the first.
    pub(super) fn file(&self, number: u64) -> PathBuf {
        self.folder.join(History::parse(1, "").segment(number * SEGMENT_BYTES))
    }

    /// Only records that are completely in `range` count.
    pub(super) async fn commits_until(&self, range: Range<u64>, time: Timestamp) -> Result<Commits, Error> {
        let mut command = self.command(range);
        command.arg("--rmgr=Transaction").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.instance.children.spawn(&mut command).map_err(cannot_run)?;
        let output = child.stdout.take().ok_or_else(|| cannot_run(io::ErrorKind::BrokenPipe.into()))?;

        // This closes the pipe, which ends the program if it has more to write.
        let commits = read_commits(output, time).await;
        let errors = tools::read(&mut child.stderr).await;
        let status = self.instance.children.wait(&mut child).await.map_err(cannot_run)?;

        let commits = commits?;
        if !commits.has_later && !status.success() {
            return Err(Error::new(format!("{PROGRAM} failed ({status}): {}", errors.trim())));
        }
        Ok(commits)
    }

    /// Where the first record ends that is completely in `range`. Fails if there is none.
    pub(super) async fn end_of_first(&self, range: Range<u64>) -> Result<Lsn, Error> {
        let mut command = self.command(range);
        command.args(["--limit=1", "--stats"]);
        let (_, output, errors) =
            tools::output(&self.instance.children, &mut command).await.map_err(cannot_run)?;

        let title = output.lines().find_map(|line| line.strip_prefix("WAL statistics between "));
        let end = title.and_then(|title| title.split_once(" and ")?.1.strip_suffix(':')?.parse().ok());
        end.ok_or_else(|| Error::new(format!("{PROGRAM} has found no record: {}", errors.trim())))
    }

    fn command(&self, range: Range<u64>) -> Command {
        let mut command = Command::new(self.instance.programs.path(PROGRAM));
        self.instance.programs.set_user(&mut command);
        command
            .arg("--path")
            .arg(self.folder)
            .args([format!("--start={}", Lsn(range.start)), format!("--end={}", Lsn(range.end))])
            .envs([("TZ", "UTC0"), ("LC_ALL", "C")])
            .current_dir("/");
        command
    }
}

async fn read_commits(output: impl AsyncRead + Unpin, time: Timestamp) -> Result<Commits, Error> {
    let mut output = BufReader::new(output);
    let mut commits = Commits::default();
    let mut piece = Vec::new();
    loop {
        piece.clear();
        if (&mut output).take(HEAD_BYTES).read_until(b'\n', &mut piece).await.map_err(cannot_run)? == 0 {
            return Ok(commits);
        }
        let line = String::from_utf8_lossy(&piece);
        if !line.contains("desc: COMMIT") {
            continue;
        }

        let unreadable = || Error::new(format!("cannot read this line of {PROGRAM}: {}", line.trim()));
        let (start, at) = parse_commit(&line).ok_or_else(unreadable)?;
        if at > time {
            return Ok(Commits { has_later: true, ..commits });
        }
        commits.last = Some(start.0);
    }
}

/// Reads `… lsn: 0/03000A48, prev 0/03000A08, desc: COMMIT 2027-01-31 14:05:00.123456 UTC; …`.
fn parse_commit(line: &str) -> Option<(Lsn, Timestamp)> {
    let (start, _) = line.split_once("lsn: ")?.1.split_once(',')?;
    let mut words = line.split_once(" UTC")?.0.rsplit(' ');
    let time = words.next()?;
    let date = words.next()?;
    Some((start.parse().ok()?, format!("{date}T{time}Z").parse().ok()?))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn cannot_run(error: io::Error) -> Error {
    Error::caused(format!("cannot run {PROGRAM}"), &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(position: &str, description: &str) -> String {
        format!(
            "rmgr: Transaction len (rec/tot):     34/    34, tx:        735, lsn: {position}, prev 0/03000008, \
             desc: {description}\n"
        )
    }

    #[tokio::test]
    async fn the_first_later_commit_ends_the_search() {
        let output = [
            "first record is after 0/3000001, at 0/3000028, skipping over 39 bytes\n".to_owned(),
            line(
                "0/03000028",
                &format!("COMMIT 2027-01-31 14:05:01.000000 UTC; subxacts:{}", " 736".repeat(999)),
            ),
            line("0/03000100", "ABORT 2027-01-31 14:05:09.000000 UTC"),
            line("0/03000200", "COMMIT_PREPARED 735: 2027-01-31 14:05:03.000001 UTC"),
            line("1/03000300", "COMMIT 2027-01-31 14:05:02.000000 UTC"),
        ]
        .concat();

        for (second, last, has_later) in
            [(0, None, true), (3, Some(0x300_0028), true), (4, Some(0x1_0300_0300), false)]
        {
            let time = format!("2027-01-31T14:05:0{second}Z").parse().unwrap();
            assert_eq!(read_commits(output.as_bytes(), time).await.unwrap(), Commits { last, has_later });
        }
        let in_other_zone = line("0/03000028", "COMMIT 2027-01-31 14:05:01.000000 CET");
        assert!(read_commits(in_other_zone.as_bytes(), Timestamp::MAX).await.is_err());
    }
}
