//! Makes each shard enforce where rows may be, so that a case that the planner does not know is an error, not damage.
//!
//! | table | guard |
//! |---|---|
//! | sharded | a constraint that rejects rows of other shards |
//! | reference | a trigger that rejects changes that do not run on all shards |
//! | unsharded | on other shards than 0, a policy and a trigger that reject reads and writes |
//! | any that lacks rows on a shard | a statistics object that rejects statements of stored code (`code.sql`) |
//!
//! The constraint's comment says how the table is distributed. The spec only decides for tables that have none.

mod align;
mod describe;
mod hide;
pub(crate) mod indexes;
mod levels;
mod new_database;
mod statements;
mod virtual_columns;
mod workers;

use std::collections::HashSet;
use std::sync::Arc;

pub(crate) use align::{Effort, align, check_shards};
use describe::snapshots;
pub(crate) use describe::{Bookmarked, Reading, snapshot, visible_version};
pub(crate) use hide::{as_written, may_show_guards, reads_catalog, without_guards};
pub(crate) use levels::close_detours;
pub(crate) use new_database::not_ready;
use postgres_protocol::escape::escape_literal;
use quartet_client::sharding::Settings;
use quartet_pgwire::{Field, SqlError, SqlState, code_of, field_of};
use quartet_plan::Placement;
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::catalog::{Catalog, Placements, relatives};
pub(crate) use statements::add_constraint;
use statements::{CONSTRAINT, Wanted};
pub(crate) use virtual_columns::drop_for_virtual_columns;

use crate::shards::connection::{QueryError, Result, ServerConnection, value_on_each};

/// Whether a shard has rejected a row that does not belong there.
pub(crate) fn is_violation(error: &QueryError) -> bool {
    matches!(error, QueryError::Postgres(body) if field_of(body, Field::Constraint) == CONSTRAINT)
}

/// For a transaction with DDL whose snapshot is older than another change of the schema.
pub(crate) fn concurrent_change() -> SqlError {
    let why = "could not serialize access due to a concurrent change of the schema";
    SqlError::new(SqlState::T_R_SERIALIZATION_FAILURE, why).hint("Run the transaction again.")
}

/// Gives the error of a guard the SQLSTATE of a statement that is not supported.
pub(crate) fn as_refusal(error: QueryError) -> QueryError {
    match error {
        QueryError::Postgres(body)
            if code_of(&body) == SqlState::ASSERT_FAILURE && field_of(&body, Field::Schema) == "quartet" =>
        {
            SqlError::unsupported(field_of(&body, Field::Message), field_of(&body, Field::Hint)).into()
        }
        other => other,
    }
}

/// The placements that statements are routed by.
pub(crate) fn in_effect(snapshot: &Snapshot, settings: &Settings) -> Placements {
    let mut placements = snapshot.stored();
    if !snapshot.guarded {
        let listed =
            pending(snapshot, settings).filter_map(|(table, listed)| Some((table.oid, listed.ok()?)));
        placements = listed.chain(placements).collect();
    }
    placements
}

pub(crate) fn has_pending(snapshot: &Snapshot, settings: &Settings) -> bool {
    pending(snapshot, settings).next().is_some()
}

/// Whether our functions, or the guards of a sharded table, are those of an earlier version.
pub(crate) fn is_outdated(snapshot: &Snapshot) -> bool {
    let unwatched = snapshot.relations.iter().filter(|table| !table.watched);
    describe::has_old_functions(snapshot)
        || unwatched.filter_map(Relation::placement).any(|placement| placement.sharding.is_some())
}

/// Tables that are not distributed as the spec says, with what it says.
pub(crate) fn pending<'a>(
    snapshot: &'a Snapshot,
    settings: &'a Settings,
) -> impl Iterator<Item = (&'a Relation, Result<Placement, String>)> {
    snapshot.relations.iter().filter_map(|table| {
        let listed = snapshot.listed(table, settings)?;
        let is_done =
            listed.as_ref().ok().zip(table.placement()).is_some_and(|(a, b)| a.sharding == b.sharding);
        (!is_done).then_some((table, listed))
    })
}

/// What a client's DDL statement is about.
pub(crate) struct Definition<'a> {
    pub(crate) before: &'a Catalog,
    /// Each shard's snapshot from before it.
    pub(crate) earlier: &'a [Arc<Bookmarked>],
    pub(crate) settings: &'a Settings,
    /// Names of the relations in it.
    pub(crate) names: Vec<&'a str>,
    /// For CREATE TABLE, which may copy another table's constraint: the name of the table.
    pub(crate) created: Option<&'a str>,
}

impl Definition<'_> {
    /// Checks the result of the statement and updates the guards, in the client's transaction on all shards.
    pub(crate) async fn finish(
        &self,
        instances: &mut [&mut ServerConnection],
    ) -> Result<(Catalog, Vec<Reading>)> {
        let mut readings = Reading::of_all(instances, self.earlier).await?;
        let mut placements = self.placements(&readings[0].whole.snapshot)?;
        if self.concerns_unread(&readings[0], &placements) {
            readings = Reading::of_all(instances, &[]).await?;
            placements = self.placements(&readings[0].whole.snapshot)?;
        }

        let first = &readings[0].whole.snapshot;
        let after = Catalog::new(first.clone(), placements, self.settings.shards);
        if let Some(fault) = after.faults.iter().find(|fault| !self.before.faults.contains(fault)) {
            // The snapshot of REPEATABLE READ can show a relation twice if another transaction has changed it before this one.
            let mut oids = HashSet::new();
            if !first.relations.iter().all(|relation| oids.insert(relation.oid)) {
                return Err(concurrent_change().into());
            }
            let name = first.relation(fault.relation).map_or("", |relation| &relation.name);
            return Err(refused(name, &fault.why).into());
        }
        if self.settings.shards > 1 {
            let wanted = Wanted { first, placements: &after.placements, unchecked: &[] };
            for (instance, reading) in instances.iter_mut().zip(&readings) {
                add_guards(instance, &wanted, reading).await?;
            }
        }
        for (oid, _) in after.placements.iter().filter(|(_, it)| it.sharding.is_none() && !it.misplaced) {
            let Some(table) = first.relation(*oid) else { continue };
            let was_copied = self.before.placements.get(oid).is_some_and(|it| it.sharding.is_none());
            let is_new = !was_copied && has_altered(instances[0], table).await?;
            if (is_new || self.names.contains(&&table.name[..]))
                && !has_equal_copies(instances, table).await?
            {
                return Err(refused(&table.name, "its rows would differ between shards").into());
            }
        }
        Ok((after, readings))
    }

    /// Whether tables or functions need other guards, although their own definitions have not changed.
    fn concerns_unread(&self, first: &Reading, placements: &Placements) -> bool {
        let after = &first.whole.snapshot;
        if Arc::ptr_eq(after, &first.fresh) {
            return false;
        }

        let is_first_sharded = self.before.sharded().next().is_none()
            && placements.values().any(|placement| placement.sharding.is_some());
        let is_placed_unread = placements.iter().any(|(oid, placement)| {
            first.fresh.relation(*oid).is_none() && self.before.placements.get(oid) != Some(placement)
        });
        is_first_sharded
            || is_placed_unread
            || relatives(after, placements) != relatives(&self.before.snapshot, &self.before.placements)
    }

    fn placements(&self, after: &Snapshot) -> Result<Placements, SqlError> {
        let mut placements = Placements::new();
        for table in &after.relations {
            let earlier = self.before.snapshot.relation(table.oid);
            let is_copy = earlier.is_none() && self.created == Some(&table.name) && !table.inherits_rule();
            let was = self.before.placements.get(&table.oid);
            // A partition that is detached keeps the constraint, but not the comment of its table.
            let is_detached = table.guard.is_some() && earlier.is_some_and(Relation::inherits_rule);
            let stored =
                table.placement().filter(|_| !is_copy).or_else(|| was.filter(|_| is_detached).cloned());
            if was.is_some() && stored.is_none() {
                return Err(refused(
                    &table.name,
                    &format!("it needs its sharding column and the constraint {CONSTRAINT}"),
                ));
            }
            // A key that had a wrong type before must not block all other DDL.
            if let Some(sharding) = stored.as_ref().and_then(|it| it.sharding.as_ref())
                && (was.is_none()
                    || earlier.is_none_or(|earlier| !has_same_type(earlier, table, &sharding.column)))
            {
                table.key_type(&sharding.column).map_err(|why| refused(&table.name, &why))?;
            }
            // A table that could not be distributed as the spec says stays as it is.
            let was_pending = |earlier: &Relation| {
                let listed = self.before.snapshot.listed(earlier, self.settings).map(Result::ok);
                earlier.name == table.name
                    && listed
                        .is_some_and(|it| it.map(|it| it.sharding).as_ref() != was.map(|it| &it.sharding))
            };
            let placement =
                match after.listed(table, self.settings).filter(|_| !earlier.is_some_and(was_pending)) {
                    None => stored,
                    Some(listed) => {
                        let listed = listed.map_err(|why| refused(&table.name, &why))?;
                        Some(stored.filter(|it| it.sharding == listed.sharding).unwrap_or(listed))
                    }
                };
            placements.extend(placement.map(|placement| (table.oid, placement)));
        }
        Ok(placements)
    }
}

/// Whether the transaction has run DDL on the table. A reading also shows what other transactions have just committed.
pub(crate) async fn has_altered(first: &mut ServerConnection, table: &Relation) -> Result<bool> {
    let sql = format!(
        "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND relation = {} \
         AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock'))",
        table.oid
    );
    Ok(first.value(&sql).await? == "t")
}

/// Runs the statements that the shard's `reading` lacks.
async fn add_guards(instance: &mut ServerConnection, wanted: &Wanted<'_>, reading: &Reading) -> Result<()> {
    let by_table = wanted.statements(instance.target.shard, &reading.fresh);

    // The statements have the names of the snapshot, which another transaction may have given to other tables since.
    let paths: HashSet<&String> =
        by_table.keys().filter_map(|oid| wanted.first.relation(*oid)).map(|table| &table.path).collect();
    for table in
        reading.fresh.relations.iter().filter(|table| reading.may_be_old() && paths.contains(&table.path))
    {
        let found = format!("SELECT pg_catalog.to_regclass({})::pg_catalog.oid", escape_literal(&table.path));
        if instance.value(&found).await? != table.oid.to_string() {
            return Err(concurrent_change().into());
        }
    }

    let statements = by_table.into_values().flatten().collect::<Vec<_>>().join(";\n");
    if !statements.is_empty() {
        instance.query(&statements).await?;
    }
    Ok(())
}

fn has_same_type(earlier: &Relation, table: &Relation, column: &str) -> bool {
    let type_in =
        |relation: &Relation| relation.column(column).map(|column| (column.oid, column.deterministic));
    type_in(earlier) == type_in(table)
}

fn refused(name: &str, why: &str) -> SqlError {
    SqlError::unsupported(
        format!("\"{name}\" would not work on several shards: {why}"),
        "Nothing was changed.",
    )
}

/// The caller must keep others from changing the table.
async fn has_equal_copies(instances: &mut [&mut ServerConnection], table: &Relation) -> Result<bool> {
    let hash = "pg_catalog.hashtextextended(pg_catalog.format('%s', copy.*), 0)";
    // The table's policies may run code, which must leave nothing behind.
    let sum = format!("SELECT pg_catalog.sum({hash}) FROM {} AS copy", table.path);
    let sql = format!("SAVEPOINT quartet; {sum}; ROLLBACK TO quartet; RELEASE quartet");
    let sums = value_on_each(instances, &sql).await?;
    Ok(sums.iter().all(|sum| *sum == sums[0]))
}
