//! Starts and ends the logical replication of a move.
//!
//! Each new shard subscribes to its rows on each old one. The tables of each owner have a *stream* of their own, because
//! both ends run that owner's code.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_archive::moves::{DISMISS, DROP_SLOTS};
use tokio::time::timeout;

use super::check::SUBSCRIPTIONS_MAX;
use super::database::Database;
use super::roles::{self, Job};
use super::run::{Run, Stop, rows, until_none};
use super::schema::Change;
use super::subscriptions::{self, Subscription};
use super::waiting::{BLOCKS_SLOT, open_transactions};
use super::{bulk, publications};
use crate::shards::connection::{QueryError, ServerConnection};

/// The status names transactions that have held up a slot for this long.
const SLOT_WAIT: Duration = Duration::from_millis(300);
/// How long the release of the old shards waits for the new ones.
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The functions that the attribute `REPLICATION` allows.
const SLOT_FUNCTIONS: &str = "SELECT oid, oid::regprocedure FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND proacl IS NULL \
    AND proname ~ '^pg_((create|copy|drop|sync)_.*replication_slots?|logical_slot_.*|replication_slot_advance)$'";
const REPLICATION_USERS: &str =
    "SELECT oid::regrole FROM pg_roles WHERE rolreplication AND (rolsuper OR rolname !~ '^quartet ')";

/// One end of a stream on an old shard.
struct Sender {
    shard: u16,
    stream: usize,
    service: String,
    role: String,
}

impl Run<'_> {
    pub(super) async fn subscribe(&self, databases: &mut [Database]) -> Result<(), Stop> {
        let streams: usize = databases.iter().map(|database| database.owners.len()).sum();
        let subscriptions =
            streams.max(1) * usize::from(self.old.shards.count().max(self.new.shards.count()));
        for mut new in self.connect_all(&self.new, "postgres").await? {
            bulk::copy_tables_at_once(&mut new, SUBSCRIPTIONS_MAX / subscriptions).await?;
        }

        for (number, Database { name, old, new, tables, owners, .. }) in databases.iter_mut().enumerate() {
            // One shard at a time, because a transaction that waits behind one lock may hold up another.
            let mut senders = Vec::new();
            for old in &mut *old {
                self.publish_tables(old, tables, owners).await?;
                let closed = close_slot_functions(old).await?;
                self.change(old, &closed).await?;
                for (stream, owner) in owners.iter().enumerate() {
                    let role = create_role(old, Job::Sender, owner, "SELECT").await?;
                    senders.push(Sender {
                        shard: old.target.shard,
                        stream,
                        service: service(&old.target.address),
                        role,
                    });
                }
            }
            try_join_all(new.iter_mut().map(|new| self.prepare_tables(new))).await?;

            self.set_message("Creating the subscriptions.".into());
            let each =
                new.iter_mut().map(|new| self.create_subscriptions(new, (number, name), owners, &senders));
            let mut created = Box::pin(try_join_all(each));
            while timeout(SLOT_WAIT, &mut created).await.ok().transpose()?.is_none() {
                if let Some(message) = wait_for_slot(old).await? {
                    self.set_message(message);
                }
            }
        }
        Ok(())
    }

    async fn prepare_tables(&self, new: &mut ServerConnection) -> Result<(), Stop> {
        let mut changes = publications::changes_for_receiving(new).await?;
        changes.extend(bulk::postpone(new).await?);
        for change in changes {
            self.change(new, &change).await?;
        }
        Ok(())
    }

    async fn create_subscriptions(
        &self,
        new: &mut ServerConnection,
        (number, database): (usize, &str),
        owners: &[String],
        senders: &[Sender],
    ) -> Result<(), QueryError> {
        let mut receivers = Vec::new();
        for owner in owners {
            receivers.push(create_role(new, Job::Receiver, owner, "SELECT, INSERT, UPDATE").await?);
        }

        let shard = new.target.shard;
        for Sender { shard: source, stream, service, role } in senders {
            let login = login(new, role, database).await?;
            let subscription = Subscription {
                name: format!("quartet_move_{number}_{source}_{shard}{}", publications::suffix(*stream)),
                connection: format!("service={service} {login} application_name=quartet-subscription"),
                publication: publications::name(shard, *stream),
                receiver: receivers[*stream].clone(),
            };
            subscriptions::create(new, &subscription).await?;
            self.clock.note_work();
        }
        Ok(())
    }

    /// Tells the new primaries where the old ones are. A copy of the volumes has subscriptions for other addresses.
    pub(super) async fn define_sources(&self) -> Result<(), Stop> {
        let mut names = Vec::new();
        let mut sections = Vec::new();
        for old in self.connect_all(&self.old, "postgres").await? {
            let name = service(&old.target.address);
            let (host, port) = name.rsplit_once(':').unwrap_or_default();
            sections.push(format!("[{name}]\nhost={host}\nport={port}\n"));
            names.push(escape_literal(&format!("service={name}")));
        }
        let foreign = format!(
            "SELECT FROM pg_subscription WHERE subname ~ '^quartet_move_' AND split_part(subconninfo, ' ', 1) NOT IN ({})",
            names.join(", ")
        );
        for mut new in self.connect_all(&self.new, "postgres").await? {
            if !new.query(&foreign).await?.is_empty() {
                return Err(Stop::Blocked(
                    "The old shards have other addresses. Starting again.".into(),
                    Duration::ZERO,
                ));
            }
            subscriptions::define_services(&mut new, &sections.concat()).await?;
        }
        Ok(())
    }

    /// Drops the subscriptions in all databases of a new shard. This does not need the old shards.
    pub(super) async fn unsubscribe(&self, server: &mut ServerConnection) -> Result<(), Stop> {
        let list = "SELECT datname, subname FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
            WHERE subname ~ '^quartet_move_[0-9_]+$'";
        for [database, name] in rows(server, list).await? {
            subscriptions::remove(&mut self.connect(&self.new, &database, server.target.shard).await?, &name)
                .await?;
        }
        Ok(())
    }

    /// Leaves the old shards as they were before the move. The new ones may be down, or not exist.
    pub(super) async fn release_old(&self) -> Result<(), Stop> {
        let mut servers = self.connect_all(&self.old, "postgres").await?;
        self.lift_freeze(&self.old, &mut servers).await?;

        let running =
            (0..self.new.shards.count()).filter(|shard| self.new.shards.topology.primary(*shard).is_some());
        let stop = |shard| async move {
            self.unsubscribe(&mut self.connect(&self.new, "postgres", shard).await?).await
        };
        timeout(UNSUBSCRIBE_TIMEOUT, join_all(running.map(stop))).await.ok();

        // A lock can delay the thaw of one shard for long, and the slots of the others keep WAL.
        try_join_all(servers.iter_mut().map(|server| until_none(server, DROP_SLOTS))).await?;
        for server in &mut servers {
            self.thaw(&self.old, server).await?;
            server.query(DISMISS).await?;
            super::switch::replicated(server).await?;
        }
        Ok(())
    }
}

/// The message if the creation of a slot waits for open transactions.
pub(super) async fn wait_for_slot(old: &mut [ServerConnection]) -> Result<Option<String>, QueryError> {
    let sessions = open_transactions(old, SLOT_WAIT, BLOCKS_SLOT).await?;
    Ok(sessions.map(|sessions| format!("Waiting for open transactions: {sessions}.")))
}

/// The role for one end of an owner's stream. `on_marks`: its privileges on the marks.
async fn create_role(
    admin: &mut ServerConnection,
    job: Job,
    owner: &str,
    on_marks: &str,
) -> Result<String, QueryError> {
    let name = roles::create(admin, job, owner).await?;
    admin.query(&format!("GRANT {on_marks} ON quartet.move_marks TO {}", escape_identifier(&name))).await?;
    Ok(name)
}

/// A sender plans queries, and so runs the owner's code. This keeps that code from using the sender's `REPLICATION`.
async fn close_slot_functions(old: &mut ServerConnection) -> Result<Change, QueryError> {
    let (oids, functions): (Vec<_>, Vec<_>) =
        rows::<2>(old, SLOT_FUNCTIONS).await?.into_iter().map(Into::<(_, _)>::into).unzip();
    let oids = oids.join(", ");
    let functions = functions.join(", ");
    let users = old.query(REPLICATION_USERS).await?.concat().join(", ");

    // A client's dump leaves out the privileges that are recorded as the initial ones.
    let apply = format!(
        "REVOKE ALL ON FUNCTION {functions} FROM PUBLIC; GRANT EXECUTE ON FUNCTION {functions} TO {users}; \
         INSERT INTO pg_init_privs SELECT oid, tableoid, 0, 'i', proacl FROM pg_proc WHERE oid IN ({oids})"
    );
    let undo = format!(
        "DELETE FROM pg_init_privs WHERE classoid = 'pg_proc'::regclass AND objoid IN ({oids}); \
         REVOKE ALL ON FUNCTION {functions} FROM {users}; UPDATE pg_proc SET proacl = NULL WHERE oid IN ({oids})"
    );
    Ok(Change { subject: "the functions for slots".into(), apply, undo })
}

/// The name of an old primary in the file of services: `HOST:PORT` without brackets.
pub(super) fn service(address: &str) -> String {
    address.replace(['[', ']'], "")
}

/// The connection string with which a server or its programs log in to an instance, without host and port.
pub(super) async fn login(
    from: &mut ServerConnection,
    user: &str,
    database: &str,
) -> Result<String, QueryError> {
    // This setting names the files of the password and the certificates. Later values replace earlier ones.
    let own = from
        .value("SELECT substring(current_setting('primary_conninfo') FROM ' (user=.*) application_name=')")
        .await?;
    let [user, database] =
        [user, database].map(|text| format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'")));
    Ok(format!("{own} user={user} dbname={database}"))
}
