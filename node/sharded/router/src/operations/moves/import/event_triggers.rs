//! Finds event triggers of the source that write when the import reads.
//!
//! `as_owner.sql` creates temporary objects, and turns event triggers off if it may. If one still writes, a table seems to
//! have more rows than it has, or a sequence never stands still. The comparison could not succeed.

use super::Import;
use crate::operations::moves::run::Stop;

const ENABLED: &str = "SELECT quote_ident(evtname) FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtname !~ '^quartet_import_' ORDER BY 1";
/// One query that goes through all steps of `as_owner.sql`.
const SAMPLE: &str = "SELECT coalesce(min('SELECT 1 FROM ONLY ' || name), 'SELECT 1') FROM ({RELATIONS}) AS own WHERE relkind = 'r'";
/// The tables and sequences that this transaction has changed, without those of extensions.
const WRITTEN: &str = "SELECT oid::regclass FROM pg_class AS t WHERE oid >= 16384 AND relpersistence <> 't' AND ( \
    relkind = 'r' AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid) > 0 \
    OR relkind = 'S' AND oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')) \
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (t.tableoid, t.oid, 'e')) ORDER BY oid";

impl Import<'_> {
    /// Tries it, because many triggers ignore temporary objects. Returns the obstacle.
    pub(super) async fn writing_event_triggers(&mut self) -> Result<Option<String>, Stop> {
        let triggers = self.list(ENABLED).await?;
        if triggers.is_empty() {
            return Ok(None);
        }

        let sample = self.list(&self.sql(SAMPLE)).await?;
        let script = self.as_owners(&sample, |_| WRITTEN.to_owned()).await?;
        let written = self.list(&script).await?;
        if written.is_empty() {
            return Ok(None);
        }

        let statements: Vec<_> =
            triggers.iter().map(|name| format!("ALTER EVENT TRIGGER {name} DISABLE")).collect();
        Ok(Some(format!(
            "The import reads tables through temporary objects, and an event trigger then writes {}. Its owner must disable it \
             on the source until the import is done: {}.",
            written.join(", "),
            statements.join(", or ")
        )))
    }
}
