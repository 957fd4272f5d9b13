//! Brings the guards of a database in line with the spec, and records what prevents that.
//!
//! A listed table is distributed only if its rows already are where the rule wants them. Otherwise it stays as it is,
//! and the problem is stored in a setting of the database, which shard 0's manager reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::{NEW_DATABASE, PROBLEM};
use quartet_client::sharding::Settings;
use quartet_pgwire::{SqlError, SqlState};
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::catalog::{Catalog, Placements};
use quartet_plan::{Hash, Placement, Sharding};

use super::statements::{CONSTRAINT, Wanted};
use super::workers::{BEGIN, Workers};
use super::{has_equal_copies, new_database, pending, snapshots};
use crate::commit::Committer;
use crate::instance::{Instance, QueryError, on_each, value_on_each};
use crate::shards::Shards;

const PROBLEM_CHARS_MAX: usize = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// Only what clients need to connect.
    Open,
    Quick,
    /// Also checks rows that are older than their table's constraint.
    Thorough,
}

struct Alignment<'a, 'b> {
    workers: Workers<'a, 'b>,
    /// Quoted.
    database: String,
    settings: &'a Settings,
}

#[derive(Default)]
struct Decision {
    placements: Placements,
    unchecked: Vec<u32>,
    /// The problem of each table.
    problems: BTreeMap<u32, String>,
}

impl Decision {
    /// What is missing, by table and shard.
    fn statements(&self, all: &[Arc<Snapshot>]) -> BTreeMap<u32, Vec<Vec<String>>> {
        let wanted = Wanted { first: &all[0], placements: &self.placements, unchecked: &self.unchecked };
        let mut by_table = BTreeMap::new();
        for (shard, own) in (0..).zip(all) {
            for (oid, statements) in wanted.statements(shard, own) {
                by_table.entry(oid).or_insert_with(|| vec![Vec::new(); all.len()])[usize::from(shard)] =
                    statements;
            }
        }
        by_table
    }
}

/// Fails if the tables are distributed over another number of shards than the router has: it would miss rows.
pub(crate) async fn check_shards(
    shards: &Shards,
    database: &str,
    first: &Snapshot,
) -> Result<(), QueryError> {
    let mut counts = first.stored().into_values().filter_map(|it| Some(it.sharding?.shards));
    let own = shards.count();
    let Some(stored) = counts.find(|stored| *stored != own) else { return Ok(()) };
    let why = format!(
        "The data is on {stored} shards, but the resource has {own}. Keep the volumes, and create the resource \
         again with spec.shards: {stored} and the volumes of all shards."
    );
    if first.settings.get(PROBLEM) != Some(&why) {
        let (name, text) = (escape_identifier(database), escape_literal(&why));
        shards
            .admin(database, 0)
            .await?
            .query(&format!("ALTER DATABASE {name} SET {PROBLEM} = {text}"))
            .await?;
    }
    Err(SqlError::new(SqlState::CONFIG_FILE_ERROR, why).into())
}

/// Sets `changed` if routers must read the catalog again, also if it fails afterwards.
pub(crate) async fn align(
    shards: &Shards,
    database: &str,
    settings: &Settings,
    effort: Effort,
    changed: &mut bool,
) -> Result<(), QueryError> {
    let mut admins = Vec::new();
    for shard in 0..settings.shards {
        match shards.admin(database, shard).await {
            // It does not exist there yet.
            Err(error) if error.code() == SqlState::INVALID_CATALOG_NAME => {
                return Err(new_database::not_ready().into());
            }
            admin => admins.push(admin?),
        }
    }
    let mut instances: Vec<&mut Instance> = admins.iter_mut().map(|admin| &mut **admin).collect();
    // Shard 0 is last, because routers look there.
    for instance in instances.iter_mut().rev() {
        new_database::install(instance).await?;
    }
    let mut alignment = Alignment {
        workers: Workers::new(&mut instances, Committer { shards, database }, changed),
        database: escape_identifier(database),
        settings,
    };
    let misplaced = if effort == Effort::Thorough { alignment.validate().await? } else { BTreeMap::new() };
    // Excludes other routers, and the DDL of clients.
    let mut lock = shards.admin(database, 0).await?;
    let wait = if effort == Effort::Thorough { " NOWAIT" } else { "" };
    let lock_sql = format!("LOCK quartet.definitions IN SHARE ROW EXCLUSIVE MODE{wait}");
    lock.query(&format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '1h'; {lock_sql}")).await?;
    alignment.run(effort, &misplaced).await?;
    lock.query("ROLLBACK").await.map(drop)
}

impl Alignment<'_, '_> {
    async fn run(&mut self, effort: Effort, misplaced: &BTreeMap<u32, bool>) -> Result<(), QueryError> {
        let mut all = snapshots(self.workers.admins).await?;
        let is_new = new_database::is_new(&all)?;
        if all[0].hash.is_none() {
            self.choose_hash(is_new).await?;
            all = snapshots(self.workers.admins).await?;
        }
        let closed: Vec<bool> = all.iter().map(|it| it.settings.contains_key(NEW_DATABASE)).collect();
        self.workers.is_closed = closed.contains(&true);
        if effort == Effort::Open && !self.workers.is_closed {
            return Ok(());
        }
        let first = &all[0];
        let mut decision = self.decide(first, misplaced).await?;
        decision.unchecked.retain(|_| !is_new);
        if self.settings.shards > 1 {
            self.guard(&all, &decision).await?;
        }
        let mut last = vec![Vec::new(); all.len()];
        last[0].extend((!first.guarded).then(|| "UPDATE quartet.state SET guarded = true".to_owned()));
        last[0].extend(self.record_problems(first, &decision.problems));
        for (statements, _) in last.iter_mut().zip(closed).filter(|(_, closed)| *closed) {
            statements.push(format!("ALTER DATABASE {} CONNECTION LIMIT -1", self.database));
            statements.push(format!("ALTER DATABASE {} RESET {NEW_DATABASE}", self.database));
        }
        self.workers.apply(true, &last, None).await
    }

    /// A database that may have rows keeps the hash of format version 1.
    async fn choose_hash(&mut self, is_new: bool) -> Result<(), QueryError> {
        on_each(self.workers.admins, BEGIN).await?;
        let name = serde_json::to_value(if is_new { Hash::Md5 } else { Hash::Xxh3 }).unwrap_or_default();
        on_each(
            self.workers.admins,
            &format!("UPDATE quartet.state SET hash = {}", escape_literal(name.as_str().unwrap_or_default())),
        )
        .await?;
        if is_new {
            let first = Arc::new(super::snapshot(self.workers.admins[0]).await?);
            let listed =
                pending(&first, self.settings).filter_map(|(table, listed)| Some((table.oid, listed.ok()?)));
            let mut decision = Decision { placements: listed.collect(), ..Decision::default() };
            let optional = decision.placements.keys().copied().collect();
            self.drop_faulty(&first, &mut decision, optional);
            new_database::distribute(self.workers.admins, &first, &decision.placements).await?;
        }
        self.workers.commit(true).await
    }

    /// For each table whose old rows were never checked, or were wrong: whether some are wrong now.
    async fn validate(&mut self) -> Result<BTreeMap<u32, bool>, QueryError> {
        let all = snapshots(self.workers.admins).await?;
        let is_unchecked = |it: &&Relation| it.guard.as_ref().is_some_and(|it| !it.validated);
        let unchecked: Vec<BTreeSet<_>> = all
            .iter()
            .map(|own| own.relations.iter().filter(is_unchecked).map(|it| &it.path).collect())
            .collect();
        let mut misplaced = BTreeMap::new();
        for table in &all[0].relations {
            let Some(placement) = table.placement() else { continue };
            if placement.sharding.is_none() {
                if placement.misplaced {
                    misplaced.insert(table.oid, !self.fits(table, &placement).await?);
                }
                continue;
            }
            let mut wrong = false;
            for shard in (0..all.len()).filter(|shard| unchecked[*shard].contains(&table.path)) {
                let is_ours = self.workers.tables_of_superusers().await?.contains(&table.path);
                match self.workers.of(is_ours).await?[shard]
                    .query(&format!("ALTER TABLE {} VALIDATE CONSTRAINT {CONSTRAINT}", table.path))
                    .await
                {
                    Err(error) if error.code() == SqlState::CHECK_VIOLATION => wrong = true,
                    validated => drop(validated?),
                }
            }
            misplaced.insert(table.oid, wrong);
        }
        Ok(misplaced)
    }

    async fn decide(
        &mut self,
        first: &Arc<Snapshot>,
        misplaced: &BTreeMap<u32, bool>,
    ) -> Result<Decision, QueryError> {
        let mut decision = Decision { placements: first.stored(), ..Decision::default() };
        for (oid, placement) in &mut decision.placements {
            placement.misplaced = misplaced.get(oid).copied().unwrap_or(placement.misplaced);
        }
        let mut optional = Vec::new();
        for (table, listed) in pending(first, self.settings) {
            let mut listed = match listed {
                Ok(listed) => listed,
                Err(why) => {
                    decision
                        .problems
                        .insert(table.oid, format!("is not distributed as the spec says: {why}"));
                    continue;
                }
            };
            let any_row = format!("SELECT EXISTS (SELECT FROM {})", table.path);
            if table.guard.is_none()
                && value_on_each(&mut self.workers.of(false).await?[1..], &any_row)
                    .await?
                    .contains(&"t".into())
            {
                // Routers have distributed it before there were guards.
                listed.misplaced = listed.sharding.is_none() && !self.fits(table, &listed).await?;
                decision.unchecked.push(table.oid);
            } else if self.fits(table, &listed).await? {
                optional.push(table.oid);
            } else {
                let why = "is not distributed as the spec says, because it had rows when it was listed. It works as \
                           before. Set spec.moves.enabled to move its rows, or empty it";
                decision.problems.insert(table.oid, why.into());
                continue;
            }
            decision.placements.insert(table.oid, listed);
        }
        let catalog = self.drop_faulty(first, &mut decision, optional);
        // Foreign keys and partial relations cause errors, but no wrong results.
        let is_partial =
            |oid| first.relation(oid).is_some_and(|it| catalog.schema.partial.contains(&it.name));
        for fault in catalog.faults.iter().filter(|it| it.other.is_none() && !is_partial(it.relation)) {
            let result = if fault.blocks { "cannot be written" } else { "may give wrong results" };
            decision.problems.insert(fault.relation, format!("{result}: {}", fault.why));
        }
        for (oid, placement) in decision.placements.iter().filter(|(_, placement)| placement.misplaced) {
            let why = match placement.sharding {
                Some(_) => "has rows on other shards than their keys say. Delete them and insert them again",
                None => "has different rows on different shards. Truncate it and insert its rows again",
            };
            decision.problems.insert(*oid, why.into());
        }
        Ok(decision)
    }

    /// Leaves out those of the `optional` tables whose definitions would not work if they were distributed.
    fn drop_faulty(&self, first: &Arc<Snapshot>, decision: &mut Decision, mut optional: Vec<u32>) -> Catalog {
        loop {
            let catalog = Catalog::new(first.clone(), decision.placements.clone(), self.settings.shards);
            let faulty = catalog.faults.iter().find_map(|fault| {
                let at =
                    optional.iter().position(|oid| *oid == fault.relation || Some(*oid) == fault.other)?;
                Some((at, &fault.why))
            });
            let Some((at, why)) = faulty else { return catalog };
            let oid = optional.swap_remove(at);
            decision.placements.remove(&oid);
            decision
                .placements
                .extend(first.relation(oid).and_then(Relation::placement).map(|stored| (oid, stored)));
            decision.problems.insert(oid, format!("is not distributed as the spec says: {why}"));
        }
    }

    /// Whether the table's rows are where the placement wants them.
    async fn fits(&mut self, table: &Relation, placement: &Placement) -> Result<bool, QueryError> {
        if let Some(sharding) = &placement.sharding {
            return self.has_own_rows(table, sharding).await;
        }
        // A lock runs no code, and needs more than the right to read.
        for instance in self.workers.admins.iter_mut() {
            instance.query(&format!("{BEGIN}; LOCK {} IN SHARE MODE", table.path)).await?;
        }
        let mut readers = self.workers.of(false).await?;
        on_each(&mut readers, BEGIN).await?;
        let equal = has_equal_copies(&mut readers, table).await?;
        on_each(&mut readers, "ROLLBACK").await?;
        on_each(self.workers.admins, "ROLLBACK").await?;
        Ok(equal)
    }

    async fn has_own_rows(&mut self, table: &Relation, sharding: &Sharding) -> Result<bool, QueryError> {
        for instance in self.workers.of(false).await? {
            let condition = sharding.condition(instance.target.shard);
            if instance
                .value(&format!("SELECT EXISTS (SELECT FROM {} WHERE NOT {condition})", table.path))
                .await?
                == "t"
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// One transaction for each table, so that a busy table does not hold up the others.
    async fn guard(&mut self, all: &[Arc<Snapshot>], decision: &Decision) -> Result<(), QueryError> {
        let (mut by_admins, mut by_unprivileged) = (decision.statements(all), BTreeMap::new());
        if !by_admins.is_empty() && !self.workers.is_closed {
            let ours = self.workers.tables_of_superusers().await?;
            by_admins.retain(|oid, _| all[0].relation(*oid).is_some_and(|it| ours.contains(&it.path)));
            // Their snapshots say what they own.
            by_unprivileged = decision.statements(&snapshots(&mut self.workers.of(false).await?).await?);
        }
        let mut result = Ok(());
        for (is_ours, by_table) in [(true, by_admins), (false, by_unprivileged)] {
            for (oid, statements) in by_table {
                let is_copied =
                    decision.placements.get(&oid).is_some_and(|it| it.sharding.is_none() && !it.misplaced);
                let new_copies = all[0].relation(oid).filter(|table| is_copied && table.guard.is_none());
                if let Err(error) = self.workers.apply(is_ours, &statements, new_copies).await {
                    on_each(&mut self.workers.of(is_ours).await?, "ROLLBACK").await?;
                    result = Err(error);
                }
            }
        }
        result
    }

    fn record_problems(&self, first: &Snapshot, problems: &BTreeMap<u32, String>) -> Option<String> {
        let name = |oid: &u32| first.relation(*oid).map_or("", |table| &table.name);
        let text =
            problems.iter().map(|(oid, why)| format!("Table \"{}\" {why}.", name(oid))).collect::<Vec<_>>();
        let text: String = text.join(" ").chars().take(PROBLEM_CHARS_MAX).collect();
        if text == first.settings.get(PROBLEM).map_or("", String::as_str) {
            return None;
        }
        if text.is_empty() {
            return Some(format!("ALTER DATABASE {} RESET {PROBLEM}", self.database));
        }
        tracing::error!(database = self.database, "{text}");
        Some(format!("ALTER DATABASE {} SET {PROBLEM} = {}", self.database, escape_literal(&text)))
    }
}
