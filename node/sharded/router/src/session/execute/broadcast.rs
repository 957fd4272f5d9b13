//! Runs an UPDATE, DELETE or MERGE for which each shard needs rows of the others.
//!
//! Under READ COMMITTED, the change gets a later snapshot than its fetch. It must not judge new rows of its target by old rows
//! of its sources. These ways ensure that, and each is tried after the one before has met other writers:
//!
//! | the change gets | it counts if |
//! |---|---|
//! | the partners of a few rows of its target, and may change only those versions of them | no other transaction has replaced one of the versions |
//! | all rows that it may need | a second fetch finds the same rows |
//! | the same, and a lock of its target | always |

use bytes::{Bytes, BytesMut};
use quartet_pgwire::{SqlError, Type};
use quartet_plan::{Route, Target};

use super::arrays::Array;
use super::caution::may_be_avoidable;
use super::fetch::{Fetched, Fetching, Filled, not_rewritable};
use super::modify::Part;
use super::response::rows_of;
use super::sources::row_hash;
use super::spool::{REQUESTED_ROWS, read_rows};
use super::{Executor, Planned};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::shards::connection::{QueryError, on_each};

/// How often each of the ways without a lock is tried.
const ATTEMPTS: usize = 3;

/// The versions of the target's rows on one shard.
struct Versions {
    connection: ConnectionKey,
    count: u64,
    array: Bytes,
}

impl Versions {
    /// Makes them the last parameter.
    fn add_to(&self, mut filled: Filled) -> Filled {
        filled.add([(Type::TEXT_ARRAY.oid(), Some(self.array.clone()))]);
        filled
    }
}

impl Executor<'_> {
    /// Each shard changes its own rows of the target, with the fetched rows of all other tables.
    pub(super) async fn broadcast(
        &mut self,
        planned: Planned<'_>,
        sql: &str,
        types: &[u32],
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let scan = &planned.execution.statement.scan;
        if scan.relations.iter().any(|(_, name)| self.temporary.contains(name)) {
            let why = "a temporary table cannot be used in UPDATE or DELETE on multiple shards";
            return Err(SqlError::unsupported(why, "Use a regular table.").into());
        }

        // Shard 0 is among them if the statement reads a table there.
        let connections = self.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
        let mut fetching = self.plan_fetch(planned, sql, types, &connections, &connections).await?;
        let reads_target = scan.relations.iter().filter(|(_, name)| scan.targets.contains(name)).count() > 1;
        let can_repeat = !reads_target
            && !self.transaction.has_snapshot()
            && !planned.plan.effects.changes_session()
            && !matches!(planned.plan.route, Route::AllShards(_));
        if can_repeat && let Some(tag) = Box::pin(self.change_without_lock(&mut fetching, shards)).await? {
            return Ok(tag);
        }

        self.lock_targets(&fetching).await?;
        self.confirm_catalog(planned, &connections).await?;
        let filled = self.fetch(&mut fetching).await?.filled;
        self.change_each(planned, &filled, shards).await
    }

    /// `None` if all attempts were undone.
    async fn change_without_lock(
        &mut self,
        fetching: &mut Fetching<'_>,
        shards: &[u16],
    ) -> Result<Option<String>, QueryError> {
        for _ in 0..ATTEMPTS {
            if fetching.plan.target().is_some()
                && let Some(tag) = self.attempt_change(fetching, shards).await?
            {
                return Ok(Some(tag));
            }
        }

        self.plan_without_target(fetching).await?;
        for _ in 0..ATTEMPTS {
            if let Some(tag) = self.attempt_change(fetching, shards).await? {
                return Ok(Some(tag));
            }
        }
        Ok(None)
    }

    async fn plan_without_target(&mut self, fetching: &mut Fetching<'_>) -> Result<(), QueryError> {
        fetching.options.target_drives = false;
        if fetching.plan.target().is_some() { self.make_plan(fetching).await } else { Ok(()) }
    }

    /// `None` if it was undone.
    async fn attempt_change(
        &mut self,
        fetching: &mut Fetching<'_>,
        shards: &[u16],
    ) -> Result<Option<String>, QueryError> {
        let Fetching { planned, connections, .. } = *fetching;
        on_each(&mut self.transaction.connections.several(connections), "SAVEPOINT quartet_attempt").await?;
        if let Err(error) = self.confirm_catalog(planned, connections).await {
            // The next plan keeps the locks.
            if matches!(error, QueryError::Router(_)) {
                on_each(&mut self.transaction.connections.several(connections), "RELEASE quartet_attempt")
                    .await?;
            }
            return Err(error);
        }

        let mark = self.client.mark();
        let fetched = self.fetch(fetching).await?;
        let tag = if fetched.target_hash.is_some() {
            self.change_versions(fetching, &fetched).await?
        } else {
            self.change_and_compare(fetching, &fetched, shards).await?
        };

        if tag.is_none() {
            self.client.withdraw(mark);
            self.roll_back_to("quartet_attempt", connections).await?;
        }
        on_each(&mut self.transaction.connections.several(connections), "RELEASE quartet_attempt").await?;
        Ok(tag)
    }

    /// `None` if the sources have other rows after the change.
    async fn change_and_compare(
        &mut self,
        fetching: &mut Fetching<'_>,
        before: &Fetched,
        shards: &[u16],
    ) -> Result<Option<String>, QueryError> {
        let tag = self.change_each(fetching.planned, &before.filled, shards).await?;

        let mark = self.client.mark();
        self.plan_without_target(fetching).await?;
        let after = self.fetch(fetching).await?;
        self.client.withdraw(mark);
        Ok((after.hash == before.hash).then_some(tag))
    }

    /// `None` unless each row that has restricted the fetch was changed by the statement, or by nobody.
    async fn change_versions(
        &mut self,
        fetching: &mut Fetching<'_>,
        fetched: &Fetched,
    ) -> Result<Option<String>, QueryError> {
        let Some(target) = fetching.plan.target() else { return Ok(None) };
        let Filled { sql, types, .. } = &fetched.filled;
        // The plan of EXPLAIN ANALYZE counts only rows that are returned.
        let confined = target.confine(sql, types.len() + 1, self.analysis.is_some());

        let (sql, versions) = match (confined, self.read_versions(fetching, target).await) {
            (_, Err(error)) if !may_be_avoidable(&error) => return Err(error),
            (Ok(sql), Ok((versions, hash))) if Some(hash) == fetched.target_hash => (sql, versions),
            (Ok(_), Ok(_)) => return Ok(None),
            // For example, the user may not read system columns.
            _ => {
                self.roll_back_to("quartet_attempt", fetching.connections).await?;
                return self.plan_without_target(fetching).await.map(|()| None);
            }
        };

        let confined = Filled { sql, ..fetched.filled.clone() };
        let part = |own: &Versions| Part {
            shard: own.connection.shard,
            filled: own.add_to(confined.clone()),
            rows: Vec::new(),
        };
        let parts = versions.iter().map(part).collect();
        let tag = self.change(fetching.planned, parts).await.map_err(not_rewritable)?;

        let all: u64 = versions.iter().map(|own| own.count).sum();
        let changed = rows_of(&tag);
        let is_undisturbed =
            changed == all || changed + self.count_current(fetching, target, &versions).await? == all;
        Ok(is_undisturbed.then_some(tag))
    }

    /// Returns the versions of at least one shard, and of all that have some. Also returns the hash of their rows.
    async fn read_versions(
        &mut self,
        fetching: &Fetching<'_>,
        target: Target<'_>,
    ) -> Result<(Vec<Versions>, u64), QueryError> {
        let Fetching { planned, types, connections, .. } = *fetching;
        // No source with so many rows restricts another one.
        let sql = format!("{} LIMIT {REQUESTED_ROWS}", target.versions());
        let query = Filled::new(sql, types, &planned.execution.bind.with_results(vec![1]));
        for connection in connections {
            self.send_filled(planned, &query, *connection).await?;
        }

        let mut all = Vec::new();
        let mut hash = 0_u64;
        for &connection in connections {
            let mut array = Array::new(Type::TEXT.oid());
            let mut count = 0;
            let add = |version: Option<Bytes>, row: Bytes| {
                array.push(version.as_ref());
                count += 1;
                hash = hash.wrapping_add(row_hash(target.at, &row));
                Ok(())
            };
            read_rows(&mut BytesMut::new(), self.transaction.connections.get(connection)?, "", add).await?;

            self.count_moved(count);
            if count > 0 || (all.is_empty() && connections.last() == Some(&connection)) {
                all.push(Versions { connection, count: count as u64, array: array.take() });
            }
        }
        Ok((all, hash))
    }

    async fn count_current(
        &mut self,
        fetching: &Fetching<'_>,
        target: Target<'_>,
        versions: &[Versions],
    ) -> Result<u64, QueryError> {
        let Fetching { planned, types, .. } = *fetching;
        let sql = target.count_current(types.len() + 1);
        let query = Filled::new(sql, types, &planned.execution.bind.with_results(Vec::new()));
        for own in versions {
            self.send_filled(planned, &own.add_to(query.clone()), own.connection).await?;
        }

        let mut count = 0;
        for own in versions {
            let (rows, _) = self.transaction.connections.get(own.connection)?.rows().await?;
            count += rows_of(&rows.concat().concat());
        }
        Ok(count)
    }

    async fn send_filled(
        &mut self,
        planned: Planned<'_>,
        query: &Filled,
        connection: ConnectionKey,
    ) -> Result<(), QueryError> {
        let oids = self.context.oids(planned.catalog, connection.shard).await?;
        query.request().send(self.transaction.connections.get(connection)?, &oids, false).await
    }
}
