//! The cursors of a session. They end with their savepoint or transaction, unless they are held.

use std::collections::HashMap;

const CURSORS_MAX: usize = 10_000;

#[derive(Default)]
pub(in crate::session) struct Cursors {
    open: HashMap<String, Cursor>,
}

#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent options")]
pub(in crate::session) struct Cursor {
    pub(in crate::session) name: String,
    pub(in crate::session) shards: Vec<u16>,
    /// Those before it have no more rows.
    pub(in crate::session) position: usize,
    pub(in crate::session) binary: bool,
    pub(in crate::session) scroll: bool,
    pub(in crate::session) hold: bool,
    /// It may read the time of the transaction.
    pub(in crate::session) timed: bool,
    /// Its rows may show the guards.
    pub(in crate::session) reads_catalog: bool,
    /// The session's counter when it was declared. `None` after its transaction has committed.
    pub(in crate::session) number: Option<u64>,
    /// A FETCH over several shards has failed, and rows may be lost.
    pub(in crate::session) failed: bool,
}

impl Cursors {
    pub(in crate::session) fn get(&self, name: &str) -> Option<&Cursor> {
        self.open.get(name)
    }

    pub(in crate::session) fn names(&self) -> Vec<String> {
        self.open.keys().cloned().collect()
    }

    pub(in crate::session) fn is_full(&self) -> bool {
        self.open.len() >= CURSORS_MAX
    }

    pub(in crate::session) fn insert(&mut self, name: String, cursor: Cursor) {
        self.open.insert(name, cursor);
    }

    pub(in crate::session) fn remove(&mut self, name: &str) {
        self.open.remove(name);
    }

    pub(in crate::session) fn has(&self, name: &str) -> bool {
        self.open.contains_key(name)
    }

    pub(super) fn end_transaction(&mut self, committed: bool) {
        self.open.retain(|_, cursor| cursor.number.take().is_none() || (committed && cursor.hold));
    }

    pub(super) fn roll_back_to(&mut self, savepoint: u64) {
        self.open.retain(|_, cursor| cursor.number.is_none_or(|number| number < savepoint));
    }
}
