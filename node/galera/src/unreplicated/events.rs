//! Keeps each enabled event (`CREATE EVENT`) on exactly one member.
//!
//! An event is `ENABLED` or `DISABLED` only on the member that ran the last statement for it, and `SLAVESIDE_DISABLED`
//! on the others. A full copy loses or duplicates that status. So the table `quartet.events` records it, and
//! `ALTER EVENT … ENABLE` repairs it: this statement also disables the event on all other members.
//!
//! An `ALTER EVENT` that names no status, on a member that does not have it, erases the status everywhere. So the records
//! are brought up to date before each `ALTER EVENT`.
//!
//! The repair stays out of the binary log, because a replica outside of the cluster may not have the event.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::{READ_TIMEOUT, Unreplicated, WRITE_TIMEOUT};
use crate::error::chain;
use crate::peers::requests::Failure;
use crate::schema::events::{EVENTS, RECORDS, ScheduledEvent, alter, select};
use crate::server::config;
use crate::server::sql::{CATCH_UP, NO_SUCH_TABLE, Sql, SqlError, disconnect, within};

pub(super) const PATH: &str = "/events";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS quartet.events (db VARBINARY(256), name VARBINARY(256), \
    created BIGINT NOT NULL, modified BIGINT NOT NULL, enabled BOOLEAN, PRIMARY KEY (db, name)) ENGINE=InnoDB";

/// The events of all members at about the same time.
#[derive(Debug, Default)]
struct Survey {
    own: Vec<ScheduledEvent>,
    /// The events of the other members that have answered.
    others: Vec<ScheduledEvent>,
    members: usize,
    records: Vec<ScheduledEvent>,
}

#[derive(Debug, PartialEq, Eq)]
enum Repair {
    Forget(ScheduledEvent),
    Record(ScheduledEvent),
    EnableHere(ScheduledEvent),
}

/// Whether the user's lines of my.cnf turn the scheduler on.
pub(crate) fn is_scheduler_configured(config: &str) -> bool {
    config::is_on(config, "event_scheduler")
}

pub(super) async fn read(sql: &Sql) -> Result<Vec<ScheduledEvent>, SqlError> {
    let mut connection = sql.connect().await?;
    // The time of a change has only seconds, so it does not show that a member still has an earlier status.
    let reading = async {
        connection.query_drop(CATCH_UP).await?;
        select(&mut connection, EVENTS).await
    };
    let events = within(READ_TIMEOUT, reading).await;
    disconnect(connection).await;
    events
}

impl Unreplicated {
    /// `is_start`: the server has just started, and its scheduler is still off.
    pub(crate) async fn assign_events(&self, is_start: bool) -> Result<(), Failure> {
        let mut connection = self.sql.connect().await?;
        let mut repairs = self.survey(&mut connection).await?.repairs();
        if !repairs.is_empty() {
            // A client's statement may have come between the answers of two members.
            let again = self.survey(&mut connection).await?.repairs();
            repairs.retain(|repair| again.contains(repair));
        }
        // One event that cannot be repaired must not stop the others.
        let mut result = Ok(());
        for repair in repairs {
            result = result.and(within(WRITE_TIMEOUT, repair.apply(&mut connection)).await);
        }
        if is_start && is_scheduler_configured(&self.options.server_config) {
            within(READ_TIMEOUT, connection.query_drop("SET GLOBAL event_scheduler = ON")).await?;
        }
        disconnect(connection).await;
        Ok(result?)
    }

    /// The writer and other origins record the same changes at the same time, and Galera rolls back all but one of them.
    pub(super) async fn record_events(&self) -> Result<(), SqlError> {
        loop {
            match self.record_events_once().await {
                Err(error) if error.is_conflict() => {
                    tracing::info!(error = chain(&error), "recording the events again after a conflict");
                }
                result => return result,
            }
        }
    }

    async fn record_events_once(&self) -> Result<(), SqlError> {
        let mut connection = self.sql.connect().await?;
        within(WRITE_TIMEOUT, connection.query_drop(CATCH_UP)).await?;

        for repair in self.survey(&mut connection).await?.repairs() {
            if matches!(repair, Repair::Record(_)) {
                within(WRITE_TIMEOUT, repair.apply(&mut connection)).await?;
            }
        }
        disconnect(connection).await;
        Ok(())
    }

    async fn survey(&self, connection: &mut Conn) -> Result<Survey, SqlError> {
        if within(WRITE_TIMEOUT, select(connection, EVENTS)).await?.is_empty() {
            return Ok(Survey::default());
        }
        let answers = self.client.get_from_all::<Vec<ScheduledEvent>>(PATH, READ_TIMEOUT).await;
        let others = answers.into_iter().flatten().flatten().collect();
        let reading = async {
            connection.query_drop("SET SESSION wsrep_sync_wait = 1").await?;
            let records = match select(connection, RECORDS).await {
                Err(Error::Server(error)) if error.code == NO_SUCH_TABLE => {
                    connection.query_drop(CREATE).await.map(|()| Vec::new())
                }
                read => read,
            }?;
            let own = select(connection, EVENTS).await?;
            Ok(Survey { own, others, members: 1 + self.client.peers.now().len(), records })
        };
        within(WRITE_TIMEOUT, reading).await
    }
}

impl Survey {
    fn repairs(&self) -> Vec<Repair> {
        let dropped = self.records.iter().filter(|record| !self.own.iter().any(|event| event.is(record)));
        let mut repairs: Vec<_> = dropped.cloned().map(Repair::Forget).collect();
        for event in &self.own {
            // A member with another time has not applied the last statement yet.
            let current =
                self.others.iter().filter(|other| other.is(event) && other.modified == event.modified);
            let answers: Vec<_> = current.chain([event]).map(|copy| copy.is_enabled).collect();
            let record = self.records.iter().find(|record| record.is(event));
            let must_enable = if let Some(is_enabled) = answers.iter().flatten().min().copied() {
                let found = ScheduledEvent { is_enabled: Some(is_enabled), ..event.clone() };
                repairs.extend((record != Some(&found)).then_some(Repair::Record(found)));
                is_enabled && answers.iter().flatten().count() > 1
            } else {
                // If the event has changed since its record, a missing member may have disabled it.
                let is_known = |record: &&ScheduledEvent| {
                    record.modified == event.modified || answers.len() == self.members
                };
                record.filter(is_known).is_some_and(|record| record.is_enabled == Some(true))
            };
            repairs.extend(must_enable.then(|| Repair::EnableHere(event.clone())));
        }
        repairs
    }
}

impl Repair {
    async fn apply(self, connection: &mut Conn) -> Result<(), Error> {
        connection.query_drop("SET NAMES utf8mb4, sql_mode = ''").await?;
        match self {
            Self::Forget(ScheduledEvent { database, name, created, .. }) => {
                let delete = "DELETE FROM quartet.events WHERE db = ? AND name = ? AND created = ?";
                connection.exec_drop(delete, (database, name, created)).await
            }
            Self::Record(ScheduledEvent { database, name, created, modified, is_enabled }) => {
                let replace = "REPLACE INTO quartet.events VALUES (?, ?, ?, ?, ?)";
                connection.exec_drop(replace, (database, name, created, modified, is_enabled)).await
            }
            Self::EnableHere(event) => alter(connection, &event, None, true).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_enabled_only_if_no_member_can_have_disabled_it() {
        let event =
            |is_enabled, modified| ScheduledEvent { modified, is_enabled, ..ScheduledEvent::default() };
        let (on, off) = (Some(true), Some(false));
        for (others, record, is_enabled) in [
            (vec![on, None], Some(event(on, 2)), false),
            (vec![on, on], None, true),
            (vec![on, off], Some(event(on, 2)), false),
            (vec![None], Some(event(on, 2)), true),
            (vec![None], Some(event(on, 1)), false),
            (vec![None, None], Some(event(on, 1)), true),
            (vec![None, None], Some(event(off, 2)), false),
            (vec![None, None], None, false),
        ] {
            let others = others.into_iter().map(|status| event(status, 2)).collect();
            let survey =
                Survey { own: vec![event(None, 2)], others, members: 3, records: Vec::from_iter(record) };
            assert_eq!(
                survey.repairs().contains(&Repair::EnableHere(event(None, 2))),
                is_enabled,
                "{survey:?}"
            );
        }
    }

    #[test]
    fn the_last_setting_of_the_scheduler_counts() {
        for line in ["event_scheduler", "loose-event-scheduler = 'On' # nightly", "event_scheduler=1"] {
            assert!(is_scheduler_configured(line), "{line}");
            assert!(!is_scheduler_configured(&format!("{line}\nevent_scheduler = DISABLED")), "{line}");
        }
    }
}
