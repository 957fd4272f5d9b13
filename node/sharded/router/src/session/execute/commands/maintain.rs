//! Runs commands that PostgreSQL may not allow in a transaction, on one shard after the other.
//!
//! Clients see the system catalog of shard 0. So an index must be valid there only if it is valid on all shards: see
//! `guard/indexes.rs`.

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_literal;
use quartet_pgwire::SqlState;
use quartet_plan::{ConcurrentIndex, Statement};

use super::ddl::command_at;
use crate::commit::confirmed;
use crate::schema::guard::indexes::{Indexes, check_rebuilt, incomplete};
use crate::session::connections::ConnectionKey;
use crate::session::execute::request::Requester;
use crate::session::execute::request::response::without_position;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

pub(super) async fn maintain(
    requester: &mut Requester<'_>,
    statement: &Statement,
    shards: &[u16],
) -> Result<String> {
    let commits_on_several = shards.len() > 1 && !requester.transaction.is_open();
    let tag = match (statement.concurrent_index(), &statement.node) {
        (Some(index), _) if commits_on_several => Box::pin(build_index(requester, statement, &index)).await?,
        (_, NodeEnum::ReindexStmt(_)) if commits_on_several => {
            Box::pin(reindex(requester, statement, shards)).await?
        }
        _ => {
            let invalid = invalid_indexes(requester, statement, shards).await?;
            let tag = maintain_each(requester, statement, shards).await?;
            check_indexes(requester, shards, &invalid).await?;
            tag
        }
    };

    if matches!(statement.node, NodeEnum::IndexStmt(_) | NodeEnum::DropStmt(_) | NodeEnum::AlterTableStmt(_))
    {
        requester.context.router.catalogs.announce_change(&requester.context.database).await;
    }
    Ok(tag)
}

/// CREATE INDEX CONCURRENTLY. The index is invalid on shard 0 while the others build it, so it stays so after any failure.
async fn build_index(
    requester: &mut Requester<'_>,
    statement: &Statement,
    wanted: &ConcurrentIndex,
) -> Result<String> {
    let indexes = indexes(requester);
    let home = requester.enter_primary(0, Needs::SNAPSHOT).await?;
    let find_table =
        format!("SELECT pg_catalog.to_regclass({})::pg_catalog.oid", escape_literal(&wanted.table));
    let table = requester.instance(home)?.value(&find_table).await?.parse().unwrap_or(0);

    let before = indexes.of_table(table).await?;
    let tag = maintain_one(requester, statement, 0).await?;
    let is_new = |oid: u32| before.iter().all(|earlier| earlier.oid != oid);
    let found = indexes.of_table(table).await?.into_iter().rfind(|index| match &wanted.name {
        Some(name) => index.name == *name,
        None => index.is_valid && is_new(index.oid),
    });

    // IF NOT EXISTS may have skipped it.
    let Some(index) = found else { return Ok(tag) };
    if !is_new(index.oid) && indexes.shard_without(&index.path).await?.is_none() {
        return Ok(tag);
    }

    let invalidated = indexes.invalidate(&index.path).await?;
    // Each shard would choose a name by its own indexes.
    let named = statement.with_index_name(&index.name);
    for shard in 1..requester.context.router.shards.count() {
        maintain_one(requester, &named, shard).await.map_err(without_position)?;
    }
    // Otherwise another session builds it, too, and decides.
    if invalidated.is_some() || !wanted.if_missing {
        indexes.validate(&index, invalidated).await?;
    }
    Ok(tag)
}

/// It makes invalid indexes valid, maybe only on some shards.
async fn reindex(requester: &mut Requester<'_>, statement: &Statement, shards: &[u16]) -> Result<String> {
    let indexes = indexes(requester);
    let invalid = indexes.invalid().await?;

    let mut done = maintain_each(requester, statement, shards).await;
    for path in invalid {
        if let Some(shard) = indexes.shard_without(&path).await? {
            indexes.invalidate(&path).await?;
            done = done.and(Err(incomplete(&path, shard).into()));
        }
    }
    done
}

/// Before a command in a transaction: the indexes that it may make valid, although a shard lacks them.
pub(super) async fn invalid_indexes(
    requester: &mut Requester<'_>,
    statement: &Statement,
    shards: &[u16],
) -> Result<Vec<String>> {
    let may_rebuild = matches!(
        statement.node,
        NodeEnum::AlterTableStmt(_) | NodeEnum::DoStmt(_) | NodeEnum::ReindexStmt(_)
    );
    if may_rebuild && !statement.is_passive() && shards.len() > 1 && requester.transaction.is_open() {
        return indexes(requester).invalid().await;
    }
    Ok(Vec::new())
}

/// After that command.
pub(super) async fn check_indexes(
    requester: &mut Requester<'_>,
    shards: &[u16],
    invalid: &[String],
) -> Result<()> {
    let connections: Vec<_> = shards.iter().copied().map(ConnectionKey::primary).collect();
    check_rebuilt(&mut requester.instances(&connections), invalid).await
}

async fn maintain_each(
    requester: &mut Requester<'_>,
    statement: &Statement,
    shards: &[u16],
) -> Result<String> {
    let mut tag = String::new();
    for shard in shards {
        let done = maintain_one(requester, statement, *shard).await;
        if done.is_err() && *shard != shards[0] && !requester.transaction.is_open() {
            let why = format!("the command has run on the shards before shard {shard}");
            requester.client.warn(SqlState::WARNING, &why);
        }
        tag = done?;
    }
    Ok(tag)
}

async fn maintain_one(requester: &mut Requester<'_>, statement: &Statement, shard: u16) -> Result<String> {
    let connection = requester.enter_primary(shard, Needs::SNAPSHOT).await?;
    if requester.context.direct.is_none() {
        let catalog = requester.catalog().await?;
        requester.instance(connection)?.forget_old_plans(catalog.snapshot.fingerprint);
    }

    let done = command_at(requester, connection, statement, false).await;
    if requester.transaction.is_open() {
        return done;
    }
    confirmed(requester.instance(connection)?, done).await
}

fn indexes<'a>(requester: &Requester<'a>) -> Indexes<'a> {
    Indexes { shards: &requester.context.router.shards, database: &requester.context.database }
}
