//! The settings that are about the connection to the client. The router enforces them, because no shard sees the client.
//!
//! A shard would count the time in which the router works with other shards as idle. So the router stops its timers: see
//! [`ServerConnection::keep_open`](crate::shards::connection::ServerConnection::keep_open).

use std::time::Duration;

use quartet_client::database::ROUTER_CHECK_INTERVAL;
use quartet_plan::Effects;

use super::Transaction;
use crate::session::connections::settings::{Changes, IDLE_SESSION};
use crate::shards::connection::{Result, ServerConnection};
use crate::shards::pool::SettingValues as Values;

const IDLE: &str = "idle_in_transaction_session_timeout";
const CLIENT_CHECK: &str = "client_connection_check_interval";
const SETTINGS: [&str; 3] = [IDLE, IDLE_SESSION, CLIENT_CHECK];
const UNITS_MS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// `None` if it is turned off.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timers {
    /// Inside of a transaction.
    pub(crate) idle: Option<Duration>,
    /// Outside of one.
    pub(crate) idle_session: Option<Duration>,
    pub(crate) client_check: Option<Duration>,
}

impl Timers {
    pub(super) fn has_setting(name: &str) -> bool {
        SETTINGS.contains(&name)
    }

    /// Whether reading back the settings after these changes could find another timer. `of_session`: those that are always read.
    pub(super) fn may_change(changes: &Changes, of_session: &Values) -> bool {
        changes.effects.has_any(Effects::DYNAMIC)
            || SETTINGS.iter().any(|name| changes.has(name) || of_session.contains_key(*name))
    }

    /// It takes no snapshot.
    pub(crate) async fn read(instance: &mut ServerConnection) -> Result<Self> {
        let values = instance.query(&SETTINGS.map(|name| format!("SHOW {name}")).join("; ")).await?.concat();
        let shown = SETTINGS.map(str::to_owned).into_iter().zip(values);
        Ok(Self::default().with(&shown.collect()))
    }

    pub(super) fn with(self, changed: &Values) -> Self {
        let idle = changed.get(IDLE).map_or(self.idle, |value| duration(value));
        let idle_session = changed.get(IDLE_SESSION).map_or(self.idle_session, |value| duration(value));
        let client_check = match changed.get(CLIENT_CHECK) {
            None => self.client_check,
            // As on one server, a statement outlives its client unless the user has asked for the check.
            Some(value) if value == ROUTER_CHECK_INTERVAL => None,
            Some(value) => duration(value),
        };
        Self { idle, idle_session, client_check }
    }
}

impl Transaction {
    pub(crate) fn timers(&self) -> Timers {
        let local = self.open.as_ref().and_then(|open| open.timers);
        local.unwrap_or_else(|| self.timers_of_login.with(self.connections.settings.values()))
    }

    /// After a statement has changed them in a transaction.
    pub(super) async fn set_timers(&mut self, timers: Timers) -> Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        open.timers = Some(timers);

        if timers.idle.is_some() {
            for instance in self.connections.several(&open.connections(|_| true)) {
                if !std::mem::replace(&mut instance.keep_open, true) {
                    instance.stop_idle_timer().await?;
                }
            }
        }
        if timers.idle_session.is_some() {
            self.connections.stop_idle_timers().await;
        }
        Ok(())
    }

    /// Whether a shard that joins may get a limit for idle time, also by a rollback to a savepoint.
    pub(super) fn may_limit_idle_time(&self) -> bool {
        let of_session = self.timers_of_login.with(self.connections.settings.values());
        of_session.idle.is_some()
            || self.connections.settings.limits_idle_time
            || self.open.as_ref().is_some_and(|open| open.timers.is_some())
    }

    /// Before the session works for its client.
    pub(crate) fn follow_client_check(&self) {
        self.connections.termination.check_client_after(self.timers().client_check);
    }
}

/// Reads a value as PostgreSQL shows it: a whole number with a unit, or 0.
fn duration(value: &str) -> Option<Duration> {
    let (number, unit) = value.split_at(value.find(|letter: char| !letter.is_ascii_digit())?);
    let (_, unit_ms) = UNITS_MS.iter().find(|(name, _)| *name == unit)?;
    Some(Duration::from_millis(number.parse::<u64>().ok()?.checked_mul(*unit_ms)?))
}
