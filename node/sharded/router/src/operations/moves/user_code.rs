//! Runs users' code on the receiving side, with the rights and the settings of its owner.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::SqlState;
use serde::Deserialize;

use super::programs::{Scope, set_config};
use super::roles::{self, Job, RELATIONS};
use super::run::rows;
use super::schema::Change;
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

/// The function that lends the search path, or takes it back.
pub(super) const LEND_PATH: &str = "quartet.lend_path";
pub(super) const ROW_FUNCTIONS: &str = include_str!("row_functions.sql");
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
pub(super) async fn setting(admin: &mut ServerConnection, name: &str) -> Result<String, QueryError> {
    let owner = admin.value(DATABASE_OWNER).await?;
    Ok(settings(admin, &owner).await?.remove(name).unwrap_or_default())
}

/// Subscriptions have no search path. This change lends the database's path to each function that they may call.
pub(super) async fn lend_search_path(admin: &mut ServerConnection) -> Result<Change, QueryError> {
    let undo = format!(
        "DO $$ BEGIN IF to_regproc('{LEND_PATH}') IS NOT NULL THEN PERFORM {LEND_PATH}(false); DROP FUNCTION {LEND_PATH}; END IF; END $$"
    );
    // The functions of extensions stay from an earlier copy.
    admin.query(&undo).await?;

    let owner = admin.value(&format!("SELECT quote_ident(({DATABASE_OWNER}))")).await?;
    let path = setting(admin, "search_path").await?.replace("\"$user\"", &owner);
    let entry = escape_literal(&format!("search_path={path}"));
    let functions = format!(
        "SELECT ARRAY(SELECT oid FROM ({ROW_FUNCTIONS}) AS used WHERE NOT is_inlined AND NOT is_privileged)"
    );
    let functions = admin.value(&functions).await?;

    // `ALTER FUNCTION` takes a whole path only from its own session, and the superuser's must never have it.
    let body = escape_literal(&format!(
        "UPDATE pg_proc SET proconfig = nullif(array_remove(proconfig, {entry}) || CASE WHEN $1 THEN ARRAY[{entry}] END, '{{}}') \
         WHERE oid = ANY ('{functions}')"
    ));
    let apply = format!(
        "CREATE FUNCTION {LEND_PATH}(boolean) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {body}; \
         REVOKE ALL ON FUNCTION {LEND_PATH} FROM PUBLIC; SELECT {LEND_PATH}(true)"
    );
    Ok(Change { subject: "the functions".into(), apply, undo })
}

/// Collects the statistics of all tables.
pub(super) async fn analyze(shards: &Shards, admin: &mut ServerConnection) -> Result<(), QueryError> {
    let tables = format!(
        "SELECT owner, oid::regclass FROM ({RELATIONS}) AS relations WHERE relkind <> 'm' AND NOT relispartition"
    );
    let tables = rows(admin, &tables).await?.into_iter();
    let commands = tables.map(|[owner, table]| Command { owner, sql: format!("ANALYZE {table}") }).collect();
    run_as_owners(shards, admin, commands).await
}

pub(super) async fn run_as_owners(
    shards: &Shards,
    admin: &mut ServerConnection,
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
pub(super) async fn session_of(
    shards: &Shards,
    admin: &mut ServerConnection,
    owner: &str,
) -> Result<Option<ServerConnection>, QueryError> {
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

async fn settings(admin: &mut ServerConnection, owner: &str) -> Result<BTreeMap<String, String>, QueryError> {
    let sql = include_str!("settings.sql").replace("{OWNER}", &escape_literal(owner));
    Ok(rows::<2>(admin, &sql).await?.into_iter().map(Into::into).collect())
}
