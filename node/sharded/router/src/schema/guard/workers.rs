//! The connections on which guards are changed and users' tables are read, one for each shard.
//!
//! PostgreSQL runs the code of a table's owner in almost any statement about that table. So the work is done by an
//! unprivileged role that has the rights of this one owner. The superuser works only on its own tables, and on shards where
//! no client has used the database yet.

use postgres_protocol::escape::escape_literal;
use quartet_plan::catalog::snapshot::Relation;

use super::has_equal_copies;
use crate::commit::Committer;
use crate::schema::unprivileged;
use crate::shards::connection::{Result, ServerConnection, on_each};

/// Waiting for a lock on a table blocks its other users.
pub(super) const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = '1s'";

/// Lets the owner see all rows of `quartet.relation`. It must be rolled back. The policies of a guard alone hide no rows.
const SHOW_ALL_ROWS: &str = "DO $$ DECLARE name regclass := current_setting('quartet.relation'); BEGIN \
    IF row_security_active(name) AND ARRAY(SELECT polname FROM pg_policy WHERE polrelid = name ORDER BY 1) \
    <> '{quartet_first_shard,quartet_open}' THEN EXECUTE format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY', name); \
    END IF; END $$";

/// Whose rights the work is done with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Superuser,
    /// The quoted name of the role.
    User(String),
}

pub(super) struct Workers<'a, 'b> {
    pub(super) admins: &'a mut [&'b mut ServerConnection],
    /// For each shard: no client has used the database yet, so it has only the code of initSql.
    pub(super) closed: Vec<bool>,
    /// The last user who was needed, and the connections for that user. Closed shards have none.
    unprivileged: Option<(String, Vec<Option<ServerConnection>>)>,
    committer: Committer<'a>,
    changed: &'a mut bool,
}

impl<'a, 'b> Workers<'a, 'b> {
    /// `changed` is set before each commit.
    pub(super) fn new(
        admins: &'a mut [&'b mut ServerConnection],
        committer: Committer<'a>,
        changed: &'a mut bool,
    ) -> Self {
        Self { closed: vec![false; admins.len()], admins, unprivileged: None, committer, changed }
    }

    /// The owner of a table of shard 0.
    pub(super) async fn owner(&mut self, table: &Relation) -> Result<Owner> {
        let user = unprivileged::owner(self.admins[0], table.oid).await?;
        Ok(user.map_or(Owner::Superuser, Owner::User))
    }

    pub(super) async fn of(&mut self, owner: &Owner) -> Result<Vec<&mut ServerConnection>> {
        let Owner::User(user) = owner else {
            return Ok(self.admins.iter_mut().map(|admin| &mut **admin).collect());
        };

        let connections = match self.unprivileged.take() {
            Some((last, connections)) if last == *user => connections,
            _ => self.connect(user).await?,
        };
        let (_, connections) = self.unprivileged.insert((user.clone(), connections));
        let each = connections.iter_mut().zip(self.admins.iter_mut());
        Ok(each.map(|(unprivileged, admin)| unprivileged.as_mut().unwrap_or(&mut **admin)).collect())
    }

    async fn connect(&mut self, user: &str) -> Result<Vec<Option<ServerConnection>>> {
        let Committer { shards, database } = self.committer;
        let each = (0..).zip(self.closed.clone()).map(|(shard, is_closed)| async move {
            if is_closed {
                return Ok(None);
            }
            unprivileged::connect_for(shards, user, database, shard).await.map(Some)
        });
        futures::future::try_join_all(each).await
    }

    /// Begins a transaction on each shard, in which it is safe and allowed to work on the table.
    pub(super) async fn begin(
        &mut self,
        owner: &Owner,
        table: Option<&Relation>,
    ) -> Result<Vec<&mut ServerConnection>> {
        let path = escape_literal(table.map_or("", |table| &table.path));
        let preparation = match (owner, table) {
            (Owner::User(_), _) => include_str!("privileges.sql"),
            (Owner::Superuser, Some(_)) => include_str!("superusers_table.sql"),
            (Owner::Superuser, None) => "",
        };

        let closed = self.closed.clone();
        let mut instances = self.of(owner).await?;
        for (instance, is_closed) in instances.iter_mut().zip(closed) {
            let preparation = if is_closed { "" } else { preparation };
            instance.query(&format!("{BEGIN}; SET LOCAL quartet.relation = {path};\n{preparation}")).await?;
        }
        Ok(instances)
    }

    /// Begins a transaction on each shard that sees all rows of the table. The caller must roll it back.
    pub(super) async fn begin_reading(&mut self, table: &Relation) -> Result<Vec<&mut ServerConnection>> {
        let owner = self.owner(table).await?;
        let mut readers = self.begin(&owner, Some(table)).await?;
        on_each(&mut readers, SHOW_ALL_ROWS).await?;
        Ok(readers)
    }

    /// Runs each shard's statements after [`Self::begin`], and commits. Fails if the shards have different rows in `copies`.
    pub(super) async fn finish(
        &mut self,
        owner: &Owner,
        statements: &[Vec<String>],
        copies: Option<&Relation>,
    ) -> Result<()> {
        let closed = self.closed.clone();
        let mut instances = self.of(owner).await?;
        for (instance, statements) in instances.iter_mut().zip(statements) {
            instance.query(&statements.join(";\n")).await?;
        }

        if let Some(table) = copies {
            on_each(&mut instances, &format!("SAVEPOINT comparison; {SHOW_ALL_ROWS}")).await?;
            if !has_equal_copies(&mut instances, table).await? {
                return Err(super::refused(&table.name, "its rows have changed").into());
            }
            on_each(&mut instances, "ROLLBACK TO comparison; RELEASE comparison").await?;
        }

        for (instance, is_closed) in instances.iter_mut().zip(closed) {
            if *owner != Owner::Superuser && !is_closed {
                // The privileges of `begin`.
                instance.query("DROP OWNED BY SESSION_USER").await?;
            }
        }
        self.commit(owner).await
    }

    pub(super) async fn commit(&mut self, owner: &Owner) -> Result<()> {
        *self.changed = true;
        self.committer.commit(&mut self.of(owner).await?, false).await
    }
}
