//! A case is a list of steps. Each has its own random choices, so that steps can be removed and simplified one by one.

use std::mem::discriminant;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;

use crate::grammar::{self, BASICS, PREPARED, Part, TABLES};
use crate::session::Session;

const CHOICES_PER_STEP: usize = 192;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// Choose the tables and their keys.
    world: Vec<u8>,
    steps: Vec<(Part, Vec<u8>)>,
}

pub(crate) fn cases() -> impl Strategy<Value = Case> {
    let within = prop_oneof![8 => Just(Part::Work), 2 => Just(Part::Savepoint), 2 => Just(Part::Setting)];
    let transaction = vec(within, 1..7).prop_map(|work| [vec![Part::Begin], work, vec![Part::End]].concat());
    let block = prop_oneof![
        10 => Just(vec![Part::Work]),
        1 => Just(vec![Part::Setting]),
        2 => transaction,
    ];
    let parts = (0..5_usize, vec(block, 30..50)).prop_map(|(objects, blocks)| {
        let mut parts = vec![Part::Options];
        parts.extend((0..BASICS.len()).map(Part::Basic));
        parts.extend((0..TABLES).map(Part::Table));
        parts.extend((0..TABLES).rev().flat_map(|table| [Part::Fill(table); 2]));
        parts.extend([Part::Routines, Part::View]);
        parts.extend(vec![Part::Definition; objects]);
        // Many rows meet the new triggers and constraints.
        parts.push(Part::Fill(0));
        parts.extend((0..PREPARED.len()).map(Part::Prepare));
        parts.extend(blocks.concat());
        parts.push(Part::End);
        parts
    });
    (parts, Just(()).prop_perturb(|(), random| random)).prop_map(|(parts, mut random)| {
        let mut choices = || (0..CHOICES_PER_STEP).map(|_| random.random()).collect::<Vec<u8>>();
        Case { world: choices(), steps: parts.into_iter().map(|part| (part, choices())).collect() }
    })
}

impl Case {
    pub(crate) fn session(&self) -> Session {
        grammar::session(&self.world, &self.steps)
    }

    /// Without the steps after this one.
    pub(crate) fn until(mut self, step: Option<usize>) -> Self {
        self.steps.truncate(step.map_or(usize::MAX, |step| step + 1));
        self
    }

    fn size(&self) -> usize {
        let session = self.session();
        session.options.len()
            + session.requests.iter().map(|(_, request)| request.to_string().len()).sum::<usize>()
    }
}

/// Shrinks a case. Each try costs a session, so it first removes many steps at once, which proptest's `vec` does not.
pub(crate) struct Shrinking {
    /// The smallest case that is known to fail.
    failing: Case,
    candidate: Option<Case>,
    /// The remaining edits, last first.
    edits: Vec<Edit>,
}

/// Steps keep their index: a removed one becomes `Part::Nothing`.
enum Edit {
    Remove(Vec<usize>),
    /// The choice 0 is always the simplest.
    Zero {
        step: usize,
        from: usize,
        count: usize,
    },
}

impl Shrinking {
    pub(crate) fn new(failing: Case) -> Self {
        let steps = &failing.steps;
        let earlier =
            |is: &dyn Fn(Part) -> bool| (0..steps.len() - 1).filter(|at| is(steps[*at].0)).collect();
        let work: Vec<usize> = earlier(&|part| !part.is_setup());
        let mut edits = vec![Edit::Remove(earlier(&|_| true)), Edit::Remove(work.clone())];
        edits.push(Edit::Remove(earlier(&|part| {
            matches!(part, Part::Basic(0 | 3..) | Part::Routines | Part::View)
        })));
        for kind in [Part::Prepare(0), Part::Definition, Part::Setting, Part::Savepoint, Part::Fill(0)] {
            edits.push(Edit::Remove(earlier(&|part| discriminant(&part) == discriminant(&kind))));
        }
        for size in [32, 16, 8, 4, 2] {
            edits.extend(work.chunks(size).map(|chunk| Edit::Remove(chunk.to_vec())));
        }
        let of_table = |table| earlier(&|part| part == Part::Table(table) || part == Part::Fill(table));
        edits.extend((0..TABLES).map(|table| Edit::Remove(of_table(table))));
        let singly = || (0..steps.len()).rev().map(|step| Edit::Remove(vec![step]));
        edits.extend(singly());
        for count in [CHOICES_PER_STEP, 32, 8, 2, 1] {
            for step in (0..steps.len()).rev() {
                edits.extend((0..CHOICES_PER_STEP).step_by(count).map(|from| Edit::Zero {
                    step,
                    from,
                    count,
                }));
            }
        }
        edits.extend(singly());
        edits.reverse();
        Self { failing, candidate: None, edits }
    }

    /// Finds the next edit that makes the script shorter.
    fn advance(&mut self) -> bool {
        let size = self.failing.size();
        self.candidate = None;
        while let Some(edit) = self.edits.pop() {
            if matches!(edit, Edit::Zero { step, .. } if self.failing.steps[step].0 == Part::Nothing) {
                continue;
            }
            let mut case = self.failing.clone();
            match edit {
                Edit::Remove(steps) => {
                    for step in steps {
                        case.steps[step] = (Part::Nothing, Vec::new());
                    }
                }
                Edit::Zero { step, from, count } => case.steps[step].1[from..from + count].fill(0),
            }
            if case.size() < size {
                self.candidate = Some(case);
                return true;
            }
        }
        false
    }
}

impl ValueTree for Shrinking {
    type Value = Case;

    fn current(&self) -> Case {
        self.candidate.as_ref().unwrap_or(&self.failing).clone()
    }

    fn simplify(&mut self) -> bool {
        self.failing = self.current();
        self.advance()
    }

    fn complicate(&mut self) -> bool {
        self.advance()
    }
}
