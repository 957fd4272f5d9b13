//! Clients that compete for locks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quartet_client::lock::{Acquire, Mode as WireMode, Release, Renew};
use quartet_client::{ClientError, SyncClient};
use quartet_history::lock::{Limits, LockAnswer, LockRequest, Mode, check};
use uuid::Uuid;

use super::record::{PAUSE, Record, Report};
use super::{Clients, Stop};
use crate::endpoint::Endpoint;
use crate::wait::until;
use crate::witness::Application;

/// How long clients retry a request in most scenarios.
pub const RETRY_DEADLINE: Duration = Duration::from_secs(20);
/// Short, so that a dead member does not delay the next attempt.
const ATTEMPT_DEADLINE: Duration = Duration::from_secs(3);
/// Longer than any operation of a client with all retries.
const STOP_DEADLINE: Duration = Duration::from_secs(90);
const COMPETITORS: u32 = 3;
const RESOURCES: u32 = 8;
const WAIT_MS: u64 = 500;
const RENEWALS: u32 = 3;

/// Acquires, renews, reads and releases locks until stopped.
#[derive(Debug)]
pub struct LockLoad {
    record: Arc<Record<LockRequest, LockAnswer>>,
    clients: Clients,
}

impl LockLoad {
    pub fn start(application: Application, endpoint: &Endpoint, retry_deadline: Duration) -> Result<Self> {
        let record = Record::new(application);
        let mut clients = Clients::default();
        for number in 0..COMPETITORS * RESOURCES {
            let client = Client {
                number,
                owner: format!("worker-{number}"),
                resource: format!("resource-{}", number % RESOURCES),
                // Separate connections, so that the Service distributes the clients to all members.
                member: endpoint.sync_client()?.timeout(ATTEMPT_DEADLINE),
                retry_deadline,
                ttl_ms: if number.is_multiple_of(4) { 1_500 } else { 15_000 },
                record: Arc::clone(&record),
            };
            clients.add(|stop| client.work(stop));
        }
        Ok(Self { record, clients })
    }

    /// Waits until each resource has been granted after this call.
    pub async fn wait_served(&self, deadline: Duration) -> Result<()> {
        let since = self.record.now_us();
        until("a grant of every resource", deadline, async || {
            let report = self.record.lock();
            let answered = report.answered_since(since);
            let granted = answered.filter(|(_, answer)| matches!(answer, LockAnswer::Granted { .. }));
            let granted: BTreeSet<_> = granted.filter_map(|(done, _)| done.request.resource()).collect();
            ensure!(granted.len() == RESOURCES as usize, "granted: {granted:?}");
            Ok(())
        })
        .await
    }

    /// Stops all clients after their current operation and returns the report.
    pub async fn stop(mut self) -> Result<Report<LockRequest, LockAnswer>> {
        self.clients.stop(STOP_DEADLINE).await?;
        Ok(self.record.lock().clone())
    }
}

struct Client {
    number: u32,
    owner: String,
    resource: String,
    member: SyncClient,
    retry_deadline: Duration,
    /// Some leases expire during a failover, others do not.
    ttl_ms: u64,
    record: Arc<Record<LockRequest, LockAnswer>>,
}

impl Client {
    async fn work(self, stop: Stop) -> Result<()> {
        let mut round = 0_u32;
        while !stop.is_requested() {
            round = round.wrapping_add(1);
            // Mostly exclusive, to detect locks that are granted twice.
            let mode = if round.is_multiple_of(5) { Mode::Shared } else { Mode::Exclusive };
            let (resource, owner, ttl_ms) = (self.resource.clone(), self.owner.clone(), self.ttl_ms);
            let acquire = LockRequest::Acquire { resource, owner, mode, ttl_ms, wait_ms: WAIT_MS };
            let Some(LockAnswer::Granted { token, .. }) = self.perform(acquire).await? else { continue };
            if self.hold(token).await? {
                let (resource, owner) = (self.resource.clone(), self.owner.clone());
                self.perform(LockRequest::Release { resource, owner, token }).await?;
            }
        }
        Ok(())
    }

    /// Renews and reads the lock. Returns false if it was lost.
    async fn hold(&self, token: u64) -> Result<bool> {
        for _ in 0..RENEWALS {
            self.perform(LockRequest::Read { resource: self.resource.clone() }).await?;
            let (resource, owner, ttl_ms) = (self.resource.clone(), self.owner.clone(), self.ttl_ms);
            let renew = LockRequest::Renew { resource, owner, token, ttl_ms };
            if self.perform(renew).await? == Some(LockAnswer::Lost) {
                return Ok(false);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(true)
    }

    async fn perform(&self, request: LockRequest) -> Result<Option<LockAnswer>> {
        let member = self.member.keyed(Uuid::new_v4().to_string());
        self.record
            .perform(self.number, self.retry_deadline, request, |request| ask(member.clone(), request))
            .await
    }
}

/// Sends the request once. Errors that decide the outcome, such as `held`, are answers.
async fn ask(member: SyncClient, request: LockRequest) -> Result<LockAnswer, ClientError> {
    let (answered, codes, refusal) = match request {
        LockRequest::Acquire { resource, owner, mode, ttl_ms, wait_ms } => {
            let mode = if mode == Mode::Shared { WireMode::Shared } else { WireMode::Exclusive };
            let (ttl_ms, wait_ms) = (Some(ttl_ms), Some(wait_ms));
            let answered = member.acquire(&Acquire { resource, owner, mode, ttl_ms, wait_ms }).await;
            let granted = answered.map(|grant| {
                let mode = if grant.mode == WireMode::Shared { Mode::Shared } else { Mode::Exclusive };
                LockAnswer::Granted { token: grant.fencing_token, mode }
            });
            (granted, &["held", "deadlock"][..], LockAnswer::NotGranted)
        }
        LockRequest::Renew { resource, owner, token, ttl_ms } => {
            let renew = Renew { resource, owner, fencing_token: token, ttl_ms: Some(ttl_ms) };
            (member.renew(&renew).await.map(|_| LockAnswer::Renewed), &["lost"][..], LockAnswer::Lost)
        }
        LockRequest::Release { resource, owner, token } => {
            let release = Release { resource, owner, fencing_token: Some(token) };
            (
                member.release(&release).await.map(|_| LockAnswer::Released),
                &["not_held"][..],
                LockAnswer::NotHeld,
            )
        }
        LockRequest::ReleaseOwner { owner } => {
            return member.release_owner(&owner).await.map(|_| LockAnswer::Released);
        }
        LockRequest::Read { resource } => {
            let holders = member.lock(&resource).await?.holders;
            return Ok(LockAnswer::Holders {
                tokens: holders.iter().map(|holder| holder.fencing_token).collect(),
            });
        }
    };
    match answered {
        Err(error) if error.code().is_some_and(|code| codes.contains(&code)) => Ok(refusal),
        other => other,
    }
}

impl Report<LockRequest, LockAnswer> {
    /// Checks the guarantees of locks: never two holders, fencing tokens only increase, no lock expires early.
    pub fn check(&self) -> Result<()> {
        println!(
            "    {} operations, slowest response {:.2?}; errors before retries: {:?}",
            self.answered(),
            self.slowest,
            self.refused()
        );
        ensure!(self.answered() > 0, "the load got no responses");
        let violations = check(&self.history, Limits::default());
        let violations: Vec<_> = violations.iter().map(ToString::to_string).collect();
        ensure!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
        Ok(())
    }

    /// Also fails if an operation got no final response, or an error that is not allowed.
    pub fn all_answered(&self, allowed: &[&str]) -> Result<()> {
        self.check()?;
        self.refused_only_with(allowed)?;
        let unanswered = self.history.len() - self.answered();
        ensure!(unanswered == 0, "{unanswered} operations got no response");
        Ok(())
    }

    fn answered(&self) -> usize {
        self.answered_since(0).count()
    }
}

#[cfg(test)]
mod tests {
    use quartet_history::{Operation, Outcome};

    use super::*;

    fn report(grants: &[(&str, u64)]) -> Report<LockRequest, LockAnswer> {
        let granted = |(at, (owner, token)): (u64, &(&str, u64))| {
            let (mode, owner) = (Mode::Exclusive, (*owner).to_owned());
            let request =
                LockRequest::Acquire { resource: "r".into(), owner, mode, ttl_ms: 10_000, wait_ms: 0 };
            let outcome = Outcome::Answered(LockAnswer::Granted { token: *token, mode });
            Operation { client: 0, start_us: 20 * at, end_us: Some(20 * at + 10), request, outcome }
        };
        let refused = ("503 no_leader".to_owned(), "a request".to_owned());
        Report {
            history: (0..).zip(grants).map(granted).collect(),
            refusals: vec![refused; 2],
            slowest: Duration::ZERO,
        }
    }

    #[test]
    fn two_holders_at_once_are_found() {
        assert!(report(&[("a", 1)]).check().is_ok());
        assert!(report(&[("a", 1), ("b", 2)]).check().is_err());
        assert!(report(&[]).check().is_err(), "an empty report is an error");
    }

    #[test]
    fn errors_are_allowed_by_their_status() {
        assert_eq!(report(&[]).refused(), [("503 no_leader", 2)].into());
        assert!(report(&[]).refused_only_with(&["503"]).is_ok());
        assert!(report(&[]).refused_only_with(&["429", "unreachable"]).is_err());
    }
}
