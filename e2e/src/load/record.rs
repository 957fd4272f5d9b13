//! Records all requests and responses of a SyncCluster's clients.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quartet_client::ClientError;
use quartet_history::{Operation, Outcome};

use crate::witness::Application;

/// Enough for hours of load.
const OPERATIONS_MAX: usize = 5_000_000;
/// Before a retry.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// Shared by the clients of one load.
#[derive(Debug)]
pub(super) struct Record<Q, A> {
    began: Instant,
    application: Application,
    report: Mutex<Report<Q, A>>,
}

/// All operations, and the errors before their outcomes.
#[derive(Clone, Debug)]
pub struct Report<Q, A> {
    pub history: Vec<Operation<Q, A>>,
    /// Kind (`503 no_leader`, `unreachable`, …) and details of each error. Decisions such as `held` are not errors.
    pub refusals: Vec<(String, String)>,
    /// The duration of the slowest successful attempt.
    pub slowest: Duration,
}

impl<Q: Clone + Debug, A: Clone> Record<Q, A> {
    pub(super) fn new(application: Application) -> Arc<Self> {
        let nothing = Report { history: Vec::new(), refusals: Vec::new(), slowest: Duration::ZERO };
        Arc::new(Self { began: Instant::now(), application, report: Mutex::new(nothing) })
    }

    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Report<Q, A>> {
        // The report is valid even if a client has panicked.
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries a request until the outcome is known or `retry_deadline` has passed. Needs an idempotency key.
    pub(super) async fn perform<F: Future<Output = Result<A, ClientError>>>(
        &self,
        client: u32,
        retry_deadline: Duration,
        request: Q,
        ask: impl Fn(Q) -> F,
    ) -> Result<Option<A>> {
        let (began, start_us) = (Instant::now(), self.now_us());
        let mut may_be_applied = false;
        let outcome = loop {
            let (asked, at_us) = (Instant::now(), self.now_us());
            let answered = self.application.attempt(ask(request.clone()), Result::is_ok).await;
            let took = asked.elapsed();
            let error = match answered {
                Ok(answer) => {
                    let mut report = self.lock();
                    report.slowest = report.slowest.max(took);
                    break Outcome::Answered(answer);
                }
                Err(error) => error,
            };
            let which = format!("{request:?}, sent at {at_us} us, failed after {took:?}");
            self.lock().refusals.push((name(&error), which));
            may_be_applied |= !error.is_certainly_not_applied();
            if !error.is_retryable() || began.elapsed() > retry_deadline {
                break if may_be_applied { Outcome::Unknown } else { Outcome::Failed };
            }
            tokio::time::sleep(PAUSE).await;
        };
        let end_us = (!matches!(outcome, Outcome::Unknown)).then(|| self.now_us());
        let operation = Operation { client, start_us, end_us, request, outcome };
        let answer = operation.answer().cloned();
        let mut report = self.lock();
        ensure!(report.history.len() < OPERATIONS_MAX, "the history of the load is full");
        report.history.push(operation);
        Ok(answer)
    }
}

impl<Q, A> Report<Q, A> {
    /// Answered operations that started after `since_us`, with their answers.
    pub(super) fn answered_since(&self, since_us: u64) -> impl Iterator<Item = (&Operation<Q, A>, &A)> {
        let recent = self.history.iter().filter(move |operation| operation.start_us >= since_us);
        recent.filter_map(|operation| Some((operation, operation.answer()?)))
    }

    /// Fails if an attempt got an error that does not begin with an allowed text. `503` allows all its codes.
    pub fn refused_only_with(&self, allowed: &[&str]) -> Result<()> {
        let is_allowed = |how: &str| allowed.iter().any(|allowed| how.starts_with(allowed));
        let others: Vec<_> = self.refusals.iter().filter(|(how, _)| !is_allowed(how)).collect();
        let first = &others[..others.len().min(12)];
        ensure!(others.is_empty(), "{} errors that are not allowed: {first:#?}", others.len());
        Ok(())
    }

    /// The number of errors of each kind.
    pub(super) fn refused(&self) -> BTreeMap<&str, usize> {
        let mut times = BTreeMap::new();
        for (how, _) in &self.refusals {
            *times.entry(how.as_str()).or_default() += 1;
        }
        times
    }
}

fn name(error: &ClientError) -> String {
    match error {
        ClientError::Refused { status, body } => format!("{status} {}", body.error.code),
        ClientError::Unreachable { .. } => "unreachable".to_owned(),
        ClientError::NoAnswer { source, .. } if source.is_timeout() => {
            "no response before the deadline".to_owned()
        }
        ClientError::NoAnswer { .. } => "no response, connection lost".to_owned(),
        ClientError::Unreadable { status, .. } => format!("{status} unreadable"),
        ClientError::Address { .. } | ClientError::Credentials(_) | ClientError::Client(_) => {
            "not sent".to_owned()
        }
    }
}
