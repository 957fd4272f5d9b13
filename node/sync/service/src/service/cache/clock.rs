//! The clock for leases.

#[cfg(not(test))]
use std::time::Duration;

#[cfg(not(test))]
use rustix::time::{ClockId, clock_gettime};

#[cfg(test)]
pub(super) use paused::now;

/// Time since the host booted, including suspension: after a suspension, leases have expired.
#[cfg(not(test))]
pub(super) fn now() -> Duration {
    let time = clock_gettime(cfg_select! {
        target_os = "linux" => ClockId::Boottime,
        // On macOS, this one includes suspension.
        _ => ClockId::Monotonic,
    });
    // Neither field is ever negative.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A clock that tests can pause.
#[cfg(test)]
mod paused {
    use std::sync::LazyLock;
    use std::time::{Duration, Instant};

    /// Keeps the time positive for tests whose clock was paused before `FIRST` was set.
    const BEFORE: Duration = Duration::from_hours(1);

    pub(in crate::service::cache) fn now() -> Duration {
        static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
        let first = *FIRST;
        (tokio::time::Instant::now().into_std() + BEFORE).duration_since(first)
    }
}
