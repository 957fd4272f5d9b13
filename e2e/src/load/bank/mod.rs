//! MariaDB's clients of the [bank](quartet_history::bank). They also insert rows with unique IDs. Whatever fails, the
//! total of all balances must not change, and every acknowledged operation must be in the database.
//!
//! Each client has one connection, which it replaces when it breaks. All attempts of an operation use the same ID, so a
//! retry after an unknown outcome has no effect if the first attempt was committed.

mod books;
mod report;
mod worker;

pub use books::{TABLES, check_tables, create_tables};
pub use report::{Operation, Report, Work};
pub use worker::is_conflict;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, Opts, OptsBuilder};

use super::Clients;
use crate::wait::until;
use crate::witness::Application;
use worker::Worker;

pub const ACCOUNTS: u32 = 100;

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
const PACKET_BYTES_MAX: usize = 16 << 20;
const IDLE_SECONDS_MAX: usize = 28_800;

/// Address and credentials of a database.
#[derive(Clone, Debug)]
pub struct Account {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: String,
    /// Records the attempts of a load with this account.
    pub application: Application,
}

impl Account {
    /// Opens a new connection.
    pub async fn connect(&self) -> Result<Conn, mysql_async::Error> {
        self.connect_within(CONNECT_DEADLINE).await
    }

    async fn connect_within(&self, deadline: Duration) -> Result<Conn, mysql_async::Error> {
        let opts = OptsBuilder::default()
            .ip_or_hostname(&self.host)
            .tcp_port(self.port)
            .user(Some(&self.user))
            .pass(Some(&self.password))
            .db_name(Some(&self.database))
            .prefer_socket(Some(false))
            // Set here, so that the client does not query them from the server.
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .wait_timeout(Some(IDLE_SECONDS_MAX));
        let connecting = Conn::new(Opts::from(opts));
        tokio::time::timeout(deadline, connecting).await.unwrap_or_else(|_| Err(connect_timeout()))
    }
}

fn connect_timeout() -> mysql_async::Error {
    std::io::Error::new(std::io::ErrorKind::TimedOut, "no response while connecting").into()
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub workers: u32,
    /// Minimum time from the start of an operation to the start of the client's next one.
    pub pace: Duration,
    /// Pause after each operation of clients that ping first, instead of `pace`. Pooled connections are often idle.
    pub rest: Duration,
    /// Timeout for a new connection. The client then retries.
    pub connect_deadline: Duration,
    /// How long a client retries an operation.
    pub retry_deadline: Duration,
    /// The number of accounts that are used. Fewer accounts cause more conflicts.
    pub accounts: u32,
}

impl Default for Options {
    fn default() -> Self {
        let pace = Duration::from_millis(25);
        Self {
            workers: 8,
            pace,
            rest: pace,
            connect_deadline: CONNECT_DEADLINE,
            retry_deadline: Duration::from_mins(2),
            accounts: ACCOUNTS,
        }
    }
}

/// Runs until stopped.
#[derive(Debug)]
pub struct BankLoad {
    report: Arc<Mutex<Report>>,
    clients: Clients,
    options: Options,
}

impl BankLoad {
    /// Starts the load. The tables must exist on all members.
    pub async fn start(account: &Account, options: Options) -> Result<Self> {
        Self::resume(account, options, Report::default()).await
    }

    /// Continues a stopped load and its report.
    pub async fn resume(account: &Account, options: Options, report: Report) -> Result<Self> {
        let (report, mut clients) = (Arc::new(Mutex::new(report)), Clients::default());
        // IDs continue after those of earlier loads.
        let first = books::next_id(account).await?;
        for number in 0..options.workers {
            let ids = (first + u64::from(number)..).step_by(options.workers as usize);
            let worker = Worker::new(number, account.clone(), options, Arc::clone(&report));
            clients.add(|stop| worker.work(ids, stop));
        }
        Ok(Self { report, clients, options })
    }

    /// Waits until every client has an acknowledged operation that started after this call.
    pub async fn wait_served(&self, deadline: Duration) -> Result<()> {
        let since = Instant::now();
        until("an acknowledged operation of every client", deadline, async || {
            let served = self.with_report(|report| report.clients_served_since(since));
            ensure!(served == self.options.workers as usize, "{served} of {} clients", self.options.workers);
            Ok(())
        })
        .await
    }

    /// Waits until any operation that started after `since` is acknowledged. Returns the time from `since` to then.
    pub async fn writable(&self, since: Instant, deadline: Duration) -> Result<Duration> {
        until("an acknowledged operation of any client", deadline, async || {
            let first = self.with_report(|report| report.first_since(since));
            Ok(first.context("nothing was acknowledged")?.saturating_duration_since(since))
        })
        .await
    }

    /// Reads the current report.
    pub fn with_report<T>(&self, read: impl FnOnce(&Report) -> T) -> T {
        // The report is valid even if a worker has panicked.
        read(&self.report.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Stops all clients after their current operation and returns the report.
    pub async fn stop(mut self) -> Result<Report> {
        self.clients.stop(self.options.retry_deadline + Duration::from_secs(30)).await?;
        Ok(self.with_report(Report::clone))
    }
}
