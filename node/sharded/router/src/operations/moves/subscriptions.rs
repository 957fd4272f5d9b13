//! The receiving side of logical replication, for moves and imports.
//!
//! A subscription names its source as a service of libpq. The file that defines services is on no volume and in no backup,
//! so a copy of the data cannot connect to the sources of the original.

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::programs::run_with_text;
use super::run::{Stop, number};
use crate::shards::connection::{QueryError, ServerConnection};

pub(super) struct Subscription {
    /// The name of the subscription and of its slot.
    pub(super) name: String,
    pub(super) connection: String,
    pub(super) publication: String,
    /// The role that its workers run as.
    pub(super) receiver: String,
}

/// Replaces the server's file of services.
pub(super) async fn define_services(server: &mut ServerConnection, text: &str) -> Result<(), Stop> {
    let write = "cat >services.new && mv services.new \"${PGSERVICEFILE:?the instance needs a newer version of Quartet}\"";
    run_with_text(server, write, text).await?.map(drop).map_err(Stop::error)
}

/// Creates a subscription and its slot. That waits for the source's open transactions.
///
/// Its owner could point it to another server or user. An event trigger must keep the workers from running DDL.
pub(super) async fn create(
    admin: &mut ServerConnection,
    subscription: &Subscription,
) -> Result<(), QueryError> {
    let Subscription { name, connection, publication, receiver } = subscription;
    let newer =
        if version(admin).await? >= 16 { ", run_as_owner = true, password_required = false" } else { "" };
    let create = format!(
        "CREATE SUBSCRIPTION {name} CONNECTION {} PUBLICATION {publication} WITH (enabled = false, streaming = off{newer})",
        escape_literal(connection)
    );
    admin.query(&create).await?;

    // Only a superuser can become the owner. No other transaction sees the role as one.
    let role = escape_identifier(receiver);
    let enable = format!(
        "ALTER ROLE {role} SUPERUSER; ALTER SUBSCRIPTION {name} OWNER TO {role}; ALTER ROLE {role} NOSUPERUSER; \
         ALTER SUBSCRIPTION {name} ENABLE"
    );
    admin.query(&enable).await.map(drop)
}

/// Drops a subscription without connecting to its source.
pub(super) async fn remove(admin: &mut ServerConnection, name: &str) -> Result<(), QueryError> {
    // With tables that are not copied yet, DROP would connect even without a slot.
    let detach = format!(
        "ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE); \
         ALTER SUBSCRIPTION {name} CONNECTION 'host=/nonexistent'"
    );
    admin.query(&detach).await?;
    admin.query(&format!("DROP SUBSCRIPTION {name}")).await.map(drop)
}

/// The server's major version.
pub(super) async fn version(instance: &mut ServerConnection) -> Result<u32, QueryError> {
    Ok(number::<u32>(&instance.value("SHOW server_version_num").await?)? / 10_000)
}
