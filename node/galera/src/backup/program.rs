//! Runs a program of MariaDB, and keeps what matters of its messages.

use std::collections::VecDeque;
use std::process::Stdio;

use quartet_backup::Error;
use quartet_client::galera::Position;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};

use super::archive::{LogPosition, logs};
use crate::server::Children;

const LINE_BYTES_MAX: u64 = 400;
const LINES_MAX: usize = 3;
/// Followed by the content of the file that `--galera-info` adds.
const POSITION: &str = " Writing Galera info succeeded with ";
/// Followed by `NAME', position 'OFFSET'`.
const PLACE: &str = " binlog position: filename '";
const REDO_LOST: &str = "increasing the innodb_log_file_size";

/// Dropping it kills the process.
pub(crate) struct Program<'a> {
    name: String,
    children: &'a Children,
    pub(crate) child: Child,
}

impl<'a> Program<'a> {
    pub(crate) fn spawn(children: &'a Children, command: &mut Command) -> Result<Self, Error> {
        let name = command.as_std().get_program().display().to_string();
        match children.spawn(command.stderr(Stdio::piped())) {
            Ok(child) => Ok(Self { name, children, child }),
            Err(error) => Err(Error::caused(format!("cannot run {name}"), &error)),
        }
    }

    /// Waits for its exit. Returns the position of a backup, and its place in the binary log, if it reported them.
    pub(crate) async fn wait(mut self) -> Result<(Option<Position>, Option<LogPosition>), Error> {
        let messages = Messages::read(self.child.stderr.take()).await;
        match self.children.wait(&mut self.child).await {
            Ok(status) if status.success() => Ok((messages.position, messages.place)),
            Ok(status) => Err(Error::new(format!("{} failed ({status}): {}", self.name, messages.errors()))),
            Err(error) => Err(Error::caused(format!("cannot wait for {}", self.name), &error)),
        }
    }
}

#[derive(Default)]
struct Messages {
    position: Option<Position>,
    place: Option<LogPosition>,
    redo_lost: bool,
    first_errors: Vec<String>,
    last: VecDeque<String>,
}

impl Messages {
    async fn read(output: Option<ChildStderr>) -> Self {
        let (mut messages, mut line) = (Self::default(), Vec::new());
        let Some(mut output) = output.map(BufReader::new) else { return messages };
        while let Ok(1..) = (&mut output).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
            messages.add(String::from_utf8_lossy(&line).trim());
            line.clear();
        }
        messages
    }

    fn add(&mut self, line: &str) {
        // There is a line for each file. Its name is chosen by users, and has no spaces.
        let has_word = |word: &str| {
            line.split(' ').any(|it| it.trim_matches(['[', ']', ':']).eq_ignore_ascii_case(word))
        };
        if let Some((_, rest)) = line.split_once(POSITION) {
            self.position = rest.split(' ').next().and_then(|position| position.parse().ok());
        }
        if let Some((_, rest)) = line.split_once(PLACE) {
            let mut quoted = rest.split('\'');
            let (file, offset) =
                (quoted.next().and_then(logs::number), quoted.nth(1).and_then(|it| it.parse().ok()));
            self.place = file.zip(offset).map(|(file, offset)| LogPosition { file, offset });
        }
        self.redo_lost |= line.contains(REDO_LOST);
        if has_word("error") || has_word("failed") {
            self.first_errors.push(line.to_owned());
            self.first_errors.truncate(LINES_MAX);
        }
        self.last.push_back(line.to_owned());
        if self.last.len() > LINES_MAX {
            self.last.pop_front();
        }
    }

    fn errors(self) -> String {
        if self.redo_lost {
            return "the redo log was overwritten before it was copied: increase innodb_log_file_size in spec.config, or \
                    take backups when there are fewer writes"
                .to_owned();
        }
        if self.first_errors.is_empty() { Vec::from(self.last) } else { self.first_errors }.join("; ")
    }
}
