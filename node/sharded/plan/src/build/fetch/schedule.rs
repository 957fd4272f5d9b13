//! Chooses the order in which sources are read, so that small ones can restrict the others.
//!
//! The router has no statistics, so it finds the small sources by trying:
//!
//! 1. [`Schedule::next_attempt`] names a source that could restrict another one, the most promising first.
//! 2. The router reads some of its rows. If the source ends within these rows, it is *small*, and the router calls
//!    [`Schedule::end`]. From then on, the source restricts the others.
//! 3. When no attempt is left, the router reads all other sources with [`Schedule::query`].

use std::collections::BTreeSet;

use super::source::{Guess, Source, union};

/// The rows that are asked for in the first attempt, and how many more in the second. Both are for all shards together.
const ROWS_PER_ATTEMPT: [usize; 2] = [256, 10_000];
/// A driver with at most this many rows makes the sources that it restricts [`Guess::LookedUp`].
const LOOKUP_ROWS_MAX: usize = 16;

pub struct Schedule<'a> {
    sources: &'a [Source],
    /// One for each source.
    states: Vec<State>,
    /// The sources that have ended within an attempt.
    small: BTreeSet<usize>,
}

struct State {
    guess: Guess,
    /// The attempts since the source's query last changed.
    attempts: usize,
    has_ended: bool,
    /// The small sources that restrict it.
    drivers: BTreeSet<usize>,
}

/// When a source is tried, the earliest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Round {
    Promising,
    WholeTables,
    PromisingAgain,
    Unlikely,
}

impl<'a> Schedule<'a> {
    pub fn new(sources: &'a [Source]) -> Self {
        let states = sources.iter().map(|source| State::new(source.guess, BTreeSet::new())).collect();
        Self { sources, states, small: BTreeSet::new() }
    }

    /// Whether any source may restrict one that has to be fetched.
    pub fn can_restrict(&self) -> bool {
        (0..self.sources.len()).any(|at| self.is_useful(at))
    }

    /// The source to read now, and how many more of its rows.
    pub fn next_attempt(&mut self) -> Option<(usize, usize)> {
        let candidates =
            (0..self.sources.len()).filter_map(|at| Some((self.round(at)?, self.states[at].guess, at)));
        let (round, _, driver) = candidates.min()?;
        let source =
            (0..self.sources.len()).find(|at| self.goes_before(*at, driver, round)).unwrap_or(driver);

        let state = &mut self.states[source];
        let rows = ROWS_PER_ATTEMPT[state.attempts];
        state.attempts += 1;
        Some((source, rows))
    }

    /// Records that a source has ended. Returns the sources that it restricts: they must be read from their start again.
    pub fn end(&mut self, source: usize, rows: usize) -> Vec<usize> {
        self.states[source].has_ended = true;
        self.small.insert(source);

        let new_guess = if rows <= LOOKUP_ROWS_MAX { Guess::LookedUp } else { Guess::Joined };
        let mut restricted = Vec::new();
        for (at, state) in self.states.iter_mut().enumerate().filter(|(_, state)| !state.has_ended) {
            let usable = self.sources[at].restrictions_by(&self.small);
            let drivers = usable.flat_map(|restriction| &restriction.drivers).copied().collect();
            if state.drivers != drivers {
                *state = State::new(state.guess.min(new_guess), drivers);
                restricted.push(at);
            }
        }
        restricted
    }

    /// Whether the rows of this source restrict another one.
    pub fn is_driver(&self, source: usize) -> bool {
        self.states.iter().any(|state| state.drivers.contains(&source))
    }

    /// The sources whose parameters the query of this source reads.
    pub fn drivers(&self, source: usize) -> &BTreeSet<usize> {
        &self.states[source].drivers
    }

    /// Like [`super::Fetch::query`], for some sources and with their restrictions.
    pub fn query(&self, sources: &[usize]) -> Option<String> {
        union(sources.iter().map(|at| self.query_of(*at)))
    }

    /// The part of [`Self::query`] for one source.
    pub fn query_of(&self, source: usize) -> String {
        self.sources[source].query(source, self.drivers(source))
    }

    /// `None` if another attempt would be of no use.
    fn round(&self, source: usize) -> Option<Round> {
        let state = &self.states[source];
        if state.has_ended || state.attempts == ROWS_PER_ATTEMPT.len() || !self.is_useful(source) {
            return None;
        }

        match (state.guess, state.attempts) {
            (Guess::WholeTable, 0) => Some(Round::WholeTables),
            (Guess::WholeTable, _) if self.sources[source].is_in_place => None,
            (Guess::WholeTable | Guess::WholeResult | Guess::PartialGroups, _) => Some(Round::Unlikely),
            (_, 0) => Some(Round::Promising),
            _ => Some(Round::PromisingAgain),
        }
    }

    /// Whether to try a source before the driver that would restrict it, because the source may be small without it. That pays
    /// if the driver is probably large, or is the statement's target.
    fn goes_before(&self, source: usize, driver: usize, driver_round: Round) -> bool {
        let State { guess, attempts, .. } = self.states[source];
        let driver_guess = self.states[driver].guess;
        let is_target = self.sources[driver].version.is_some();

        let may_be_small = guess < Guess::Joined || (guess == Guess::Cut && driver_guess > Guess::Cut);
        let is_driver_costly = driver_round > Round::Promising || (is_target && guess <= driver_guess);

        attempts == 0
            && may_be_small
            && is_driver_costly
            && !self.sources[source].is_in_place
            && self.sources[source].drivers().contains(&driver)
    }

    /// Whether this source can restrict one that is still to be fetched, also through tables that are read in place.
    fn is_useful(&self, source: usize) -> bool {
        let mut pending = vec![source];
        let mut seen = BTreeSet::from([source]);

        while let Some(driver) = pending.pop() {
            for (at, other) in self.sources.iter().enumerate().filter(|(at, _)| !self.states[*at].has_ended) {
                let is_restricted =
                    other.restrictions.iter().any(|restriction| restriction.drivers.contains(&driver));
                if is_restricted && seen.insert(at) {
                    if !other.is_in_place {
                        return true;
                    }
                    pending.push(at);
                }
            }
        }
        false
    }
}

impl State {
    fn new(guess: Guess, drivers: BTreeSet<usize>) -> Self {
        Self { guess, attempts: 0, has_ended: false, drivers }
    }
}
