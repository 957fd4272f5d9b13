//! `--deadline`: lets a turn end in time on a slow machine. What does not run is listed, and is no failure, unless it
//! seems to hang.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::anyhow;
use tokio::time::Instant;

use crate::report::Outcome;

/// Nothing starts in this time before the deadline, so that most of what has started can finish.
const LAST_START_BEFORE: Duration = Duration::from_mins(10);
/// A test that is stopped after this many times its recorded duration has not only met a slow machine.
const HANGS_AFTER_TIMES: u64 = 4;

#[derive(Clone, Copy, Default)]
pub struct Deadline(Option<SystemTime>);

/// Why work has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missed {
    NotStarted,
    Stopped,
    /// Stopped after this time, which is far more than the test usually needs.
    Hung(Duration),
}

impl Deadline {
    pub fn new(unix_seconds: Option<u64>) -> Self {
        Self(unix_seconds.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds))))
    }

    /// The work is stopped by dropping it, which ends its processes and faults.
    pub async fn run<T>(self, work: impl Future<Output = T>) -> Result<T, Missed> {
        let Some(deadline) = self.0 else { return Ok(work.await) };

        let left = deadline.duration_since(SystemTime::now()).unwrap_or_default();
        if left < LAST_START_BEFORE {
            return Err(Missed::NotStarted);
        }
        tokio::time::timeout(left, work).await.map_err(|_| Missed::Stopped)
    }

    /// The same for a test that usually takes these seconds, and compiles nothing.
    pub async fn run_test<T>(self, seconds: u64, test: impl Future<Output = T>) -> Result<T, Missed> {
        let began = Instant::now();
        let result = self.run(test).await;

        let took = began.elapsed();
        if matches!(result, Err(Missed::Stopped)) && took.as_secs() > HANGS_AFTER_TIMES * seconds {
            return Err(Missed::Hung(took));
        }
        result
    }
}

impl Missed {
    pub fn outcome(self, name: &str) -> Outcome {
        let why = match self {
            Self::NotStarted => "too little time was left before the deadline",
            Self::Stopped => "stopped at the deadline",
            Self::Hung(took) => {
                let why = anyhow!("stopped after more than {HANGS_AFTER_TIMES} times its recorded duration");
                return Outcome::report(name, took, Err(why));
            }
        };
        Outcome::skipped(name, why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn outcome(minutes_left: Option<u64>, minutes_of_work: u64) -> Result<(), Missed> {
        let deadline = Deadline(minutes_left.map(|left| SystemTime::now() + Duration::from_mins(left)));
        deadline.run(tokio::time::sleep(Duration::from_mins(minutes_of_work))).await
    }

    #[tokio::test(start_paused = true)]
    async fn work_starts_until_ten_minutes_before_the_deadline_and_is_stopped_at_it() {
        assert_eq!(outcome(Some(11), 10).await, Ok(()));
        assert_eq!(outcome(Some(11), 12).await, Err(Missed::Stopped));
        assert_eq!(outcome(Some(9), 1).await, Err(Missed::NotStarted));
        assert_eq!(outcome(None, 1000).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_test_fails_if_it_has_run_far_longer_than_usual() {
        for (usual_seconds, fails) in [(0, true), (100, true), (200, false)] {
            let deadline = Deadline(Some(SystemTime::now() + Duration::from_mins(11)));
            let missed = deadline.run_test(usual_seconds, std::future::pending::<()>()).await.unwrap_err();
            assert_eq!(missed.outcome("test").has_failed(), fails, "{usual_seconds}");
        }
    }

    #[tokio::test]
    async fn nothing_starts_after_the_deadline() {
        assert_eq!(Deadline::new(Some(1)).run(async {}).await, Err(Missed::NotStarted));
    }
}
