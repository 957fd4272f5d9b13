//! The first use of a database: installs the schema `quartet`, chooses the hash, and distributes the rows of initSql.

use std::sync::Arc;

use bytes::BytesMut;
use postgres_protocol::escape::escape_identifier;
use postgres_protocol::message::frontend;
use quartet_archive::superuser::DETOURS;
use quartet_client::database::{NEW_DATABASE, NEW_DATABASE_READY};
use quartet_pgwire::{Backend, SqlError, SqlState};
use quartet_plan::catalog::snapshot::{Relation, Snapshot};
use quartet_plan::catalog::{DESCRIBE_SQL, Placements};

use crate::shards::connection::{Result, ServerConnection};

const INSTALL: [&str; 2] = [include_str!("install.sql"), include_str!("xxh3.sql")];
/// They replace those of an earlier version, and must keep working for its routers.
const FUNCTIONS: [&str; 8] = [
    include_str!("levels.sql"),
    include_str!("lending.sql"),
    include_str!("code.sql"),
    DESCRIBE_SQL,
    include_str!("functions.sql"),
    include_str!("statistics.sql"),
    quartet_plan::MOVED_SQL,
    include_str!("rights.sql"),
];
/// The comment of the schema. Version 1 has none.
pub(super) const VERSION: u32 = 10;
/// One router at a time. Our own tables may not exist yet. This lock holds up no DDL, and users cannot ask for it.
const BEGIN_INSTALL: &str = "BEGIN; LOCK pg_event_trigger IN SHARE UPDATE EXCLUSIVE MODE";
/// Between the DDL of clients, and also while a move has frozen the schema. Commits queue behind a wait
/// for our other tables, so that is short.
const BEGIN_UPGRADE: &str = "LOCK quartet.definitions IN SHARE ROW EXCLUSIVE MODE; LOCK quartet.state IN EXCLUSIVE MODE; \
    SET LOCAL quartet.moving = on; SET LOCAL lock_timeout = '2s';";

pub(super) async fn install(instance: &mut ServerConnection) -> Result<()> {
    while first_statements(instance).await?.is_some() {
        let Err(error) = install_in_turn(instance).await else { break };
        instance.query("ROLLBACK").await?;
        // A router of an earlier version takes no turn, and may have been faster.
        if !matches!(error.code(), SqlState::DUPLICATE_SCHEMA | SqlState::UNIQUE_VIOLATION) {
            return Err(error);
        }
    }
    Ok(())
}

async fn install_in_turn(instance: &mut ServerConnection) -> Result<()> {
    instance.query(BEGIN_INSTALL).await?;
    let script = first_statements(instance).await?.map(|first| {
        let functions = FUNCTIONS.concat().replace("{DETOURS}", DETOURS);
        format!("{first}{functions}COMMENT ON SCHEMA quartet IS '{VERSION}';")
    });
    instance.query(&format!("{} COMMIT", script.unwrap_or_default())).await.map(drop)
}

/// What must run before [`FUNCTIONS`]. `None` if the schema is up to date.
async fn first_statements(instance: &mut ServerConnection) -> Result<Option<String>> {
    let state = format!(
        "SELECT CASE WHEN pg_get_userbyid(nspowner) <> current_user THEN 'foreign' \
         WHEN obj_description(oid, 'pg_namespace')::int >= {VERSION} THEN 'current' ELSE 'old' END \
         FROM pg_namespace WHERE nspname = 'quartet'"
    );
    match &instance.value(&state).await?[..] {
        "current" => Ok(None),
        "old" => Ok(Some(BEGIN_UPGRADE.to_owned())),
        "foreign" => {
            let why = "the database has a schema \"quartet\", but ShardedDatabase needs that name";
            Err(SqlError::new(SqlState::DUPLICATE_SCHEMA, why)
                .hint("Connect to each shard's instance and rename it.")
                .into())
        }
        _ => Ok(Some(INSTALL.concat())),
    }
}

/// Whether the managers have just created the database on all shards. No client has connected to it then.
pub(super) fn is_new(snapshots: &[Arc<Snapshot>]) -> Result<bool, SqlError> {
    let states: Vec<_> =
        snapshots.iter().filter_map(|snapshot| snapshot.settings.get(NEW_DATABASE)).collect();
    if states.iter().any(|state| *state != NEW_DATABASE_READY) {
        return Err(not_ready());
    }
    Ok(states.len() == snapshots.len())
}

pub(crate) fn not_ready() -> SqlError {
    SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the database is being created")
        .hint("Try again. If its initSql or one of its extensions has failed, the status of the ShardedDatabase says why.")
}

/// initSql has run on every shard. Keeps the rows that it made on shard 0, and moves them to where they belong.
pub(super) async fn distribute(
    instances: &mut [&mut ServerConnection],
    first: &Snapshot,
    placements: &Placements,
) -> Result<()> {
    let Some((source, others)) = instances.split_first_mut() else { return Ok(()) };
    // Without triggers and foreign keys.
    let prepare =
        "SET LOCAL session_replication_role = replica; SET LOCAL idle_in_transaction_session_timeout = '1h'";
    source.query(prepare).await?;
    for other in others.iter_mut() {
        other.query(prepare).await?;
        for table in first.relations.iter().filter(|relation| relation.table) {
            other.query(&format!("DELETE FROM ONLY {}", table.path)).await?;
        }
    }
    for (oid, placement) in placements {
        let Some(table) = first.relation(*oid) else { continue };
        for other in others.iter_mut() {
            let condition = placement.sharding.as_ref().map(|it| it.condition(other.target.shard));
            copy(source, other, table, condition.as_deref().unwrap_or("true")).await?;
            if let Some(condition) = condition {
                source.query(&format!("DELETE FROM {} WHERE {condition}", table.path)).await?;
            }
        }
    }
    Ok(())
}

async fn copy(
    from: &mut ServerConnection,
    to: &mut ServerConnection,
    table: &Relation,
    condition: &str,
) -> Result<()> {
    let columns = table.columns.iter().filter(|column| !column.generated);
    let columns = columns.map(|column| escape_identifier(&column.name)).collect::<Vec<_>>().join(", ");
    if columns.is_empty() {
        return Ok(());
    }
    from.begin_query(&format!("COPY (SELECT {columns} FROM {} WHERE {condition}) TO STDOUT", table.path))
        .await?;
    to.begin_query(&format!("COPY {} ({columns}) FROM STDIN", table.path)).await?;
    let mut out = BytesMut::new();
    while let Some(frame) = from.next_message().await? {
        if frame.tag == Backend::CopyData {
            frame.write(&mut out);
        }
        if out.len() > 64 << 10 {
            to.write(&out.split()).await?;
        }
    }
    frontend::copy_done(&mut out);
    to.write(&out).await?;
    to.rows().await.map(drop)
}
