//! Applies the new rules to the tables of a database. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use quartet_client::sharding::{self, Settings};
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::catalog::{Catalog, Placements};
use quartet_plan::{Hash, Method};

/// The new settings, with the rules of distributed tables that no spec lists: renamed ones, and detached partitions.
pub(super) fn with_unlisted(first: &Snapshot, old: &Settings, new: &Settings) -> Settings {
    let is_unlisted =
        |relation: &&Relation| !relation.inherits_rule() && first.listed(relation, old).is_none();

    let mut all = new.clone();
    for table in first.relations.iter().filter(is_unlisted) {
        let Some(placement) = table.placement() else { continue };
        let mut more = all.clone();
        let table = table.name.clone();

        if let Some(quartet_plan::Sharding { column, method, .. }) = placement.sharding {
            let (range, list, hash) = match method {
                Method::Range(ranges) => (Some(ranges), None, None),
                Method::List(lists) | Method::TrimmedList(lists) => (None, Some(lists), None),
                Method::Hash(_) => (None, None, Some(sharding::Hash {})),
            };
            more.tables.push(sharding::Table { table, column, range, list, hash });
        } else {
            more.reference_tables.push(table);
        }

        // The check fails if the new spec has a rule for the table, or lacks a shard of its rule.
        if more.check().is_ok() {
            all = more;
        }
    }
    all
}

/// The catalog that the database would have on the new shards, and the obstacles in its rules.
pub(super) fn new_catalog(
    mut first: Snapshot,
    old: &Settings,
    new: &Settings,
) -> (Catalog, BTreeSet<String>) {
    first.hash = Some(Hash::Md5);
    let mut found = BTreeSet::new();
    let placements = placements(&mut found, &first, old, &with_unlisted(&first, old, new));

    let mut catalog = Catalog::new(Arc::new(first), placements, new.shards);
    catalog.schema.tables.iter_mut().for_each(|table| table.is_guarded = true);
    (catalog, found)
}

/// The placements on the new shards. Obstacles are added to `found`.
fn placements(found: &mut BTreeSet<String>, first: &Snapshot, old: &Settings, new: &Settings) -> Placements {
    let mut placements = Placements::new();
    for table in &first.relations {
        let path = &table.path;
        let stored = table.placement();
        let root = root(first, table);

        match first.listed(root, new) {
            Some(Ok(placement)) if root.oid == table.oid || placement.sharding.is_some() => {
                placements.insert(table.oid, placement);
            }
            Some(Err(why)) => {
                found.insert(format!("Table {}: {why}. Correct spec.sharding.", root.path));
            }
            None if stored.is_some() && new.shards > 1 && first.listed(root, old).is_none() => {
                found.insert(format!(
                    "Table {} has a rule for more shards. Give it a new one in spec.sharding.",
                    root.path
                ));
            }
            _ => {}
        }

        if stored.is_some_and(|stored| stored.misplaced && stored.sharding.is_none()) {
            found.insert(format!(
                "The copies of the reference table {path} differ. Truncate it and insert its rows again."
            ));
        }
    }
    placements
}

/// The partitioned table at the top, or the table itself.
pub(super) fn root<'a>(first: &'a Snapshot, mut table: &'a Relation) -> &'a Relation {
    while let Some(parent) =
        table.parents.first().and_then(|oid| first.relation(*oid)).filter(|relation| relation.partitioned)
    {
        table = parent;
    }
    table
}
