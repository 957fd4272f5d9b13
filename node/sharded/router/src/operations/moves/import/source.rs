//! All access to the source. It goes through `psql` on our primary, so it has the same address, password and TLS as the
//! subscription, and only one driver has it.
//!
//! The import's user may have more rights there than the owners of the tables. So a query that names a user's relation
//! goes through [`Import::ask_owners`].

use postgres_protocol::escape::{escape_identifier, escape_literal};
use quartet_client::import::Phase;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::Import;
use crate::operations::moves::programs::{quoted, run_with_text};
use crate::operations::moves::publications::KEYS;
use crate::operations::moves::run::{Stop, as_json, boolean, from_json, number};
use crate::operations::moves::{check, subscriptions, user_code};
use crate::shards::connection::QueryError;

/// The connection string for all programs and for the subscription.
pub(super) const CONNECTION: &str = "service=import";
/// The options of each connection. They override what the database's owner has set. With row security, a query fails instead of leaving out rows.
pub(super) const OPTIONS: &str = "-c role=none -c search_path=pg_catalog,pg_temp -c local_preload_libraries= -c row_security=off \
    -c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 -c default_transaction_read_only=off \
    -c lc_monetary=C -c DateStyle=ISO -c IntervalStyle=postgres -c extra_float_digits=3";
/// The start of each script. It first undoes the other settings of the database and the user.
pub(super) const SETTINGS: &str = "SET standard_conforming_strings = on; \
    SELECT set_config(name, boot_val, false) FROM pg_settings WHERE context = 'user' AND boot_val IS NOT NULL \
    AND source IN ('global', 'database', 'user', 'database user') \\g /dev/null\n\
    SET client_encoding = UTF8; SET client_min_messages = error; SET lock_timeout = '10s'; SET TimeZone = UTC; SET bytea_output = hex; \
    SET jit = off; SET quote_all_identifiers = off; SET array_nulls = on; SET default_transaction_isolation = 'read committed'; \
    SET synchronous_commit = local;";
/// Ends each value with a zero byte, which no text contains.
pub(super) const PSQL: &str = "psql -XwqAtz0 -v ON_ERROR_STOP=1";

/// Whether another user than the import's can decide what a name means, or what runs for a table.
const HAS_OTHER_OWNERS: &str = "SELECT EXISTS (SELECT FROM pg_roles WHERE NOT rolsuper AND rolname <> current_user \
    AND rolname <> 'pg_database_owner' AND oid IN (SELECT relowner FROM pg_class WHERE relpersistence <> 't' \
    UNION SELECT nspowner FROM pg_namespace UNION SELECT datdba FROM pg_database WHERE datname = current_database()))";
/// The owners of tables and materialized views whose rights the import's user has.
const OWNERS: &str = "SELECT DISTINCT pg_get_userbyid(relowner) AS name, pg_get_userbyid(relowner) = current_user AS is_importer \
    FROM ({RELATIONS}) AS own WHERE relkind IN ('r', 'p', 'm') AND pg_has_role(relowner, 'USAGE')";
/// The published tables whose updates PostgreSQL refuses.
const UNIDENTIFIED: &str = "SELECT FROM ({RELATIONS}) AS tables JOIN pg_publication_rel ON prrelid = tables.oid \
    JOIN pg_publication ON pg_publication.oid = prpubid WHERE pubname ~ '^{STREAMS}$' AND NOT identified";
/// The schemas that `unpublish.sql` has created, also for other imports.
const TRIGGER_SCHEMAS: &str = "SELECT oid FROM pg_namespace WHERE nspname ~ '^quartet_import_.* trigger$'";
/// The functions of users and extensions.
const FUNCTIONS: &str = "SELECT * FROM pg_proc WHERE oid >= 16384 AND NOT pg_is_other_temp_schema(pronamespace) \
    AND pronamespace NOT IN ({TRIGGER_SCHEMAS})";

/// A row of [`OWNERS`].
#[derive(Deserialize)]
struct Owner {
    name: String,
    is_importer: bool,
}

/// The row of `state.sql`. Positions are in bytes of WAL.
#[derive(Deserialize)]
pub(super) struct SourceState {
    pub(super) position: u64,
    /// The oldest position that it keeps for the import.
    pub(super) kept_from: Option<u64>,
    /// The names of the import's slots.
    pub(super) slots: Vec<String>,
    /// The slot and the process ID of each sender.
    pub(super) connected: Vec<[String; 2]>,
    /// The publications that have a slot with their name.
    pub(super) published: Vec<String>,
    /// A digest of the processes that send changes, and of their publications.
    pub(super) senders: String,
    /// The watchdog runs.
    pub(super) is_watched: bool,
    pub(super) bytes: u64,
    /// A digest of the tables' definitions. Reviews find the other changes of the schema.
    pub(super) catalog: String,
    /// Digests of the versions of all columns, and of the files of all tables.
    pub(super) columns: String,
    pub(super) files: String,
}

impl Import<'_> {
    /// The name of the first stream, and of the watchdog's session.
    pub(super) fn name(&self) -> String {
        let id: String = self.record.id.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        format!("quartet_import_{}", id.to_ascii_lowercase())
    }

    /// The name of a stream's publication, slot and subscription.
    pub(super) fn stream(&self, number: usize) -> String {
        if number == 0 { self.name() } else { format!("{}s{number}", self.name()) }
    }

    /// Writes the files that [`CONNECTION`] refers to.
    pub(super) async fn define_source(&mut self) -> Result<(), Stop> {
        let source = &self.request.source;
        let folder = self.admin.value("SHOW unix_socket_directories").await?;

        let password = format!("*:*:*:*:{}\n", source.password.replace('\\', r"\\").replace(':', r"\:"));
        for (file, text) in
            [("import.pass", &password[..]), ("import.crt", source.ca.as_deref().unwrap_or_default())]
        {
            let write = format!("umask 077 && cat >{file}.new && mv {file}.new {file}");
            run_with_text(&mut self.admin, &write, text).await?.map_err(Stop::error)?;
        }

        let mut lines = vec![format!(
            "[import]\nhost={}\nport={}\nuser={}\ndbname={}\npassfile={folder}/import.pass\noptions={OPTIONS}\n\
             application_name=quartet-import\nconnect_timeout=10\nkeepalives_idle=10\nkeepalives_interval=5\nkeepalives_count=4\n\
             tcp_user_timeout=60000",
            source.host, source.port, source.user, source.database
        )];
        lines.extend(source.options.iter().map(|(name, value)| format!("{name}={value}")));
        // libpq ignores files that do not exist. Its defaults are in a home folder, which may be another user's.
        let ca = if source.ca.is_some() { "import.crt" } else { "none" };
        lines.push(format!("sslrootcert={folder}/{ca}\nsslcert={folder}/none\nsslcrl={folder}/none"));

        subscriptions::define_services(&mut self.admin, &(lines.join("\n") + "\n")).await
    }

    /// Replaces the placeholders in one of the import's own texts.
    pub(super) fn sql(&self, template: &str) -> String {
        // PostgreSQL names the slots for the first copy of each table after the subscribing server.
        let slots = format!(
            "pg_replication_slots WHERE slot_name ~ '^({{STREAMS}}|pg_[0-9]+_sync_[0-9]+_{})$'",
            self.system
        );
        template
            .replace("{HAS_OTHER_OWNERS}", HAS_OTHER_OWNERS)
            .replace("{CODE}", include_str!("code.sql"))
            .replace("{ROW_FUNCTIONS}", user_code::ROW_FUNCTIONS)
            .replace("{FUNCTIONS}", FUNCTIONS)
            .replace("{TRIGGER_SCHEMAS}", TRIGGER_SCHEMAS)
            .replace("{UNIDENTIFIED}", UNIDENTIFIED)
            .replace("{PLAIN_KEYS}", include_str!("plain_keys.sql"))
            .replace("{INCOMPARABLE}", check::INCOMPARABLE)
            .replace("{RELATIONS}", include_str!("relations.sql"))
            .replace("{KEYS}", KEYS)
            .replace("{SLOTS}", &slots)
            .replace("{STREAMS}", "{NAME}(s[0-9]+)?")
            .replace("{NAME}", &self.name())
            .replace("{WAL_BYTES}", &self.request.max_source_wal_bytes.to_string())
    }

    pub(super) async fn on_source(&mut self, command: &str, input: &str) -> Result<String, Stop> {
        let output = run_with_text(&mut self.admin, command, input).await?;
        let output = output.map_err(|why| Stop::Interrupted(format!("Cannot use the source: {why}")))?;

        // Later, the driver asks the source in each round, whatever the subscription does.
        if self.record.phase < Phase::Copying {
            self.clock.note_work();
        }
        Ok(output)
    }

    /// Runs statements, each in its own transaction. Returns the rows of all of them, which must have `N` columns.
    pub(super) async fn ask<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, Stop> {
        self.ask_with(CONNECTION, &format!("{SETTINGS}\n{sql};")).await
    }

    /// Like [`Self::ask`], with another connection string and without [`SETTINGS`].
    pub(super) async fn ask_with<const N: usize>(
        &mut self,
        connection: &str,
        script: &str,
    ) -> Result<Vec<[String; N]>, Stop> {
        let output = self.on_source(&format!("{PSQL} {}", quoted(connection)), script).await?;
        let values: Vec<_> = output.split_terminator('\0').map(str::to_owned).collect();
        match values.as_chunks() {
            (rows, []) => Ok(rows.to_vec()),
            _ => Err(QueryError::from(std::io::Error::other("the source has sent an incomplete row")).into()),
        }
    }

    /// Like [`Self::ask`], for one column.
    pub(super) async fn list(&mut self, sql: &str) -> Result<Vec<String>, Stop> {
        Ok(self.ask::<1>(sql).await?.into_flattened())
    }

    /// The rows of one query, by the names of its columns.
    pub(super) async fn ask_typed<T: DeserializeOwned>(&mut self, sql: &str) -> Result<Vec<T>, Stop> {
        let rows = self.list(&as_json(sql)).await?;
        Ok(rows.iter().map(|row| from_json(row)).collect::<Result<_, _>>()?)
    }

    /// Like [`Self::ask`], for queries that each read one table, or only sequences.
    pub(super) async fn ask_owners<const N: usize>(
        &mut self,
        queries: &[String],
    ) -> Result<Vec<[String; N]>, Stop> {
        if queries.is_empty() {
            return Ok(Vec::new());
        }
        let script = self.as_owners(queries, str::to_owned).await?;

        // A lock ends a statement on the source after `lock_timeout`.
        let clock = self.clock;
        clock.during(self.ask(&script)).await
    }

    /// A script that runs each query with the rights of its table's owner. `statement` says what is done with the rows.
    pub(super) async fn as_owners(
        &mut self,
        queries: &[String],
        statement: fn(&str) -> String,
    ) -> Result<String, Stop> {
        let has_other_owners = boolean(&self.list(HAS_OTHER_OWNERS).await?.concat())?;
        let wrapper = include_str!("as_owner.sql")
            .replace("{STATEMENT}", &statement("SELECT * FROM pg_temp.quartet_query()"));
        let wrap = |query: &String| {
            if has_other_owners { wrapper.replace("{QUERY}", query) } else { statement(query) }
        };
        Ok(queries.iter().map(wrap).collect::<Vec<_>>().join(";\n"))
    }

    /// The source's major version. This works with any.
    pub(super) async fn source_version(&mut self) -> Result<u32, Stop> {
        let version =
            self.ask_with::<1>(CONNECTION, "SHOW server_version_num").await?.into_flattened().concat();
        Ok(number::<u32>(&version)? / 10_000)
    }

    /// The obstacles of [`check::inlined`]. The check for each owner runs in a function of that owner.
    pub(super) async fn inlined_functions(&mut self) -> Result<Vec<String>, Stop> {
        let mut statements = Vec::new();
        for owner in self.ask_typed::<Owner>(&self.sql(OWNERS)).await? {
            let check = check::inlined(&owner.name);
            statements.push(if owner.is_importer {
                check
            } else {
                format!(
                    "BEGIN; CREATE FUNCTION pg_temp.quartet_check() RETURNS SETOF text LANGUAGE sql SECURITY DEFINER AS {}; \
                     ALTER FUNCTION pg_temp.quartet_check() OWNER TO {}; SELECT * FROM pg_temp.quartet_check(); ROLLBACK",
                    escape_literal(&check),
                    escape_identifier(&owner.name)
                )
            });
        }
        self.list(&statements.join(";\n")).await
    }

    pub(super) async fn source_state(&mut self) -> Result<SourceState, Stop> {
        let row = self.list(&as_json(&self.sql(include_str!("state.sql")))).await?.concat();
        Ok(from_json(&row)?)
    }

    /// Providers allow replication in different ways, so this tries it. Returns the obstacle.
    pub(super) async fn try_replication(&mut self) -> Result<Option<String>, Stop> {
        let command = format!("{PSQL} '{CONNECTION} replication=database'");
        let refused = run_with_text(&mut self.admin, &command, "IDENTIFY_SYSTEM;").await?.err();
        Ok(refused.map(|why| format!("The user needs REPLICATION, or the provider's role for it ({why}).")))
    }

    /// Starts the watchdog after the statements `before`, in place of an earlier one.
    pub(super) async fn start_watchdog(&mut self, before: &str) -> Result<(), Stop> {
        let script = format!("SET application_name = {};\n{}", self.name(), self.watchdog(before, false));
        self.start_detached(&script).await.map(drop)
    }

    /// Leaves a script running on the source when it has printed a line that ends with `quartet waits`. Returns that line.
    pub(super) async fn start_detached(&mut self, script: &str) -> Result<String, Stop> {
        // The server continues a statement after its client was killed.
        let command = format!(
            "cat >detached.sql; : >detached.log; {PSQL} -f detached.sql {CONNECTION} >detached.log 2>&1 & \
             while ! grep -q 'quartet waits$' detached.log && kill -0 $! 2>/dev/null; do sleep 0.1; done; \
             kill -9 $! 2>/dev/null; wait; cat detached.log >&2; grep 'quartet waits$' detached.log"
        );
        self.on_source(&command, &format!("{SETTINGS} {script}")).await
    }

    /// Removes all that the import has created on the source.
    pub(super) async fn clean_source(&mut self) -> Result<(), Stop> {
        self.list(&self.watchdog("", true)).await.map(drop)
    }

    fn watchdog(&self, before: &str, at_once: bool) -> String {
        let end_earlier = "DO $$ BEGIN PERFORM pg_terminate_backend(pid) FROM pg_stat_activity \
            WHERE application_name = '{NAME}' AND usename = session_user AND pid <> pg_backend_pid(); END $$";
        self.sql(&[end_earlier, before, include_str!("watchdog.sql")].join(";\n"))
            .replace("{AT_ONCE}", &at_once.to_string())
    }
}
