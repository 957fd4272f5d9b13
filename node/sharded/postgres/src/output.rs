//! Passes the server's output on, without the lines that Quartet's own retries cause, and finds the error of a failed start.
//!
//! Lines keep their format, for programs that analyze logs. No decision depends on them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::config::NO_PRIMARY;

/// A longer line is passed on in pieces.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Stands between the severity and the text.
const SEPARATOR: &str = ":  ";
const REPEAT_AFTER: Duration = Duration::from_mins(1);

/// Returns the pipe for the server, and the error of its start. That channel closes when all output is written.
/// `log`: by default, standard error.
pub(crate) fn forward(log: Option<&Path>) -> io::Result<(PipeWriter, watch::Receiver<Option<String>>)> {
    let into = match log {
        Some(log) => File::options().create(true).append(true).open(log)?,
        None => io::stderr().as_fd().try_clone_to_owned()?.into(),
    };
    let (from, pipe) = io::pipe()?;
    let mut filter = LineFilter::default();
    let start_error = filter.start_error.subscribe();

    // Writing can block, and must delay no lease.
    std::thread::Builder::new().name("postgres-log".into()).spawn(move || filter.copy(from, into))?;
    Ok((pipe, start_error))
}

#[derive(Default)]
struct LineFilter {
    start_error: watch::Sender<Option<String>>,
    /// The server has accepted sessions, so errors may contain users' data.
    has_started: bool,
    /// The last message was dropped, and so are its further lines.
    is_dropping: bool,
    dialling: LastLogged,
    waiting: LastLogged,
}

#[derive(Default)]
struct LastLogged(Option<(String, Instant)>);

impl LineFilter {
    fn copy(&mut self, from: impl Read, mut into: impl Write) {
        let mut from = BufReader::new(from);
        let mut piece = Vec::new();
        let mut starts_line = true;
        while (&mut from).take(LINE_BYTES_MAX).read_until(b'\n', &mut piece).is_ok_and(|bytes| bytes > 0) {
            if starts_line {
                self.is_dropping = self.drops(&String::from_utf8_lossy(&piece), Instant::now());
            }
            if !self.is_dropping {
                // The server must not wait for a log that is full or closed.
                let _ = into.write_all(&piece);
            }
            starts_line = piece.ends_with(b"\n");
            piece.clear();
        }
    }

    fn drops(&mut self, line: &str, now: Instant) -> bool {
        if line.starts_with('\t') {
            return self.is_dropping;
        }

        match message(line) {
            Some(("DETAIL" | "HINT" | "LOCATION", _)) => self.is_dropping,
            // Only managers, routers and standbys log in. They try again until the server is ready, which it logs.
            Some(("FATAL", text)) if text.starts_with("the database system is ") => true,
            // A standby dials five times a second, which keeps a failover short.
            Some(("FATAL", text)) if text.contains("could not connect to the primary server: ") => {
                text.contains(NO_PRIMARY) || self.dialling.is_repeated(text, now)
            }
            Some(("LOG", text)) if text.starts_with("waiting for WAL to become available") => {
                self.waiting.is_repeated(text, now)
            }
            Some(("LOG", text)) if text.starts_with("database system is ready") => {
                self.has_started = true;
                self.start_error.send_replace(None);
                false
            }
            // Other processes are terminated because of the error.
            Some(("FATAL" | "PANIC", text)) if !self.has_started && !text.starts_with("terminating ") => {
                self.start_error.send_replace(Some(text.to_owned()));
                false
            }
            _ => false,
        }
    }
}

impl LastLogged {
    fn is_repeated(&mut self, text: &str, now: Instant) -> bool {
        let is_repeated = self.0.as_ref().is_some_and(|(last, at)| last == text && now < *at + REPEAT_AFTER);
        if !is_repeated {
            self.0 = Some((text.to_owned(), now));
        }
        is_repeated
    }
}

/// The severity and the text, after any `log_line_prefix`. None if the line can be read in two ways: a client could
/// otherwise hide its statements behind a name that the prefix shows.
fn message(line: &str) -> Option<(&'static str, &str)> {
    let (prefix, text) = line.trim_end().split_once(SEPARATOR)?;
    let severities = ["LOG", "FATAL", "PANIC", "DETAIL", "HINT", "LOCATION"];
    let severity = severities.into_iter().find(|severity| prefix.ends_with(severity))?;

    // A standby quotes the refusal of its primary.
    if text.matches(SEPARATOR).count() > text.matches("failed: FATAL:  ").count() {
        return None;
    }

    // With `log_error_verbosity = verbose`, the text follows an SQLSTATE.
    let is_code = |code: &str| code.len() == 5 && code.contains(|char: char| char.is_ascii_digit());
    Some((severity, text.split_once(": ").filter(|(code, _)| is_code(code)).map_or(text, |(_, text)| text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIALLING: &str = "[7] FATAL:  could not connect to the primary server: connection to";

    fn filtered(output: &str) -> (String, Option<String>) {
        let mut filter = LineFilter::default();
        let mut kept = Vec::new();
        filter.copy(output.as_bytes(), &mut kept);
        (String::from_utf8(kept).unwrap(), filter.start_error.send_replace(None))
    }

    #[test]
    fn expected_refusals_are_dropped_and_others_are_logged_once_a_minute() {
        let expected = format!(
            "{DIALLING} \"{NO_PRIMARY}/.s.PGSQL.1\" failed\n\t\tIs the server running?\n\
             [8] FATAL:  57P03: the database system is not yet accepting connections\n[8] DETAIL:  Not consistent.\n"
        );
        let refused = format!("{DIALLING} server failed: FATAL:  password authentication failed\n");
        let others = format!("{refused}[6] LOG:  waiting for WAL to become available at 0/3000078\n");
        assert_eq!(filtered(&[expected, others.clone()].concat().repeat(3)), (others, None));

        let mut filter = LineFilter::default();
        let now = Instant::now();
        assert_eq!([now, now, now + REPEAT_AFTER].map(|at| filter.drops(&refused, at)), [false, true, false]);
    }

    #[test]
    fn a_client_cannot_hide_its_statements() {
        let text = "FATAL:  the database system is starting up";
        let start = "[9] LOG:  statement: ";
        let padding = " ".repeat(usize::try_from(LINE_BYTES_MAX).unwrap() - start.len());
        for output in [
            format!("{start}SELECT '{text}'\n"),
            format!("{start}SELECT '\n\t{text}'\n"),
            format!("{start}{padding}{text}\n"),
            format!("app={text} {start}SELECT 'failed: FATAL:  '\n"),
        ] {
            assert_eq!(filtered(&output).0, output);
        }
    }

    #[test]
    fn only_an_error_before_the_first_session_explains_a_start() {
        let failed = "[1] FATAL:  no such file\n[2] FATAL:  terminating walreceiver process\n";
        assert_eq!(filtered(failed).1.as_deref(), Some("no such file"));

        let started = format!("{failed}[1] LOG:  database system is ready to accept connections\n{failed}");
        assert_eq!(filtered(&started).1, None);
    }
}
