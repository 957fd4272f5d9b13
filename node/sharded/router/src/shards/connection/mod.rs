//! A connection to one PostgreSQL instance.
//!
//! No wait is without end: it ends when the instance loses its role, and passes on a client's request to cancel.

mod begin;
mod catalog_check;
mod copy;
mod error;
mod idle;
mod incoming;
mod lease;
mod login;
mod pipeline;
mod table_locks;

use std::borrow::Cow;
use std::collections::HashSet;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use begin::Begin;
use bytes::{Bytes, BytesMut};
pub(crate) use catalog_check::CatalogCheck;
pub(crate) use error::{QueryError, Result, outcome_unknown, transaction_lost};
use idle::STOP_IDLE_TIMER;
pub(crate) use incoming::Incoming;
use lease::LeaseCheck;
pub(crate) use login::{Credentials, keep_alive};
use postgres_protocol::message::frontend;
use quartet_pgwire::{Backend, Bind, Field, Frame, Reader, Subject, TransactionStatus, field_of};
use quartet_security::WriteHalf;
pub(crate) use table_locks::{end_try, lock_on_each};
use tokio::io::AsyncWriteExt;
use tokio::time::{Sleep, sleep, timeout};

use crate::control::interrupts::Interrupts;
use crate::shards::findings::Reporter;
use crate::shards::topology::{Role, Target, Topology};

/// How often a wait checks the topology, and repeats a request to cancel.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);
const PREPARED_LIMIT: usize = 500;
const NOTICES_LIMIT: usize = 1000;

#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct ServerConnection {
    pub(crate) target: Target,
    pub(crate) topology: Topology,
    pub(crate) incoming: Arc<Incoming>,
    writer: WriteHalf,
    lease: LeaseCheck,
    /// The ID and the secret of the server process.
    pub(crate) process: (u32, u32),
    /// Settings that PostgreSQL has reported.
    pub(crate) parameters: Vec<(String, String)>,
    /// Notices of [`Self::rows`].
    pub(crate) notices: Vec<Frame>,
    /// Numbers of the statements that are prepared on this connection.
    pub(crate) prepared: HashSet<u64>,
    /// Those of them whose rows can be passed on without a description.
    pub(crate) described: HashSet<u64>,
    /// Names of portals that may be open.
    portals: Vec<(String, Weak<str>)>,
    /// Version of the session's settings that this connection has.
    pub(crate) settings: u64,
    /// The fingerprint of the catalog of its last statement.
    catalog: Option<u64>,
    pub(crate) interrupts: Interrupts,
    /// Only for the connections of clients.
    pub(crate) reporter: Option<Arc<Reporter>>,
    canceled: Option<Instant>,
    /// Requests that are sent together with the next one.
    queued: BytesMut,
    /// The rest of a request that is written while its response is read.
    unsent: Option<Bytes>,
    /// Responses that have not ended. All but the last are skipped.
    unread: usize,
    /// The error of the response that is being read.
    failure: Option<QueryError>,
    in_transaction: bool,
    /// Each request is followed by [`STOP_IDLE_TIMER`], so PostgreSQL does not close the connection for being idle.
    pub(crate) keep_open: bool,
    /// The value of [`Self::keep_open`] between transactions.
    keeps_session: bool,
    /// A BEGIN that PostgreSQL has not confirmed yet.
    begin: Option<Begin>,
    /// When a wait next checks the topology. One timer for all waits, because most are much shorter.
    watch: Pin<Box<Sleep>>,
    /// Its transaction is known to have changed rows, and to have no deferred triggers.
    pub(crate) has_written: bool,
    broken: bool,
    /// The shard has reported DDL of stored code, or any DDL if it is the only one, since this was last cleared.
    pub(crate) has_defined: bool,
    /// The version in the last [`CatalogCheck`].
    checked_version: u64,
    /// What a check has found since this was last cleared.
    pub(crate) newer_version: Option<u64>,
    /// The version of the catalog that a replica is known to have reached.
    pub(crate) replayed_version: Option<u64>,
}

impl ServerConnection {
    /// Sends a request that ends with Sync or is a Query. Unread responses to earlier ones are skipped.
    pub(crate) async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.begin_request().await?;
        if self.queued.is_empty() {
            return self.write(request).await;
        }
        let mut queued = self.queued.split();
        queued.extend_from_slice(request);
        self.write(&queued).await
    }

    async fn begin_request(&mut self) -> io::Result<()> {
        self.confirm_sent_begin().await?;
        self.unread += 1;
        for (name, _) in self.portals.extract_if(.., |(_, user)| user.strong_count() == 0) {
            frontend::close(Subject::Portal.into(), &name, &mut self.queued)?;
        }
        Ok(())
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.broken |= self.unsent.take().is_some_and(|rest| !rest.is_empty());
        // It stays set if the future is dropped after a part was written.
        if std::mem::replace(&mut self.broken, true) {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the connection was closed"));
        }
        let bytes: Cow<'_, [u8]> =
            if self.keep_open { [bytes, STOP_IDLE_TIMER].concat().into() } else { bytes.into() };
        tokio::select! {
            biased;
            written = write_flushed(&mut self.writer, &bytes) => written?,
            lost = async { Box::pin(self.topology.until_lost(&self.target, WATCH_INTERVAL)).await } => return Err(lost),
        }
        self.broken = false;
        Ok(())
    }

    /// Runs a statement before the next request, without waiting for it. If it fails, its transaction has failed.
    pub(crate) fn queue(&mut self, sql: &str) -> io::Result<()> {
        frontend::query(sql, &mut self.queued)?;
        self.unread += 1;
        Ok(())
    }

    /// PL/pgSQL keeps its plans when a column gets another type, and then fails until the client connects again. That would
    /// not help a client of the pool.
    pub(crate) fn forget_old_plans(&mut self, catalog: u64) {
        if self.catalog.replace(catalog).is_some_and(|last| last != catalog) {
            // Fails only for a zero byte in the text.
            let _ = self.queue("DISCARD PLANS");
        }
    }

    /// The plans that are made until the next [`Self::forget_old_plans`] must not be used after it.
    pub(crate) fn distrust_plans(&mut self) {
        self.catalog = Some(0);
    }

    /// Closes a prepared statement.
    pub(crate) fn close(&mut self, number: u64) {
        self.described.remove(&number);
        if self.prepared.remove(&number) {
            self.close_named(&format!("q{number}"));
        }
    }

    /// Prepares a statement under a name of the client. The caller must close it.
    pub(crate) async fn prepare_as(&mut self, name: &str, sql: &str, types: Vec<u32>) -> Result<()> {
        if let Some(number) = name.strip_prefix('q').and_then(|number| number.parse().ok()) {
            self.close(number);
        }
        let mut request = BytesMut::new();
        frontend::parse(name, sql, types, &mut request)?;
        frontend::sync(&mut request);
        self.send(&request).await?;
        self.skip_responses().await
    }

    pub(crate) fn close_named(&mut self, name: &str) {
        // Fails only for a zero byte in the name.
        let _ = frontend::close(Subject::Statement.into(), name, &mut self.queued);
    }

    /// Reads the responses to all requests so far. PostgreSQL takes no large request while it sends one.
    pub(crate) async fn skip_responses(&mut self) -> Result<()> {
        if self.unread > 0 {
            self.confirm_sent_begin().await?;
            let queued = self.queued.split();
            self.write(&queued).await?;
            while self.next_message().await?.is_some() {}
        }
        Ok(())
    }

    pub(crate) fn close_portal(&mut self, name: &str) -> io::Result<()> {
        frontend::close(Subject::Portal.into(), name, &mut self.queued)
    }

    /// Closes the portal with the first request after its name was dropped.
    pub(crate) fn close_portal_after(&mut self, name: &Arc<str>) {
        self.portals.push((name.to_string(), Arc::downgrade(name)));
    }

    /// Closes the connection. PostgreSQL then rolls back its transaction.
    pub(crate) async fn abandon(&mut self) {
        self.broken = true;
        self.writer.shutdown().await.ok();
    }

    /// Cancels a running statement without waiting for its end. The connection must not be used again.
    pub(crate) async fn cancel_statement(&mut self) {
        if self.unread > 0 && self.is_open() {
            timeout(CANCEL_TIMEOUT, cancel(&self.target.address, self.process)).await.ok();
        }
    }

    /// The next message of any kind.
    pub(crate) async fn next(&mut self) -> io::Result<Frame> {
        let frame = self.receive_under_lease().await;
        self.broken |= frame.is_err();
        frame
    }

    async fn receive(&mut self) -> io::Result<Frame> {
        if let Some(frame) = self.incoming.buffered()? {
            return Ok(frame);
        }
        let lost = async {
            self.watch.as_mut().await;
            self.watch.as_mut().reset((Instant::now() + WATCH_INTERVAL).into());
            // Rare steps are boxed, because each statement copies this future many times.
            Box::pin(self.topology.until_lost(&self.target, WATCH_INTERVAL)).await
        };
        tokio::pin!(lost);
        loop {
            let is_canceled = self.interrupts.reason().is_some();
            // Repeated, because PostgreSQL ignores a request that arrives before the statement.
            if is_canceled && self.canceled.is_none_or(|last| last.elapsed() >= WATCH_INTERVAL) {
                Box::pin(timeout(CANCEL_TIMEOUT, cancel(&self.target.address, self.process))).await.ok();
                self.canceled = Some(Instant::now());
            }
            tokio::select! {
                biased;
                written = pipeline::write_rest(&mut self.writer, &mut self.unsent) => written?,
                frame = self.incoming.next() => return frame?.ok_or_else(|| {
                    io::Error::new(io::ErrorKind::UnexpectedEof, format!("{} closed the connection", self.target.address))
                }),
                lost = &mut lost => return Err(lost),
                _ = self.interrupts.raised(), if !is_canceled => {}
                () = async { Box::pin(sleep(WATCH_INTERVAL)).await }, if is_canceled => {}
            }
        }
    }

    /// Returns the next message of the last response, `None` at its end. An error of PostgreSQL is returned only at the
    /// end, so that no messages are left for the next response.
    pub(crate) async fn next_message(&mut self) -> Result<Option<Frame>> {
        if self.begin.is_some() {
            Box::pin(self.confirm_begin()).await?;
        }
        loop {
            let frame = self.next().await?;
            if matches!(frame.tag, Backend::ErrorResponse | Backend::NoticeResponse)
                && self.note_report(&frame)
            {
                continue;
            }

            match frame.tag {
                Backend::ParameterStatus => self.set_parameter(frame.body)?,
                Backend::ErrorResponse if self.failure.is_none() => {
                    let error = self.failure.insert(QueryError::Postgres(frame.body));
                    if let Some(reporter) = &self.reporter {
                        reporter.statement_failed(self.target.shard, error);
                    }
                }
                Backend::ReadyForQuery => {
                    let status = TransactionStatus::from(Reader::new(frame.body).u8()?);
                    self.in_transaction = status != TransactionStatus::Idle;
                    self.has_written &= self.in_transaction;
                    self.unread = self.unread.saturating_sub(1);
                    if self.unread == 0 {
                        if self.keeps_session && !self.keep_open && !self.in_transaction {
                            Box::pin(self.keep_session(true)).await;
                        }
                        return self.failure.take().map_or(Ok(None), Err);
                    }
                    // The error of a skipped response is the cause of later ones in its transaction.
                    self.failure.take_if(|_| status != TransactionStatus::Failed);
                }
                Backend::NoticeResponse if field_of(&frame.body, Field::Schema) == "quartet" => {
                    self.has_defined = true;
                }
                _ if self.unread > 1 => {}
                // PostgreSQL only warns if it has stopped waiting for a replica.
                Backend::NoticeResponse if field_of(&frame.body, Field::Routine) == "SyncRepWaitForLSN" => {
                    self.failure = Some(
                        outcome_unknown(self.target.shard, "no replica has confirmed the commit").into(),
                    );
                }
                Backend::ErrorResponse => {}
                _ => return Ok(Some(frame)),
            }
        }
    }

    fn set_parameter(&mut self, body: Bytes) -> Result<()> {
        let mut body = Reader::new(body);
        let (name, value) = (body.text()?, body.text()?);
        self.parameters.retain(|(known, _)| *known != name);
        self.parameters.push((name, value));
        Ok(())
    }

    /// Whether the connection is still open, as far as this side knows.
    pub(crate) fn is_open(&mut self) -> bool {
        !self.broken && self.incoming.is_open()
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.incoming.is_outdated(&self.topology.security)
    }

    /// Whether an unused connection can be used again.
    pub(crate) fn is_reusable(&mut self) -> bool {
        self.is_open() && !self.is_outdated()
    }

    /// Whether another session can use it. A request to cancel may still be on its way.
    pub(crate) fn can_be_shared(&self) -> bool {
        !self.broken && !self.is_busy() && self.canceled.is_none()
    }

    /// Closes prepared statements if there are too many, because each needs memory in the server.
    pub(crate) fn make_room(&mut self) {
        while self.prepared.len() >= PREPARED_LIMIT
            && let Some(number) = self.prepared.iter().copied().find(|number| *number != 0)
        {
            self.close(number);
        }
    }

    /// Whether a transaction may be open.
    pub(crate) fn is_busy(&self) -> bool {
        self.in_transaction || self.unread > 0
    }

    /// Whether no other instance has been the shard's primary so far. Waits if the router's view is out of date.
    pub(crate) async fn is_still_primary(&self) -> bool {
        self.target.role == Role::Primary && self.topology.confirm(&self.target).await
    }

    /// Runs statements without parameters and returns the rows as text, with an empty string for NULL.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>> {
        self.begin_query(sql).await?;
        Ok(self.rows().await?.0)
    }

    /// The first column of the last row. Empty if there is none.
    pub(crate) async fn value(&mut self, sql: &str) -> Result<String> {
        Ok(self.query(sql).await?.pop().and_then(|row| row.into_iter().next()).unwrap_or_default())
    }

    /// Returns the command tag.
    pub(crate) async fn command(&mut self, sql: &str) -> Result<String> {
        self.begin_query(sql).await?;
        Ok(self.rows().await?.1)
    }

    pub(crate) async fn begin_query(&mut self, sql: &str) -> io::Result<()> {
        let mut out = BytesMut::new();
        frontend::query(sql, &mut out)?;
        self.send(&out).await
    }

    pub(crate) fn keep_notice(&mut self, notice: Frame) {
        if self.notices.len() < NOTICES_LIMIT {
            self.notices.push(notice);
        }
    }

    /// The rows of the response and its last command tag.
    pub(crate) async fn rows(&mut self) -> Result<(Vec<Vec<String>>, String)> {
        let text = |value: Option<Bytes>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
        let (mut rows, mut tag) = (Vec::new(), String::new());
        while let Some(frame) = self.next_message().await? {
            match frame.tag {
                Backend::DataRow => {
                    rows.push(Reader::new(frame.body).list(Reader::value)?.into_iter().map(text).collect());
                }
                Backend::CommandComplete => tag = Reader::new(frame.body).text()?,
                Backend::NoticeResponse => self.keep_notice(frame),
                _ => {}
            }
        }
        Ok((rows, tag))
    }
}

/// Runs statements on all instances in parallel, and returns [`ServerConnection::value`] of each.
pub(crate) async fn value_on_each(instances: &mut [&mut ServerConnection], sql: &str) -> Result<Vec<String>> {
    let values = futures::future::join_all(instances.iter_mut().map(|instance| instance.value(sql))).await;
    values.into_iter().collect()
}

pub(crate) async fn on_each(instances: &mut [&mut ServerConnection], sql: &str) -> Result<()> {
    value_on_each(instances, sql).await.map(drop)
}

pub(crate) async fn write_flushed(writer: &mut WriteHalf, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Adds the messages that run a statement once.
pub(crate) fn put_step(sql: &str, types: &[u32], bind: &Bind, out: &mut BytesMut) -> io::Result<()> {
    frontend::parse("", sql, types.iter().copied(), out)?;
    bind.write(out, "");
    frontend::execute("", 0, out)
}

async fn cancel(address: &str, (process, secret): (u32, u32)) -> io::Result<u64> {
    let mut out = BytesMut::new();
    frontend::cancel_request(process.cast_signed(), secret.cast_signed(), &mut out);
    let mut stream = login::dial(address).await?;
    stream.write_all(&out).await?;
    // PostgreSQL closes the connection after it has sent the signal.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}
