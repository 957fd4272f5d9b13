//! Runs commands that PostgreSQL may not allow in a transaction, on one shard after the other.
//!
//! Clients see the system catalog of shard 0. So an index must be valid there only if it is valid on all shards: see
//! `guard/indexes.rs`.

use pg_query::NodeEnum;
use postgres_protocol::escape::escape_literal;
use quartet_pgwire::SqlState;
use quartet_plan::{ConcurrentIndex, Statement};

use super::Executor;
use super::response::without_position;
use crate::commit::confirmed;
use crate::schema::guard::indexes::{Indexes, check_rebuilt, incomplete};
use crate::session::connections::{ConnectionKey, RunOn};
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

const NEEDS: Needs = Needs { snapshot: true, time: false };

impl<'a> Executor<'a> {
    pub(super) async fn maintain(
        &mut self,
        statement: &Statement,
        shards: &[u16],
    ) -> Result<String, QueryError> {
        let commits_on_several = shards.len() > 1 && !self.transaction.is_open();
        let tag = match (statement.concurrent_index(), &statement.node) {
            (Some(index), _) if commits_on_several => Box::pin(self.build_index(statement, &index)).await?,
            (_, NodeEnum::ReindexStmt(_)) if commits_on_several => {
                Box::pin(self.reindex(statement, shards)).await?
            }
            _ => {
                let invalid = self.invalid_indexes(statement, shards).await?;
                let tag = self.maintain_each(statement, shards).await?;
                self.check_indexes(shards, &invalid).await?;
                tag
            }
        };

        if matches!(
            statement.node,
            NodeEnum::IndexStmt(_) | NodeEnum::DropStmt(_) | NodeEnum::AlterTableStmt(_)
        ) {
            self.context.router.catalogs.announce_change(&self.context.database).await;
        }
        Ok(tag)
    }

    /// CREATE INDEX CONCURRENTLY. The index is invalid on shard 0 while the others build it, so it stays so after any failure.
    async fn build_index(
        &mut self,
        statement: &Statement,
        wanted: &ConcurrentIndex,
    ) -> Result<String, QueryError> {
        let indexes = self.indexes();
        let home = self.transaction.enter(&[0], RunOn::Primary, NEEDS).await?[0];
        let find_table =
            format!("SELECT pg_catalog.to_regclass({})::pg_catalog.oid", escape_literal(&wanted.table));
        let table = self.transaction.connections.get(home)?.value(&find_table).await?.parse().unwrap_or(0);

        let before = indexes.of_table(table).await?;
        let tag = self.maintain_one(statement, 0).await?;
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
        for shard in 1..self.context.router.shards.count() {
            self.maintain_one(&named, shard).await.map_err(without_position)?;
        }
        // Otherwise another session builds it, too, and decides.
        if invalidated.is_some() || !wanted.if_missing {
            indexes.validate(&index, invalidated).await?;
        }
        Ok(tag)
    }

    /// It makes invalid indexes valid, maybe only on some shards.
    async fn reindex(&mut self, statement: &Statement, shards: &[u16]) -> Result<String, QueryError> {
        let indexes = self.indexes();
        let invalid = indexes.invalid().await?;

        let mut done = self.maintain_each(statement, shards).await;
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
        &mut self,
        statement: &Statement,
        shards: &[u16],
    ) -> Result<Vec<String>, QueryError> {
        let may_rebuild = matches!(
            statement.node,
            NodeEnum::AlterTableStmt(_) | NodeEnum::DoStmt(_) | NodeEnum::ReindexStmt(_)
        );
        if may_rebuild && !statement.is_passive() && shards.len() > 1 && self.transaction.is_open() {
            return self.indexes().invalid().await;
        }
        Ok(Vec::new())
    }

    /// After that command.
    pub(super) async fn check_indexes(
        &mut self,
        shards: &[u16],
        invalid: &[String],
    ) -> Result<(), QueryError> {
        let connections: Vec<_> = shards.iter().copied().map(ConnectionKey::primary).collect();
        check_rebuilt(&mut self.transaction.connections.several(&connections), invalid).await
    }

    async fn maintain_each(&mut self, statement: &Statement, shards: &[u16]) -> Result<String, QueryError> {
        let mut tag = String::new();
        for shard in shards {
            let done = self.maintain_one(statement, *shard).await;
            if done.is_err() && *shard != shards[0] && !self.transaction.is_open() {
                let why = format!("the command has run on the shards before shard {shard}");
                self.client.warn(SqlState::WARNING, &why);
            }
            tag = done?;
        }
        Ok(tag)
    }

    async fn maintain_one(&mut self, statement: &Statement, shard: u16) -> Result<String, QueryError> {
        let connection = self.transaction.enter(&[shard], RunOn::Primary, NEEDS).await?[0];
        if self.context.direct.is_none() {
            let catalog = self.catalog().await?;
            self.transaction.connections.get(connection)?.forget_old_plans(catalog.snapshot.fingerprint);
        }

        let done = self.command_at(connection, statement, false).await;
        if self.transaction.is_open() {
            return done;
        }
        confirmed(self.transaction.connections.get(connection)?, done).await
    }

    fn indexes(&self) -> Indexes<'a> {
        Indexes { shards: &self.context.router.shards, database: &self.context.database }
    }
}
