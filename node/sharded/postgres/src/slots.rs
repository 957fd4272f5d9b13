//! Replication slots, which keep WAL for instances that are away.
//!
//! Every instance has a slot for each of the others, so a new primary has the WAL, too. No standby connects through
//! these slots, because it would then hold back `VACUUM` while it is away. The manager advances the slots instead.
//! It does so during a copy and a catch-up, too. These can last longer than the limit of a slot, whose instance would then
//! have to be copied again.

use std::collections::BTreeMap;
use std::time::Duration;

use quartet_topology::message::{Assignment, Role};
use tokio::sync::watch;

use crate::inputs::Inputs;
use crate::reporter::Status;
use crate::sql::{Local, Session, SqlError};
use crate::wal::SEGMENT_BYTES;

const INTERVAL: Duration = Duration::from_secs(1);

const LIST: &str = "
    SELECT substr(slot_name, 9)::int8, (restart_lsn - '0/0')::int8,
           (coalesce(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
                     '0/0') - '0/0')::int8,
           (SELECT redo_lsn - '0/0' FROM pg_control_checkpoint())::int8
    FROM pg_replication_slots WHERE slot_name ~ '^quartet_[0-9]{1,4}$'";

/// The instances that receive WAL for a copy or a catch-up, and how much of it they have.
const RECEIVERS: &str = "
    SELECT split_part(application_name, '_', 2)::int8 AS ordinal,
           min(least(write_lsn, flush_lsn, sent_lsn) - '0/0')::int8 AS received
    FROM pg_stat_replication
    WHERE usename = current_user AND write_lsn IS NOT NULL
      AND (application_name ~ '^copy_[0-9]{1,4}$' OR application_name ~ '^quartet_[0-9]{1,4}_' AND state = 'catchup')
    GROUP BY 1";

/// On a former primary, nobody reads the slots of change streams. Their [copies](crate::streams::copies) stay.
const DROP_LOGICAL: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots AS slot \
    WHERE slot_type = 'logical' AND NOT active AND pg_is_in_recovery() AND NOT to_jsonb(slot) @> '{\"synced\": true}'";

/// Runs until the task is aborted. `own`: the ordinal of this instance.
pub(crate) async fn keep(
    local: Local,
    own: u32,
    inputs: watch::Receiver<Inputs>,
    status: watch::Receiver<Status>,
) {
    let (mut session, mut failing) = (None, false);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Status { assignment, probe, .. } = status.borrow().clone();
        if probe.role == Role::Stopped {
            continue;
        }
        let others = (0..inputs.borrow().settings.instances).filter(|ordinal| *ordinal != own).collect();
        let updated = async {
            let open = local.reuse(session.take(), "postgres").await?;
            update(session.insert(open), others, &assignment).await
        };
        let error = updated.await.err();
        if let Some(error) = error.as_ref().filter(|_| !failing) {
            tracing::warn!(error = error.text(), "cannot update the replication slots");
        }
        failing = error.is_some();
    }
}

async fn update(session: &Session, mut missing: Vec<u32>, assignment: &Assignment) -> Result<(), SqlError> {
    let receivers = receivers(session).await?;
    for slot in session.query(LIST, &[]).await? {
        let number =
            |column| slot.try_get::<_, Option<i64>>(column).map(|number| number.map(i64::cast_unsigned));
        let ordinal = u32::try_from(number(0)?.unwrap_or_default()).unwrap_or_default();
        // A slot that exceeded its limit has no position.
        let Some(position) = number(1)?.filter(|_| missing.contains(&ordinal)) else {
            session.batch_execute(&format!("SELECT pg_drop_replication_slot('quartet_{ordinal}')")).await?;
            continue;
        };
        missing.retain(|other| *other != ordinal);
        // After a failover, the old primary is rewound to a checkpoint that both have.
        let leads = assignment.primary.as_ref().is_some_and(|primary| primary.id.ordinal == ordinal);
        let needed = if leads {
            number(3)?
        } else {
            assignment.positions.get(&ordinal).or(receivers.get(&ordinal)).copied()
        };
        if let Some(needed) = needed.min(number(2)?).filter(|needed| *needed > position) {
            let advance =
                format!("SELECT pg_replication_slot_advance('quartet_{ordinal}', '0/0'::pg_lsn + {needed})");
            session.batch_execute(&advance).await?;
        }
    }
    for ordinal in missing {
        let create = format!("SELECT pg_create_physical_replication_slot('quartet_{ordinal}', true)");
        session.batch_execute(&create).await?;
    }
    session.batch_execute(DROP_LOGICAL).await?;
    crate::moves::limit_slots(session).await
}

/// The oldest WAL that each of the [`RECEIVERS`] needs, by ordinal.
async fn receivers(session: &Session) -> Result<BTreeMap<u32, u64>, SqlError> {
    let mut needed = BTreeMap::new();
    for row in session.query(RECEIVERS, &[]).await? {
        let ordinal = u32::try_from(row.try_get::<_, i64>("ordinal")?).unwrap_or(u32::MAX);
        let received = row.try_get::<_, i64>("received")?.cast_unsigned();
        // A standby asks again from the start of its last record, which may be in the segment before.
        needed.insert(ordinal, received.saturating_sub(SEGMENT_BYTES));
    }
    Ok(needed)
}
