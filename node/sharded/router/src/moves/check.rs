//! Finds all that stands in the way of a move. It changes nothing.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::STREAMS;
use quartet_client::sharding::{self, Settings};
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::catalog::{Catalog, Placements};
use quartet_plan::{Hash, Method};

use super::database::{Table, names};
use super::run::{Run, Stop, number, on_all};
use super::streams::KEYS;
use crate::guard;
use crate::instance::{Instance, QueryError};

/// Of one instance. Its other streams are for replicas and backups.
const SUBSCRIPTIONS_MAX: usize = STREAMS as usize / 2 - 4;
const STRAY: &str = "SELECT format('Table %s is in the database postgres, which does not move. Drop it.', oid::regclass) \
    FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't' AND relnamespace::regnamespace::text <> 'quartet'";

impl Run<'_> {
    /// Each is a sentence or two for the status.
    pub(super) async fn obstacles(&self) -> Result<Vec<String>, Stop> {
        let mut servers = self.connect_all(&self.old, "postgres").await?;
        let (databases, mut found) = (names(&mut servers[0]).await?, servers[0].query(STRAY).await?.concat());
        let (old, new) = (self.old.settings.borrow().clone(), self.new.settings.borrow().clone());
        let subscriptions = databases.len() * usize::from(old.shards.max(new.shards));
        if subscriptions > SUBSCRIPTIONS_MAX {
            found.push(format!(
                "Shards times databases is {subscriptions}, and a move allows {SUBSCRIPTIONS_MAX}. Choose fewer shards, \
                 or copy the databases with pg_dump."
            ));
        }
        if on_all(&mut servers, "SHOW max_wal_senders").await?.iter().any(|it| *it != STREAMS.to_string()) {
            found.push("The instances run an earlier version of Quartet. Wait for their update.".into());
        }
        let mut bytes = 0;
        for name in &databases {
            let mut check = Check {
                shards: self.connect_all(&self.old, name).await?,
                readers: Vec::new(),
                found: BTreeSet::new(),
                bytes: 0,
            };
            check.run(self, name, [&old, &new]).await?;
            bytes += check.bytes;
            found.extend(
                (!check.found.is_empty()).then(|| format!("Database {name}:")).into_iter().chain(check.found),
            );
        }
        // The rest is for WAL and the reserve.
        let needed = bytes + (bytes / 3).min(2 << 30);
        if self.wanted.volume_bytes.is_some_and(|size| size < needed) {
            found.push(format!("A new shard needs about {} MiB. Increase spec.storage.size.", needed >> 20));
        }
        Ok(found)
    }
}

/// The new settings, with the rules of distributed tables that no spec lists: renamed ones, and detached partitions.
pub(super) fn with_unlisted(first: &Snapshot, old: &Settings, new: &Settings) -> Settings {
    let mut all = new.clone();
    for table in first.relations.iter().filter(|it| !it.inherits_rule() && first.listed(it, old).is_none()) {
        let Some(placement) = table.placement() else { continue };
        let (mut more, table) = (all.clone(), table.name.clone());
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
        // Unless the new spec has a rule for it, or lacks a shard of its rule.
        if more.check().is_ok() {
            all = more;
        }
    }
    all
}

/// Of one database.
struct Check {
    shards: Vec<Instance>,
    /// On the same shards, for rows.
    readers: Vec<Instance>,
    found: BTreeSet<String>,
    /// Of the new shard 0, if sharded rows spread evenly.
    bytes: u64,
}

impl Check {
    async fn run(&mut self, run: &Run<'_>, name: &str, [old, new]: [&Settings; 2]) -> Result<(), QueryError> {
        let mut first = match guard::snapshot(&mut self.shards[0]).await {
            Ok(first) if first.guarded => first,
            Err(error) if error.code() != quartet_pgwire::SqlState::INVALID_SCHEMA_NAME => return Err(error),
            _ => {
                self.found.insert("It is not set up yet. If this lasts, correct its initSql.".into());
                return Ok(());
            }
        };
        first.hash = Some(Hash::Md5);
        let (new, first) = (&with_unlisted(&first, old, new), Arc::new(first));
        let catalog = Catalog::new(first.clone(), self.placements(&first, old, new), new.shards);
        for fault in &catalog.faults {
            let Some(relation) = first.relation(fault.relation) else { continue };
            let (path, remedy) = (
                &relation.path,
                if relation.table || relation.view {
                    "Change it"
                } else {
                    "Use a view that is not materialized"
                },
            );
            self.found.insert(format!(
                "{path} would not work on the new shards: {}. {remedy}, or change spec.sharding.",
                fault.why
            ));
        }
        let paths: HashSet<&String> = first.relations.iter().map(|it| &it.path).collect();
        for shard in &mut self.shards {
            self.found
                .extend(shard.query(&include_str!("obstacles.sql").replace("{KEYS}", KEYS)).await?.concat());
            let (number, own) = (shard.target.shard, guard::snapshot(shard).await?);
            for table in own.relations.iter().filter(|it| it.table && !paths.contains(&it.path)) {
                self.found.insert(format!(
                    "Table {} exists on shard {number}, but not on shard 0. Drop it there.",
                    table.path
                ));
            }
        }
        self.readers = run.readers(&run.old, name).await?;
        for relation in first.relations.iter().filter(|it| it.table && !it.partitioned) {
            let table = Table::new(relation, catalog.placements.get(&relation.oid).cloned());
            self.definition(relation, &table).await?;
            self.rows(&table).await?;
        }
        Ok(())
    }

    /// On the new shards.
    fn placements(&mut self, first: &Snapshot, old: &Settings, new: &Settings) -> Placements {
        let mut placements = Placements::new();
        for table in &first.relations {
            let (path, stored, mut root): (_, _, &Relation) = (&table.path, table.placement(), table);
            while let Some(parent) =
                root.parents.first().and_then(|oid| first.relation(*oid)).filter(|it| it.partitioned)
            {
                root = parent;
            }
            match first.listed(root, new) {
                Some(Ok(placement)) if root.oid == table.oid || placement.sharding.is_some() => {
                    placements.insert(table.oid, placement);
                }
                Some(Err(why)) => {
                    self.found.insert(format!("Table {}: {why}. Correct spec.sharding.", root.path));
                }
                None if stored.is_some() && new.shards > 1 && first.listed(root, old).is_none() => {
                    self.found.insert(format!(
                        "Table {} has a rule for more shards. Give it a new one in spec.sharding.",
                        root.path
                    ));
                }
                _ => {}
            }
            if stored.is_some_and(|it| it.misplaced && it.sharding.is_none()) {
                self.found.insert(format!(
                    "The copies of the reference table {path} differ. Truncate it and insert its rows again."
                ));
            }
        }
        placements
    }

    async fn definition(&mut self, relation: &Relation, table: &Table) -> Result<(), QueryError> {
        let (path, first) = (&table.path, &mut self.shards[0]);
        if table.placement.is_some() {
            for rule in first
                .query(&format!("SELECT rulename FROM pg_rewrite WHERE ev_class = {}", relation.oid))
                .await?
                .concat()
            {
                self.found
                    .insert(format!("Rule {rule} of {path} would not work on several shards. Drop it."));
            }
        }
        // That version refuses updates of a table that publishes whole rows without their generated columns.
        if (table.is_sharded() || relation.primary.is_empty()) && super::streams::version(first).await? >= 18
        {
            for column in relation.columns.iter().filter(|column| column.generated) {
                self.found.insert(format!(
                    "PostgreSQL 18 cannot move the generated column {} of {path}. Drop it for the time of the move.",
                    column.name
                ));
            }
        }
        Ok(())
    }

    async fn rows(&mut self, table: &Table) -> Result<(), QueryError> {
        let (path, rule) = (&table.path, table.placement.as_ref().and_then(|it| it.sharding.as_ref()));
        let size = format!("SELECT pg_total_relation_size({})", escape_literal(path));
        for at in 0..self.readers.len() {
            let shard = &mut self.readers[at];
            if table.comes_from(shard) {
                self.bytes +=
                    number::<u64>(&shard.value(&size).await?)? / rule.map_or(1, |it| it.shards.into());
                let Some(rule) = rule.filter(|it| !matches!(it.method, Method::Hash(_))) else { continue };
                let any: Vec<_> = (0..rule.shards).map(|shard| rule.condition(shard)).collect();
                let key = escape_identifier(&rule.column);
                let sql = format!(
                    "SELECT left({key}::text, 60) FROM ONLY {path} WHERE NOT ({}) LIMIT 1",
                    any.join(" OR ")
                );
                for key in shard.query(&sql).await?.concat() {
                    self.found.insert(format!(
                        "The new rule of {path} has no shard for the key {key:?}. Extend the rule."
                    ));
                }
            } else if !table.was_distributed {
                // The first release has left the rows of initSql on every shard.
                let own = shard.query(&table.digest).await?.concat();
                if own != ["0", "0"] && own != self.readers[0].query(&table.digest).await?.concat() {
                    self.found.insert(format!(
                        "Table {path} is not distributed, but has other rows on shard {at}. Delete them through that shard's Service."
                    ));
                }
            }
        }
        Ok(())
    }
}
