//! The settings that a connection gets from ALTER ROLE and ALTER DATABASE.
//!
//! On one server, a session keeps those of its start. So its later connections must get the same.

use std::collections::BTreeMap;
use std::fmt::Write;

use postgres_protocol::escape::escape_literal;
use quartet_pgwire::{SqlError, SqlState};

use crate::shards::connection::{Credentials, Result, ServerConnection};

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Defaults(BTreeMap<String, String>);

impl Defaults {
    /// The query for the defaults. If a name has several values, the last counts.
    pub(super) fn query(role: &str, database: &str) -> String {
        format!(
            "SELECT coalesce(pg_catalog.json_agg(item ORDER BY setrole, setdatabase, item), '[]') \
             FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) AS item \
             WHERE setrole IN (0, {role}) AND setdatabase IN (0, {database}) AND item NOT LIKE 'quartet.%'"
        )
    }

    pub(super) fn parse(json: &str) -> Result<Self, SqlError> {
        let unreadable = |error| {
            SqlError::new(SqlState::INTERNAL_ERROR, format!("cannot read the role's settings: {error}"))
        };
        let items: Vec<String> = serde_json::from_str(json).map_err(unreadable)?;
        let pairs = items.iter().filter_map(|item| item.split_once('='));
        Ok(Self(pairs.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect()))
    }

    /// Those that a new connection has got.
    pub(super) async fn read(instance: &mut ServerConnection) -> Result<Self> {
        let role = "pg_catalog.quote_ident(session_user)::pg_catalog.regrole::pg_catalog.oid";
        let database =
            "(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())";
        let sql = format!("SET LOCAL statement_timeout = 0; {}", Self::query(role, database));
        Ok(Self::parse(&instance.value(&sql).await?)?)
    }

    /// A login that gets these settings although the instance now gives the `current` ones.
    pub(super) async fn restoring(
        &self,
        current: &Self,
        login: &Credentials,
        superuser: &mut ServerConnection,
    ) -> Result<Credentials> {
        let names = self.0.keys().chain(current.0.keys()).map(|name| escape_literal(name));
        // The server's own values, for the settings that a user can choose.
        let sql = format!(
            "SELECT wanted, coalesce((SELECT setting FROM pg_file_settings WHERE applied AND lower(name) = wanted LIMIT 1), \
               boot_val, CASE wanted WHEN 'role' THEN 'none' END) \
             FROM unnest(ARRAY[{}]) AS wanted LEFT JOIN pg_settings ON lower(name) = wanted \
             WHERE coalesce(context, 'user') = 'user'",
            names.collect::<Vec<_>>().join(", ")
        );

        let mut options = String::new();
        for row in superuser.query(&sql).await? {
            let [name, of_server] = &row[..] else { continue };
            if self.0.get(name) != current.0.get(name) {
                let escaped: String =
                    self.0.get(name).unwrap_or(of_server).chars().flat_map(|it| ['\\', it]).collect();
                let _ = write!(options, "-c {name}={escaped} ");
            }
        }

        // The client's own options come later, and win.
        let mut login = login.clone();
        options
            .extend(login.options.extract_if(.., |(name, _)| name == "options").last().map(|(_, own)| own));
        login.options.push(("options".into(), options));
        Ok(login)
    }
}
