//! Creates the extensions of a database, and again if its owner drops them. Many need a superuser.

use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use quartet_archive::superuser::{EXTENSIONS_CHANNEL, NOW_US};
use quartet_client::database::Database;
use tokio_postgres::error::SqlState;

use crate::sql::{Local, SqlError};

/// How often [`keep`] looks for missing extensions if no router asks it to.
const INTERVAL: Duration = Duration::from_secs(5);
/// Each attempt runs a script while the catalog is locked, so one that has failed is repeated less often.
const INTERVAL_AFTER_FAILURE: Duration = Duration::from_mins(1);

/// Those of the extensions `$1` that are missing, with the database's owner. None while there is no schema for them:
/// its owner is about to create it again.
const MISSING: &str = "SELECT name, pg_get_userbyid(datdba)::text FROM unnest($1::text[]) AS name, pg_database \
    WHERE datname = current_database() AND to_regnamespace('public') IS NOT NULL \
    AND NOT EXISTS (SELECT FROM pg_extension WHERE extname = name)";
/// Earlier versions created extensions in the routers' schema if it existed, because it has the superuser's name.
const MOVE_EXTENSIONS: &str = "DO $$ DECLARE name name; BEGIN
    FOR name IN SELECT extname FROM pg_extension WHERE extrelocatable AND extnamespace = to_regnamespace('quartet') LOOP
        EXECUTE format('ALTER EXTENSION %I SET SCHEMA public', name);
    END LOOP; END $$";
/// A restore sets the comments of extensions, so it needs to own them. No statement changes their owner.
const GIVE_TO_OWNER: &str = "UPDATE pg_extension SET extowner = (SELECT oid FROM pg_roles WHERE rolname = $1) \
    WHERE extname <> 'plpgsql' AND pg_get_userbyid(extowner) = current_user";

pub(super) async fn ensure(local: &Local, database: &str, name: &str, owner: &str) -> Result<(), SqlError> {
    let session = local.connect(database).await?;
    // After a restore or with another image, the database can have an extension whose files are missing.
    let find = "SELECT installed_version IS NULL FROM pg_available_extensions WHERE name = $1";
    let available = session.query_opt(find, &[&name]).await?.ok_or(SqlError::UnknownExtension)?;
    let is_new: bool = available.try_get(0)?;
    if is_new {
        session.execute("SELECT set_config('quartet.extension', $1, false)", &[&name]).await?;
        session.batch_execute(&format!("DO {}", escape_literal(include_str!("extensions.sql")))).await?;
    }

    session.batch_execute(MOVE_EXTENSIONS).await?;
    session.execute(GIVE_TO_OWNER, &[&owner]).await?;
    Ok(())
}

/// Creates dropped extensions again. Runs on a primary, after the settings have been applied.
pub(crate) async fn keep(local: Local, mut databases: Vec<Database>) -> Result<(), SqlError> {
    databases.retain(|database| !database.extensions.is_empty());
    if databases.is_empty() {
        return std::future::pending().await;
    }

    let server = local.connect("postgres").await?;
    let report = async |began_us: i64| {
        server.batch_execute(&format!("SET application_name = '{EXTENSIONS_CHANNEL} {began_us}'")).await
    };
    server.batch_execute(&format!("LISTEN {EXTENSIONS_CHANNEL}")).await?;
    report(0).await?;

    loop {
        let began_us: i64 = server.query_one(&format!("SELECT {NOW_US}"), &[]).await?.try_get(0)?;
        let mut interval = INTERVAL;
        for database in &databases {
            let errors = restore(&local, database).await;
            if !errors.iter().all(is_lock_timeout) {
                interval = INTERVAL_AFTER_FAILURE;
            }
        }

        report(began_us).await?;
        tokio::time::timeout(interval, server.notification.notified()).await.ok();
    }
}

/// Logs and returns the errors. One extension that fails does not hold up the others.
async fn restore(local: &Local, database: &Database) -> Vec<SqlError> {
    let missing = match missing(local, database).await {
        Ok(missing) => missing,
        Err(error) => {
            tracing::warn!(
                database = database.name,
                error = error.text(),
                "cannot look for missing extensions"
            );
            return vec![error];
        }
    };

    let mut errors = Vec::new();
    for (extension, owner) in missing {
        if let Err(error) = ensure(local, &database.name, &extension, &owner).await {
            tracing::warn!(
                database = database.name,
                extension,
                error = error.text(),
                "cannot create the extension"
            );
            errors.push(error);
        } else {
            tracing::info!(database = database.name, extension, "created a dropped extension again");
        }
    }
    errors
}

async fn missing(local: &Local, database: &Database) -> Result<Vec<(String, String)>, SqlError> {
    let rows = local.connect(&database.name).await?.query(MISSING, &[&database.extensions]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

fn is_lock_timeout(error: &SqlError) -> bool {
    matches!(error, SqlError::Postgres(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE))
}
