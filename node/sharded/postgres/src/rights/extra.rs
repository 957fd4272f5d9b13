//! `monitor` and `alsoDatabases`: the role of monitors, and what a user loses with either field.
//!
//! Monitors are members of [`MONITOR_ROLE`], not of PostgreSQL's predefined roles. So a membership in those that `initSql`
//! has granted is never revoked.
//!
//! An owner whose `database` changes keeps its tables there, and its membership in the first owner. What `alsoDatabases` has
//! given must be taken back. So such a database has a [`MARK`], until it is an owner's own `database`.

use std::collections::BTreeSet;
use std::time::Duration;

use postgres_protocol::escape::escape_identifier;
use quartet_client::rights::{Access, MONITOR_ROLE};
use tokio::task::JoinSet;

use super::{AFFECTED, END_SESSIONS, ensure_role, run_all};
use crate::inputs::Inputs;
use crate::sql::{Local, Session, SqlError};

const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The comment on the role `owner:DATABASE`. No user can change it, and backups and moves carry it over.
const MARK: &str = "alsoDatabases";
/// A row, if the role `$1` has the comment `$2`.
const HAS_COMMENT: &str =
    "SELECT FROM pg_roles WHERE rolname = $1 AND shobj_description(oid, 'pg_authid') = $2";

/// The memberships that are not among `$2`: in the role `$1`, and in the user's own level for another database.
const REMOVED: &str = "SELECT name, format('REVOKE %I FROM %I', role, name) FROM (\
    SELECT pg_get_userbyid(member)::text, pg_get_userbyid(roleid)::text FROM pg_auth_members) AS held (name, role) \
    WHERE name !~ '^quartet ' AND name || ' ' || role <> ALL ($2::text[]) AND (role = $1 \
    OR EXISTS (SELECT FROM unnest($2) AS wanted WHERE starts_with(wanted, name || ' ' || substring(role FROM '^.*?:'))))";
/// The memberships that lead to one of the marked databases `$3`, in an owner with whom the member shares no database.
/// The owners `$1` have the databases `$2`. Removed owners count too, as they may return. The users `$4` are not removed.
const SEPARATED: &str = "WITH owners (name, database) AS (SELECT * FROM unnest($1::text[], $2::text[])) \
    SELECT later, concat(format('REVOKE %I FROM %I', main, later), resets) \
    FROM pg_auth_members JOIN pg_roles ON pg_roles.oid = member, \
    LATERAL (SELECT rolname::text, pg_get_userbyid(roleid)::text) AS names (later, main), \
    LATERAL (SELECT string_agg(format('; ALTER ROLE %I IN DATABASE %I RESET role', later, datname), '') \
    FROM pg_db_role_setting JOIN pg_database ON pg_database.oid = setdatabase \
    WHERE setrole = member AND 'role=' || main = ANY (setconfig)) AS settings (resets) \
    WHERE main IN (SELECT name FROM owners WHERE database = ANY ($3::text[])) \
    AND (later = ANY ($1) OR rolcanlogin AND resets IS NOT NULL AND later <> ALL ($4::text[])) \
    AND NOT EXISTS (SELECT FROM owners AS one JOIN owners AS other USING (database) WHERE (one.name, other.name) = (later, main))";
/// The statements that complete the role `$1`, and add those users `$2` who have a level and own none of the databases `$3`.
const MISSING_MONITORS: &str = "SELECT format('GRANT %I TO %I', rolname, $1::text) FROM pg_roles \
    WHERE rolname IN ('pg_read_all_stats', 'pg_signal_backend') AND NOT pg_has_role($1::text::name, oid, 'MEMBER') \
    UNION ALL SELECT format('GRANT %I TO %I', $1, rolname) FROM pg_roles \
    WHERE rolname = ANY ($2::text[]) AND NOT pg_has_role(oid, $1::text::name, 'MEMBER') \
    AND EXISTS (SELECT FROM pg_auth_members WHERE member = pg_roles.oid AND pg_get_userbyid(roleid) ~ '^(readOnly|readWrite|granted):') \
    AND oid NOT IN (SELECT datdba FROM pg_database WHERE datname = ANY ($3::text[]))";
const MEMBERSHIPS: &str = "SELECT pg_get_userbyid(member)::text, roleid FROM pg_auth_members WHERE pg_get_userbyid(member) !~ '^quartet '";

/// The memberships that the settings give to restricted users, each as `USER ROLE`.
pub(super) fn memberships(inputs: &Inputs) -> Vec<String> {
    let mut all: Vec<_> = monitors(inputs).iter().map(|name| format!("{name} {MONITOR_ROLE}")).collect();
    for (name, entry) in inputs.special_users() {
        let Some(user) = entry.known().filter(|user| user.access != Access::Owner) else { continue };
        let databases = inputs.additions.extra_rights_of(&name).databases(&user.database);
        all.extend(databases.iter().map(|database| format!("{name} {}", user.access.role(database))));
    }
    all
}

fn monitors(inputs: &Inputs) -> Vec<String> {
    let mut users = inputs.special_users();
    users.retain(|name, entry| {
        entry.known().is_some_and(|user| user.access != Access::Owner)
            && inputs.additions.extra_rights_of(name).monitor
    });
    users.into_keys().collect()
}

/// Whether an owner has this database through `alsoDatabases`. An owner's first entry in the settings is its own `database`.
fn is_further(inputs: &Inputs, database: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut owners = inputs.settings.users.iter().filter(|user| !user.reads_only);
    owners.any(|user| !seen.insert(&user.name) && user.database.as_deref() == Some(database))
}

/// Marks the databases that owners are about to get through `alsoDatabases`. Returns all that have the [`MARK`].
pub(crate) async fn mark_databases(session: &Session, inputs: &Inputs) -> Result<Vec<String>, SqlError> {
    let mut marked = Vec::new();
    for database in &inputs.settings.databases {
        let role = Access::Owner.role(&database.name);
        if session.query_opt(HAS_COMMENT, &[&role, &MARK]).await?.is_none() {
            if !is_further(inputs, &database.name) {
                continue;
            }
            ensure_role(session, &role).await?;
            session
                .batch_execute(&format!("COMMENT ON ROLE {} IS '{MARK}'", escape_identifier(&role)))
                .await?;
        }
        marked.push(database.name.clone());
    }
    Ok(marked)
}

/// Removes the [`MARK`] of a database that an owner has taken over, if it is that owner's own `database`.
pub(crate) async fn unmark_if_own(
    session: &Session,
    inputs: &Inputs,
    database: &str,
) -> Result<(), SqlError> {
    if !is_further(inputs, database) {
        let role = escape_identifier(&Access::Owner.role(database));
        session.batch_execute(&format!("COMMENT ON ROLE {role} IS NULL")).await?;
    }
    Ok(())
}

/// Takes `monitor` and databases from the users who no longer have them, and ends their sessions.
pub(crate) async fn revoke_removed(
    session: &Session,
    inputs: &Inputs,
    marked: &[String],
) -> Result<(), SqlError> {
    let special: Vec<_> = inputs.special_users().into_keys().collect();
    let owners = inputs.settings.users.iter().filter(|user| !user.reads_only);
    let (names, databases): (Vec<_>, Vec<_>) =
        owners.filter_map(|user| Some((user.name.clone(), user.database.clone()?))).unzip();

    let mut changes = session.query(REMOVED, &[&MONITOR_ROLE, &memberships(inputs)]).await?;
    changes.extend(session.query(SEPARATED, &[&names, &databases, &marked, &special]).await?);
    for row in changes {
        let (name, revoke): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        let affected: Vec<String> = session.query_one(AFFECTED, &[&vec![name]]).await?.try_get(0)?;
        session.batch_execute(revoke).await?;
        session.execute(END_SESSIONS, &[&affected]).await?;
    }
    Ok(())
}

/// A former owner must have lost its databases first: their tables are checked and copied with the owner's rights.
pub(crate) async fn grant_monitors(session: &Session, inputs: &Inputs) -> Result<(), SqlError> {
    let names = monitors(inputs);
    if names.is_empty() {
        return Ok(());
    }

    ensure_role(session, MONITOR_ROLE).await?;
    let databases: Vec<_> = inputs.settings.databases.iter().map(|database| &database.name).collect();
    run_all(session, session.query(MISSING_MONITORS, &[&MONITOR_ROLE, &names, &databases]).await?).await
}

/// On a standby, ends the sessions of users who lose a role, as the primary does with its own.
#[derive(Default)]
pub(crate) struct Revocations(JoinSet<()>);

impl Revocations {
    /// Starts or stops the task. It outlasts the last user who is no plain owner, whose sessions must end, too.
    pub(crate) fn follow(&mut self, local: &Local, inputs: &Inputs, is_standby: bool) {
        if !is_standby {
            self.0.abort_all();
        }
        self.0.try_join_next();

        if is_standby && self.0.is_empty() && !inputs.special_users().is_empty() {
            let ending = end_sessions_of_losers(local.clone());
            self.0.spawn(async move {
                if let Err(error) = ending.await {
                    tracing::warn!(error = error.text(), "cannot check which users have lost rights");
                }
                tokio::time::sleep(STANDBY_INTERVAL).await;
            });
        }
    }
}

async fn end_sessions_of_losers(local: Local) -> Result<(), SqlError> {
    let session = local.connect("postgres").await?;
    let mut before = BTreeSet::<(String, u32)>::new();
    loop {
        let mut now = BTreeSet::new();
        for row in session.query(MEMBERSHIPS, &[]).await? {
            now.insert((row.try_get(0)?, row.try_get(1)?));
        }

        let losers: Vec<_> = before.difference(&now).map(|(name, _)| name).collect();
        if !losers.is_empty() {
            session.execute(END_SESSIONS, &[&losers]).await?;
        }
        before = now;
        tokio::time::sleep(STANDBY_INTERVAL).await;
    }
}
