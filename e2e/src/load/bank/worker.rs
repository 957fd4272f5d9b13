//! One client. Repeats each operation until its outcome is known.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use quartet_history::bank::Transfer;

use super::super::Stop;
use super::report::{NO_MEMBER, pings_first};
use super::{Account, Operation, Options, Report, Work, connect_timeout};

/// Timeout of one attempt. The client then closes the connection.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(15);
/// Pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(20);
/// Slower statements are recorded.
const LONG: Duration = Duration::from_millis(100);

/// Error codes of MariaDB.
const DUPLICATE: u16 = 1062;
/// Deadlock, lock wait timeout, and a row that changed since it was read. Another client's transaction goes first.
const CONFLICTS: [u16; 3] = [DEADLOCK, 1205, 1020];
const DEADLOCK: u16 = 1213;

pub(super) struct Worker {
    number: u32,
    account: Account,
    options: Options,
    report: Arc<Mutex<Report>>,
    connection: Option<Connection>,
    /// Start and events of the current operation.
    began: Instant,
    events: Vec<(Duration, String)>,
}

struct Connection {
    conn: Conn,
    /// The member that serves this connection.
    member: String,
}

/// The result of an attempt. After an error, the next attempt finds out whether it was committed.
#[derive(Debug)]
enum Attempt {
    Done,
    /// Rolled back because of another client's transaction.
    Conflict,
    /// The server returned an error. The connection still works.
    Refused(String),
    /// The connection broke.
    Lost(String),
}

impl Worker {
    pub(super) fn new(number: u32, account: Account, options: Options, report: Arc<Mutex<Report>>) -> Self {
        Self { number, account, options, report, connection: None, began: Instant::now(), events: vec![] }
    }

    pub(super) async fn work(mut self, ids: impl Iterator<Item = u64>, stop: Stop) -> Result<()> {
        let Options { pace, rest, .. } = self.options;
        for (turn, id) in ids.enumerate() {
            let next = if pings_first(self.number) { Instant::now() + rest } else { self.began + pace };
            tokio::time::sleep_until(next.into()).await;
            if stop.is_requested() {
                break;
            }
            let work = if turn % 2 == 0 { Work::Transfer } else { Work::Entry };
            self.operate(id, work).await?;
        }
        if let Some(Connection { conn, .. }) = self.connection {
            conn.disconnect().await.ok();
        }
        Ok(())
    }

    async fn operate(&mut self, id: u64, work: Work) -> Result<()> {
        self.began = Instant::now();
        let found_closed = if pings_first(self.number) { self.ping().await } else { None };
        let (mut lost, mut refused, mut acknowledged) = (vec![], 0, false);
        let application = self.account.application.clone();
        let is_served = |attempt: &Attempt| matches!(attempt, Attempt::Done | Attempt::Conflict);
        while self.began.elapsed() < self.options.retry_deadline {
            match application.attempt(Box::pin(self.attempt(id, work)), is_served).await {
                Attempt::Done => {
                    acknowledged = true;
                    break;
                }
                Attempt::Conflict => {
                    self.with_report(|report| report.conflicts += 1);
                    self.note("conflict".to_owned());
                    continue;
                }
                Attempt::Refused(why) => {
                    refused += 1;
                    self.error(why);
                }
                Attempt::Lost(why) => {
                    let broken = self.connection.take();
                    lost.push(broken.map_or_else(|| NO_MEMBER.to_owned(), |broken| broken.member));
                    self.error(why);
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        let (client, began, ended) = (self.number, self.began, Instant::now());
        let events = std::mem::take(&mut self.events);
        let operation =
            Operation { client, id, work, began, ended, acknowledged, found_closed, lost, refused, events };
        let member = self.connection.as_ref().map(|connection| connection.member.as_str());
        self.with_report(|report| report.add(operation, member))
    }

    /// Checks the connection. If it is closed, drops it and returns its member.
    async fn ping(&mut self) -> Option<String> {
        let response = tokio::time::timeout(ATTEMPT_DEADLINE, self.connection.as_mut()?.conn.ping()).await;
        if matches!(response, Ok(Ok(()))) {
            return None;
        }
        self.note("the connection was closed".to_owned());
        self.connection.take().map(|closed| closed.member)
    }

    async fn attempt(&mut self, id: u64, work: Work) -> Attempt {
        if let Err(error) = self.connect().await {
            return Attempt::Lost(format!("connect: {}", kind(&error)));
        }
        let (accounts, mut slow) = (self.options.accounts, Slow(self.began, &mut self.events));
        let Some(Connection { conn, .. }) = &mut self.connection else {
            return Attempt::Lost("not connected".to_owned());
        };
        let attempt = async {
            let done = match work {
                Work::Entry => slow.watch("INSERT", entry(conn, id)).await,
                Work::Transfer => transfer(conn, id, accounts, &mut slow).await,
            };
            match classify(done) {
                failed @ (Attempt::Conflict | Attempt::Refused(_)) => {
                    match is_over(conn.query_drop("ROLLBACK").await) {
                        Ok(()) => failed,
                        Err(why) => Attempt::Lost(format!("ROLLBACK: {why}")),
                    }
                }
                ended => ended,
            }
        };
        let ended = tokio::time::timeout(ATTEMPT_DEADLINE, attempt).await;
        ended.unwrap_or_else(|_| Attempt::Lost("no response".to_owned()))
    }

    async fn connect(&mut self) -> Result<(), Error> {
        if self.connection.is_none() {
            let mut conn = self.account.connect_within(self.options.connect_deadline).await?;
            let asked = conn.query_first("SELECT @@wsrep_node_name");
            let member = tokio::time::timeout(ATTEMPT_DEADLINE, asked).await;
            let member: String = member.unwrap_or_else(|_| Err(connect_timeout()))?.unwrap_or_default();
            self.note(format!("connected to {member}"));
            self.connection = Some(Connection { conn, member });
        }
        Ok(())
    }

    fn error(&mut self, why: String) {
        self.note(why.clone());
        self.with_report(|report| *report.errors.entry(why).or_default() += 1);
    }

    fn note(&mut self, what: String) {
        self.events.push((self.began.elapsed(), what));
    }

    fn with_report<T>(&self, change: impl FnOnce(&mut Report) -> T) -> T {
        change(&mut self.report.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Records slow statements in an operation's events. The first field is the operation's start.
struct Slow<'a>(Instant, &'a mut Vec<(Duration, String)>);

impl Slow<'_> {
    async fn watch<T>(&mut self, what: &str, statement: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let done = statement.await;
        let took = began.elapsed();
        if took >= LONG {
            self.1.push((self.0.elapsed(), format!("{what} took {took:.2?}")));
        }
        done
    }
}

async fn entry(conn: &mut Conn, id: u64) -> Result<(), Error> {
    match conn.exec_drop("INSERT INTO entries (id) VALUES (?)", (id,)).await {
        // An earlier attempt was committed without a response.
        Err(Error::Server(error)) if error.code == DUPLICATE => Ok(()),
        other => other,
    }
}

/// If a rollback fails, the connection must be closed: START TRANSACTION would commit the open transaction.
fn is_over(rolled_back: Result<(), Error>) -> Result<(), String> {
    match rolled_back {
        Ok(()) => Ok(()),
        // The server has already rolled back.
        Err(Error::Server(error)) if error.code == DEADLOCK => Ok(()),
        Err(error) => Err(kind(&error)),
    }
}

/// Accounts and amount are derived from the ID, so that all attempts are the same.
async fn transfer(conn: &mut Conn, id: u64, accounts: u32, slow: &mut Slow<'_>) -> Result<(), Error> {
    let transfer @ Transfer { source, target, amount, .. } = Transfer::new(id, accounts);
    slow.watch("START TRANSACTION", conn.query_drop("START TRANSACTION")).await?;
    let record = "INSERT INTO transfers (id, source, target, amount) VALUES (?, ?, ?, ?)";
    match slow.watch("INSERT", conn.exec_drop(record, (id, source, target, amount))).await {
        Err(Error::Server(error)) if error.code == DUPLICATE => return conn.query_drop("ROLLBACK").await,
        other => other?,
    }
    let pay = "UPDATE accounts SET balance = balance + ? WHERE id = ?";
    for leg in transfer.legs() {
        slow.watch("UPDATE", conn.exec_drop(pay, (leg.amount, leg.account))).await?;
    }
    slow.watch("COMMIT", conn.query_drop("COMMIT")).await
}

fn classify(done: Result<(), Error>) -> Attempt {
    match done {
        Ok(()) => Attempt::Done,
        Err(error) if is_conflict(&error) => Attempt::Conflict,
        Err(Error::Server(error)) => Attempt::Refused(format!("{} {}", error.code, error.message)),
        Err(error) => Attempt::Lost(kind(&error)),
    }
}

/// Whether the transaction can be repeated immediately.
pub fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Server(error) if CONFLICTS.contains(&error.code))
}

/// The error without variable details, so that equal errors can be counted.
fn kind(error: &Error) -> String {
    match error {
        Error::Io(mysql_async::IoError::Io(error)) => format!("{:?}", error.kind()),
        Error::Server(error) => format!("{} {}", error.code, error.message),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_not_an_error() {
        let server = |code| {
            let (message, state) = (String::new(), String::new());
            classify(Err(Error::Server(mysql_async::ServerError { code, message, state })))
        };
        assert!(matches!(server(1213), Attempt::Conflict));
        assert!(matches!(server(1047), Attempt::Refused(_)));
        let broken = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(matches!(classify(Err(broken.into())), Attempt::Lost(why) if why == "ConnectionReset"));
    }
}
