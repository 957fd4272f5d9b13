//! The statements that give one shard's tables the guards that their placement needs. Pure.

use std::collections::{BTreeMap, HashMap};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_plan::catalog::snapshot::{Relation, Snapshot, Timed};
use quartet_plan::catalog::{Placements, relatives};
use quartet_plan::{Placement, Sharding, shared_time, with_lent_values};

/// The name of the constraint that every distributed table has.
pub(super) const CONSTRAINT: &str = "quartet_shard";

/// Triggers fire in the order of their names, and all others must see the final value.
const IDENTITIES: &str = "!quartet_identities";

pub(super) struct Wanted<'a> {
    /// Shard 0.
    pub(super) first: &'a Snapshot,
    pub(super) placements: &'a Placements,
    /// Tables whose rows are checked later, without blocking writes.
    pub(super) unchecked: &'a [u32],
}

impl Wanted<'_> {
    /// The missing statements, by the table's OID on shard 0. Statements about no table have the key 0.
    /// They are only for what `own` has, which may be a part of the shard.
    pub(super) fn statements(&self, shard: u16, own: &Snapshot) -> BTreeMap<u32, Vec<String>> {
        let by_path: HashMap<&str, &Relation> = own.relations.iter().map(|it| (&it.path[..], it)).collect();
        let mut sharded = self.placements.clone();
        sharded.retain(|_, placement| placement.sharding.is_some());
        let partitions = relatives(self.first, &sharded);
        let relatives = relatives(self.first, self.placements);
        let mut all: BTreeMap<u32, Vec<String>> = BTreeMap::new();
        for timed in &own.timed {
            let table = self.first.relations.iter().find(|relation| relation.path == timed.path);
            all.entry(table.map_or(0, |table| table.oid))
                .or_default()
                .extend(rewritten(timed, with_shared_time));
        }
        let drawing = own.drawing.iter().filter(|_| shard > 0 && !sharded.is_empty());
        all.entry(0)
            .or_default()
            .extend(drawing.filter_map(|it| rewritten(it, |sql| with_lent_values(&with_shared_time(sql)))));
        for first in self.first.relations.iter().filter(|relation| relation.table) {
            let Some(table) = by_path.get(&first.path[..]).filter(|table| table.owned) else { continue };
            let (placement, statements) =
                (self.placements.get(&first.oid), all.entry(first.oid).or_default());
            let is_relative = relatives.contains(&first.oid);
            let is_elsewhere = placement.is_none() && shard > 0 && !is_relative;
            if !is_relative {
                statements.extend(guard(table, placement, shard, self.unchecked.contains(&first.oid)));
                statements.extend(policies(table, first, is_elsewhere));
            }
            statements.extend(lending(table, shard > 0 && sharded.contains_key(&first.oid)));
            let lacks_rows =
                is_elsewhere || sharded.contains_key(&first.oid) || partitions.contains(&first.oid);
            if table.watched != lacks_rows {
                statements.push(format!("SELECT quartet.watch({}::pg_catalog.oid, {lacks_rows})", table.oid));
            }
        }
        all.retain(|_, statements| !statements.is_empty());
        all
    }
}

pub(crate) fn add_constraint(path: &str, rule: Option<&Sharding>, shard: u16) -> String {
    let condition =
        rule.map_or("true".into(), |it| format!("{} OR quartet.misplaced()", it.condition(shard)));
    format!("ALTER TABLE {path} ADD CONSTRAINT {CONSTRAINT} CHECK ({condition})")
}

/// The constraint that rejects rows of other shards, and triggers that reject changes of only one shard.
fn guard(table: &Relation, wanted: Option<&Placement>, shard: u16, unchecked: bool) -> Vec<String> {
    let (path, stored, mut statements) = (&table.path, table.placement(), Vec::new());
    let is_other =
        !table.inherits_rule() && stored.as_ref().map(|it| &it.sharding) != wanted.map(|it| &it.sharding);
    if table.guard.is_some() && (is_other || wanted.is_none()) {
        statements.push(format!("ALTER TABLE {path} DROP CONSTRAINT {CONSTRAINT}"));
    }
    if let Some(wanted) = wanted {
        if is_other {
            let later = if unchecked && wanted.sharding.is_some() { " NOT VALID" } else { "" };
            statements.push(add_constraint(path, wanted.sharding.as_ref(), shard) + later);
        }
        if stored.as_ref() != Some(wanted) && !table.inherits_rule() {
            // Plain data can always be serialized.
            let comment = escape_literal(&serde_json::to_string(wanted).unwrap_or_default());
            statements.push(format!("COMMENT ON CONSTRAINT {CONSTRAINT} ON {path} IS {comment}"));
        }
    }
    let copied = wanted.is_some_and(|it| it.sharding.is_none());
    let everywhere = if copied { "on_all_shards('copies')" } else { "on_all_shards('parts')" };
    // PostgreSQL would copy the trigger to the partitions, which have their own.
    let stays_empty = wanted.is_none() && shard > 0 && !table.partitioned;
    for (name, is_needed, events, each, call) in [
        ("quartet_truncate", wanted.is_some(), "BEFORE TRUNCATE", "STATEMENT", everywhere),
        ("quartet_copies", copied, "AFTER INSERT OR UPDATE OR DELETE", "ROW", everywhere),
        ("quartet_first_shard", stays_empty, "BEFORE INSERT", "ROW", "on_first_shard()"),
    ] {
        let existing = table.triggers.iter().find(|trigger| trigger.name == name);
        let is_right = is_needed && !is_other && existing.is_some_and(|trigger| trigger.enabled);
        if existing.is_some() && !is_right {
            statements.push(format!("DROP TRIGGER {name} ON {path}"));
        }
        if is_needed && !is_right {
            statements.push(format!(
                "CREATE TRIGGER {name} {events} ON {path} FOR EACH {each} EXECUTE FUNCTION quartet.{call}"
            ));
        }
    }
    statements
}

/// Policies that make it an error to use an unsharded table on another shard than 0. They allow direct connections.
fn policies(table: &Relation, first: &Relation, is_elsewhere: bool) -> Vec<String> {
    let path = &table.path;
    let check = format!("quartet.is_direct({})", escape_literal(path));
    // PostgreSQL applies a restrictive policy only together with a permissive one.
    let permissive = if first.secured { "quartet_closed" } else { "quartet_open" };
    let wanted = [
        (permissive, format!("USING ({check} AND {})", !first.secured)),
        ("quartet_first_shard", format!("AS RESTRICTIVE USING ({check})")),
    ];
    let wanted = if is_elsewhere { &wanted[..] } else { &[] };
    let unwanted = table.policies.iter().filter(|name| !wanted.iter().any(|(wanted, _)| wanted == name));
    let mut statements: Vec<String> =
        unwanted.map(|name| format!("DROP POLICY {} ON {path}", escape_identifier(name))).collect();
    let missing = wanted.iter().filter(|(name, _)| !table.policies.iter().any(|it| it == name));
    statements.extend(missing.map(|(name, rule)| format!("CREATE POLICY {name} ON {path} {rule}")));
    let (secured, forced) = (is_elsewhere || first.secured, is_elsewhere || first.forced);
    if (table.secured, table.forced) != (secured, forced) && (is_elsewhere || !table.policies.is_empty()) {
        let (enable, force) =
            (if secured { "ENABLE" } else { "DISABLE" }, if forced { "FORCE" } else { "NO FORCE" });
        // Without `quartet_open`, row security counts as the owner's, and access levels lose the table's views.
        let place = if secured { statements.len() } else { 0 };
        statements.insert(
            place,
            format!("ALTER TABLE {path} {enable} ROW LEVEL SECURITY, {force} ROW LEVEL SECURITY"),
        );
    }
    statements
}

/// Makes the table's columns take the values that shard 0 lends. See `lending.sql`.
fn lending(table: &Relation, is_wanted: bool) -> Vec<String> {
    let (path, mut statements) = (&table.path, Vec::new());
    for column in table.columns.iter().filter(|it| is_wanted && !it.identity && !it.domain) {
        let lent =
            column.default.as_deref().map(with_lent_values).filter(|it| column.default.as_ref() != Some(it));
        let name = escape_identifier(&column.name);
        statements.extend(
            lent.map(|it| {
                format!("ALTER TABLE ONLY {path} ALTER {name} SET DEFAULT {}", with_shared_time(&it))
            }),
        );
    }
    let is_needed = is_wanted
        && !table.partitioned
        && table.parents.is_empty()
        && table.columns.iter().any(|it| it.identity);
    match table.triggers.iter().find(|it| it.name == IDENTITIES).map(|it| it.enabled) {
        Some(_) if !is_needed => statements.push(format!("DROP TRIGGER \"{IDENTITIES}\" ON {path}")),
        None | Some(false) if is_needed => statements.push(format!(
            "CREATE OR REPLACE TRIGGER \"{IDENTITIES}\" BEFORE INSERT OR UPDATE ON {path} FOR EACH ROW \
             WHEN (pg_catalog.current_setting('quartet.lending', true) = 'on') \
             EXECUTE FUNCTION quartet.lend_identities()"
        )),
        _ => {}
    }
    statements
}

fn with_shared_time(sql: &str) -> String {
    shared_time(sql, None).unwrap_or_else(|| sql.to_owned())
}

/// `None` if it stays as it is.
fn rewritten(timed: &Timed, rewrite: impl Fn(&str) -> String) -> Option<String> {
    let (before, after) = timed.sql.rsplit_once(&timed.body)?;
    let sql = rewrite(&format!("{before}{}{after}", rewrite(&timed.body)));
    (sql != timed.sql).then_some(sql)
}
