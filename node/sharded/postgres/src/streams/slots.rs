//! The slots of consumers on this instance, judged by the rule with which routers admit a consumer.

use std::collections::BTreeMap;

use quartet_client::database::Lsn;
use quartet_client::streams::SlotState;
use quartet_topology::message::Id;
use quartet_topology::slots::{self, Keeper, Record, Slot};

use crate::sql::{Session, SqlError};

/// Quartet's own slots and those for the first copy of a table are not meant to outlast a primary. The first timeline has
/// no history file.
const LIST: &str = "
    SELECT slot_name::text, database::text, invalidation_reason IS NOT NULL AS is_invalid, active, synced,
           failover AND NOT temporary AS is_failover, hashnameextended(slot_name, 0) AS name_hash,
           coalesce(confirmed_flush_lsn - '0/0', 0)::int8 AS confirmed, system_identifier::text,
           coalesce(pg_read_file('pg_wal/' || $1 || '.history', 0, 1 << 20, true), '') AS history_file,
           (CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
                 ELSE pg_current_wal_lsn() END - '0/0')::int8 AS wal_end
    FROM pg_replication_slots, pg_control_system()
    WHERE slot_type = 'logical' AND slot_name !~ '^(quartet|pg_[0-9]+_sync)_' AND (synced OR NOT temporary)";

pub(super) struct ConsumerSlot {
    pub(super) name: String,
    /// PostgreSQL computes it, so that managers of all versions agree.
    pub(super) name_hash: u64,
    /// The key of its record.
    pub(super) key: String,
    pub(super) has_consumer: bool,
    is_invalid: bool,
    slot: Slot,
}

impl ConsumerSlot {
    /// `shard`: its number within the generation.
    pub(super) async fn list(
        session: &Session,
        shard: u32,
        own: Id,
        timeline: u32,
    ) -> Result<Vec<Self>, SqlError> {
        let timeline = format!("{timeline:08X}");
        let mut all = Vec::new();
        for row in session.query(LIST, &[&timeline]).await? {
            let number = |column: &str| row.try_get(column).map(i64::cast_unsigned);
            let name: String = row.try_get("slot_name")?;
            let system: &str = row.try_get("system_identifier")?;

            // The rule is asked about the consumer's next start, when the slot is not active.
            let slot = Slot {
                incarnation: own.incarnation,
                history: format!("{system}-{timeline}"),
                earlier: slots::earlier_histories(system, row.try_get("history_file")?),
                end: Lsn(number("wal_end")?),
                exists: true,
                is_failover: row.try_get("is_failover")?,
                is_copy: row.try_get("synced")?,
                confirmed: Lsn(number("confirmed")?),
                ..Slot::default()
            };
            all.push(Self {
                key: slots::key(shard, row.try_get("database")?, &name),
                name,
                name_hash: number("name_hash")?,
                has_consumer: row.try_get("active")?,
                is_invalid: row.try_get("is_invalid")?,
                slot,
            });
        }
        Ok(all)
    }

    /// `records`: None while the topology keeps none, as during an upgrade. Only PostgreSQL's part is judged then.
    pub(super) fn state(
        &self,
        records: Option<&BTreeMap<String, Record>>,
        keeper: Keeper,
        is_primary: bool,
    ) -> SlotState {
        if self.is_invalid {
            return SlotState::Invalidated;
        }
        let Some(records) = records else {
            return if self.slot.is_failover { SlotState::Usable } else { SlotState::Pending };
        };

        let record = records.get(&self.key).cloned().unwrap_or_default();
        if is_primary && !record.continues(&self.slot, keeper) {
            SlotState::Ended
        } else if record.survives_promotion(&self.slot, keeper) {
            SlotState::Usable
        } else {
            SlotState::Pending
        }
    }
}
