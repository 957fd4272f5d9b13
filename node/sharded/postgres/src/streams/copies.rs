//! The slots of consumers on an instance that is not, or was not, their primary.
//!
//! A running standby cannot drop a copy, so copies are deleted from the disk while it is stopped.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use quartet_supervise::state::remove;

use crate::sql::{Session, SqlError};

/// A promotion waits for the process that makes the copies, which may be waiting for a paused primary.
pub(crate) const STOP_COPYING: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'slotsync worker'";

/// Drops the copies that a new primary must not keep. `are_ended`: that is all of them, because it may lack changes that
/// their consumers have seen.
///
/// A slot for the first copy of a table always goes. Its subscription may have dropped it already, and nobody else would.
pub(crate) async fn drop_promoted(session: &Session, are_ended: bool) -> Result<(), SqlError> {
    // PostgreSQL 15 lacks the column.
    let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots AS slot \
        WHERE NOT active AND to_jsonb(slot) @> '{\"synced\": true}' AND ($1 OR slot_name ~ '^pg_[0-9]+_sync_')";
    session.execute(drop, &[&are_ended]).await?;
    Ok(())
}

/// `data`: the directory of a PostgreSQL that does not run.
pub(crate) fn delete(data: &Path) -> io::Result<()> {
    let folder = data.join("pg_replslot");
    for entry in fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()? {
        let slot = entry.path();
        // PostgreSQL removes a folder with this ending at its start. It would not start with a partly deleted slot.
        let discarded = slot.with_extension("tmp");
        if slot == discarded || entry.file_name().as_encoded_bytes().starts_with(b"quartet_") {
            continue;
        }

        remove(&discarded)?;
        fs::rename(&slot, &discarded)?;
        File::open(&folder)?.sync_all()?;
    }
    Ok(())
}
