//! Checks transactions: each takes effect at one moment between its start and its end, with its commands in the order sent.
//!
//! One that has failed has no effect. If the outcome is unknown, an atomic one has all its effects or none, and any other
//! may have only the first ones. The keys must not be evicted or lost during the history.

use std::collections::{BTreeMap, BTreeSet};

use crate::Operation;
use crate::linear::{self, Model, Verdict};
use crate::pipeline::KeyCommand;

/// The answer has one item for each command, as in a [pipeline](crate::pipeline::PipelineOperation).
pub type TransactionOperation = Operation<Transaction, Vec<Option<u64>>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub commands: Vec<KeyCommand>,
    /// Its writes are all in one partition.
    pub is_atomic: bool,
}

type Values = BTreeMap<u8, u64>;

/// The history begins without keys. Visits at most `states_max` states.
pub fn check(history: &[TransactionOperation], states_max: usize) -> Verdict {
    linear::check::<Database>(history, [Values::new()].into(), states_max)
}

enum Database {}

impl Model for Database {
    /// All values that the database may have.
    type State = BTreeSet<Values>;
    type Request = Transaction;
    type Answer = Vec<Option<u64>>;

    fn step(
        state: &Self::State,
        request: &Transaction,
        answer: Option<&Self::Answer>,
    ) -> Option<Self::State> {
        let candidates = state.iter().cloned();
        let next: Self::State = match answer {
            Some(answers) => candidates.filter_map(|values| request.answered(values, answers)).collect(),
            None => candidates.flat_map(|values| request.interrupted(values)).collect(),
        };
        (!next.is_empty()).then_some(next)
    }
}

impl Transaction {
    /// None if these values give other answers.
    fn answered(&self, mut values: Values, answers: &[Option<u64>]) -> Option<Values> {
        let is_right = answers.len() == self.commands.len()
            && self
                .commands
                .iter()
                .zip(answers)
                .all(|(command, answer)| command.apply(&mut values, Some(answer)));
        is_right.then_some(values)
    }

    /// What it may leave if it has any effect.
    fn interrupted(&self, mut values: Values) -> Vec<Values> {
        let mut partial = Vec::new();
        for command in &self.commands {
            if let KeyCommand::Rename(from, to) = *command
                && let Some(value) = values.get(&from).copied()
            {
                // The new key is written before the old one is deleted.
                values.insert(to, value);
                partial.push(values.clone());
            }
            command.apply(&mut values, None);
            partial.push(values.clone());
        }
        if self.is_atomic { vec![values] } else { partial }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;
    use crate::pipeline::KeyCommand::{Get, Rename, Set};

    type Answer = Outcome<Vec<Option<u64>>>;

    fn at(start_us: u64, commands: &[KeyCommand], is_atomic: bool, outcome: Answer) -> TransactionOperation {
        let request = Transaction { commands: commands.to_vec(), is_atomic };
        let end_us = (outcome != Outcome::Unknown).then_some(start_us + 5);
        Operation { client: 0, start_us, end_us, request, outcome }
    }

    fn written(start_us: u64, commands: &[KeyCommand]) -> TransactionOperation {
        at(start_us, commands, true, Outcome::Answered(vec![None; commands.len()]))
    }

    /// The values of keys 0 and 1 that a later reader may get. 0 stands for none.
    fn allowed_after(history: &[TransactionOperation]) -> Vec<[u64; 2]> {
        let is_allowed = |pair: &[u64; 2]| {
            let answers = pair.iter().map(|value| (*value > 0).then_some(*value)).collect();
            let read = at(100, &[Get(0), Get(1)], true, Outcome::Answered(answers));
            check(&[history, &[read]].concat(), 1000) == Verdict::Linearizable
        };
        (0..9).map(|number| [number / 3, number % 3]).filter(is_allowed).collect()
    }

    #[test]
    fn concurrent_transactions_do_not_mix() {
        let history = [1, 2].map(|value| written(0, &[Set(0, Some(value)), Set(1, Some(value))]));
        assert_eq!(allowed_after(&history), [[1, 1], [2, 2]]);
    }

    #[test]
    fn a_failure_leaves_nothing_and_a_crash_only_the_first_writes() {
        let old = written(0, &[Set(0, Some(1))]);
        let commands = [Set(1, Some(1)), Set(0, None), Set(1, Some(2))];
        let after = |is_atomic, outcome| allowed_after(&[old.clone(), at(10, &commands, is_atomic, outcome)]);

        assert_eq!(after(false, Outcome::Failed), [[1, 0]]);
        assert_eq!(after(true, Outcome::Unknown), [[0, 2], [1, 0]]);
        assert_eq!(after(false, Outcome::Unknown), [[0, 1], [0, 2], [1, 0], [1, 1]]);
    }

    #[test]
    fn an_interrupted_rename_leaves_at_least_one_key() {
        let history = [written(0, &[Set(0, Some(1))]), at(10, &[Rename(0, 1)], false, Outcome::Unknown)];
        assert_eq!(allowed_after(&history), [[0, 1], [1, 0], [1, 1]]);
    }
}
