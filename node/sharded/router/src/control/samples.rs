//! Counts clients' statements during the preview of a move, and keeps some for it to plan.
//!
//! Statements that differ only in their values have one entry. Its executions 1, 2, 4, 8 and so on are planned, so frequent
//! statements cannot crowd out rare ones. Sessions never plan, and never wait for a plan.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quartet_client::preview::{Preview, Statement};
use quartet_pgwire::Bind;

const ENTRIES_MAX: usize = 4096;
const SAMPLE_BYTES_MAX: usize = 256 << 10;
const QUEUE_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Samples {
    is_on: AtomicBool,
    state: Mutex<State>,
}

/// One execution of a statement.
pub(crate) struct Sample {
    pub(crate) id: u64,
    pub(crate) database: String,
    pub(crate) text: String,
    pub(crate) bind: Bind,
    pub(crate) types: Vec<u32>,
    /// Its transaction has set `quartet.key`.
    pub(crate) has_key: bool,
    bytes: usize,
}

#[derive(Default)]
struct State {
    entries: HashMap<u64, Entry>,
    queue: VecDeque<Sample>,
    queued_bytes: usize,
    /// The executions of planned entries that were removed to make room.
    evicted: u64,
    skipped: u64,
}

#[derive(Default)]
struct Entry {
    count: u64,
    is_planned: bool,
    finding: Option<Statement>,
}

impl Samples {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Forgets all statements.
    pub(crate) fn reset(&self, is_on: bool) {
        self.is_on.store(is_on, Ordering::Relaxed);
        *self.state() = State::default();
    }

    pub(crate) fn record(&self, database: &str, text: &str, bind: &Bind, types: Vec<u32>, has_key: bool) {
        let values = bind.values.iter().map(|it| size_of::<Bytes>() + it.as_ref().map_or(0, Bytes::len));
        let bytes = size_of::<Sample>() + text.len() + values.sum::<usize>();
        if bytes > SAMPLE_BYTES_MAX {
            self.state().skipped += 1;
            return;
        }
        let mut hasher = DefaultHasher::new();
        (database, has_key, outline(text)).hash(&mut hasher);
        let (id, state) = (hasher.finish(), &mut *self.state());
        let has_room = state.queued_bytes + bytes <= QUEUE_BYTES_MAX;
        if !state.entries.contains_key(&id) && (!has_room || state.entries.len() >= ENTRIES_MAX) {
            state.skipped += 1;
            return;
        }
        let entry = state.entries.entry(id).or_default();
        entry.count += 1;
        if has_room && entry.count.is_power_of_two() {
            let mut bind = bind.clone();
            // A value shares the memory of its whole message buffer.
            bind.values.iter_mut().flatten().for_each(|value| *value = Bytes::copy_from_slice(value));
            state.queued_bytes += bytes;
            state.queue.push_back(Sample {
                id,
                database: database.into(),
                text: text.into(),
                bind,
                types,
                has_key,
                bytes,
            });
        }
    }

    pub(crate) fn take(&self) -> Option<Sample> {
        let mut state = self.state();
        let sample = state.queue.pop_front()?;
        state.queued_bytes -= sample.bytes;
        Some(sample)
    }

    /// Records the result of planning a sample. An entry keeps its worst one.
    pub(crate) fn planned(&self, id: u64, finding: Option<Statement>) {
        let state = &mut *self.state();
        if let Some(entry) = state.entries.get_mut(&id) {
            entry.is_planned = true;
            entry.finding =
                entry.finding.take().into_iter().chain(finding).max_by_key(|it| it.refusal.is_some());
        }
        if state.entries.len() >= ENTRIES_MAX {
            let harmless = state.entries.extract_if(|_, it| it.is_planned && it.finding.is_none());
            state.evicted += harmless.map(|(_, it)| it.count).sum::<u64>();
        }
    }

    pub(crate) fn report(&self) -> Preview {
        let state = self.state();
        let count = |is_planned| {
            state.entries.values().filter(|it| it.is_planned == is_planned).map(|it| it.count).sum::<u64>()
        };
        let findings = state
            .entries
            .values()
            .filter_map(|it| Some(Statement { count: it.count, ..it.finding.clone()? }));
        Preview {
            statements: findings.collect(),
            planned_statements: state.evicted + count(true),
            skipped_statements: state.skipped + count(false),
            ..Preview::default()
        }
    }
}

/// The text without numbers, strings and block comments. From where quotes may mean something else, the text stays whole.
fn outline(text: &str) -> Vec<u8> {
    let (mut rest, mut kept) = (text.as_bytes(), Vec::with_capacity(text.len()));
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    while let Some(first) = rest.first() {
        let through =
            |end: &[u8]| memchr::memmem::find(&rest[1..], end).map_or(rest.len(), |at| 1 + at + end.len());
        let (length, stays) = match rest {
            [b'\'', ..] if !rest[..through(b"'")].ends_with(b"\\'") => (through(b"'"), false),
            [b'/', b'*', ..] => (through(b"*/"), false),
            [b'-', b'-', ..] => (through(b"\n"), true),
            [b'"', ..] => (through(b"\""), true),
            [b'$', b'0'..=b'9', ..] => (1, true),
            [b'\'' | b'$', ..] => (rest.len(), true),
            _ => (rest.iter().take_while(|it| is_word(it)).count().max(1), !first.is_ascii_digit()),
        };
        kept.extend_from_slice(&rest[..if stays { length } else { 0 }]);
        rest = &rest[length..];
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_beyond_the_limits_are_counted_and_not_kept() {
        let samples = Samples::default();
        let record = |text: String| samples.record("app", &text, &Bind::default(), Vec::new(), false);
        (0..1000).for_each(|value| record(format!("SELECT {value}, 'it''s {value}' /* {value}x */")));
        assert_eq!(std::iter::from_fn(|| samples.take()).count(), 10);
        (0..10_000).for_each(|table| record(format!("TABLE t{table}")));
        assert_eq!(samples.state().entries.len(), ENTRIES_MAX);
        std::iter::from_fn(|| samples.take()).for_each(|sample| samples.planned(sample.id, None));
        let Preview { planned_statements: planned, skipped_statements: skipped, .. } = samples.report();
        assert_eq!((planned, planned + skipped), (ENTRIES_MAX as u64 - 1, 11_000));
    }
}
