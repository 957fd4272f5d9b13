//! Reads the server's output from a pipe, and passes its lines to our own log and to a [`Tail`].

use std::io;
use std::os::fd::OwnedFd;

use rustix::pipe::PIPE_BUF;
use tokio::net::unix::pipe::Receiver;
use tokio::task::coop::consume_budget;

use super::details::is_detail;
use super::logs::{Tail, split_level};

/// Longer lines are truncated.
const LINE_BYTES_MAX: usize = 4096;
/// A longer write arrives as several messages.
const MESSAGE_BYTES_MAX: usize = PIPE_BUF;

/// A pipe in packet mode, which keeps writes apart. The server writes each message with a single call. If the system
/// does not support this mode, messages that arrive together count as one.
#[cfg(target_os = "linux")]
pub(super) fn pipe() -> io::Result<(Receiver, OwnedFd)> {
    use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
    /// Each message uses a page of the pipe.
    const PIPE_BYTES: usize = 1 << 20;

    let pipe = pipe_with(PipeFlags::CLOEXEC | PipeFlags::DIRECT).or_else(|_| pipe_with(PipeFlags::CLOEXEC));
    let (from, to) = pipe?;
    // The server blocks while the pipe is full. If the system does not allow a larger pipe, it holds 16 messages.
    let _ = fcntl_setpipe_size(&to, PIPE_BYTES);
    Ok((Receiver::from_owned_fd(from)?, to))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn pipe() -> io::Result<(Receiver, OwnedFd)> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "members of a GaleraCluster run only on Linux"))
}

/// The reading end of such a pipe.
pub(super) struct Output {
    from: Receiver,
    lines: Lines,
    message: [u8; MESSAGE_BYTES_MAX],
}

impl Output {
    pub(super) fn new(from: Receiver, tail: Tail) -> Self {
        let lines =
            Lines { tail, line: Vec::new(), entry: String::new(), starts_message: false, continues: false };
        Self { from, lines, message: [0; MESSAGE_BYTES_MAX] }
    }

    /// Reads until all writers have closed the pipe. Cancel-safe.
    pub(super) async fn forward(&mut self) {
        // Not through `AsyncRead`: after a read that does not fill the buffer, it waits for another message before it
        // reads those that have already arrived.
        while self.from.readable().await.is_ok() {
            match self.from.try_read(&mut self.message) {
                Ok(0) => break,
                Ok(length) => self.lines.take(&self.message[..length]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
            consume_budget().await;
        }
        self.lines.end();
        self.lines.end_entry();
    }

    /// Reads everything that has been written by now. This bypasses tokio, which may not have noticed the data yet.
    pub(super) fn read_rest(&mut self) {
        while let Ok(length @ 1..) = rustix::io::read(&self.from, &mut self.message) {
            self.lines.take(&self.message[..length]);
        }
    }
}

struct Lines {
    tail: Tail,
    /// The current, incomplete line.
    line: Vec<u8>,
    /// It is the first line of a message.
    starts_message: bool,
    /// The next entry of our own log.
    entry: String,
    /// The last message had the maximum length, so the next one may be its continuation.
    continues: bool,
}

impl Lines {
    fn take(&mut self, message: &[u8]) {
        for (number, part) in message.split_inclusive(|byte| *byte == b'\n').enumerate() {
            if self.line.is_empty() {
                self.starts_message = number == 0 && !self.continues;
            }
            let room = LINE_BYTES_MAX.saturating_sub(self.line.len());
            self.line.extend(part.iter().take(room));
            if part.ends_with(b"\n") {
                self.end();
            }
        }
        self.continues = message.len() == MESSAGE_BYTES_MAX;
        self.end_entry();
    }

    fn end(&mut self) {
        let text = String::from_utf8_lossy(&self.line).trim_end().to_owned();
        if !text.is_empty() {
            self.add_to_entry(&text);
            self.tail.push(text, self.starts_message);
        }
        self.line.clear();
    }

    /// All lines of a note are one entry. Any other line is an entry by itself.
    fn add_to_entry(&mut self, line: &str) {
        if split_level(&self.entry).0 == "Note" && split_level(line).0.is_empty() {
            self.entry.push(' ');
        } else {
            self.end_entry();
        }
        self.entry.push_str(line.trim_start());
    }

    fn end_entry(&mut self) {
        if !self.entry.is_empty() {
            forward(&self.entry);
            self.entry.clear();
        }
    }
}

/// Writes a line such as `2026-11-21 13:51:52 0 [Note] text` to our own log, which has its own time and level.
fn forward(line: &str) {
    const TARGET: &str = "mariadbd";
    match split_level(line) {
        (level, text) if is_detail(level, text) => tracing::debug!(target: TARGET, "{text}"),
        ("ERROR", text) => tracing::error!(target: TARGET, "{text}"),
        ("Warning", text) => tracing::warn!(target: TARGET, "{text}"),
        (_, text) => tracing::info!(target: TARGET, "{text}"),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs::File;
    use std::io::Write;
    use std::time::Duration;

    use super::super::logs::{LINES_MAX, Log};
    use super::*;

    /// The log after these messages.
    pub(in crate::server) async fn log(messages: &[&str]) -> Log {
        let (from, to) = pipe().unwrap();
        let mut to = File::from(to);
        for message in messages {
            to.write_all(message.as_bytes()).unwrap();
        }
        drop(to);
        let tail = Tail::default();
        Output::new(from, tail.clone()).forward().await;
        tail.read(Log::clone)
    }

    #[tokio::test]
    async fn all_lines_are_read_while_the_pipe_stays_open() {
        let (from, to) = pipe().unwrap();
        let mut to = File::from(to);
        for number in 0..20 {
            writeln!(to, "line {number}").unwrap();
        }
        let tail = Tail::default();
        let mut output = Output::new(from, tail.clone());
        let forwarding = tokio::spawn(async move { output.forward().await });
        let all = async {
            while tail.read(|log| log.lines.len()) < 20 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), all).await.unwrap();
        assert!(!forwarding.is_finished(), "the pipe is still open");
    }

    #[tokio::test]
    async fn read_rest_returns_all_lines_although_another_process_holds_the_pipe() {
        let (from, to) = pipe().unwrap();
        let mut to = File::from(to);
        let tail = Tail::default();
        let mut output = Output::new(from, tail.clone());
        for number in 0..20 {
            writeln!(to, "line {number}").unwrap();
        }
        output.read_rest();
        assert_eq!(tail.read(|log| log.lines.len()), 20);
        writeln!(to, "from another process").unwrap();
        drop(to);
        output.forward().await;
        assert_eq!(tail.read(|log| log.lines.len()), 21);
    }

    #[tokio::test]
    async fn text_after_a_line_break_in_a_name_is_not_evaluated() {
        let line = "2026-12-20  2:46:53 0 [Note] WSREP: Shifting SYNCED -> OPEN (TO: 7)\n";
        let denied = "2026-12-20  2:46:53 9 [Warning] Access denied for user 'x\n";
        let long = "x".repeat(MESSAGE_BYTES_MAX);
        for (messages, expected) in [
            (vec![denied, line], true),
            (vec![&*format!("{denied}{line}")], false),
            (vec![&*format!("{long}{line}")], false),
        ] {
            assert_eq!(log(&messages).await.desynced.is_some(), expected, "{messages:?}");
        }
    }

    #[tokio::test]
    async fn lines_are_bounded_in_length_and_number() {
        let many: Vec<String> = (0..LINES_MAX).map(|line| format!("line {line}")).collect();
        let lines = log(&[&"x".repeat(3 * LINE_BYTES_MAX), "\n", &many.join("\n")]).await.lines;
        assert_eq!(lines.len(), LINES_MAX);
        assert_eq!((lines[0].as_str(), lines[LINES_MAX - 1].as_str()), ("line 0", "line 199"));
        let long = log(&[&"y".repeat(2 * LINE_BYTES_MAX)]).await.lines;
        assert_eq!((long.len(), long[0].len()), (1, LINE_BYTES_MAX));
    }
}
