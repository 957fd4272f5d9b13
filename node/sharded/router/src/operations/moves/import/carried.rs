//! Carries over what can change without a new copy: memberships, privileges, some owners, storage parameters and comments.
//!
//! `carried.sql` describes either side as a set of statements. Those that only the source has are run here, and those that
//! only we have are undone. Whatever is still missing afterwards is a difference.

use std::collections::{BTreeMap, HashSet};

use quartet_client::import::Difference;
use serde::Deserialize;

use super::Import;
use super::names::{Names, Side};
use crate::operations::moves::run::{Stop, typed_rows};

/// Revoking a privilege on a table also revokes it on the columns, which the second round grants again.
const ROUNDS: usize = 2;

/// A row of `carried.sql`.
#[derive(Deserialize)]
pub(super) struct Fact {
    kind: String,
    object: String,
    statement: String,
    undo: Option<String>,
    /// False if the fact is only compared.
    is_carried: bool,
}

pub(super) struct Carried {
    pub(super) has_changed: bool,
    pub(super) differences: Vec<Difference>,
}

impl Import<'_> {
    pub(super) async fn source_facts(&mut self, names: &Names) -> Result<Vec<Fact>, Stop> {
        self.ask_typed(&self.facts_query(names, Side::Source)).await
    }

    pub(super) async fn carry(&mut self, names: &Names, theirs: &[Fact]) -> Result<Carried, Stop> {
        let mut ours = self.our_facts(names).await?;
        let mut has_changed = false;

        for _ in 0..ROUNDS {
            let undoing =
                lacking(&ours, theirs).filter(|fact| fact.is_carried).filter_map(|fact| fact.undo.clone());
            let doing =
                lacking(theirs, &ours).filter(|fact| fact.is_carried).map(|fact| fact.statement.clone());
            let statements: Vec<_> = undoing.chain(doing).collect();
            if !self.attempt_all(&statements).await? {
                break;
            }
            has_changed = true;
            ours = self.our_facts(names).await?;
        }

        let mut missing: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Fact { kind, object, statement, .. } in lacking(theirs, &ours) {
            missing.entry((kind, object)).or_default().push(statement.as_str());
        }
        let differences = missing.into_iter().map(|((kind, object), statements)| {
            Difference::new(kind, object, &format!("Not carried over: {}.", statements.join("; ")), false)
        });
        Ok(Carried { has_changed, differences: differences.collect() })
    }

    pub(super) async fn carry_memberships(&mut self, theirs: &[Fact]) -> Result<(), Stop> {
        let of_roles = theirs.iter().filter(|fact| fact.is_carried && fact.kind == "role");
        let grants: Vec<_> =
            of_roles.map(|fact| fact.statement.clone()).filter(|sql| sql.starts_with("GRANT ")).collect();
        self.attempt_all(&grants).await.map(drop)
    }

    /// Undoes what an earlier copy has carried over, such as default privileges.
    pub(super) async fn undo_carried(&mut self, names: &Names) -> Result<(), Stop> {
        let ours = self.our_facts(names).await?.into_iter();
        let statements: Vec<_> = ours.filter(|fact| fact.is_carried).filter_map(|fact| fact.undo).collect();
        self.attempt_all(&statements).await.map(drop)
    }

    async fn our_facts(&mut self, names: &Names) -> Result<Vec<Fact>, Stop> {
        let query = self.facts_query(names, Side::Here);
        Ok(typed_rows(&mut self.admin, &query).await?)
    }

    fn facts_query(&self, names: &Names, side: Side) -> String {
        names.prelude(side) + &self.sql(include_str!("carried.sql"))
    }

    /// Returns whether any has succeeded.
    async fn attempt_all(&mut self, statements: &[String]) -> Result<bool, Stop> {
        let mut has_changed = false;
        for statement in statements {
            has_changed |= self.attempt(statement).await?;
            self.clock.note_work();
        }
        Ok(has_changed)
    }
}

/// The facts that `other` does not have.
fn lacking<'a>(facts: &'a [Fact], other: &'a [Fact]) -> impl Iterator<Item = &'a Fact> {
    let known: HashSet<_> = other.iter().map(|fact| &fact.statement).collect();
    facts.iter().filter(move |fact| !known.contains(&fact.statement))
}
