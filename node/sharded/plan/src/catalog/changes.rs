//! Puts a snapshot together from its parts: all of them, or an earlier snapshot and what `changes.sql` reports.
//!
//! Both ways give the same snapshot, with the same fingerprint.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use quartet_pgwire::SqlError;
use serde::Deserialize;

use super::snapshot::{Relation, Snapshot, from_json};

/// The hash of each relation's description, in the order of [`Snapshot::relations`].
pub type Hashes = Vec<u64>;

/// A relation with the hash of its description, which has more than its fields.
#[derive(Clone)]
pub struct Described {
    pub relation: Relation,
    hash: u64,
}

/// The result of `quartet.describe_since`.
#[derive(Deserialize)]
pub struct Changes {
    /// The argument for the next call.
    pub bookmark: String,
    /// The relations that may have been changed, created or dropped.
    changed: BTreeSet<u32>,
    /// All but the relations. It has `types` and `timed` definitions of no other relations than those.
    database: Snapshot,
    relations: Vec<ChangedRelation>,
    /// `database` lacks what `code.sql` describes, because that has not changed.
    #[serde(default)]
    keeps_code: bool,
}

#[derive(Deserialize)]
struct ChangedRelation {
    owned: bool,
    description: String,
}

impl Described {
    pub fn parse(description: &str) -> Result<Self, SqlError> {
        Ok(Self {
            relation: from_json(description)?,
            hash: xxhash_rust::xxh3::xxh3_64(description.as_bytes()),
        })
    }
}

impl Changes {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        from_json(text)
    }

    /// A snapshot with nothing but what has changed.
    pub fn alone(&self) -> Result<Snapshot, SqlError> {
        Ok(self.database.clone().with_relations(self.described()?).0)
    }

    /// `earlier` must have been read after the bookmark that these changes were asked for.
    pub fn apply(self, earlier: &Snapshot, hashes: &[u64]) -> Result<(Snapshot, Hashes), SqlError> {
        let described = self.described()?;
        let Self { changed, mut database, keeps_code, .. } = self;
        if keeps_code {
            database.take_code_of(earlier);
        }

        let mut relations = Vec::with_capacity(earlier.relations.len() + described.len());
        for (relation, &hash) in earlier.relations.iter().zip(hashes) {
            if !changed.contains(&relation.oid) {
                relations.push(Described { relation: relation.clone(), hash });
            }
        }
        relations.extend(described);

        // The type of a relation's rows has its path, and so has the array of that type.
        let old_paths: BTreeSet<&str> =
            changed.iter().filter_map(|oid| Some(&earlier.relation(*oid)?.path[..])).collect();
        let is_kept = |path: &str| !path.is_empty() && !old_paths.contains(path.trim_end_matches("[]"));
        database.types.extend(earlier.types.iter().filter(|kind| is_kept(&kind.path)).cloned());
        database.timed.extend(earlier.timed.iter().filter(|timed| is_kept(&timed.path)).cloned());

        Ok(database.with_relations(relations))
    }

    fn described(&self) -> Result<Vec<Described>, SqlError> {
        let parse = |changed: &ChangedRelation| {
            let mut described = Described::parse(&changed.description)?;
            described.relation.owned = changed.owned;
            Ok(described)
        };
        self.relations.iter().map(parse).collect()
    }
}

impl Snapshot {
    /// Completes a snapshot that has all but its relations.
    pub fn with_relations(mut self, mut relations: Vec<Described>) -> (Self, Hashes) {
        relations.sort_by_key(|described| described.relation.oid);
        let hashes: Hashes = relations.iter().map(|described| described.hash).collect();
        self.relations = relations.into_iter().map(|described| described.relation).collect();

        self.types.sort_by_key(|kind| kind.oid);
        self.types.dedup_by_key(|kind| kind.oid);
        self.timed.sort_by(|left, right| (&left.sql, &left.path).cmp(&(&right.sql, &right.path)));

        self.fingerprint = self.digest(&hashes);
        (self, hashes)
    }

    fn take_code_of(&mut self, earlier: &Self) {
        self.functions.clone_from(&earlier.functions);
        self.opaque.clone_from(&earlier.opaque);
        self.implied.clone_from(&earlier.implied);
        self.drawing.clone_from(&earlier.drawing);
        self.arrays.clone_from(&earlier.arrays);
        self.timed.extend(earlier.timed.iter().filter(|timed| timed.path.is_empty()).cloned());
        for name in ["quartet.functions", "quartet.overloaded"] {
            if let Some(value) = earlier.settings.get(name) {
                self.settings.insert(name.to_owned(), value.clone());
            }
        }
    }

    fn digest(&self, hashes: &[u64]) -> u64 {
        // It names every field, so that a new one is not forgotten.
        let Self {
            hash,
            guarded,
            settings,
            functions,
            opaque,
            implied,
            keeps_results,
            objects,
            timed,
            drawing,
            defers_nothing,
            types,
            arrays,
            relations: _,
            fingerprint: _,
        } = self;

        let flags = (hash.as_ref().map(std::mem::discriminant), guarded, keeps_results, defers_nothing);
        let code = (functions, opaque, implied, timed, drawing);
        let maps = (BTreeMap::from_iter(settings), BTreeMap::from_iter(objects), BTreeMap::from_iter(arrays));
        BuildHasherDefault::<DefaultHasher>::new().hash_one((flags, code, maps, types, hashes))
    }
}
