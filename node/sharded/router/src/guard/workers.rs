//! The connections on which guards are changed, one for each shard. A user's code never runs on those of a superuser.

use quartet_plan::catalog::snapshot::Relation;

use super::has_equal_copies;
use crate::commit::Committer;
use crate::instance::{Instance, QueryError};
use crate::unprivileged;

/// Waiting for a lock on a table blocks its other users.
pub(super) const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = '1s'";

const OF_SUPERUSERS: &str = "SELECT pg_class.oid::regclass FROM pg_class JOIN pg_roles ON pg_roles.oid = relowner \
    WHERE rolsuper AND pg_class.oid >= 16384 AND relkind IN ('r', 'p')";

pub(super) struct Workers<'a, 'b> {
    pub(super) admins: &'a mut [&'b mut Instance],
    /// No client has used the database yet, so it has only the code of initSql.
    pub(super) is_closed: bool,
    /// Empty until they are needed.
    unprivileged: Vec<Instance>,
    committer: Committer<'a>,
    changed: &'a mut bool,
}

impl<'a, 'b> Workers<'a, 'b> {
    /// `changed` is set before each commit.
    pub(super) fn new(
        admins: &'a mut [&'b mut Instance],
        committer: Committer<'a>,
        changed: &'a mut bool,
    ) -> Self {
        Self { admins, is_closed: false, unprivileged: Vec::new(), committer, changed }
    }

    /// The connections for statements about an object. Unless a superuser owns it, they may run a user's code.
    pub(super) async fn of(&mut self, is_ours: bool) -> Result<Vec<&mut Instance>, QueryError> {
        if is_ours || self.is_closed {
            return Ok(self.admins.iter_mut().map(|it| &mut **it).collect());
        }
        if self.unprivileged.is_empty() {
            let Committer { shards, database } = self.committer;
            let each = self
                .admins
                .iter()
                .map(|it| unprivileged::connect(shards, "guard", database, it.target.shard));
            self.unprivileged = futures::future::try_join_all(each).await?;
        }
        Ok(self.unprivileged.iter_mut().collect())
    }

    /// The tables that no unprivileged role can change, by their paths.
    pub(super) async fn tables_of_superusers(&mut self) -> Result<Vec<String>, QueryError> {
        let mut paths = self.admins[0].query(OF_SUPERUSERS).await?.concat();
        for other in &mut self.admins[1..] {
            let own = other.query(OF_SUPERUSERS).await?.concat();
            paths.retain(|path| own.contains(path));
        }
        Ok(paths)
    }

    /// Runs each shard's statements in one transaction. It fails if the shards have different rows in `copies`.
    pub(super) async fn apply(
        &mut self,
        is_ours: bool,
        statements: &[Vec<String>],
        copies: Option<&Relation>,
    ) -> Result<(), QueryError> {
        if statements.iter().all(Vec::is_empty) {
            return Ok(());
        }
        let by_unprivileged = !is_ours && !self.is_closed;
        let mut instances = self.of(is_ours).await?;
        for (instance, statements) in instances.iter_mut().zip(statements) {
            let sql = statements.join(";\n");
            instance
                .query(&format!(
                    "{BEGIN};\n{}",
                    if by_unprivileged { unprivileged::with_privileges(&sql) } else { sql }
                ))
                .await?;
        }
        if let Some(table) = copies
            && !has_equal_copies(&mut instances, table).await?
        {
            return Err(super::refused(&table.name, "its rows have changed").into());
        }
        self.commit(is_ours).await
    }

    pub(super) async fn commit(&mut self, is_ours: bool) -> Result<(), QueryError> {
        *self.changed = true;
        self.committer.commit(&mut self.of(is_ours).await?, false).await
    }
}
