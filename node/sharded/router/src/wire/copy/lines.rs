//! Translates the line numbers in a shard's errors into those of the client's data.

use std::collections::VecDeque;

use super::{Options, Piece};

/// The number of line numbers that are kept for all shards together. A shard reports an error before the socket's buffers
/// have taken this many further rows.
const REMEMBERED: usize = 1 << 21;

/// The lines for one shard.
pub(crate) struct Lines {
    /// Lines that the shard has received.
    sent: u64,
    /// The client's number of the last of them.
    last: u64,
    /// For the latest lines: by how much the client's number is higher than that of the line before.
    steps: VecDeque<u32>,
    limit: usize,
    ends_with_feed: bool,
}

impl Lines {
    pub(crate) fn new(shards: usize) -> Self {
        Self { sent: 0, last: 0, steps: VecDeque::new(), limit: REMEMBERED / shards, ends_with_feed: false }
    }

    pub(crate) fn add(&mut self, piece: &Piece, options: &Options) {
        let lines = piece.lines(self.sent == 0, options, self.ends_with_feed);
        if self.sent == 0 {
            self.ends_with_feed = &piece.bytes[piece.content().len()..] == b"\n";
        }
        for _ in 0..lines {
            if self.steps.len() == self.limit {
                self.steps.pop_front();
            }
            self.steps.push_back(u32::try_from(piece.line - self.last).unwrap_or(u32::MAX));
            (self.sent, self.last) = (self.sent + 1, piece.line);
        }
    }

    /// The context of an error or notice with the client's line, and that line. It is `?` if it was too long ago.
    pub(crate) fn translate(&self, context: &str, table: &str) -> Option<(String, Option<u64>)> {
        let start = format!("COPY {table}, line ");
        let (before, rest) = context.split_once(&start)?;
        let after = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let line = self.of(rest[..rest.len() - after.len()].parse().ok()?);
        let number = line.map_or("?".into(), |line| line.to_string());
        Some((format!("{before}{start}{number}{after}"), line))
    }

    fn of(&self, line: u64) -> Option<u64> {
        let Some(later) = self.sent.checked_sub(line) else { return Some(self.last + 1) };
        let later = usize::try_from(later).ok().filter(|later| *later <= self.steps.len())?;
        Some(self.last - self.steps.iter().rev().take(later).map(|step| u64::from(*step)).sum::<u64>())
    }
}
