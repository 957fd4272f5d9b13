//! The receiving side of logical replication, for moves and imports.
//!
//! A subscription names its source as a service of libpq. The file that defines services is on no volume and in no backup,
//! so a copy of the data cannot connect to the sources of the original.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::programs::run_with_text;
use super::run::{Stop, number, rows};
use crate::instance::{Instance, QueryError};
use crate::unprivileged;

/// A subscription has failed if it has errors for this long, with no longer pause than [`ERROR_GAP`].
const ERRORS_LAST: Duration = Duration::from_secs(30);
const ERROR_GAP: Duration = Duration::from_secs(5);
/// It has also failed after this many errors, which may each have repeated the copy of a large table.
const ERRORS_MAX: u64 = 20;

/// The tables that are not copied yet, the errors so far, and whether a subscription has no connection.
const STATE: &str = "WITH own AS (SELECT pg_subscription.oid FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
    WHERE datname = current_database()) \
    SELECT (SELECT array_to_string((array_agg(DISTINCT srrelid::regclass::text))[:5], ', ') \
    || CASE WHEN count(DISTINCT srrelid) > 5 THEN ' and others' ELSE '' END FROM pg_subscription_rel WHERE srsubstate <> 'r'), \
    (SELECT sum(apply_error_count + sync_error_count) FROM pg_stat_subscription_stats WHERE subid IN (TABLE own)), \
    EXISTS (TABLE own EXCEPT SELECT subid FROM pg_stat_subscription WHERE relid IS NULL AND received_lsn IS NOT NULL)";

/// Tells lasting errors of subscriptions from those that pass.
#[derive(Default)]
pub(super) struct Errors {
    /// The first and the last count, by database and shard.
    counts: HashMap<(String, u16), (u64, u64)>,
    /// The times of the first and the last error of the current series.
    series: Option<(Instant, Instant)>,
}

impl Errors {
    /// Returns some tables that are not copied yet, and whether the subscriptions of the database have failed.
    pub(super) async fn check(
        &mut self,
        admin: &mut Instance,
        database: &str,
    ) -> Result<(String, bool), QueryError> {
        let [tables, count, is_down] = rows(admin, STATE).await?.pop().unwrap_or_default();
        let count = number::<u64>(&count)?;
        let (first, last) =
            self.counts.entry((database.to_owned(), admin.target.shard)).or_insert((count, count));
        if std::mem::replace(last, count) >= count && is_down != "t" {
            return Ok((tables, false));
        }
        let since = self.series.filter(|(_, last)| last.elapsed() < ERROR_GAP).map(|(since, _)| since);
        self.series = Some((since.unwrap_or_else(Instant::now), Instant::now()));
        Ok((tables, since.map_or(count > *first + ERRORS_MAX, |since| since.elapsed() > ERRORS_LAST)))
    }
}

/// Replaces the server's file of services.
pub(super) async fn define_services(server: &mut Instance, text: &str) -> Result<(), Stop> {
    let write = "cat >services.new && mv services.new \"${PGSERVICEFILE:?the instance needs a newer version of Quartet}\"";
    run_with_text(server, write, text).await?.map(drop).map_err(Stop::error)
}

/// An unprivileged role for one end of a stream. Its settings override what is meant for applications and for replicas.
pub(super) async fn create_role(
    instance: &mut Instance,
    job: &str,
    attribute: &str,
    more: &[String],
) -> Result<String, QueryError> {
    let roles = [&unprivileged::owners(instance).await?[..], &["pg_read_all_data".into()], more].concat();
    let name = unprivileged::create_role(instance, job, &format!("BYPASSRLS {attribute}"), &roles).await?;
    let settings = "role=none statement_timeout=0 lock_timeout=0 idle_in_transaction_session_timeout=0 idle_session_timeout=0 \
        default_transaction_read_only=off xmloption=content array_nulls=on wal_sender_timeout=60000 tcp_user_timeout=0";
    let newer = (version(instance).await? >= 17).then_some("transaction_timeout=0");
    let settings = settings.split(' ').chain(newer).chain(["default_transaction_isolation='read committed'"]);
    let role = escape_identifier(&name);
    instance
        .query(&settings.map(|it| format!("ALTER ROLE {role} SET {it}")).collect::<Vec<_>>().join(";"))
        .await?;
    Ok(name)
}

/// Creates a subscription and its slot for each pair of a name and a connection string.
pub(super) async fn create(
    admin: &mut Instance,
    publication: &str,
    sources: &[[String; 2]],
) -> Result<(), QueryError> {
    // Workers need no password.
    let owner =
        create_role(admin, "move receiver", "VALID UNTIL 'epoch'", &["pg_write_all_data".into()]).await?;
    let role = escape_identifier(&owner);
    let newer =
        if version(admin).await? >= 16 { ", run_as_owner = true, password_required = false" } else { "" };
    for [name, connection] in sources {
        let create = format!(
            "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION {publication} WITH (enabled = false, streaming = off{newer})",
            escape_literal(connection)
        );
        admin.query(&create).await?;
        let enable = format!(
            "ALTER ROLE {role} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {role}; ALTER ROLE {role} NOSUPERUSER; \
             ALTER SUBSCRIPTION {name} ENABLE"
        );
        admin.query(&enable).await?;
    }
    Ok(())
}

/// Drops a subscription without connecting to its source.
pub(super) async fn remove(admin: &mut Instance, name: &str) -> Result<(), QueryError> {
    // With tables that are not copied yet, DROP would connect even without a slot.
    let detach = format!(
        "ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE); \
         ALTER SUBSCRIPTION {name} CONNECTION 'host=/nonexistent'"
    );
    admin.query(&detach).await?;
    admin.query(&format!("DROP SUBSCRIPTION {name}")).await.map(drop)
}

/// The server's major version.
pub(super) async fn version(instance: &mut Instance) -> Result<u32, QueryError> {
    Ok(number::<u32>(&instance.value("SHOW server_version_num").await?)? / 10_000)
}
