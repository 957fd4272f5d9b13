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
use super::workers::{BEGIN, Owner, Workers};
use super::{has_equal_copies, new_database, pending, snapshots};
use crate::commit::Committer;
use crate::schema::unprivileged;
use crate::shards::Shards;
use crate::shards::connection::{Result, ServerConnection, on_each, value_on_each};

const PROBLEM_CHARS_MAX: usize = 2000;
/// For a transaction that waits while another shard reads a whole table.
const LONG_TRANSACTION: &str = "SET LOCAL idle_in_transaction_session_timeout = '1h'";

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

    /// The table, if it becomes a reference table. All shards must then have the same rows.
    fn new_copies<'a>(&self, table: &'a Relation) -> Option<&'a Relation> {
        let is_copied =
            self.placements.get(&table.oid).is_some_and(|it| it.sharding.is_none() && !it.misplaced);
        (is_copied && table.guard.is_none()).then_some(table)
    }
}

/// Fails if the tables are distributed over another number of shards than the router has: it would miss rows.
pub(crate) async fn check_shards(shards: &Shards, database: &str, first: &Snapshot) -> Result<()> {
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
) -> Result<()> {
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
    let mut instances: Vec<&mut ServerConnection> = admins.iter_mut().map(|admin| &mut **admin).collect();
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
    let mut lock = shards.admin(database, 0).await?;
    lock_definitions(&mut lock, effort).await?;
    alignment.run(effort, &misplaced).await?;
    lock.query("ROLLBACK").await.map(drop)
}

/// Begins a transaction that excludes other routers, and the DDL of clients. A thorough check does not wait for them.
async fn lock_definitions(admin: &mut ServerConnection, effort: Effort) -> Result<()> {
    const LOCK: &str = "LOCK quartet.definitions IN SHARE ROW EXCLUSIVE MODE";
    if effort != Effort::Thorough {
        return admin.query(&format!("BEGIN; {LONG_TRANSACTION}; {LOCK}")).await.map(drop);
    }

    // The server would log an error that is not caught.
    let attempt = format!(
        "BEGIN; {LONG_TRANSACTION}; DO $$ BEGIN {LOCK} NOWAIT; SET LOCAL quartet.locked = on; \
         EXCEPTION WHEN lock_not_available THEN SET LOCAL quartet.locked = off; END $$; SHOW quartet.locked"
    );
    if admin.value(&attempt).await? == "on" {
        return Ok(());
    }
    admin.query("ROLLBACK").await?;
    Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "another transaction is changing definitions").into())
}

impl Alignment<'_, '_> {
    async fn run(&mut self, effort: Effort, misplaced: &BTreeMap<u32, bool>) -> Result<()> {
        let mut all = snapshots(self.workers.admins).await?;
        let is_new = new_database::is_new(&all)?;
        if all[0].hash.is_none() {
            self.choose_hash(is_new).await?;
            all = snapshots(self.workers.admins).await?;
        }
        let closed: Vec<bool> = all.iter().map(|it| it.settings.contains_key(NEW_DATABASE)).collect();
        self.workers.closed.clone_from(&closed);
        if effort == Effort::Open && !closed.contains(&true) {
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
        if last.iter().all(Vec::is_empty) {
            return Ok(());
        }
        self.workers.begin(&Owner::Superuser, None).await?;
        self.workers.finish(&Owner::Superuser, &last, None).await
    }

    /// A database that may have rows keeps the hash of format version 1.
    async fn choose_hash(&mut self, is_new: bool) -> Result<()> {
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
        self.workers.commit(&Owner::Superuser).await
    }

    /// For each table whose old rows were never checked, or were wrong: whether some are wrong now.
    async fn validate(&mut self) -> Result<BTreeMap<u32, bool>> {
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
                wrong |= !self.validate_rows(table, shard).await?;
            }
            misplaced.insert(table.oid, wrong);
        }
        Ok(misplaced)
    }

    /// Whether all rows of one shard fulfill the table's constraint. If so, the constraint is marked as valid.
    async fn validate_rows(&mut self, table: &Relation, shard: usize) -> Result<bool> {
        let owner = self.workers.owner(table).await?;
        let mut instances = self.workers.begin(&owner, Some(table)).await?;
        on_each(&mut instances, LONG_TRANSACTION).await?;

        let validate = format!("ALTER TABLE {} VALIDATE CONSTRAINT {CONSTRAINT}", table.path);
        match instances[shard].query(&validate).await {
            Ok(_) => self.workers.finish(&owner, &[], None).await.map(|()| true),
            Err(error) if error.code() == SqlState::CHECK_VIOLATION => {
                on_each(&mut instances, "ROLLBACK").await.map(|()| false)
            }
            Err(error) => Err(error),
        }
    }

    async fn decide(&mut self, first: &Arc<Snapshot>, misplaced: &BTreeMap<u32, bool>) -> Result<Decision> {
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
            if table.guard.is_none() && self.has_rows_elsewhere(table).await? {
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

    /// Whether another shard than 0 has rows of the table.
    async fn has_rows_elsewhere(&mut self, table: &Relation) -> Result<bool> {
        let mut readers = self.workers.begin_reading(table).await?;
        let any_row = format!("SELECT EXISTS (SELECT FROM {})", table.path);
        let answers = value_on_each(&mut readers[1..], &any_row).await?;
        on_each(&mut readers, "ROLLBACK").await?;
        Ok(answers.contains(&"t".into()))
    }

    /// Whether the table's rows are where the placement wants them.
    async fn fits(&mut self, table: &Relation, placement: &Placement) -> Result<bool> {
        let mut readers = self.workers.begin_reading(table).await?;
        on_each(&mut readers, LONG_TRANSACTION).await?;

        let fits = if let Some(sharding) = &placement.sharding {
            has_own_rows(&mut readers, table, sharding).await?
        } else {
            for reader in &mut readers {
                reader.query(&format!("LOCK {} IN SHARE MODE", table.path)).await?;
            }
            has_equal_copies(&mut readers, table).await?
        };
        on_each(&mut readers, "ROLLBACK").await?;
        Ok(fits)
    }

    /// One transaction for each table, so that a busy table does not hold up the others.
    async fn guard(&mut self, all: &[Arc<Snapshot>], decision: &Decision) -> Result<()> {
        let missing = decision.statements(all);
        if missing.is_empty() {
            return Ok(());
        }
        if !self.workers.closed.contains(&false) {
            return self.apply_all(&Owner::Superuser, &all[0], missing, decision).await;
        }

        let mut result = Ok(());
        for table in missing.keys().filter_map(|oid| all[0].relation(*oid)) {
            if self.workers.owner(table).await? == Owner::Superuser
                && let Err(error) = self.guard_superusers_table(table, decision).await
            {
                on_each(self.workers.admins, "ROLLBACK").await?;
                result = Err(error);
            }
        }

        for user in unprivileged::owners(self.workers.admins[0]).await? {
            let owner = Owner::User(user);
            // Their snapshots say what they own.
            let own = snapshots(&mut self.workers.of(&owner).await?).await?;
            result = result.and(self.apply_all(&owner, &own[0], decision.statements(&own), decision).await);
        }
        result
    }

    /// The statements are made while the table cannot be replaced, because they contain its defaults and policies.
    async fn guard_superusers_table(&mut self, table: &Relation, decision: &Decision) -> Result<()> {
        let all = snapshots(&mut self.workers.begin(&Owner::Superuser, Some(table)).await?).await?;
        let is_same = all[0].relation(table.oid).is_some_and(|current| current.path == table.path);
        let statements = decision.statements(&all).remove(&table.oid).filter(|_| is_same).unwrap_or_default();
        self.workers.finish(&Owner::Superuser, &statements, decision.new_copies(table)).await
    }

    async fn apply_all(
        &mut self,
        owner: &Owner,
        first: &Snapshot,
        by_table: BTreeMap<u32, Vec<Vec<String>>>,
        decision: &Decision,
    ) -> Result<()> {
        let mut result = Ok(());
        for (oid, statements) in by_table {
            let table = first.relation(oid);
            let copies = table.and_then(|table| decision.new_copies(table));
            let applied = async {
                self.workers.begin(owner, table).await?;
                self.workers.finish(owner, &statements, copies).await
            };
            if let Err(error) = applied.await {
                on_each(&mut self.workers.of(owner).await?, "ROLLBACK").await?;
                result = Err(error);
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

async fn has_own_rows(
    readers: &mut [&mut ServerConnection],
    table: &Relation,
    sharding: &Sharding,
) -> Result<bool> {
    for reader in readers {
        let condition = sharding.condition(reader.target.shard);
        let has_others = format!("SELECT EXISTS (SELECT FROM {} WHERE NOT {condition})", table.path);
        if reader.value(&has_others).await? == "t" {
            return Ok(false);
        }
    }
    Ok(true)
}
