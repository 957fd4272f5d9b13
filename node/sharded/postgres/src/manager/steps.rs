//! The steps that start, promote, resume and stop PostgreSQL.

use std::time::{Duration, Instant};

use quartet_topology::fence::FenceState;
use quartet_topology::message::{Assignment, Duty, Role};
use tokio_postgres::error::SqlState;

use super::jobs::Jobs;
use super::{Manager, StepError, upstream};
use crate::control::Control;
use crate::decide::{Data, Step};
use crate::reporter::Released;
use crate::server::{Server, kill_all};
use crate::sql::{Local, SqlError, socket};
use crate::streams::{DISCONNECT_CONSUMERS, copies};

/// For the last checkpoint before a shutdown. See [`super::switchover`] for those that may take longer.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(20);
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// If the topology has not named a successor after this time, there is none.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout of the last report, which releases the lease.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A server whose sessions do not end within this time is killed.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns one row for each session of a router that began before this one. Replication continues.
const END_OLD_SESSIONS: &str = "
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND client_addr IS NOT NULL
      AND backend_start < (SELECT backend_start FROM pg_stat_activity WHERE pid = pg_backend_pid())";

impl Manager {
    pub(super) async fn execute(&mut self, step: Step, assignment: &Assignment) -> Result<(), StepError> {
        match (step, upstream(assignment)) {
            (Step::Initialise, _) => self.initialise().await,
            (Step::StartPrimary, _) => self.start_primary(assignment.term),
            (Step::StartStandby, _) => self.start_standby(),
            (Step::Promote, _) => self.promote(assignment).await,
            (Step::Release, _) => {
                self.release(assignment.term).await;
                Ok(())
            }
            (Step::Restart, _) => {
                self.stop().await;
                Ok(())
            }
            (Step::Kill, _) => {
                self.stop_server(false).await;
                Ok(())
            }
            (Step::Rewind | Step::Clone, Some(primary)) => self.resynchronize(step, primary).await,
            (Step::Wait, _)
                if assignment.duty() == Duty::Lead && self.parts.fence.state().has_old_sessions() =>
            {
                self.resume(assignment.term).await
            }
            (Step::Wait | Step::Rewind | Step::Clone, _) => Ok(()),
        }
    }

    fn start_primary(&mut self, term: u64) -> Result<(), StepError> {
        self.record_term(term)?;
        // Processes of a previous manager or a killed server.
        kill_all(&self.parts.volume.pgdata());
        let server = self.parts.fence.start_primary(term, || self.spawn()).ok_or(StepError::NoLease)??;
        self.started(server);
        Ok(())
    }

    fn start_standby(&mut self) -> Result<(), StepError> {
        let data = self.parts.volume.pgdata();
        kill_all(&data);
        if self.parts.volume.data() == Data::Promoting {
            self.parts.volume.make_standby(&data)?;
        }
        if self.streams.is_off {
            self.delete_copies()?;
        }
        let server = self.spawn()?;
        self.started(server);
        Ok(())
    }

    fn record_term(&mut self, term: u64) -> Result<(), StepError> {
        Ok(self.parts.volume.save(|saved| (saved.led, saved.joined) = (term, false))?)
    }

    fn spawn(&self) -> Result<Server, StepError> {
        let parts = &self.parts;
        parts.fence.forget_kill();
        let (options, data) = (&parts.options, parts.volume.pgdata());
        parts.volume.restrict_access().map_err(StepError::Start)?;
        let socket = socket(&options.run_dir, options.listen.port());
        Server::spawn(&parts.children, &parts.programs, &parts.fence, &data, &socket, options.log.as_deref())
            .map_err(StepError::Start)
    }

    fn started(&mut self, server: Server) {
        self.server_number += 1;
        (self.server, self.has_served) = (Some(server), false);
        if let Some((_, since)) = &mut self.following {
            *since = Instant::now();
        }
    }

    async fn promote(&mut self, assignment: &Assignment) -> Result<(), StepError> {
        let term = assignment.term;
        self.record_term(term)?;
        self.parts.volume.save(|saved| saved.promoting = true)?;
        if !self.parts.fence.begin_promotion(term) {
            return Err(StepError::NoLease);
        }

        let started = Instant::now();
        let session = self.parts.local.connect("postgres").await?;
        let promote = format!("{}; SELECT pg_promote(false)", copies::STOP_COPYING);
        session.batch_execute(&promote).await.map_err(SqlError::from)?;
        while session.is_standby().await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let are_ended = assignment.streams.as_ref().is_none_or(|streams| streams.are_ended);
        copies::drop_promoted(&session, are_ended).await?;
        // Earlier probes report a standby.
        self.server_number += 1;
        self.parts.volume.save(|saved| saved.promoting = false)?;
        tracing::info!(term, took_ms = started.elapsed().as_millis(), "promoted");
        Ok(())
    }

    /// Lets a primary that was paused serve in a later term.
    async fn resume(&mut self, term: u64) -> Result<(), StepError> {
        self.record_term(term)?;
        // The standbys of this term cover no writes yet.
        self.jobs = Jobs::default();
        self.update_facts();

        match tokio::time::timeout(RESUME_TIMEOUT, end_old_sessions(&self.parts.local)).await {
            Ok(ended) => {
                ended?;
                self.parts.fence.change(|fence| fence.record_ended_sessions(term));
                tracing::info!(term, "resumed");
            }
            Err(_) if self.parts.fence.state().is_paused() => return Err(StepError::NoLease),
            Err(_) => {
                tracing::warn!("the sessions of the last term do not end, killing PostgreSQL");
                self.stop_server(false).await;
            }
        }
        Ok(())
    }

    /// Shuts down and releases the lease, so that a standby can take over. The shutdown sends all WAL to the standbys.
    /// Returns the time of the release; the next report contains it.
    async fn release(&mut self, term: u64) -> Instant {
        self.stop().await;
        let control = self.control().await.filter(|control| control.shut_down);
        let (timeline, position) = control.map_or((0, 0), |control| (control.timeline, control.checkpoint));
        let at = Released { term, timeline, position };
        self.parts.fence.change(FenceState::revoke);
        let released = Instant::now();
        self.parts.facts.send_modify(|facts| (facts.released, facts.server) = (Some(at), None));
        released
    }

    /// Shuts down the server if it accepts connections, else kills it.
    pub(super) async fn stop(&mut self) {
        self.parts.fence.change(FenceState::begin_shutdown);
        let serves = self.parts.status.borrow().server == self.current_server();
        let role = self.parts.status.borrow().probe.role;
        if serves && role == Role::Primary {
            // Makes the checkpoint of the shutdown shorter, during which no client is served.
            let checkpoint = async { self.parts.local.connect("postgres").await?.checkpoint().await };
            if let Ok(Err(error)) = tokio::time::timeout(CHECKPOINT_TIMEOUT, checkpoint).await {
                tracing::warn!(error = error.text(), "checkpoint before the shutdown failed");
            }
            self.disconnect_consumers().await;
        }
        self.stop_server(serves && role != Role::Stopped).await;
    }

    async fn disconnect_consumers(&self) {
        if !self.keeps_streams() {
            return;
        }
        let disconnect = async {
            let session = self.parts.local.connect("postgres").await?;
            Ok::<_, SqlError>(session.batch_execute(DISCONNECT_CONSUMERS).await?)
        };
        if let Ok(Err(error)) = tokio::time::timeout(DISCONNECT_TIMEOUT, disconnect).await {
            tracing::warn!(error = error.text(), "cannot end the change streams before the shutdown");
        }
    }

    async fn stop_server(&mut self, cleanly: bool) {
        let data = self.parts.volume.pgdata();
        match &mut self.server {
            Some(server) if cleanly || server.is_stopping() => server.stop(&data).await,
            Some(server) => server.kill(&data).await,
            // An interrupted `pg_rewind` may have left a server.
            None => kill_all(&data),
        }
        self.server = None;
        self.parts.fence.change(FenceState::record_exit);
    }

    pub(super) async fn control(&self) -> Option<Control> {
        Control::read(&self.parts.programs, &self.parts.children, &self.parts.volume.pgdata()).await
    }

    /// Stops the instance after another one has taken over, if there is one.
    pub(super) async fn shut_down(mut self) {
        tracing::info!("stopping");
        let started = Instant::now();
        self.is_stopping = true;
        self.update_facts();
        let mut stops = self.parts.stops.clone();
        let limit = self.parts.options.drain_timeout;
        tokio::select! {
            _ = tokio::time::timeout(limit, self.wait_for_successor(started)) => {}
            _ = stops.wait_for(|stops| *stops > 1) => {}
        }
        let leads = self.parts.status.borrow().assignment.lease_ms > 0;
        let term = self.parts.status.borrow().assignment.term;
        if leads && matches!(self.parts.volume.data(), Data::Primary | Data::Standby | Data::Promoting) {
            let released = self.release(term).await;
            let reported = self.parts.status.wait_for(|status| status.at.is_some_and(|at| at > released));
            let _ = tokio::time::timeout(REPORT_TIMEOUT, reported).await;
        } else {
            self.stop().await;
        }
        tracing::info!("stopped");
    }

    /// A primary waits for a successor, if there can be one. A standby waits until no writes need it.
    async fn wait_for_successor(&mut self, started: Instant) {
        loop {
            {
                let status = self.parts.status.borrow_and_update();
                let assignment = &status.assignment;
                let goes = match assignment.duty() {
                    _ if !status.stopping => self.server.is_none(),
                    Duty::Lead if status.probe.role == Role::Primary => started.elapsed() > SUCCESSOR_TIMEOUT,
                    Duty::Follow => !upstream(assignment).is_some_and(|primary| primary.awaits),
                    _ => true,
                };
                if goes {
                    return;
                }
            }
            if self.parts.status.changed().await.is_err() {
                return;
            }
        }
    }
}

async fn end_old_sessions(local: &Local) -> Result<(), SqlError> {
    let session = match local.connect("postgres").await {
        // A server that is still recovering has no sessions.
        Err(SqlError::Postgres(error)) if error.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => {
            return Ok(());
        }
        other => other?,
    };

    while session.execute(END_OLD_SESSIONS, &[]).await? > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
