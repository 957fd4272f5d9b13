//! Runs users' code on the receiving side with the settings of its database.

use postgres_protocol::escape::escape_literal;

use super::run::rows;
use crate::instance::{Instance, QueryError};

const SETTINGS: &str = include_str!("settings.sql");

/// The materialized views that have rows, each after those that it reads.
pub(super) const FILLED_VIEWS: &str = "WITH RECURSIVE reads (name, source, depth) AS ( \
    SELECT oid, oid, 0 FROM pg_class WHERE relkind = 'm' AND relispopulated \
    UNION SELECT name, refobjid, depth + 1 FROM reads JOIN pg_rewrite ON ev_class = source \
    JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, pg_rewrite.oid, 'pg_class'::regclass) \
    WHERE refobjid <> source AND depth < 100) \
    SELECT name::regclass FROM reads GROUP BY name ORDER BY max(depth), name";

/// The value that the database's owner has for one of the settings in `settings.sql`.
pub(super) async fn setting(admin: &mut Instance, name: &str) -> Result<String, QueryError> {
    admin.value(&format!("SELECT value FROM ({SETTINGS}) AS own WHERE name = '{name}'")).await
}

/// Subscriptions have no search path. Returns each function that they may call, a statement that gives it the database's
/// path, and one that undoes that.
pub(super) async fn search_paths(admin: &mut Instance) -> Result<Vec<[String; 3]>, QueryError> {
    let path = setting(admin, "search_path").await?;
    let owner =
        admin.value("SELECT datdba::regrole FROM pg_database WHERE datname = current_database()").await?;
    let path = escape_literal(&path.replace("\"$user\"", &owner));
    let changes = |function: String| {
        let change = format!(
            "SELECT set_config('search_path', 'pg_catalog' || coalesce(', ' || nullif({path}, ''), ''), true); \
             ALTER FUNCTION {function} SET search_path FROM CURRENT; SET LOCAL search_path TO DEFAULT"
        );
        let undo = format!("ALTER FUNCTION {function} RESET search_path");
        let undo =
            format!("BEGIN {undo}; EXCEPTION WHEN syntax_error_or_access_rule_violation THEN NULL; END");
        [function, change, format!("DO {}", escape_literal(&undo))]
    };
    Ok(admin.query(include_str!("row_functions.sql")).await?.concat().into_iter().map(changes).collect())
}

/// Collects the statistics of all tables.
pub(super) async fn analyze(admin: &mut Instance) -> Result<(), QueryError> {
    let tables = "SELECT 'ANALYZE ' || oid::regclass FROM pg_class \
        WHERE oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't' AND NOT relispartition";
    let commands = admin.query(tables).await?.concat();
    with_settings(admin, commands).await
}

/// Computes the rows and statistics of these materialized views, in their order.
pub(super) async fn refresh(admin: &mut Instance, views: &[String]) -> Result<(), QueryError> {
    let mut commands = Vec::new();
    for view in views {
        let view = admin.value(&format!("SELECT {}::regclass", escape_literal(view))).await?;
        commands.push(format!("REFRESH MATERIALIZED VIEW {view}; ANALYZE {view}"));
    }
    with_settings(admin, commands).await
}

/// The commands must name their schemas, and run users' code as its owner.
async fn with_settings(admin: &mut Instance, commands: Vec<String>) -> Result<(), QueryError> {
    let set =
        |pair: [String; 2]| format!("set_config({}, true)", pair.map(|it| escape_literal(&it)).join(", "));
    let settings = rows(admin, SETTINGS).await?.into_iter().map(set).collect::<Vec<_>>().join(", ");
    for command in commands {
        admin.query(&format!("SELECT {settings}; {command}")).await?;
    }
    Ok(())
}
