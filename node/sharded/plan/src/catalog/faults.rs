//! Finds definitions that do not work if each shard sees only its own rows. Pure.

use std::collections::BTreeSet;

use super::Placements;
use super::code::Code;
use super::snapshot::{ForeignKey, Part, Relation, Snapshot, Use};
use crate::code::body::Body;
use crate::parse::effects::Effects;
use crate::parse::words::words;
use crate::schema::database::Schema;
use crate::schema::placement::Sharding;

/// DDL that causes one is rejected. A database from before the check may have some.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// OID of the relation.
    pub relation: u32,
    /// OID of the table that its foreign key refers to.
    pub other: Option<u32>,
    pub why: String,
    /// New rows would be wrong, so they are rejected.
    pub blocks: bool,
}

pub(super) struct Survey<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) placements: &'a Placements,
    /// Has only the distributed tables.
    pub(super) tables: &'a Schema,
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
        let Some(key) = self.key_number(table.oid) else { return Vec::new() };
        let column = table.columns.iter().find(|it| it.number == key).map_or("", |it| &it.name);
        let fault = |name| {
            format!(
                "unique index {name} does not include the sharding column \"{column}\" with an exact comparison, so shards cannot enforce it"
            )
        };
        table.unique.iter().filter(|index| !index.columns.contains(&key)).map(|it| fault(&it.name)).collect()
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
        // Shard 0 computes such defaults.
        if placement.is_some() && used.part != Part::Default && effects.has_any(Effects::SEQUENCE) {
            return Some((format!("{part} uses a sequence in {name}, but each shard has its own"), true));
        }
        if placement.is_some() && effects.has_any(Effects::LOCK) {
            return Some((
                format!("{part} takes an advisory lock in {name}, but each shard has its own"),
                false,
            ));
        }
        if placement.is_some() && effects.has_any(Effects::DYNAMIC) {
            return Some((
                format!(
                    "{part} builds statements or runs compiled code in {name}, which may need other shards"
                ),
                false,
            ));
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
        // The shard trusts the triggers of distributed tables.
        Some((why, placement.is_some() && used.part == Part::Trigger))
    }

    /// Whether a trigger function restricts every sharded table that it reads to the key of its own row.
    fn stays_on_shard(&self, table: &Relation, function: &str) -> bool {
        let own = self.sharding(table.oid);
        self.snapshot.functions.iter().filter(|it| it.name == function).all(|it| {
            let body = Body::read(&it.body, own.map(|own| &own.column[..]));
            let is_sharded = |effects: Effects| effects.has_any(Effects::SHARDED);
            let calls = words(&it.body).into_iter().filter(|word| word != function);
            !calls.filter_map(|word| self.code.functions.get(&word).copied()).any(is_sharded)
                && !body
                    .relations()
                    .filter_map(|name| self.code.relations.get(name))
                    .any(|it| is_sharded(it.read))
                && body.stays_on_shard(self.tables, own)
        })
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
