//! Compares all rows of both sides, in snapshots of one moment. Clients wait only while the snapshots are taken.

use futures::future::{try_join, try_join_all};

use super::database::{Database, Table, owners_of};
use super::roles::{self, Job};
use super::run::{Run, Stop, number, on_all, rows};
use crate::shards::connection::{QueryError, ServerConnection};

/// A router that has missed the hold may write between the snapshots.
const ATTEMPTS: u32 = 3;

/// The sessions that read the tables of one owner in one database, in the order of the shards.
struct Readers {
    /// The database's place in the list of all.
    database: usize,
    owner: String,
    old: Vec<ServerConnection>,
    new: Vec<ServerConnection>,
}

/// The result of [`Table::digest`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Digest {
    rows: i128,
    hash: i128,
}

impl Run<'_> {
    pub(super) async fn compare(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let mut all_readers = self.readers(databases).await?;
        let mut different = Vec::new();
        for _ in 0..ATTEMPTS {
            self.hold(databases).await?;
            on_both(&mut all_readers, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT").await?;
            self.publish(|step| step.held = false).await?;

            different.clear();
            for Readers { database, owner, old, new } in &mut all_readers {
                let Database { name, tables, .. } = &databases[*database];
                for table in tables.iter().filter(|table| table.owner == *owner) {
                    self.set_message(format!("Comparing {} in {name}.", table.path));
                    self.clock.note_work();
                    if let Some([before, after]) = difference(table, old, new).await? {
                        let path = &table.path;
                        let before = before.rows;
                        let after = after.rows;
                        different.push(format!("{path} in {name} ({before} rows before, {after} after)"));
                    }
                }
            }

            on_both(&mut all_readers, "COMMIT").await?;
            if different.is_empty() {
                return Ok(());
            }
        }
        Err(Stop::Failed(format!("These tables differ on the new shards: {}.", different.join(", "))))
    }

    async fn readers(&self, databases: &mut [Database]) -> Result<Vec<Readers>, QueryError> {
        let mut all = Vec::new();
        for (database, Database { old, new, tables, .. }) in databases.iter_mut().enumerate() {
            for owner in owners_of(tables) {
                let old = roles::log_in_all(&self.old.shards, old, Job::Reader, owner);
                let new = roles::log_in_all(&self.new.shards, new, Job::Reader, owner);
                let (old, new) = try_join(old, new).await?;
                all.push(Readers { database, owner: owner.to_owned(), old, new });
            }
        }
        Ok(all)
    }
}

async fn on_both(all: &mut [Readers], sql: &str) -> Result<(), QueryError> {
    let each = all.iter_mut().map(|Readers { old, new, .. }| try_join(on_all(old, sql), on_all(new, sql)));
    try_join_all(each).await.map(drop)
}

/// The digests of the old and of the new side, if they differ.
async fn difference(
    table: &Table,
    old: &mut [ServerConnection],
    new: &mut [ServerConnection],
) -> Result<Option<[Digest; 2]>, QueryError> {
    let sql = table.digest();
    let sources = old.iter_mut().filter(|old| table.comes_from(old)).collect();
    let (before, after) = try_join(digests(sources, &sql), digests(new.iter_mut().collect(), &sql)).await?;

    let wanted = sum(&before);
    let is_reference_table = table.placement.is_some() && !table.is_sharded();
    let copies = if is_reference_table { after } else { vec![sum(&after)] };
    Ok(copies.into_iter().find(|copy| *copy != wanted).map(|copy| [wanted, copy]))
}

async fn digests(shards: Vec<&mut ServerConnection>, sql: &str) -> Result<Vec<Digest>, QueryError> {
    let mut digests = Vec::new();
    for mut found in try_join_all(shards.into_iter().map(|shard| rows(shard, sql))).await? {
        let [count, hash] = found.pop().unwrap_or_default();
        digests.push(Digest { rows: number(&count)?, hash: number(&hash)? });
    }
    Ok(digests)
}

fn sum(digests: &[Digest]) -> Digest {
    let add = |all: Digest, one: &Digest| Digest { rows: all.rows + one.rows, hash: all.hash + one.hash };
    digests.iter().fold(Digest::default(), add)
}
