//! The topology's copy of the records.

use super::{Entries, Entry};

/// A record beyond this number remains only on shard 0.
pub const RECORDS_MAX: usize = 1000;
const FIELD_BYTES_MAX: usize = 100;

impl Entries {
    /// Safe to repeat. It refuses a write that arrives late, and the second of two that routers based on the same record.
    pub(crate) fn write(&mut self, entry: Entry) -> Result<(), String> {
        let record = &entry.record;
        let fields = [&entry.key, &record.origin, &record.protection, &record.writer];
        if fields.iter().any(|field| field.len() > FIELD_BYTES_MAX) {
            return Err("the record of the slot is too long".into());
        }

        let known = self.all.iter().find(|known| known.key == entry.key);
        if known.is_some_and(|known| known.record.serial >= record.serial && *known != entry) {
            return Err("another router has changed the record of the slot".into());
        }

        self.all.retain(|known| known.key != entry.key);
        if self.all.len() >= RECORDS_MAX {
            // A subscription creates and drops a slot for each table, which must not displace the slots that exist.
            let oldest_dropped = self.all.iter().position(|known| known.record.origin.is_empty());
            self.all.remove(oldest_dropped.unwrap_or(0));
        }
        self.all.push(entry);
        Ok(())
    }

    /// `keys` are separated by spaces. Without any, it returns all entries.
    pub(crate) fn select(&self, keys: &str) -> Self {
        let is_wanted = |entry: &&Entry| keys.is_empty() || keys.split(' ').any(|key| key == entry.key);
        Self { all: self.all.iter().filter(is_wanted).cloned().collect() }
    }
}
