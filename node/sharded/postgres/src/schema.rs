//! Creates databases and users from the settings. The primary applies them at its start and after each change.

mod defaults;
pub(crate) mod extensions;

use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::database::{Database, INTERNAL_USER, NEW_DATABASE, NEW_DATABASE_READY, PROBLEM};
use quartet_client::rights::Access;
use tokio::sync::watch;

use crate::inputs::Inputs;
use crate::passwords::ensure_user;
use crate::rights;
use crate::sql::{Local, Session, SqlError};

/// Parameter of a database that marks `initSql` as done. Set in the same transaction.
const INITIALISED: &str = "quartet.initialised";

/// The name of a database while it is created. The spec does not allow it.
const UNNAMED: &str = "quartet new";

#[derive(Debug, thiserror::Error)]
#[error("{what}: {}", source.text())]
pub(crate) struct SchemaError {
    what: String,
    source: SqlError,
}

fn failed<E: Into<SqlError>>(what: &str) -> impl Fn(E) -> SchemaError {
    move |source| SchemaError { what: what.to_owned(), source: source.into() }
}

pub(crate) async fn apply(local: &Local, inputs: &Inputs) -> Result<(), SchemaError> {
    let session = local.connect("postgres").await.map_err(failed("cannot connect"))?;
    let users = &inputs.settings.users;
    for (name, password) in &inputs.passwords {
        ensure_user(&session, name, password).await.map_err(failed(&format!("user {name}")))?;
    }
    rights::lock_out_refused(&session, inputs).await.map_err(failed("users with unknown settings"))?;
    let marked = rights::mark_databases(&session, inputs).await.map_err(failed("alsoDatabases"))?;
    rights::revoke_removed(&session, inputs, &marked).await.map_err(failed("removed rights"))?;
    rights::apply_replication(&session, inputs).await.map_err(failed("replication users"))?;
    rights::remove_levels_of_owners(&session, inputs).await.map_err(failed("owners"))?;
    rights::apply_predefined_roles(&session, inputs).await.map_err(failed("internal users"))?;
    for database in &inputs.settings.databases {
        let (readers, members): (Vec<_>, Vec<_>) = users
            .iter()
            .filter(|user| {
                user.database.as_deref() == Some(&database.name) && inputs.passwords.contains_key(&user.name)
            })
            .partition(|user| user.reads_only);
        let mut members = members.into_iter();
        let (what, role) = (format!("database {}", database.name), Access::Owner.role(&database.name));
        let has_restricted = !rights::restricted(inputs, &database.name).is_empty();
        let is_marked = marked.contains(&database.name);
        let owner = match members.next() {
            Some(user) => user.name.as_str(),
            // The role keeps the objects, so that a former owner loses them.
            None if has_restricted || is_marked => {
                rights::ensure_role(&session, &role).await.map_err(failed(&what))?;
                &role
            }
            None => INTERNAL_USER,
        };
        let locale = locale_options(&session, database).await.map_err(failed(&what))?;
        let is_owned =
            ensure_database(&session, &database.name, owner, &locale).await.map_err(failed(&what))?;
        defaults::apply(&session, &database.name, &inputs.settings.parameters)
            .await
            .map_err(failed(&what))?;
        if !is_owned || has_restricted {
            rights::transfer(local, inputs, &database.name, owner, is_marked).await.map_err(failed(&what))?;
        }
        if is_marked && owner != role {
            rights::unmark_if_own(&session, inputs, &database.name).await.map_err(failed(&what))?;
        }
        for member in members {
            // Objects created by one of the users belong to all of them.
            let (owner, member) = (escape_identifier(owner), escape_identifier(&member.name));
            let name = escape_identifier(&database.name);
            let share = format!(
                "GRANT {owner} TO {member}; ALTER ROLE {member} IN DATABASE {name} SET role = {owner}"
            );
            session.batch_execute(&share).await.map_err(failed(&what))?;
        }
        for reader in readers {
            let (owner, reader) = (escape_identifier(owner), escape_identifier(&reader.name));
            let name = escape_identifier(&database.name);
            // The user may have had write access before.
            let read =
                format!("REVOKE {owner} FROM {reader}; ALTER ROLE {reader} IN DATABASE {name} RESET role");
            session.batch_execute(&read).await.map_err(failed(&what))?;
        }
        rights::grant(local, inputs, &database.name).await.map_err(failed(&what))?;
        rights::grant_monitors(&session, inputs).await.map_err(failed("monitors"))?;
        for extension in &database.extensions {
            let what = format!("extension {extension} of database {}", database.name);
            extensions::ensure(local, &database.name, extension, owner).await.map_err(failed(&what))?;
        }
        let what = format!("initSql of database {}", database.name);
        initialise(local, &session, database, owner).await.map_err(failed(&what))?;
        hand_over(&session, &database.name).await.map_err(failed(&what))?;
    }
    Ok(())
}

/// The options of CREATE DATABASE for its locale. Without any, it sorts by bytes and knows the letters of Unicode.
async fn locale_options(session: &Session, database: &Database) -> Result<String, SqlError> {
    let Some(written) = &database.locale else { return Ok(String::new()) };
    let tag = written.trim().split('.').next().unwrap_or_default().replace('_', "-").to_lowercase();
    if matches!(tag.as_str(), "c" | "posix") {
        let has_encoding = written.contains('.');
        return Ok(if has_encoding { String::new() } else { "LC_COLLATE 'C' LC_CTYPE 'C'".into() });
    }

    // ICU itself accepts any name.
    let known = "SELECT left(collname, -6) FROM pg_collation WHERE collprovider = 'i' AND lower(collname) = $1 || '-x-icu'";
    let row = session.query_opt(known, &[&tag]).await?.ok_or_else(|| SqlError::Locale(written.clone()))?;
    Ok(format!("LOCALE_PROVIDER icu ICU_LOCALE {}", escape_literal(row.try_get(0)?)))
}

/// Returns false if the database exists with another owner.
async fn ensure_database(session: &Session, name: &str, owner: &str, locale: &str) -> Result<bool, SqlError> {
    let found = "SELECT pg_get_userbyid(datdba)::text FROM pg_database WHERE datname = $1";
    let known = session.query_opt(found, &[&name]).await?;
    if let Some(row) = known {
        return Ok(row.try_get::<_, &str>(0)? == owner);
    }
    let (name, quoted) = (escape_identifier(name), escape_identifier(owner));
    // A database cannot be created with a setting, so it gets its name when it has one.
    session.batch_execute(&format!("DROP DATABASE IF EXISTS \"{UNNAMED}\"")).await?;
    let create = format!("CREATE DATABASE \"{UNNAMED}\" TEMPLATE template0 CONNECTION LIMIT 0 {locale}");
    session.batch_execute(&create).await?;
    let changes = [
        format!("OWNER TO {quoted}"),
        format!("SET {NEW_DATABASE} = 'empty'"),
        format!("SET {} = ''", defaults::IN_EFFECT),
        format!("RENAME TO {name}"),
    ];
    session
        .batch_execute(&changes.map(|change| format!("ALTER DATABASE \"{UNNAMED}\" {change}")).join("; "))
        .await?;
    Ok(true)
}

/// Tells the routers that they can distribute the rows of a new database, and open it.
async fn hand_over(session: &Session, name: &str) -> Result<(), SqlError> {
    if settings(session, NEW_DATABASE).await?.contains(&(name.to_owned(), "empty".to_owned())) {
        let name = escape_identifier(name);
        session
            .batch_execute(&format!("ALTER DATABASE {name} SET {NEW_DATABASE} = '{NEW_DATABASE_READY}'"))
            .await?;
    }
    Ok(())
}

/// Keeps `problem` at what the routers have found wrong with the tables of the databases.
pub(crate) async fn follow_problems(
    local: Local,
    problem: watch::Sender<Option<String>>,
) -> Result<(), SqlError> {
    let session = local.connect("postgres").await?;
    loop {
        let all = settings(&session, PROBLEM).await?.into_iter();
        problem.send_replace(
            all.map(|(database, why)| format!("database {database}: {why}"))
                .reduce(|all, one| all + " " + &one),
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The databases that have this setting, with its value.
async fn settings(session: &Session, name: &str) -> Result<Vec<(String, String)>, SqlError> {
    let sql = "SELECT datname::text, substr(setting, length($1::text) + 2) \
               FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase, unnest(setconfig) AS setting \
               WHERE setrole = 0 AND starts_with(setting, $1 || '=') ORDER BY 1";
    let rows = session.query(sql, &[&name]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Runs initSql, unless it has run before.
async fn initialise(
    local: &Local,
    server: &Session,
    database: &Database,
    owner: &str,
) -> Result<(), SqlError> {
    let Some(statements) = &database.init_sql else { return Ok(()) };
    let has = async |setting| {
        Ok::<_, SqlError>(settings(server, setting).await?.iter().any(|(name, _)| *name == database.name))
    };
    if has(INITIALISED).await? {
        return Ok(());
    }
    if has(NEW_DATABASE).await? || owner == INTERNAL_USER {
        return run_script(local, INTERNAL_USER, owner, &database.name, statements).await;
    }

    // The database may have users' code by now, which could undo SET ROLE. So the owner itself logs in.
    let role = escape_identifier(owner);
    server
        .batch_execute(&format!("ALTER ROLE {role} LOGIN; GRANT SET ON PARAMETER {INITIALISED} TO {role}"))
        .await?;
    let result = run_script(local, owner, owner, &database.name, statements).await;
    let login = if owner == Access::Owner.role(&database.name) { "NOLOGIN" } else { "LOGIN" };
    server
        .batch_execute(&format!(
            "ALTER ROLE {role} {login}; REVOKE SET ON PARAMETER {INITIALISED} FROM {role}"
        ))
        .await?;
    result
}

async fn run_script(
    local: &Local,
    user: &str,
    owner: &str,
    database: &str,
    statements: &str,
) -> Result<(), SqlError> {
    let session = local.connect_for_script(user, database).await?;
    session.batch_execute(&format!("BEGIN; SET ROLE {}", escape_identifier(owner))).await?;
    session.batch_execute(statements).await?;

    let name = escape_identifier(database);
    let finish = format!("RESET ROLE; ALTER DATABASE {name} SET {INITIALISED} = 'true'; COMMIT");
    Ok(session.batch_execute(&finish).await?)
}
