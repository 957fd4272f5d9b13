//! A state machine for tests.

use bytes::Bytes;
use quartet_raft::{Index, LogTime};

use crate::blobs::Blobs;
use crate::{Absence, At, CorruptSnapshot, Pieces, Settled, StateMachine};

/// Appends commands to a list. `wait:N` is settled N milliseconds of replicated time later. It and `grow` can make the
/// state larger. A wait that ends after [`CANCELLABLE_MS`] is cancelled if its member may be absent, any other one if that
/// is certain. The rest of a command that starts with `blob:` is a blob, and its line has the key instead.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) lines: Vec<String>,
    pub(crate) waiting: Vec<(Index, u64)>,
    pub(crate) blobs: Blobs,
}

pub(crate) const CANCELLABLE_MS: u64 = 1 << 40;

impl StateMachine for Journal {
    fn advance(&mut self, at: At, settled: &mut Settled) {
        for (ticket, until) in std::mem::take(&mut self.waiting) {
            if until <= at.time.0 {
                settled.settle(ticket, format!("woken at {until}"));
            } else {
                self.waiting.push((ticket, until));
            }
        }
    }

    fn apply(&mut self, at: At, command: &[u8], settled: &mut Settled) {
        let mut text = String::from_utf8(command.to_vec()).unwrap();
        if let Some(blob) = text.strip_prefix("blob:") {
            self.blobs.insert(at.index.0, blob.to_owned().into());
            text = format!("blob:{}", at.index.0);
        }
        if let Some(wait) = text.strip_prefix("wait:") {
            self.waiting.push((at.index, at.time.0 + wait.parse::<u64>().unwrap()));
            return;
        }
        if let Some(ticket) = text.strip_prefix("cancel:") {
            self.abandon(at, &[Index(ticket.parse().unwrap())], settled);
            return settled.settle(at.index, "");
        }
        self.lines.push(text);
        settled.settle(at.index, self.lines.len().to_string());
    }

    fn abandon(&mut self, _: At, tickets: &[Index], settled: &mut Settled) {
        for (ticket, _) in self.waiting.extract_if(.., |(ticket, _)| tickets.contains(ticket)) {
            settled.refuse(ticket, "abandoned");
        }
    }

    fn cancels_waits(&self) -> bool {
        true
    }

    fn cancellation(&self, ticket: Index, absence: Absence) -> Option<Bytes> {
        let (_, until) = self.waiting.iter().find(|(waiting, _)| *waiting == ticket)?;
        (absence == Absence::Certain || *until >= CANCELLABLE_MS)
            .then(|| format!("cancel:{}", ticket.0).into())
    }

    fn may_grow(&self, command: &[u8]) -> bool {
        command == b"grow" || command.starts_with(b"wait")
    }

    fn query(&self, _: LogTime, _query: &[u8]) -> Bytes {
        self.lines.join(",").into()
    }

    fn deadline(&self) -> Option<LogTime> {
        self.waiting.iter().map(|(_, until)| LogTime(*until)).min()
    }

    fn blobs(&self) -> Option<&Blobs> {
        Some(&self.blobs)
    }

    fn blobs_mut(&mut self) -> Option<&mut Blobs> {
        Some(&mut self.blobs)
    }

    fn snapshot(&self) -> Pieces {
        let waiting: Vec<_> =
            self.waiting.iter().map(|(ticket, until)| format!("{}:{until}", ticket.0)).collect();
        format!("{}|{}", self.lines.join(","), waiting.join(",")).into_bytes().into()
    }

    fn restore(&mut self, snapshot: Pieces) -> Result<(), CorruptSnapshot> {
        let text = String::from_utf8(snapshot.joined().to_vec()).unwrap();
        let (lines, waiting) = text.split_once('|').unwrap();
        let parts = |text: &str| {
            text.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect::<Vec<_>>()
        };
        self.lines = parts(lines);
        for key in self.lines.iter().filter_map(|line| line.strip_prefix("blob:")) {
            self.blobs.expect(key.parse().unwrap());
        }
        self.waiting = parts(waiting)
            .iter()
            .map(|pair| pair.split_once(':').unwrap())
            .map(|(ticket, until)| (Index(ticket.parse().unwrap()), until.parse().unwrap()))
            .collect();
        Ok(())
    }
}
