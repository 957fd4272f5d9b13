//! Finds all that stands in the way of a move. It changes nothing.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::STREAMS;
use quartet_client::preview::{Preview, TableRows};
use quartet_client::sharding::{self, Settings};
use quartet_pgwire::SqlState;
use quartet_plan::Method;
use quartet_plan::catalog::Catalog;
use quartet_plan::catalog::snapshot::Relation;

use super::database::{Table, names};
use super::publications::{Identity, KEYS};
use super::refused_code::newly_refused;
use super::roles::{self, Job, RELATIONS};
use super::rules::{new_catalog, root};
use super::run::{SETTINGS, number, on_all};
use super::{subscriptions, unlogged};
use crate::schema::guard;
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

/// The subscriptions of one instance. Its other streams are for replicas and backups.
pub(super) const SUBSCRIPTIONS_MAX: usize = STREAMS as usize / 2 - 4;
/// A preview reads about this much of each table to estimate the shares of the shards.
const SAMPLE_BYTES: u64 = 8 << 20;
pub(super) const INCOMPARABLE: &str = include_str!("incomparable.sql");
pub(super) const PARENTS: &str = include_str!("parents.sql");
const STRAY: &str = "SELECT format('Table %s is in the database postgres, which does not move. Drop it.', oid::regclass) \
    FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't' AND relnamespace::regnamespace::text <> 'quartet'";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Move,
    /// A preview also estimates the rows of each new shard.
    Preview,
}

/// Queries for what logical replication would get wrong in any database.
fn replication_obstacles() -> String {
    let obstacles =
        include_str!("obstacles.sql").replace("{INCOMPARABLE}", INCOMPARABLE).replace("{KEYS}", KEYS);
    let roles = "WITH roles AS (SELECT oid, rolname AS name, false AS was_superuser FROM pg_roles),";
    format!("{obstacles};\n{roles}\n{PARENTS};\n{}", unlogged::TOO_LARGE)
}

/// Queries for the obstacles in the functions of one owner's tables. They run that owner's code.
pub(super) fn inlined(owner: &str) -> String {
    include_str!("inlined.sql").replace("{OWNER}", &escape_literal(owner))
}

/// The obstacle if a volume is too small for this much data. The rest of a volume is for WAL and the reserve.
pub(super) fn lacks_room(volume_bytes: Option<u64>, bytes: u64) -> Option<String> {
    let needed = bytes + (bytes / 3).min(2 << 30);
    (volume_bytes? < needed)
        .then(|| format!("A new shard needs about {} MiB. Increase spec.storage.size.", needed >> 20))
}

/// Checks a move from these shards to the settings `new`. The result has no statements.
pub(super) async fn check(
    shards: &Shards,
    new: &Settings,
    volume_bytes: Option<u64>,
    purpose: Purpose,
) -> Result<Preview, QueryError> {
    let mut servers = connect(shards, "postgres").await?;
    let mut all = Preview::default();
    let databases = names(&mut servers[0]).await?;
    let old = shards.settings.borrow().clone();
    all.obstacles = servers[0].query(STRAY).await?.concat();

    let senders = on_all(&mut servers, "SHOW max_wal_senders").await?;
    if senders.iter().any(|count| *count != STREAMS.to_string()) {
        all.obstacles.push("The instances run an earlier version of Quartet. Wait for their update.".into());
    }

    let mut bytes = 0;
    let mut streams = 0;
    let mut unknown = &listed(new) - &listed(&old);
    for name in &databases {
        let mut check = Check { shards: connect(shards, name).await?, ..Check::default() };
        check.run(shards, [&old, new], purpose).await?;
        bytes += check.bytes;
        streams += check.streams.max(1);
        unknown.retain(|name| !check.tables.contains(*name));

        let located = |why: String| if databases.len() > 1 { format!("Database {name}: {why}") } else { why };
        all.obstacles.extend(check.found.into_iter().map(located));
        all.refused_code.extend(check.refused_code.into_iter().map(located));
        all.tables.extend(check.shares.into_iter().map(|(table, rows)| TableRows {
            database: name.clone(),
            table,
            rows,
        }));
    }

    let subscriptions = streams * usize::from(old.shards.max(new.shards));
    if subscriptions > SUBSCRIPTIONS_MAX {
        all.obstacles.push(format!(
            "Shards times databases is {subscriptions}, and a move allows {SUBSCRIPTIONS_MAX}. A database counts once for \
             each owner of its tables. Choose fewer shards, or copy the databases with pg_dump."
        ));
    }
    all.obstacles.extend(lacks_room(volume_bytes, bytes));
    if purpose == Purpose::Preview {
        let warning =
            |name| format!("Table {name} is in the spec, but does not exist. The move would start anyway.");
        all.obstacles.extend(unknown.into_iter().map(warning));
    }
    Ok(all)
}

fn listed(settings: &Settings) -> BTreeSet<&str> {
    let names = settings.tables.iter().map(|rule| &rule.table).chain(&settings.reference_tables);
    names.map(|name| sharding::bare(name)).collect()
}

async fn connect(shards: &Shards, database: &str) -> Result<Vec<ServerConnection>, QueryError> {
    let mut all = Vec::new();
    for shard in 0..shards.count() {
        all.push(shards.admin(database, shard).await?.detach());
    }
    on_all(&mut all, &format!("SET application_name = 'quartet-check'; {SETTINGS}")).await?;
    Ok(all)
}

/// The check of one database.
#[derive(Default)]
struct Check {
    shards: Vec<ServerConnection>,
    /// Sessions on the same shards, for the owner whose tables are being checked.
    readers: Vec<ServerConnection>,
    found: BTreeSet<String>,
    refused_code: Vec<String>,
    /// The names of all tables, without their schemas.
    tables: HashSet<String>,
    /// The rows of each sharded table on each new shard.
    shares: BTreeMap<String, Vec<u64>>,
    /// The number of owners of tables.
    streams: usize,
    /// The size of the new shard 0, if sharded rows spread evenly.
    bytes: u64,
}

impl Check {
    async fn run(
        &mut self,
        shards: &Shards,
        [old, new]: [&Settings; 2],
        purpose: Purpose,
    ) -> Result<(), QueryError> {
        let first = match guard::snapshot(&mut self.shards[0]).await {
            Ok(first) if first.guarded => first,
            Err(error) if error.code() != SqlState::INVALID_SCHEMA_NAME => return Err(error),
            _ => {
                self.found
                    .insert("The database is not set up yet. If this lasts, correct its initSql.".into());
                return Ok(());
            }
        };

        let (catalog, found) = new_catalog(first, old, new);
        let first = &catalog.snapshot;
        self.found = found;
        self.tables = first
            .relations
            .iter()
            .filter(|relation| relation.table)
            .map(|relation| relation.name.clone())
            .collect();
        self.refused_code = newly_refused(&Catalog::new(first.clone(), first.stored(), old.shards), &catalog);

        for fault in &catalog.faults {
            let Some(relation) = first.relation(fault.relation) else { continue };
            let path = &relation.path;
            let remedy = if relation.table || relation.view {
                "Change it"
            } else {
                "Use a view that is not materialized"
            };
            self.found.insert(format!(
                "{path} would not work on the new shards: {}. {remedy}, or change spec.sharding.",
                fault.why
            ));
        }

        let paths: HashSet<&String> = first.relations.iter().map(|relation| &relation.path).collect();
        for shard in &mut self.shards {
            self.found.extend(shard.query(&replication_obstacles()).await?.concat());
            let number = shard.target.shard;
            let own = guard::snapshot(shard).await?;
            for table in
                own.relations.iter().filter(|relation| relation.table && !paths.contains(&relation.path))
            {
                self.found.insert(format!(
                    "Table {} exists on shard {number}, but not on shard 0. Drop it there.",
                    table.path
                ));
            }
        }

        let privileges = include_str!("privileges.sql").replace("{RELATIONS}", RELATIONS);
        let unsafe_code = self.shards[0].query(&privileges).await?.concat();
        if unsafe_code.is_empty() {
            return self.tables(shards, &catalog, purpose).await;
        }
        self.found.extend(unsafe_code);
        Ok(())
    }

    /// Checks the tables of one owner after the other.
    async fn tables(
        &mut self,
        shards: &Shards,
        catalog: &Catalog,
        purpose: Purpose,
    ) -> Result<(), QueryError> {
        let job = if purpose == Purpose::Move { Job::Reader } else { Job::Preview };
        // Other readers lack the privileges that an owner has revoked from itself.
        let reads_all = purpose == Purpose::Move && roles::is_frozen(&mut self.shards[0]).await?;
        let identities = Identity::all(&mut self.shards[0]).await?;
        let owners = roles::owners(&mut self.shards[0]).await?;

        for owner in owners.values().collect::<BTreeSet<_>>() {
            self.readers = roles::log_in_all(shards, &mut self.shards, job, owner).await?;
            let unreadable = self.readers[0].query(&inlined(owner)).await?.concat();
            if !unreadable.is_empty() {
                self.found.extend(unreadable);
                continue;
            }

            let is_own = |relation: &&Relation| {
                relation.table && !relation.partitioned && owners.get(&relation.oid) == Some(owner)
            };
            let relations: Vec<_> = catalog.snapshot.relations.iter().filter(is_own).collect();
            self.streams += usize::from(!relations.is_empty());
            for relation in relations {
                let table = Table::new(relation, owner, catalog.placements.get(&relation.oid).cloned());
                if let Some(identity) = identities.get(&table.path) {
                    self.definition(relation, &table, identity).await?;
                }

                let mut read = self.rows(&table).await;
                if read.is_ok() && purpose == Purpose::Preview {
                    read = self.count_shares(&root(&catalog.snapshot, relation).path, &table).await;
                }
                match read {
                    Err(error) if error.code() == SqlState::INSUFFICIENT_PRIVILEGE && !reads_all => {}
                    other => other?,
                }
            }
        }
        Ok(())
    }

    async fn definition(
        &mut self,
        relation: &Relation,
        table: &Table,
        identity: &Identity,
    ) -> Result<(), QueryError> {
        self.found.extend(identity.obstacle(table));

        let path = &table.path;
        let first = &mut self.shards[0];
        if table.placement.is_some() {
            let rules = format!("SELECT rulename FROM pg_rewrite WHERE ev_class = {}", relation.oid);
            for rule in first.query(&rules).await?.concat() {
                self.found
                    .insert(format!("Rule {rule} of {path} would not work on several shards. Drop it."));
            }
        }

        // That version refuses updates of a table that publishes whole rows without their generated columns.
        if identity.needs_whole_rows(table) && subscriptions::version(first).await? >= 18 {
            for column in relation.columns.iter().filter(|column| column.generated) {
                self.found.insert(format!(
                    "PostgreSQL 18 cannot move the generated column {} of {path}. Give the table a primary key as its replica \
                     identity, or drop the column for the time of the move.",
                    column.name
                ));
            }
        }
        Ok(())
    }

    /// Adds the rows of a table or partition to those of `root`.
    async fn count_shares(&mut self, root: &str, table: &Table) -> Result<(), QueryError> {
        let Some(rule) = table.rule() else { return Ok(()) };
        let counts: Vec<_> = (0..rule.shards)
            .map(|shard| format!("count(*) FILTER (WHERE {})", rule.condition(shard)))
            .collect();
        let shares = self.shares.entry(root.to_owned()).or_insert_with(|| vec![0; counts.len()]);

        for reader in self.readers.iter_mut().filter(|reader| table.comes_from(reader)) {
            let size =
                reader.value(&format!("SELECT pg_relation_size({})", escape_literal(&table.path))).await?;
            let parts = number::<u64>(&size)? / SAMPLE_BYTES + 1;
            let sql = format!(
                "SELECT {} FROM ONLY {} TABLESAMPLE SYSTEM (100.0 / {parts}) REPEATABLE (0)",
                counts.join(", "),
                table.path
            );
            for (share, count) in shares.iter_mut().zip(reader.query(&sql).await?.concat()) {
                *share += number::<u64>(&count)? * parts;
            }
        }
        Ok(())
    }

    async fn rows(&mut self, table: &Table) -> Result<(), QueryError> {
        let path = &table.path;
        let rule = table.rule();
        let size = format!("SELECT pg_total_relation_size({})", escape_literal(path));

        for at in 0..self.readers.len() {
            let shard = &mut self.readers[at];
            if table.comes_from(shard) {
                let bytes: u64 = number(&self.shards[at].value(&size).await?)?;
                self.bytes += bytes / rule.map_or(1, |rule| rule.shards.into());

                if let Some(key) = key_without_shard(shard, table).await? {
                    self.found.insert(format!(
                        "The new rule of {path} has no shard for the key {key:?}. Extend the rule."
                    ));
                }
            } else if !table.was_distributed {
                // The first release has left the rows of initSql on every shard.
                let own = shard.query(&table.digest()).await?.concat();
                if own != ["0", "0"] && own != self.readers[0].query(&table.digest()).await?.concat() {
                    self.found.insert(format!(
                        "Table {path} is not distributed, but has other rows on shard {at}. Delete them through that shard's Service."
                    ));
                }
            }
        }
        Ok(())
    }
}

/// The start of a key in the table that its new ranges or lists do not cover.
async fn key_without_shard(
    reader: &mut ServerConnection,
    table: &Table,
) -> Result<Option<String>, QueryError> {
    let Some(rule) = table.rule().filter(|rule| !matches!(rule.method, Method::Hash(_))) else {
        return Ok(None);
    };

    let conditions: Vec<_> = (0..rule.shards).map(|shard| rule.condition(shard)).collect();
    let has_shard = conditions.join(" OR ");
    let key = escape_identifier(&rule.column);
    let sql =
        format!("SELECT left({key}::text, 60) FROM ONLY {} WHERE NOT ({has_shard}) LIMIT 1", table.path);
    Ok(reader.query(&sql).await?.concat().pop())
}
