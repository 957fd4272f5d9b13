//! Turns random choices into requests. The choice 0 is always the simplest, and follows the last one.
//!
//! Every statement has one right answer in any state of the database, so a session stays valid without any of its steps:
//!
//! - Conditions never fail for a row, because SQL does not define for which rows they are evaluated.
//! - LIMIT comes with a total order. Values that are equal look the same. Floats are not added.
//! - Columns with unique indexes are updated only to constants, because PostgreSQL checks these row by row.

mod expressions;
mod nested;
mod protocol;
mod reads;
mod schema;
mod settings;
mod values;
mod writes;

use crate::pool::{Place, REFERENCE};
use crate::request::Statement;
use crate::session::Session;
pub(crate) use schema::BASICS;
use values::{Key, Slot};

/// Two with the same rule and key, one with any rule, a reference table, and an unsharded one.
pub(crate) const TABLES: usize = 5;
pub(crate) const PREPARED: [&str; 3] = ["s1", "s2", "s3"];

/// What a step does. Numbers are those of basic objects, tables and prepared statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Nothing,
    Options,
    Basic(usize),
    Table(usize),
    Fill(usize),
    Routines,
    View,
    Definition,
    Prepare(usize),
    Begin,
    Savepoint,
    End,
    Setting,
    Work,
}

impl Part {
    pub(crate) fn is_setup(self) -> bool {
        !matches!(self, Self::Begin | Self::Savepoint | Self::End | Self::Setting | Self::Work)
    }
}

pub(crate) fn session(world: &[u8], steps: &[(Part, Vec<u8>)]) -> Session {
    let world = World::new(&mut Dice(world.iter()));
    let mut session = Session { options: "", requests: Vec::new() };
    let mut prepared = Default::default();
    for (step, (part, choices)) in steps.iter().enumerate() {
        let mut grammar = Grammar {
            dice: Dice(choices.iter()),
            world: &world,
            prepared: &mut prepared,
            scope: Vec::new(),
            slots: None,
            statement: Statement::default(),
            has_clock: true,
            has_local_times: true,
        };
        if *part == Part::Options {
            session.options = grammar.startup_options();
        }
        session.requests.extend(grammar.requests(*part).into_iter().map(|request| (step, request)));
    }
    session
}

struct Dice<'a>(std::slice::Iter<'a, u8>);

impl Dice<'_> {
    fn below(&mut self, end: usize) -> usize {
        usize::from(self.0.next().copied().unwrap_or(0)) * end / 256
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) >= 100 - percent
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// The text, or an empty one.
    fn maybe(&mut self, percent: usize, text: &'static str) -> &'static str {
        if self.chance(percent) { text } else { "" }
    }
}

#[derive(Clone, Debug)]
struct Table {
    name: String,
    place: Place,
    key: Key,
}

/// What all steps of a session agree on.
struct World {
    tables: [Table; TABLES],
    /// A view of one of the tables.
    view: (Table, usize),
    /// Whether a column may have `DEFAULT now()`.
    has_clock_default: bool,
}

impl World {
    fn new(dice: &mut Dice) -> Self {
        let mut sharded = |number| {
            use Place::{Hash, NumberList, Range, TextList};
            let place = dice.pick(&[Range, Range, Range, Hash, Hash, Hash, Hash, NumberList, TextList]);
            let keys = match place {
                Hash => &Key::ALL[..],
                TextList => &Key::ALL[3..6],
                _ => &Key::ALL[..3],
            };
            Table { name: place.name(number), place, key: dice.pick(keys) }
        };
        let (first, third) = (sharded(1), sharded(3));
        let mut second = Table { name: first.place.name(2), ..first.clone() };
        // Equal values of different types must be on the same shard, or the join be refused.
        if dice.chance(25) {
            let similar: Vec<Key> = Key::ALL.into_iter().filter(|key| key.is_like(first.key)).collect();
            second.key = dice.pick(&similar);
        }
        let other = |name: &str| Table { name: name.into(), place: Place::of(name), key: Key::Integer };
        let tables = [first, second, third, other(REFERENCE), other("plain")];
        let viewed = dice.below(TABLES);
        let view = (Table { name: "shown".into(), ..tables[viewed].clone() }, viewed);
        Self { tables, view, has_clock_default: dice.chance(25) }
    }
}

struct Grammar<'a> {
    dice: Dice<'a>,
    world: &'a World,
    prepared: &'a mut [Option<(Statement, Vec<Slot>)>; PREPARED.len()],
    /// The tables whose columns can be used, each with its qualifier such as `a.`.
    scope: Vec<(String, &'a Table)>,
    /// The parameters of the statement. `None` in the simple protocol.
    slots: Option<Vec<Slot>>,
    /// What is known about the statement so far.
    statement: Statement,
    /// Whether `now()` may be used.
    has_clock: bool,
    /// Whether times may depend on settings. PostgreSQL reads the literals of a prepared statement again at any time.
    has_local_times: bool,
}

impl<'a> Grammar<'a> {
    fn table(&mut self) -> &'a Table {
        &self.world.tables[self.dice.pick(&[0, 0, 0, 0, 0, 1, 1, 2, 2, 3, 4])]
    }

    /// Between 1 and `most` items.
    fn some<T>(&mut self, most: usize, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..=self.dice.below(most)).map(|_| item(self)).collect()
    }

    /// The clause, or an empty text.
    fn optional(&mut self, percent: usize, clause: impl FnOnce(&mut Self) -> String) -> String {
        if self.dice.chance(percent) { clause(self) } else { String::new() }
    }

    fn labelled(&mut self, label: &'static str, text: impl Into<String>) -> String {
        self.statement.label = label;
        text.into()
    }
}
