//! Finds the faults of a server that keeps running, and reports them as findings.
//!
//! The manager sees no requests of clients, so it judges by the server's counters, settings and sessions. Nothing here
//! changes the member's state or its routing.

mod blockers;
mod limits;
mod replication;
mod sample;

use std::path::Path;
use std::time::{Duration, Instant};

use quartet_client::galera::Position;
use quartet_findings::{Blockers, Findings, Lasting};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use uuid::Uuid;

use crate::proxies::Proxies;
use crate::server::kept::KeptConnection;
use crate::server::sql::Sql;
use replication::Replication;
use sample::Sample;

const INTERVAL: Duration = Duration::from_secs(5);

// The names of the checks.
const CONNECTIONS: &str = "connections";
const STATEMENTS: &str = "prepared statements";
const PROXIES: &str = "proxies";
const SETTINGS: &str = "settings";
const LOCKS: &str = "locks";
const BLOCKERS: &str = "blockers";
const PROGRESS: &str = "progress";

/// Shared by the manager, which provides the facts, and the task that judges. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Checker {
    pub(crate) findings: Findings,
    /// None unless the server is in a Primary component. The member's state explains all other cases.
    pub(crate) facts: watch::Sender<Option<ServerFacts>>,
}

/// What only the manager knows about its server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct ServerFacts {
    pub(crate) run: Uuid,
    pub(crate) position: Option<Position>,
    /// Another member has committed more.
    pub(crate) is_behind: bool,
    /// The group has no other member.
    pub(crate) is_alone: bool,
    /// A session other than our backup holds a global read lock.
    pub(crate) is_paused_by_client: bool,
    /// It is a donor, or our backup has paused it.
    pub(crate) is_copied: bool,
    pub(crate) backup_runs: bool,
    /// The manager itself has set `read_only`, because a volume is nearly full.
    pub(crate) guards_space: bool,
}

impl Checker {
    /// Also returns the task that runs the checks, which never ends. `folder`: the manager's own one on the volume.
    pub(crate) fn start(sql: Sql, proxies: Proxies, folder: &Path) -> (Self, JoinHandle<()>) {
        let checker = Self::default();
        checker.findings.keep_damage_in(folder);

        let probing = checker.findings.clone().probe_volume(folder.to_owned());
        let shared = checker.clone();
        let checking = tokio::spawn(async move {
            tokio::join!(probing, shared.watch_servers(&sql, &proxies));
        });
        (checker, checking)
    }

    async fn watch_servers(&self, sql: &Sql, proxies: &Proxies) {
        let mut facts = self.facts.subscribe();
        loop {
            let Ok(first) = facts.wait_for(Option::is_some).await.map(|facts| *facts) else { return };
            let has_ended =
                |facts: &Option<ServerFacts>| facts.map(|facts| facts.run) != first.map(|facts| facts.run);

            tokio::select! {
                () = self.watch_server(sql, proxies) => {}
                () = async { drop(facts.wait_for(has_ended).await) } => {}
            }
            for check in [CONNECTIONS, STATEMENTS, PROXIES, SETTINGS, LOCKS, BLOCKERS, PROGRESS] {
                self.findings.set(check, None);
            }
        }
    }

    /// Keeps its connection, because clients whose writes hang soon use up all others.
    async fn watch_server(&self, sql: &Sql, proxies: &Proxies) {
        let mut connection = KeptConnection::new(sql.clone());
        let mut checks = Checks::default();
        loop {
            let sample = Sample::read(&mut connection).await;
            let Some(facts) = *self.facts.borrow() else { return };
            let now = Instant::now();

            match sample {
                Ok(sample) => checks.judge(now, &facts, &sample, &self.findings),
                Err(error) if error.code() == Some(limits::TOO_MANY_CONNECTIONS) => {
                    self.findings
                        .set(CONNECTIONS, checks.connections.add(now, Some(limits::login_refused())));
                }
                // The findings stay, because nothing shows that their causes are gone.
                Err(error) => tracing::debug!(%error, "cannot check the server's health"),
            }
            self.findings
                .set(PROXIES, checks.proxies.add(now, proxies.reached_limit(now).map(limits::proxy)));

            sleep(INTERVAL).await;
        }
    }
}

/// What the checks remember about one run of the server.
#[derive(Default)]
struct Checks {
    connections: Lasting,
    statements: Lasting,
    proxies: Lasting,
    settings: Lasting,
    blockers: Blockers,
    replication: Replication,
}

impl Checks {
    fn judge(&mut self, now: Instant, facts: &ServerFacts, sample: &Sample, findings: &Findings) {
        findings.set(CONNECTIONS, self.connections.add(now, limits::connections(sample)));
        findings.set(STATEMENTS, self.statements.add(now, limits::prepared_statements(sample)));
        findings.set(SETTINGS, self.settings.add(now, limits::refused_writes(facts, sample)));
        findings.set(BLOCKERS, self.blockers.observe(now, blockers::of(facts, sample)));

        self.replication.add(now, facts, sample);
        findings.set(LOCKS, self.replication.held_up(now));
        findings.set(PROGRESS, self.replication.stalled(now));
    }
}
