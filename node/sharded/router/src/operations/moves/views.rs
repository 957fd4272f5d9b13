//! Computes the materialized views of the receiving side as their owners would on the sending side.
//!
//! Some functions have a [lent search path](user_code::lend_search_path), which would change the results. The subscriptions
//! need it all the time, so each refresh takes it back only within its own transaction.
//!
//! From version 17, `REFRESH` ignores the session's search path. If the sending side is older, no refresh here is the same
//! as there. So the functions keep the lent path, and the rows are checked against the view's query.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use super::run::{as_json, from_json, is_true};
use super::subscriptions::version;
use super::user_code::{self, LEND_PATH};
use crate::shards::Shards;
use crate::shards::connection::{QueryError, ServerConnection};

/// The materialized views that have rows, each after those that it reads.
pub(super) const FILLED: &str = "WITH RECURSIVE reads (name, source, depth) AS ( \
    SELECT oid, oid, 0 FROM pg_class WHERE relkind = 'm' AND relispopulated \
    UNION SELECT name, refobjid, depth + 1 FROM reads JOIN pg_rewrite ON ev_class = source \
    JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, pg_rewrite.oid, 'pg_class'::regclass) \
    WHERE refobjid <> source AND depth < 100) \
    SELECT name::regclass FROM reads GROUP BY name ORDER BY max(depth), name";
const FIRST_VERSION_WITHOUT_PATH: u32 = 17;

/// The row of `view.sql`.
#[derive(Deserialize)]
struct View {
    oid: u32,
    path: String,
    owner: String,
    /// The view calls a function that finds names by its caller's search path.
    uses_search_path: bool,
}

/// The statements that change the lent path. They are empty if an earlier version of Quartet has begun the move.
#[derive(Default)]
struct LentPath {
    take_back: String,
    lend_again: String,
}

/// Computes the rows and statistics of these views, in their order. Returns those that would have other rows in the
/// version of the sending side.
pub(super) async fn refresh(
    shards: &Shards,
    admin: &mut ServerConnection,
    paths: &[String],
    sending_version: u32,
) -> Result<Vec<String>, QueryError> {
    let loses_path =
        sending_version < FIRST_VERSION_WITHOUT_PATH && version(admin).await? >= FIRST_VERSION_WITHOUT_PATH;
    let lent = LentPath::find(admin).await?;

    let mut views: Vec<View> = Vec::new();
    for path in paths {
        let query = as_json(&include_str!("view.sql").replace("{VIEW}", &escape_literal(path)));
        views.push(from_json(&admin.value(&lent.without(&query)).await?)?);
    }

    let mut changed = Vec::new();
    for series in views.chunk_by(|one, next| one.owner == next.owner) {
        let Some(mut session) = user_code::session_of(shards, admin, &series[0].owner).await? else {
            // Only the superuser can refresh its own views. It takes no settings of users.
            for view in series {
                view.refresh(admin, &lent).await?;
            }
            continue;
        };

        lent.allow(admin, &mut session).await?;
        for view in series {
            if !(loses_path && view.uses_search_path) {
                view.refresh(&mut session, &lent).await?;
            } else if !view.refresh_and_check(&mut session, &lent).await? {
                changed.push(view.path.clone());
            }
        }
    }
    Ok(changed)
}

/// The message for a view that [`refresh`] has returned.
pub(super) fn describe_change(path: &str) -> String {
    format!(
        "The materialized view {path} gets other rows, because REFRESH has no search path from PostgreSQL \
         {FIRST_VERSION_WITHOUT_PATH} on. Its functions need ALTER FUNCTION with SET search_path."
    )
}

impl LentPath {
    async fn find(admin: &mut ServerConnection) -> Result<Self, QueryError> {
        if is_true(admin, &format!("SELECT to_regproc('{LEND_PATH}') IS NULL")).await? {
            return Ok(Self::default());
        }
        Ok(Self {
            take_back: format!("DO 'BEGIN PERFORM {LEND_PATH}(false); END'"),
            lend_again: format!("DO 'BEGIN PERFORM {LEND_PATH}(true); END'"),
        })
    }

    /// One transaction that runs `sql` without the lent path.
    fn without(&self, sql: &str) -> String {
        format!("{}; {sql}; {}", self.take_back, self.lend_again)
    }

    /// Lets the session's role run the statements. The code of a view cannot, because it runs as the view's owner.
    async fn allow(
        &self,
        admin: &mut ServerConnection,
        session: &mut ServerConnection,
    ) -> Result<(), QueryError> {
        if self.take_back.is_empty() {
            return Ok(());
        }
        let role = escape_identifier(&session.value("SELECT session_user").await?);
        admin.query(&format!("GRANT EXECUTE ON FUNCTION {LEND_PATH} TO {role}")).await.map(drop)
    }
}

impl View {
    fn statements(&self) -> String {
        format!("REFRESH MATERIALIZED VIEW {0}; ANALYZE {0}", self.path)
    }

    async fn refresh(&self, session: &mut ServerConnection, lent: &LentPath) -> Result<(), QueryError> {
        session.query(&lent.without(&self.statements())).await.map(drop)
    }

    /// Returns whether the new rows are those of the view's query with the owner's search path.
    async fn refresh_and_check(
        &self,
        session: &mut ServerConnection,
        lent: &LentPath,
    ) -> Result<bool, QueryError> {
        // Both read the same rows in the same order.
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL max_parallel_workers_per_gather = 0; \
            SET LOCAL synchronize_seqscans = off";
        session.query(&format!("{begin}; {}", self.statements())).await?;

        let owner = escape_identifier(&self.owner);
        session.query(&format!("SAVEPOINT refreshed; {}; SET LOCAL ROLE {owner}", lent.take_back)).await?;
        let query = session.value(&format!("SELECT pg_catalog.pg_get_viewdef({})", self.oid)).await?;
        let stored = session.query(&digest(&format!("TABLE {}", self.path))).await?;
        let expected = session.query(&digest(query.trim_end_matches(';'))).await?;

        session.query("ROLLBACK TO refreshed; COMMIT").await?;
        Ok(stored == expected)
    }
}

/// A query for the sum of the hashes of all rows. It works with any search path.
fn digest(query: &str) -> String {
    let text = "pg_catalog.concat(ROW(result.*)) COLLATE pg_catalog.\"C\"";
    format!("SELECT pg_catalog.sum(pg_catalog.hashtextextended({text}, 0)) FROM ({query}) AS result")
}
