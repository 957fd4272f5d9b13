//! The physical slots through which standbys stream while change streams are kept.
//!
//! They are separate from the [slots](crate::slots) that keep WAL for an instance that is away. A feed also holds back
//! `VACUUM`, so it is emptied when its standby stays away.

use std::time::Duration;

use quartet_topology::message::Id;

use crate::sql::{Local, Session, SqlError};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standby's restart takes less than a minute. Its copies stay valid only while the feed keeps the rows that they need.
const LIST: &str = "
    SELECT substr(slot_name, 14)::int8 AS ordinal, invalidation_reason IS NOT NULL AS is_invalid,
           restart_lsn IS NOT NULL OR xmin IS NOT NULL OR catalog_xmin IS NOT NULL AS was_used, active,
           coalesce(inactive_since < now() - interval '1 min', false) AS is_abandoned
    FROM pg_replication_slots WHERE slot_name ~ '^quartet_feed_[0-9]{1,2}$'";

const COUNT_AHEAD: &str = "
    SELECT count(*) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
    WHERE slot_name = 'quartet_feed_' || split_part(application_name, '_', 2) AND application_name = ANY ($2)
      AND flush_lsn >= $1::text::pg_lsn";

pub(crate) fn name(ordinal: u32) -> String {
    format!("quartet_feed_{ordinal}")
}

/// The value of `synchronized_standby_slots`.
pub(crate) fn names(standbys: &[Id]) -> String {
    standbys.iter().map(|id| name(id.ordinal)).collect::<Vec<_>>().join(",")
}

/// `wanted`: the ordinals that need a feed. `frees_at_once`: a feed without its standby must hold nothing back.
pub(super) async fn update(session: &Session, wanted: Vec<u32>, frees_at_once: bool) -> Result<(), SqlError> {
    let mut missing = wanted;
    for feed in session.query(LIST, &[]).await? {
        let ordinal = u32::try_from(feed.try_get::<_, i64>("ordinal")?).unwrap_or_default();
        let must_go = if feed.try_get("active")? {
            false
        } else if feed.try_get("is_invalid")? {
            true
        } else if feed.try_get("was_used")? {
            frees_at_once || feed.try_get("is_abandoned")?
        } else {
            !missing.contains(&ordinal)
        };

        if must_go {
            session.execute("SELECT pg_drop_replication_slot($1)", &[&name(ordinal)]).await?;
        } else {
            missing.retain(|other| *other != ordinal);
        }
    }

    for ordinal in missing {
        // It reserves no WAL until its standby connects.
        session.execute("SELECT pg_create_physical_replication_slot($1)", &[&name(ordinal)]).await?;
    }
    Ok(())
}

/// Returns when consumers wait for these standbys, and each of them has everything that was sent to a consumer before.
///
/// A new connection comes from the postmaster, which has then told all other processes to reload the configuration. A
/// sender reads at most one more record before it does, so that is no later than a record that is written afterwards.
pub(crate) async fn wait_until_ahead(local: Local, standbys: Vec<Id>) -> Result<(), SqlError> {
    if standbys.is_empty() {
        return Ok(());
    }

    let session = loop {
        let session = local.connect("postgres").await?;
        let row = session.query_one("SHOW synchronized_standby_slots", &[]).await?;
        if row.try_get::<_, String>(0)? == names(&standbys) {
            break session;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    let row = session.query_one("SELECT pg_log_standby_snapshot()::text", &[]).await?;
    let written: String = row.try_get(0)?;
    let applications: Vec<String> = standbys.iter().map(ToString::to_string).collect();
    loop {
        let ahead: i64 = session.query_one(COUNT_AHEAD, &[&written, &applications]).await?.try_get(0)?;
        if usize::try_from(ahead) == Ok(standbys.len()) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
