//! Finds stored code that the guards of the shards refuse when it runs. Pure.

use std::collections::{BTreeSet, HashMap};

use quartet_plan::catalog::Catalog;
use quartet_plan::catalog::snapshot::{Function, Part};
use quartet_plan::{Body, Effects};

/// The OID of the type `trigger`. Triggers that use sharded tables are among the catalog's faults.
const TRIGGER: u32 = 2279;

/// One sentence for each use that works with the old catalog, and is refused with the new one.
pub(super) fn newly_refused(old: &Catalog, new: &Catalog) -> Vec<String> {
    refused(new).difference(&refused(old)).cloned().collect()
}

fn refused(catalog: &Catalog) -> BTreeSet<String> {
    let Catalog { snapshot, schema, placements, .. } = catalog;
    let mut found = BTreeSet::new();
    if schema.shards == 1 {
        return found;
    }

    let has = |name: &str, effects| schema.functions.get(name).is_some_and(|known| known.has_any(effects));
    let bodies: Vec<_> =
        snapshot.functions.iter().map(|function| (function, Body::read(&function.body, None))).collect();
    for (Function { name, result, .. }, body) in &bodies {
        if has(name, Effects::SHARDED) && *result != TRIGGER {
            found.insert(format!(
                "{name}() uses a sharded table, which needs SET LOCAL quartet.key before each call."
            ));
        }
        if has(name, Effects::UNNAMED_SETTING) {
            found.insert(format!("{name}() changes a setting whose name it computes."));
        }
        for table in body
            .targets()
            .filter_map(|name| schema.table(name))
            .filter(|table| table.placement.sharding.is_none())
        {
            found.insert(format!("{name}() changes the reference table {}.", table.name));
        }
    }

    let (distributed, local): (Vec<_>, Vec<_>) = snapshot
        .relations
        .iter()
        .filter(|relation| relation.table)
        .partition(|relation| placements.contains_key(&relation.oid));
    let mut by_function = HashMap::new();
    for table in distributed {
        // Shard 0 computes defaults that use a sequence.
        for used in
            table.uses.iter().filter(|used| used.part != Part::Default || !has(&used.name, Effects::SEQUENCE))
        {
            let own = BTreeSet::from([&used.name]);
            let names = if used.function {
                &*by_function.entry(&used.name).or_insert_with(|| relations(&bodies, &used.name))
            } else {
                &own
            };

            for other in local.iter().filter(|relation| names.contains(&relation.name)) {
                let code = if used.function { format!("{}()", used.name) } else { "A policy".into() };
                found.insert(format!(
                    "{code} runs for rows of {}, but uses {}, which is only on shard 0.",
                    table.path, other.path
                ));
            }
        }
    }
    found
}

/// The names of the relations that a function uses, also through other functions.
fn relations<'a>(bodies: &'a [(&Function, Body)], function: &str) -> BTreeSet<&'a String> {
    let mut names = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![function.to_owned()];
    while let Some(name) = pending.pop() {
        for (function, body) in
            bodies.iter().filter(|(function, _)| function.name.eq_ignore_ascii_case(&name))
        {
            names.extend(body.relations());
            let calls = function.body.split('(').filter_map(|before| {
                before
                    .trim_end()
                    .trim_end_matches('"')
                    .rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_')
                    .next()
            });
            pending.extend(calls.filter(|call| seen.insert(*call)).map(str::to_owned));
        }
    }
    names
}
