//! The shard that `SET LOCAL quartet.key` has chosen. The settings are read back, so PostgreSQL's rules for them apply.

use quartet_plan::{KEY_SETTINGS, Schema, shard_of_key};

use super::Transaction;
use crate::shards::connection::Result;

/// The guards let stored code use the shard's rows of sharded tables.
pub(super) const CONFINE: &str = "SET LOCAL quartet.confined = on";

/// The chosen shard, and the epoch of the settings for which that is known.
pub(super) type Tenant = (Option<u16>, u64);

impl Transaction {
    pub(crate) fn may_have_key(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.failed && open.changes.has(KEY_SETTINGS[0]))
    }

    pub(crate) async fn shard_of_key(&mut self, schema: &Schema) -> Result<Option<u16>> {
        let epoch = self.connections.settings.epoch();
        match self.open.as_ref().and_then(|open| open.tenant) {
            _ if !self.may_have_key() => return Ok(None),
            Some((shard, known)) if known == epoch => return Ok(shard),
            _ => {}
        }

        // SHOW fails for a setting that was never set, and SELECT takes the snapshot.
        let connection = self.any_participant().await?;
        self.enter_for_more(&[connection.shard], false).await?;
        let values =
            KEY_SETTINGS.map(|name| format!("pg_catalog.current_setting('{name}', true)")).join(", ");
        let values = self.connections.get(connection)?.query(&format!("SELECT {values}")).await?.concat();
        let [key, table] = &values[..] else { return Ok(None) };

        let shard = shard_of_key(schema, key, table)?;
        if self.open.as_mut().and_then(|open| open.tenant.replace((shard, epoch))).is_some() {
            self.on_participants("SET LOCAL quartet.confined = ''", None).await?;
        }
        Ok(shard)
    }

    /// Whether the key that was last read confines the transaction to this shard.
    pub(crate) fn is_confined_to(&self, shard: u16) -> bool {
        self.open.as_ref().and_then(|open| open.tenant?.0) == Some(shard)
    }
}
