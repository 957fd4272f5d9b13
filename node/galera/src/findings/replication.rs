//! Tells a member that waits for a session's lock, or has stalled, from one that is only slow. Pure.

use std::collections::BTreeSet;
use std::mem::replace;
use std::time::{Duration, Instant};

use quartet_client::galera::Position;
use quartet_findings::{Finding, FindingKind};

use super::ServerFacts;
use super::sample::{SYSTEM_USER, Sample, ServerSession};
use crate::schema::accounts::OWN_PREFIX;
use crate::server::config::SST_USER;

const HELD_UP_AFTER: Duration = Duration::from_secs(30);
const STALLED_AFTER: Duration = Duration::from_mins(2);
/// Shorter DDL moves the position anyway, and a short query may contain the same words.
const LONG_DDL_SECONDS: i64 = 3;
/// The manager uses its own connections more often than this.
const IDLE_SECONDS: i64 = 10;

const END_SESSION: &str =
    "End the session that holds the lock with KILL, or delete this pod, which ends all its sessions.";

/// The waits since the position last moved.
#[derive(Default)]
pub(super) struct Replication {
    position: Option<Position>,
    changed_rows: u64,
    lock_wait: Option<LockWait>,
    /// Since when work has been due, and none has been done.
    idle_since: Option<Instant>,
}

/// The server does not say who holds a lock. The plugin that does would show the names of all tables to every user.
struct LockWait {
    since: Instant,
    is_global: bool,
    /// A later session cannot be the holder.
    newest_session: u64,
    /// The users of the sessions that can be.
    users: BTreeSet<String>,
    /// The databases that have had a table in use all the time.
    databases: BTreeSet<String>,
}

impl Replication {
    pub(super) fn add(&mut self, now: Instant, facts: &ServerFacts, sample: &Sample) {
        if replace(&mut self.position, facts.position) != facts.position {
            self.lock_wait = None;
            self.idle_since = None;
        }

        let counters = ["Handler_write", "Handler_update", "Handler_delete"];
        let changed_rows: u64 = counters.into_iter().filter_map(|name| sample.number(name)).sum();
        let applies_rows = replace(&mut self.changed_rows, changed_rows) != changed_rows
            && sample.sessions.iter().any(has_rows_to_apply);
        let works = applies_rows || sample.sessions.iter().any(runs_long_ddl);

        let is_idle = facts.is_behind && !facts.is_copied && !works;
        self.idle_since = is_idle.then(|| self.idle_since.unwrap_or(now));

        let before = self.lock_wait.take();
        if !facts.is_copied && waits_for_lock(facts, sample, works) {
            let mut wait = before.unwrap_or_else(|| LockWait::begin(now, sample));
            wait.narrow(facts, sample);
            self.lock_wait = Some(wait);
        }
    }

    pub(super) fn held_up(&self, now: Instant) -> Option<Finding> {
        let wait = self.lock_wait.as_ref().filter(|wait| now - wait.since >= HELD_UP_AFTER)?;
        Some(Finding::new(FindingKind::ReplicationHeldUp, wait.cause()).with_remedy(END_SESSION))
    }

    pub(super) fn stalled(&self, now: Instant) -> Option<Finding> {
        if now - self.idle_since? < STALLED_AFTER {
            return None;
        }

        let cause = "it has applied none of the other members' writes for more than two minutes";
        let finding = Finding::new(FindingKind::ReplicaStalled, cause);
        Some(if self.lock_wait.is_some() { finding.with_remedy(END_SESSION) } else { finding })
    }
}

impl LockWait {
    fn begin(now: Instant, sample: &Sample) -> Self {
        Self {
            since: now,
            is_global: false,
            newest_session: sample.sessions.iter().map(|session| session.id).max().unwrap_or_default(),
            users: BTreeSet::new(),
            databases: sample.databases_in_use.clone(),
        }
    }

    fn narrow(&mut self, facts: &ServerFacts, sample: &Sample) {
        let old_sessions = sample.sessions.iter().filter(|session| session.id <= self.newest_session);
        self.users =
            old_sessions.filter(|session| is_client(session)).map(|session| session.user.clone()).collect();
        self.databases.retain(|database| sample.databases_in_use.contains(database));
        self.is_global = facts.is_paused_by_client;
    }

    fn cause(&self) -> String {
        if self.is_global {
            return "replication waits for a session that holds a global read lock (FLUSH TABLES WITH READ LOCK or \
                    BACKUP STAGE)"
                .to_owned();
        }

        let user = only(&self.users).map(|user| format!(" as the user {user}"));
        let database = only(&self.databases).map(|database| format!(" in the database {database}"));
        let details: String = user.into_iter().chain(database).collect();
        let probably = if details.is_empty() { "" } else { ", probably" };
        format!("replication waits for a session that has locked a table{probably}{details}")
    }
}

/// `works`: the server runs DDL, or applies a large transaction.
fn waits_for_lock(facts: &ServerFacts, sample: &Sample, works: bool) -> bool {
    // DDL may have to wait for the locks of our own backup.
    let mut waiting = sample
        .sessions
        .iter()
        .filter(|session| session.may_wait_for_lock() && !(facts.backup_runs && session.may_be_ddl));
    if facts.is_paused_by_client {
        return facts.is_behind || waiting.next().is_some();
    }

    // A client's DDL waits for its turn only while the server works, and for other members only if it is not behind them.
    let ddl_counts = !works && (facts.is_behind || facts.is_alone);
    waiting.any(|session| session.is_applier() || (ddl_counts && session.may_be_ddl))
}

fn has_rows_to_apply(session: &ServerSession) -> bool {
    session.is_applier() && session.state.contains("rows_log_event")
}

pub(super) fn runs_long_ddl(session: &ServerSession) -> bool {
    session.may_be_ddl && session.seconds >= LONG_DDL_SECONDS && !session.state.starts_with("Waiting")
}

/// An administrator has the same account as the manager, and is recognized only by an idle session.
pub(super) fn is_client(session: &ServerSession) -> bool {
    match session.user.as_str() {
        SYSTEM_USER | "event_scheduler" | "unauthenticated user" => false,
        SST_USER => session.command != "Query" && session.seconds >= IDLE_SECONDS,
        user => !user.starts_with(OWN_PREFIX),
    }
}

fn only(names: &BTreeSet<String>) -> Option<&String> {
    names.first().filter(|_| names.len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISOLATION: &str = "Waiting to execute in isolation";
    const WRITE_ROW: &str = "Write_rows_log_event::write_row()";

    fn session(user: &str, state: &str, may_be_ddl: bool) -> ServerSession {
        ServerSession {
            user: user.into(),
            state: state.into(),
            may_be_ddl,
            seconds: 9,
            ..ServerSession::default()
        }
    }

    /// Whether the member is held up, and whether it has stalled, after three minutes at one position.
    fn judged(facts: ServerFacts, sessions: &[ServerSession], changes_rows: bool) -> (bool, bool) {
        let mut replication = Replication::default();
        let start = Instant::now();
        for second in 0..=180 {
            let values = [("Handler_write".into(), (second * u64::from(changes_rows)).to_string())].into();
            let sample = Sample { values, sessions: sessions.to_vec(), ..Sample::default() };
            replication.add(start + Duration::from_secs(second), &facts, &sample);
        }

        let end = start + Duration::from_mins(3);
        (replication.held_up(end).is_some(), replication.stalled(end).is_some())
    }

    #[test]
    fn work_and_copies_are_no_findings() {
        let level = ServerFacts::default();
        let behind = ServerFacts { is_behind: true, ..level };
        let ddl = session("app", ISOLATION, true);
        let waiting_ddl = [ddl.clone()];
        let altering = [ddl.clone(), session(SYSTEM_USER, "copy to tmp table", true)];
        let applying = [ddl, session(SYSTEM_USER, WRITE_ROW, false)];

        assert_eq!(judged(behind, &waiting_ddl, false), (true, true));
        assert_eq!(judged(ServerFacts { is_alone: true, ..level }, &waiting_ddl, false), (true, false));
        assert_eq!(judged(level, &waiting_ddl, false), (false, false), "it waits for other members");
        assert_eq!(judged(behind, &altering, false), (false, false));
        assert_eq!(judged(behind, &applying, true), (false, false));
        assert_eq!(judged(behind, &applying[1..], false), (false, true), "the applier hangs");
        assert_eq!(judged(ServerFacts { is_copied: true, ..behind }, &waiting_ddl, false), (false, false));
    }

    #[test]
    fn a_global_read_lock_counts_only_if_something_waits_for_it() {
        let paused = ServerFacts { is_paused_by_client: true, ..ServerFacts::default() };

        assert_eq!(judged(paused, &[], false), (false, false));
        assert_eq!(judged(paused, &[session("app", "Waiting for backup lock", false)], false), (true, false));
        assert_eq!(judged(ServerFacts { is_behind: true, ..paused }, &[], false), (true, true));
    }
}
