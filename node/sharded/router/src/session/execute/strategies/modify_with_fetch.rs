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

use super::modify::{Part, change, change_each};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::execute::fetch::arrays::Array;
use crate::session::execute::fetch::sources::row_hash;
use crate::session::execute::fetch::spool::{REQUESTED_ROWS, read_rows};
use crate::session::execute::fetch::{Fetched, Fetcher, Fetching, Filled, not_rewritable};
use crate::session::execute::request::response::rows_of;
use crate::session::execute::request::{Planned, Requester, may_be_avoidable};
use crate::shards::connection::{QueryError, Result, on_each};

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

/// Each shard changes its own rows of the target, with the fetched rows of all other tables.
pub(super) async fn modify_with_fetch(
    fetcher: &mut Fetcher<'_, '_>,
    planned: Planned<'_>,
    sql: &str,
    types: &[u32],
    shards: &[u16],
) -> Result<String> {
    let scan = &planned.execution.statement.scan;
    if scan.relations.iter().any(|(_, name)| fetcher.requester.temporary.contains(name)) {
        let why = "a temporary table cannot be used in UPDATE or DELETE on multiple shards";
        return Err(SqlError::unsupported(why, "Use a regular table.").into());
    }

    // Shard 0 is among them if the statement reads a table there.
    let connections = fetcher.requester.transaction.enter(shards, RunOn::Primary, planned.needs()).await?;
    let mut fetching = fetcher.plan_fetch(planned, sql, types, &connections, &connections).await?;
    let reads_target = scan.relations.iter().filter(|(_, name)| scan.targets.contains(name)).count() > 1;
    let can_repeat = !reads_target
        && !fetcher.requester.transaction.has_snapshot()
        && !planned.plan.effects.changes_session()
        && !matches!(planned.plan.route, Route::AllShards(_));
    if can_repeat && let Some(tag) = Box::pin(change_without_lock(fetcher, &mut fetching)).await? {
        return Ok(tag);
    }

    fetcher.lock_targets(&fetching).await?;
    fetcher.requester.confirm_catalog(planned, &connections).await?;
    let filled = fetcher.fetch(&mut fetching).await?.filled;
    change_each(fetcher.requester, fetcher.output, planned, &filled, shards).await
}

/// `None` if all attempts were undone.
async fn change_without_lock(
    fetcher: &mut Fetcher<'_, '_>,
    fetching: &mut Fetching<'_>,
) -> Result<Option<String>> {
    for _ in 0..ATTEMPTS {
        if fetching.plan.target().is_some()
            && let Some(tag) = attempt_change(fetcher, fetching).await?
        {
            return Ok(Some(tag));
        }
    }

    plan_without_target(fetcher, fetching).await?;
    for _ in 0..ATTEMPTS {
        if let Some(tag) = attempt_change(fetcher, fetching).await? {
            return Ok(Some(tag));
        }
    }
    Ok(None)
}

async fn plan_without_target(fetcher: &mut Fetcher<'_, '_>, fetching: &mut Fetching<'_>) -> Result<()> {
    fetching.options.target_drives = false;
    if fetching.plan.target().is_some() {
        fetching.plan = fetcher.make_plan(fetching, &[]).await?;
    }
    Ok(())
}

/// `None` if it was undone.
async fn attempt_change(
    fetcher: &mut Fetcher<'_, '_>,
    fetching: &mut Fetching<'_>,
) -> Result<Option<String>> {
    let Fetching { planned, connections, .. } = *fetching;
    on_each(&mut fetcher.requester.instances(connections), "SAVEPOINT quartet_attempt").await?;
    if let Err(error) = fetcher.requester.confirm_catalog(planned, connections).await {
        // The next plan keeps the locks.
        if matches!(error, QueryError::Router(_)) {
            on_each(&mut fetcher.requester.instances(connections), "RELEASE quartet_attempt").await?;
        }
        return Err(error);
    }

    let mark = fetcher.requester.client.mark();
    let sources = fetcher.fetch(fetching).await?;
    let tag = if sources.target_hash.is_some() {
        change_versions(fetcher, fetching, &sources).await?
    } else {
        change_and_compare(fetcher, fetching, &sources).await?
    };

    if tag.is_none() {
        fetcher.requester.client.withdraw(mark);
        fetcher.requester.roll_back_to("quartet_attempt", connections).await?;
    }
    on_each(&mut fetcher.requester.instances(connections), "RELEASE quartet_attempt").await?;
    Ok(tag)
}

/// `None` if the sources have other rows after the change.
async fn change_and_compare(
    fetcher: &mut Fetcher<'_, '_>,
    fetching: &mut Fetching<'_>,
    before: &Fetched,
) -> Result<Option<String>> {
    let shards: Vec<u16> = fetching.connections.iter().map(|connection| connection.shard).collect();
    let tag =
        change_each(fetcher.requester, fetcher.output, fetching.planned, &before.filled, &shards).await?;

    let mark = fetcher.requester.client.mark();
    plan_without_target(fetcher, fetching).await?;
    let after = fetcher.fetch(fetching).await?;
    fetcher.requester.client.withdraw(mark);
    Ok((after.hash == before.hash).then_some(tag))
}

/// `None` unless each row that has restricted the fetch was changed by the statement, or by nobody.
async fn change_versions(
    fetcher: &mut Fetcher<'_, '_>,
    fetching: &mut Fetching<'_>,
    sources: &Fetched,
) -> Result<Option<String>> {
    let Some(target) = fetching.plan.target() else { return Ok(None) };
    let Filled { sql, types, .. } = &sources.filled;
    // The plan of EXPLAIN ANALYZE counts only rows that are returned.
    let confined = target.confine(sql, types.len() + 1, fetcher.output.is_analysis());

    let (sql, versions) = match (confined, read_versions(fetcher, fetching, target).await) {
        (_, Err(error)) if !may_be_avoidable(&error) => return Err(error),
        (Ok(sql), Ok((versions, hash))) if Some(hash) == sources.target_hash => (sql, versions),
        (Ok(_), Ok(_)) => return Ok(None),
        // For example, the user may not read system columns.
        _ => {
            fetcher.requester.roll_back_to("quartet_attempt", fetching.connections).await?;
            return plan_without_target(fetcher, fetching).await.map(|()| None);
        }
    };

    let confined = Filled { sql, ..sources.filled.clone() };
    let part = |own: &Versions| Part {
        shard: own.connection.shard,
        filled: own.add_to(confined.clone()),
        rows: Vec::new(),
    };
    let parts = versions.iter().map(part).collect();
    let tag =
        change(fetcher.requester, fetcher.output, fetching.planned, parts).await.map_err(not_rewritable)?;

    let all: u64 = versions.iter().map(|own| own.count).sum();
    let changed = rows_of(&tag);
    let is_undisturbed = changed == all
        || changed + count_current(fetcher.requester, fetching, target, &versions).await? == all;
    Ok(is_undisturbed.then_some(tag))
}

/// Returns the versions of at least one shard, and of all that have some. Also returns the hash of their rows.
async fn read_versions(
    Fetcher { requester, output, .. }: &mut Fetcher<'_, '_>,
    fetching: &Fetching<'_>,
    target: Target<'_>,
) -> Result<(Vec<Versions>, u64)> {
    let Fetching { planned, types, connections, .. } = *fetching;
    // No source with so many rows restricts another one.
    let sql = format!("{} LIMIT {REQUESTED_ROWS}", target.versions());
    let query = Filled::new(sql, types, &planned.execution.bind.with_results(vec![1]));
    for connection in connections {
        requester.send(planned.catalog, *connection, query.request()).await?;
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
        read_rows(&mut BytesMut::new(), requester.transaction.connections.get(connection)?, "", add).await?;

        output.count_moved(count);
        if count > 0 || (all.is_empty() && connections.last() == Some(&connection)) {
            all.push(Versions { connection, count: count as u64, array: array.take() });
        }
    }
    Ok((all, hash))
}

async fn count_current(
    requester: &mut Requester<'_>,
    fetching: &Fetching<'_>,
    target: Target<'_>,
    versions: &[Versions],
) -> Result<u64> {
    let Fetching { planned, types, .. } = *fetching;
    let sql = target.count_current(types.len() + 1);
    let query = Filled::new(sql, types, &planned.execution.bind.with_results(Vec::new()));
    for own in versions {
        requester.send(planned.catalog, own.connection, own.add_to(query.clone()).request()).await?;
    }

    let mut count = 0;
    for own in versions {
        let (rows, _) = requester.instance(own.connection)?.rows().await?;
        count += rows_of(&rows.concat().concat());
    }
    Ok(count)
}
