//! Compares all rows of both sides, in snapshots of one moment. Clients wait only while the snapshots are taken.

use futures::future::{try_join, try_join_all};

use super::database::Database;
use super::run::{Run, Stop, number, on_all};
use crate::instance::{Instance, QueryError};

/// A router that has missed the hold may write between the snapshots.
const ATTEMPTS: u32 = 3;

impl Run<'_> {
    pub(super) async fn compare(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let (mut different, mut readers) = (Vec::new(), Vec::new());
        for Database { name, .. } in &*databases {
            readers.push(try_join(self.readers(&self.old, name), self.readers(&self.new, name)).await?);
        }
        for _ in 0..ATTEMPTS {
            self.hold(databases).await?;
            on_both(&mut readers, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT").await?;
            self.publish(|step| step.held = false).await?;
            different.clear();
            for (Database { name, tables, .. }, (old, new)) in databases.iter().zip(&mut readers) {
                for table in tables {
                    self.say(format!("Comparing {} in {name}.", table.path));
                    let sources = old.iter_mut().filter(|old| table.comes_from(old)).collect();
                    let (before, after) = try_join(
                        digests(sources, &table.digest()),
                        digests(new.iter_mut().collect(), &table.digest()),
                    )
                    .await?;
                    let is_copied = table.placement.is_some() && !table.is_sharded();
                    let (wanted, copies) = (sum(&before), if is_copied { after } else { vec![sum(&after)] });
                    if let Some((rows, _)) = copies.iter().find(|it| **it != wanted) {
                        different.push(format!(
                            "{} in {name} ({} rows before, {rows} after)",
                            table.path, wanted.0
                        ));
                    }
                }
            }
            on_both(&mut readers, "COMMIT").await?;
            if different.is_empty() {
                return Ok(());
            }
        }
        Err(Stop::Failed(format!("These tables differ on the new shards: {}.", different.join(", "))))
    }
}

async fn on_both(sides: &mut [(Vec<Instance>, Vec<Instance>)], sql: &str) -> Result<(), QueryError> {
    try_join_all(sides.iter_mut().map(|(old, new)| try_join(on_all(old, sql), on_all(new, sql))))
        .await
        .map(drop)
}

async fn digests(shards: Vec<&mut Instance>, sql: &str) -> Result<Vec<(i128, i128)>, QueryError> {
    let mut digests = Vec::new();
    for mut rows in try_join_all(shards.into_iter().map(|shard| super::run::rows(shard, sql))).await? {
        let [count, hash] = rows.pop().unwrap_or_default();
        digests.push((number(&count)?, number(&hash)?));
    }
    Ok(digests)
}

fn sum(digests: &[(i128, i128)]) -> (i128, i128) {
    digests.iter().fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1))
}
