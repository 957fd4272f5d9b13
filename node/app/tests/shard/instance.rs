//! An instance: a manager process and its PostgreSQL.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_client::admin::{AdminClient, MemberClient};
use quartet_client::database::{Drain, InstanceClient, InstanceReport};
use quartet_client::journal::{JournalReport, LongTask, TaskProgress};
use quartet_security::{Mode, State};
use quartet_test_support::certificates::Certificates;
use quartet_test_support::sharded::{INTERNAL_PASSWORD, Manager, TOKEN};
use quartet_test_support::{Place, Process, Signal, loopback, signal, until};
use tokio_postgres::Client;

use super::cluster::{connect, connect_as};

/// Why a fault during a rewind or a promotion, or soon after one, may cost a full copy.
pub(crate) const OVERLAPPING_FAULTS: &[&str] = &["was interrupted", "pg_rewind failed", "cannot be rewound"];
const FULL_COPY: &str = "replacing the data with a full copy";

pub(crate) struct Instance {
    data: PathBuf,
    pub(crate) port: u16,
    /// The port that it tells the others. A test can put a relay there.
    pub(crate) advertised: u16,
    admin: u16,
    pub(super) http: u16,
    /// The manager.
    pub(crate) process: Process,
    /// The test fails if a full copy replaces its data for a cause that contains none of these texts.
    pub(crate) expected_copies: &'static [&'static str],
}

impl Instance {
    pub(crate) fn new(folder: &Path, shard: usize, ordinal: usize) -> Self {
        Self::of(Manager::new(&Place::of_test(folder), shard, ordinal))
    }

    pub(super) fn of(Manager { data, port, http, admin, process }: Manager) -> Self {
        Self { data, port, advertised: port, admin, http, process, expected_copies: &[] }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.data.clone()
    }

    pub(crate) fn start(&mut self) {
        self.kill();
        self.process.command.env("QUARTET_ADDRESS", loopback(self.advertised).to_string());
        self.process.start();
    }

    /// Kills the manager and its PostgreSQL, as when a pod is killed.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
        self.kill_server();
    }

    pub(crate) fn kill_server(&self) {
        while self.signal_server(Signal::KILL, "") {}
    }

    /// Signals the processes of PostgreSQL that have `title` in their command line. False if there is none.
    pub(crate) fn signal_server(&self, which: Signal, title: &str) -> bool {
        let data = ["pgdata", "restore"].map(|folder| self.data().join(folder));
        let is_meant = |process: &PathBuf| {
            std::fs::read_link(process.join("cwd")).is_ok_and(|folder| data.contains(&folder))
                && std::fs::read_to_string(process.join("cmdline")).is_ok_and(|line| line.contains(title))
        };
        let processes = std::fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        let ids: Vec<u32> =
            processes.filter(is_meant).filter_map(|path| path.file_name()?.to_str()?.parse().ok()).collect();
        for id in &ids {
            signal(*id, which);
        }
        !ids.is_empty()
    }

    pub(crate) fn member(&self) -> MemberClient {
        AdminClient::new(Duration::from_secs(5)).unwrap().member(loopback(self.admin), TOKEN)
    }

    fn admin(&self) -> InstanceClient {
        InstanceClient::new(self.member())
    }

    /// None if the manager does not answer.
    pub(crate) async fn report(&self) -> Option<InstanceReport> {
        self.admin().report().await.ok()
    }

    /// None if the manager does not answer.
    pub(crate) async fn contents(&self) -> Option<quartet_client::moves::Contents> {
        self.member().contents().await.ok()
    }

    pub(crate) async fn journal(&self) -> JournalReport {
        let member = self.member();
        until("the manager answers", async || member.journal().await.ok()).await
    }

    /// Waits until it reports this task alone, with at least so many bytes.
    pub(crate) async fn progress(&self, task: LongTask, bytes: u64) -> TaskProgress {
        until(&format!("it reports a {task:?}"), async || {
            let [only] = <[TaskProgress; 1]>::try_from(self.journal().await.progress).ok()?;
            (only.task == task && only.bytes >= Some(bytes)).then_some(only)
        })
        .await
    }

    /// The value of the metric with this name and these labels.
    pub(crate) async fn metric(&self, name: &str) -> Option<f64> {
        let request =
            quartet_client::http().build().unwrap().get(format!("http://{}/metrics", loopback(self.http)));
        let text = request.send().await.ok()?.text().await.ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    pub(crate) async fn is_ready(&self) -> bool {
        let request =
            quartet_client::http().build().unwrap().get(format!("http://{}/readyz", loopback(self.http)));
        request.send().await.is_ok_and(|answer| answer.status().is_success())
    }

    /// Whether PostgreSQL has these certificates.
    pub(crate) async fn has(&self, tls: &Certificates) -> bool {
        let file = |name: &str| std::fs::read_to_string(tls.file(name)).ok();
        let (builder, scheme) = State::read(Mode::Off, |name| Ok(file(name))).unwrap().http();
        let client = AdminClient::with(builder, scheme, Duration::from_secs(5)).unwrap();
        let applied = client.member(loopback(self.admin), TOKEN).security().await;
        applied.ok().map(|applied| applied.revision) == file("revision")
    }

    /// Requests a switchover, as the operator does. False if the manager does not answer.
    pub(crate) async fn drain(&self) -> bool {
        self.admin().drain(&Drain { operation: uuid::Uuid::new_v4() }).await.is_ok()
    }

    /// A session in the database `app` that bypasses the routers.
    pub(crate) async fn superuser(&self) -> Option<Client> {
        connect_as("quartet", INTERNAL_PASSWORD, &[self.port]).await
    }

    pub(crate) async fn has_ended(&mut self) {
        tokio::time::timeout(Duration::from_mins(1), self.process.ended()).await.unwrap();
    }

    pub(crate) async fn serves(&self) -> bool {
        connect(&[self.port]).await.is_some()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            return;
        }

        // Unlike the journal, the log outlasts restarts.
        for copy in self.process.output().lines().filter(|line| line.contains(FULL_COPY)) {
            assert!(self.expected_copies.iter().any(|cause| copy.contains(cause)), "unexpected: {copy}");
        }
    }
}
