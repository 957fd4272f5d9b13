//! Rows that logical replication cannot follow. They are copied while the source is not written.

use quartet_client::import::Difference;
use serde::Deserialize;

use super::Import;
use super::source::{CONNECTION, PSQL, SETTINGS};
use crate::operations::moves::database::Table;
use crate::operations::moves::extensions::{self, ExtensionTable};
use crate::operations::moves::programs::{quoted, run_with_text};
use crate::operations::moves::restore;
use crate::operations::moves::roles::{self, Job};
use crate::operations::moves::run::{Stop, typed_rows};

/// The tables of extensions whose rows no dump has.
const UNDUMPED: &str = "SELECT extname AS extension, t.oid::regclass AS path, pg_relation_size(t.oid) > 0 AS has_rows, \
    NOT rolsuper AS belongs_to_user FROM pg_extension JOIN pg_depend ON (refobjid, deptype) = (pg_extension.oid, 'e') \
    JOIN pg_class AS t ON (t.tableoid, t.oid) = (classid, objid) JOIN pg_roles ON pg_roles.oid = relowner \
    WHERE relkind = 'r' AND t.oid <> ALL (coalesce(extconfig, '{}'))";

/// A row of [`UNDUMPED`].
#[derive(Deserialize)]
struct Undumped {
    extension: String,
    path: String,
    has_rows: bool,
    belongs_to_user: bool,
}

pub(super) struct ExtensionTables {
    /// The tables whose rows are copied, as our side describes them.
    pub(super) copied: Vec<ExtensionTable>,
    pub(super) differences: Vec<Difference>,
}

impl Import<'_> {
    /// Replaces our rows of a table with those of the source. They go from one server to the other.
    ///
    /// The inner error has the message of either server, without its details, which may show a whole row.
    pub(super) async fn copy_table(&mut self, table: &Table) -> Result<Result<(), String>, Stop> {
        let path = &table.path;
        let columns = table.stored.join(", ");
        let select = format!("SELECT {columns} FROM ONLY {path}");
        let send = self.as_owners(&[select], |query| format!("COPY ({query}) TO STDOUT")).await?;

        let writer = roles::create(&mut self.admin, Job::Writer, &table.owner).await?;
        let login = restore::target(&mut self.admin, &writer, &self.database).await?;
        let listed = if columns.is_empty() { columns } else { format!("({columns})") };
        let [delete, receive] =
            [format!("DELETE FROM ONLY {path}"), format!("COPY {path} {listed} FROM STDIN")];
        // A pipe has the status of its last command.
        let command = format!(
            "cat >move.sql; rm -f move.sent; ({PSQL} -v VERBOSITY=terse -f move.sql {CONNECTION} && touch move.sent) \
             | {PSQL} -v VERBOSITY=terse -1 -c {} -c {} {login} && test -e move.sent",
            quoted(&delete),
            quoted(&receive)
        );

        let script = format!("{SETTINGS}\n{send};");
        let copied = self.clock.during(run_with_text(&mut self.admin, &command, &script)).await;
        roles::forbid_login(&mut self.admin, &writer).await?;
        Ok(copied?.map(drop).map_err(|why| format!("Cannot copy the rows of {path} ({why}).")))
    }

    pub(super) async fn extension_tables(&mut self) -> Result<ExtensionTables, Stop> {
        let theirs: Vec<ExtensionTable> = self.ask_typed(extensions::TABLES).await?;
        let mut copied: Vec<ExtensionTable> = typed_rows(&mut self.admin, extensions::TABLES).await?;
        let fits = |there: &ExtensionTable, here: &ExtensionTable| {
            there.is_readable
                && here.is_readable
                && (&there.path, &there.columns) == (&here.path, &here.columns)
        };
        copied.retain(|here| theirs.iter().any(|there| fits(there, here)));

        let lost =
            theirs.iter().filter(|there| there.has_rows && !copied.iter().any(|here| fits(there, here)));
        let difference = |ExtensionTable { extension, path, is_readable, .. }: &ExtensionTable| {
            let cause = if *is_readable {
                "it is missing or different here"
            } else {
                "the import cannot read all of them"
            };
            let message =
                format!("The rows of {path} of the extension {extension} are not imported, because {cause}.");
            Difference::new("extension", extension, &message, true)
        };
        let differences = lost.map(difference).collect();
        Ok(ExtensionTables { copied, differences })
    }

    /// Names the other tables of extensions, unless `CREATE EXTENSION` has filled them on both sides.
    pub(super) async fn undumped_tables(&mut self) -> Result<Vec<Difference>, Stop> {
        let theirs: Vec<Undumped> = self.ask_typed(UNDUMPED).await?;
        let ours: Vec<Undumped> = typed_rows(&mut self.admin, UNDUMPED).await?;

        let is_filled = |path: &str| ours.iter().any(|here| here.path == path && here.has_rows);
        let lost = theirs
            .iter()
            .filter(|there| there.has_rows && (there.belongs_to_user || !is_filled(&there.path)));
        let difference = |Undumped { extension, path, .. }: &Undumped| {
            let message = format!(
                "The rows of {path} are not imported, because the extension {extension} leaves them out of dumps."
            );
            Difference::new("extension", extension, &message, true)
        };
        Ok(lost.map(difference).collect())
    }

    pub(super) async fn copy_extension_tables(&mut self) -> Result<(), Stop> {
        for table in self.extension_tables().await?.copied {
            let rows = self.list(&table.select()).await?;
            table.replace(&mut self.admin, &rows).await?;
        }
        Ok(())
    }

    /// Names the first table with text that has no form in UTF-8. It reads all rows, unless the source has that encoding.
    pub(super) async fn find_invalid_text(&mut self) -> Result<Option<String>, Stop> {
        let encoding = self.list("SHOW server_encoding").await?.concat();
        if encoding == "UTF8" {
            return Ok(None);
        }

        let tables = self
            .list(&self.sql("SELECT name FROM ({RELATIONS}) AS own WHERE relkind = 'r' ORDER BY oid"))
            .await?;
        let read =
            |table| format!("SELECT count(convert_to(concat(ROW(own.*)), 'UTF8')) FROM ONLY {table} AS own");
        let queries: Vec<_> = tables.iter().map(read).collect();
        if self.ask_owners::<1>(&queries).await.is_ok() {
            return Ok(None);
        }

        for (table, query) in tables.iter().zip(queries) {
            if let Err(Stop::Interrupted(why)) = self.ask_owners::<1>(&[query]).await {
                return Ok(Some(format!(
                    "The source has the encoding {encoding}, and the text of table {table} cannot be read as UTF-8 ({why}). \
                     Copy the database with pg_dump, and convert the dump from the encoding that the application has used."
                )));
            }
        }
        Ok(None)
    }
}
