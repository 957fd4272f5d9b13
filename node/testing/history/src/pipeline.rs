//! Checks pipelines over several keys: all commands must have one order that matches the clock, and the
//! order in which each client sent them.
//!
//! Linearizability of each key does not show this, because the commands of a pipeline overlap in time. The keys must not
//! be evicted or lost during the history.

use std::collections::BTreeMap;

use crate::Operation;
use crate::linear::{self, Model, Verdict};

/// The answer is the value of the key before the command. It is ignored for `Set`.
pub type PipelineOperation = Operation<KeyCommand, Option<u64>>;

/// Each command has a key first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCommand {
    Get(u8),
    /// None deletes the key.
    Set(u8, Option<u64>),
    GetSet(u8, u64),
    /// Answers 1 if the key existed, and so was renamed.
    Rename(u8, u8),
}

/// The history has the commands of each client in the order sent, and begins without keys. Visits at most `states_max`
/// states.
pub fn check(history: &[PipelineOperation], states_max: usize) -> Verdict {
    linear::search::<Database>(history, BTreeMap::new(), states_max, true)
}

enum Database {}

impl Model for Database {
    type State = BTreeMap<u8, u64>;
    type Request = KeyCommand;
    type Answer = Option<u64>;

    fn step(state: &Self::State, request: &KeyCommand, answer: Option<&Self::Answer>) -> Option<Self::State> {
        let mut next = state.clone();
        request.apply(&mut next, answer).then_some(next)
    }
}

impl KeyCommand {
    /// Returns whether the answer is right. None stands for an unknown one.
    pub(crate) fn apply(self, values: &mut BTreeMap<u8, u64>, answer: Option<&Option<u64>>) -> bool {
        let expected = match self {
            Self::Get(key) => values.get(&key).copied(),
            Self::Set(key, None) => values.remove(&key),
            Self::Set(key, Some(value)) | Self::GetSet(key, value) => values.insert(key, value),
            Self::Rename(from, to) => values.remove(&from).map(|value| {
                values.insert(to, value);
                1
            }),
        };
        matches!(self, Self::Set(..)) || answer.is_none_or(|answer| *answer == expected)
    }
}

#[cfg(test)]
mod tests {
    use super::KeyCommand::{Get, Set};
    use super::*;
    use crate::Outcome;

    #[test]
    fn a_reader_that_sees_the_flag_must_see_the_data() {
        for (flag, data) in [(None, None), (None, Some(1)), (Some(1), None), (Some(1), Some(1))] {
            let commands = [
                (0, Set(0, Some(1)), None),
                (0, Set(1, Some(1)), None),
                (1, Get(1), flag),
                (1, Get(0), data),
            ];
            let history = commands.map(|(client, request, answer)| Operation {
                client,
                start_us: 0,
                end_us: Some(10),
                request,
                outcome: Outcome::Answered(answer),
            });
            assert_eq!(check(&history, 1000) == Verdict::Linearizable, flag <= data, "{flag:?} {data:?}");
        }
    }
}
