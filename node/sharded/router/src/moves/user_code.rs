//! Runs users' code on the receiving side, with the rights and the settings of its owner.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::SqlState;
use serde::Deserialize;

use super::programs::{Scope, set_config};
use super::roles::{self, Job, RELATIONS};
use super::run::rows;
use super::schema::Change;
use crate::instance::{Instance, QueryError};
use crate::shards::Shards;

/// The materialized views that have rows, each after those that it reads.
pub(super) const FILLED_VIEWS: &str = "WITH RECURSIVE reads (name, source, depth) AS ( \
    SELECT oid, oid, 0 FROM pg_class WHERE relkind = 'm' AND relispopulated \
    UNION SELECT name, refobjid, depth + 1 FROM reads JOIN pg_rewrite ON ev_class = source \
    JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, pg_rewrite.oid, 'pg_class'::regclass) \
    WHERE refobjid <> source AND depth < 100) \
    SELECT name::regclass FROM reads GROUP BY name ORDER BY max(depth), name";

/// The name of the database's owner.
pub(super) const DATABASE_OWNER: &str =
    "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database()";

/// A command that runs code of the relation's owner.
#[derive(Deserialize)]
pub(super) struct Command {
    owner: String,
    sql: String,
}

/// The value that the database's owner has for one of the settings in `settings.sql`.
pub(super) async fn setting(admin: &mut Instance, name: &str) -> Result<String, QueryError> {
    let owner = admin.value(DATABASE_OWNER).await?;
    Ok(settings(admin, &owner).await?.remove(name).unwrap_or_default())
}

/// Subscriptions have no search path. These changes give the database's path to each function that they may call.
pub(super) async fn search_paths(admin: &mut Instance) -> Result<Vec<Change>, QueryError> {
    let owner = admin.value(&format!("SELECT quote_ident(({DATABASE_OWNER}))")).await?;
    let path = setting(admin, "search_path").await?.replace("\"$user\"", &owner);
    let entry = escape_literal(&format!("search_path={path}"));

    // `ALTER FUNCTION` takes a whole path only from its own session, and the superuser's must never have it.
    let change = |[oid, function]: [String; 2]| Change {
        subject: function,
        apply: format!("UPDATE pg_proc SET proconfig = array_append(proconfig, {entry}) WHERE oid = {oid}"),
        undo: format!(
            "UPDATE pg_proc SET proconfig = nullif(array_remove(proconfig, {entry}), '{{}}') WHERE oid = {oid}"
        ),
    };
    Ok(rows(admin, include_str!("row_functions.sql")).await?.into_iter().map(change).collect())
}

/// Collects the statistics of all tables.
pub(super) async fn analyze(shards: &Shards, admin: &mut Instance) -> Result<(), QueryError> {
    let tables = format!(
        "SELECT owner, oid::regclass FROM ({RELATIONS}) AS relations WHERE relkind <> 'm' AND NOT relispartition"
    );
    let tables = rows(admin, &tables).await?.into_iter();
    let commands = tables.map(|[owner, table]| Command { owner, sql: format!("ANALYZE {table}") }).collect();
    run_as_owners(shards, admin, commands).await
}

/// Computes the rows and statistics of these materialized views, in their order.
pub(super) async fn refresh(
    shards: &Shards,
    admin: &mut Instance,
    views: &[String],
) -> Result<(), QueryError> {
    let mut commands = Vec::new();
    for view in views {
        let own = format!(
            "SELECT pg_get_userbyid(relowner), oid::regclass FROM pg_class WHERE oid = {}::regclass",
            escape_literal(view)
        );
        for [owner, view] in rows(admin, &own).await? {
            commands
                .push(Command { owner, sql: format!("REFRESH MATERIALIZED VIEW {view}; ANALYZE {view}") });
        }
    }
    run_as_owners(shards, admin, commands).await
}

pub(super) async fn run_as_owners(
    shards: &Shards,
    admin: &mut Instance,
    commands: Vec<Command>,
) -> Result<(), QueryError> {
    let mut sessions = BTreeMap::new();
    for Command { owner, sql } in commands {
        if !sessions.contains_key(&owner) {
            sessions.insert(owner.clone(), session_of(shards, admin, &owner).await?);
        }
        match sessions.get_mut(&owner) {
            Some(Some(session)) => session.query(&sql).await?,
            // Only the superuser can do this for its own relations. It takes no settings of users.
            _ => admin.query(&sql).await?,
        };
    }
    Ok(())
}

/// A session with the rights and the settings of an owner. None if that is no user.
async fn session_of(
    shards: &Shards,
    admin: &mut Instance,
    owner: &str,
) -> Result<Option<Instance>, QueryError> {
    if roles::user_of(admin, owner).await?.is_none() {
        return Ok(None);
    }

    let mut session = roles::log_in(shards, admin, Job::Refresher, owner).await?;
    for (name, value) in settings(admin, owner).await? {
        match set_config(&mut session, &name, &value, Scope::Session).await {
            // The session has such settings of the database already.
            Err(error) if error.code() == SqlState::INSUFFICIENT_PRIVILEGE => {}
            other => other?,
        }
    }
    Ok(Some(session))
}

async fn settings(admin: &mut Instance, owner: &str) -> Result<BTreeMap<String, String>, QueryError> {
    let sql = include_str!("settings.sql").replace("{OWNER}", &escape_literal(owner));
    Ok(rows::<2>(admin, &sql).await?.into_iter().map(Into::into).collect())
}
