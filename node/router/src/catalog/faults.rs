//! Finds definitions that do not work if each shard sees only its own rows. Pure.

use std::collections::BTreeSet;

use super::Placements;
use super::code::{Code, words};
use super::snapshot::{ForeignKey, Part, Relation, Snapshot, Use};
use crate::plan::{Effects, Sharding};

/// DDL that causes one is rejected. A database from before the check may have some.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// OID of the relation.
    pub(crate) relation: u32,
    /// OID of the table that its foreign key refers to.
    pub(crate) other: Option<u32>,
    pub(crate) why: String,
    /// New rows would be wrong, so they are rejected.
    pub(crate) blocks: bool,
}

pub(super) struct Survey<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) placements: &'a Placements,
    pub(super) code: &'a Code,
    pub(super) sharded: &'a BTreeSet<&'a str>,
}

impl Survey<'_> {
    pub(super) fn faults(&self, relation: &Relation) -> Vec<Fault> {
        let fault = |why, blocks| Fault { relation: relation.oid, other: None, why, blocks };
        let mut faults = Vec::new();
        if self.placements.contains_key(&relation.oid) {
            faults.extend(self.of_columns(relation).into_iter().map(|why| fault(why, true)));
        }
        for used in relation.uses.iter().filter(|_| relation.table) {
            faults.extend(self.of_use(relation, used).map(|(why, blocks)| fault(why, blocks)));
        }
        for key in relation.foreign.iter().filter(|key| !self.can_check(relation, key)) {
            let why = format!(
                "foreign key \"{}\" refers to rows that may be on another shard. It must refer to a reference table, \
                 or include the sharding columns of two tables with the same rule",
                key.name
            );
            faults.push(Fault { other: Some(key.target), ..fault(why, false) });
        }
        faults
    }

    fn sharding(&self, oid: u32) -> Option<&Sharding> {
        self.placements.get(&oid)?.sharding.as_ref()
    }

    fn key_number(&self, oid: u32) -> Option<i16> {
        Some(self.snapshot.relation(oid)?.column(&self.sharding(oid)?.column)?.number)
    }

    fn of_columns(&self, table: &Relation) -> Vec<String> {
        let identities = table.columns.iter().filter(|column| column.identity);
        let mut faults: Vec<String> = identities
            .map(|column| format!("column \"{}\" uses a sequence, but each shard has its own", column.name))
            .collect();
        if let Some(key) = self.key_number(table.oid) {
            faults.extend(table.unique.iter().filter(|index| !index.columns.contains(&key)).map(|index| {
                let name = &index.name;
                format!(
                    "unique index {name} does not include the sharding column, so shards cannot enforce it"
                )
            }));
        }
        faults
    }

    fn of_use(&self, table: &Relation, used: &Use) -> Option<(String, bool)> {
        let (effects, placement) = (self.code.of_use(used, self.sharded), self.placements.get(&table.oid));
        let part = match used.part {
            Part::Default => "a default",
            Part::Check => "a constraint",
            Part::Trigger => "a trigger",
            Part::Read => "a policy",
        };
        let name = &used.name;
        if placement.is_some() && effects.has_any(Effects::SEQUENCE) {
            return Some((format!("{part} uses a sequence in {name}, but each shard has its own"), true));
        }
        if placement.is_some() && effects.has_any(Effects::LOCK) {
            return Some((
                format!("{part} takes an advisory lock in {name}, but each shard has its own"),
                false,
            ));
        }
        if used.part == Part::Default && used.volatile && placement.is_some_and(|it| it.sharding.is_none()) {
            return Some((format!("a default calls {name}(), whose value differs between shards"), true));
        }
        if !effects.has_any(Effects::SHARDED)
            || (used.part == Part::Trigger && self.stays_on_shard(table, name))
        {
            return None;
        }
        let why = format!(
            "{part} uses a sharded table in {name}, and would see only one shard. A trigger of a table with the \
             same rule can use it with the condition key = NEW.key"
        );
        Some((why, false))
    }

    /// Whether a trigger function restricts every sharded table that it reads to the key of its own row.
    fn stays_on_shard(&self, table: &Relation, function: &str) -> bool {
        let bodies = self.snapshot.functions.iter().filter(|it| it.name == function);
        let words: Vec<String> = bodies.flat_map(|it| words(&it.body)).collect();
        let is_sharded_code = |word: &String| {
            word != function && self.code.functions.get(word).is_some_and(|it| it.has_any(Effects::SHARDED))
        };
        let restricts = |statement: &[String], other: &Relation| {
            let reads = reads_of(statement, &other.name.to_lowercase());
            reads == 0
                || self.sharding(table.oid).zip(self.sharding(other.oid)).is_some_and(|(own, other)| {
                    let (column, key) = (other.column.to_lowercase(), own.column.to_lowercase());
                    own.is_colocated_with(other) && equalities(statement, &column, &key) >= reads
                })
        };
        let mut others =
            self.snapshot.relations.iter().filter(|other| self.sharded.contains(&other.name[..]));
        !words.iter().any(is_sharded_code)
            && others
                .all(|other| words.split(|word| word == ";").all(|statement| restricts(statement, other)))
    }

    /// Whether the referenced row is always on the shard of the referencing row.
    fn can_check(&self, table: &Relation, key: &ForeignKey) -> bool {
        match (self.placements.get(&table.oid), self.placements.get(&key.target)) {
            (None, None) => true,
            (_, Some(target)) if target.sharding.is_none() => true,
            _ => self.sharding(table.oid).zip(self.sharding(key.target)).is_some_and(|(own, target)| {
                let pair = self.key_number(table.oid).zip(self.key_number(key.target));
                let mut pairs = key.columns.iter().copied().zip(key.targets.iter().copied());
                own.is_colocated_with(target) && pairs.any(|it| Some(it) == pair)
            }),
        }
    }
}

/// How often a statement reads a table. Inserts are not counted: the table's constraint checks them.
fn reads_of(statement: &[String], table: &str) -> usize {
    let is_read = |at: usize| {
        let mut before = &statement[..at];
        if let [rest @ .., _, dot] = before
            && dot == "."
        {
            before = rest;
        }
        match before.last().map(String::as_str) {
            Some("from" | "join" | "update" | "using" | "only" | "table" | "truncate") => true,
            Some(",") => before.iter().any(|word| word == "from" || word == "using"),
            Some("into") => before.iter().any(|word| word == "merge"),
            _ => false,
        }
    };
    (0..statement.len()).filter(|at| statement[*at] == table && is_read(*at)).count()
}

/// How often a statement has `column = NEW.key`, also with OLD or the other way around.
fn equalities(statement: &[String], column: &str, key: &str) -> usize {
    let words: Vec<&str> = statement.iter().map(String::as_str).collect();
    let is_one = |at: usize| match (&words[..at], &words[at + 1..]) {
        ([.., left], ["new" | "old", ".", right, ..]) => (*left, *right) == (column, key),
        ([.., "new" | "old", ".", left], [_, ".", right, ..] | [right, ..]) => {
            (*left, *right) == (key, column)
        }
        _ => false,
    };
    (0..words.len()).filter(|at| words[*at] == "=" && is_one(*at)).count()
}
