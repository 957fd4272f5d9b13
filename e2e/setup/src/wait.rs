//! Waits for conditions by polling, with a deadline. Replaces fixed sleeps.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

const PAUSE: Duration = Duration::from_millis(250);
/// Limit for one check, so that an unreachable API server does not hang the wait.
const CHECK_DEADLINE: Duration = Duration::from_secs(30);

/// Repeats the check until it succeeds. After the deadline, the check's last error is part of the result.
pub async fn until<T>(
    what: &str,
    deadline: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let (started, mut before) = (Instant::now(), None);
    loop {
        let left = deadline.saturating_sub(started.elapsed());
        let seen = match tokio::time::timeout(CHECK_DEADLINE.min(left.max(PAUSE)), check()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            // The error of the previous check is more useful than a timeout.
            Err(_) => before.take().unwrap_or_else(|| anyhow!("the check timed out")),
        };
        if started.elapsed() >= deadline {
            return Err(anyhow!("timed out after {deadline:?} waiting for {what}; last state: {seen:#}"));
        }
        before = Some(seen);
        tokio::time::sleep(PAUSE).await;
    }
}

/// Repeats the check for the whole period. Returns the first error.
pub async fn throughout(
    what: &str,
    period: Duration,
    mut check: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < period {
        if let Err(error) = check().await {
            return Err(anyhow!("{what} was true for only {:?}: {error:#}", started.elapsed()));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::{bail, ensure};

    use super::*;

    #[tokio::test]
    async fn a_wait_ends_when_the_check_succeeds() {
        let mut checks = 0;
        let value = until("the third check", Duration::from_secs(10), async || {
            checks += 1;
            ensure!(checks == 3, "check {checks}");
            Ok(checks)
        });
        assert_eq!(value.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_timeout_reports_the_last_error() {
        let error =
            until("an event", Duration::from_millis(1), async || -> Result<()> { bail!("nothing yet") });
        let message = error.await.unwrap_err().to_string();
        assert!(message.contains("an event") && message.contains("nothing yet"), "{message}");
    }

    #[tokio::test]
    async fn a_hung_check_ends_at_the_deadline() {
        let error = until("a response", Duration::from_millis(1), async || -> Result<()> {
            std::future::pending().await
        });
        assert!(error.await.is_err());
    }
}
