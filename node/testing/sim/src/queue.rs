//! The event queue, ordered by virtual time. Events with the same time run in the order in which they were added.

use std::collections::BTreeMap;

/// Microseconds since the start of the run.
pub(crate) type Micros = u64;

pub(crate) struct Queue<E> {
    events: BTreeMap<(Micros, u64), E>,
    planned: u64,
}

impl<E> Queue<E> {
    pub(crate) fn new() -> Self {
        Self { events: BTreeMap::new(), planned: 0 }
    }

    pub(crate) fn push(&mut self, at: Micros, event: E) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    pub(crate) fn pop(&mut self) -> Option<(Micros, E)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }
}
