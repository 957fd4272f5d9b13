//! Stops a run on a signal. The run is dropped, which ends its processes and faults.

use std::future::Future;
use std::process::ExitCode;

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};

/// Shells report 128 plus the signal's number as exit code.
const BY_SIGNAL: u8 = 128;

/// Like [`until_signal`], and prints an error.
pub async fn exit_code(work: impl Future<Output = Result<ExitCode>>) -> ExitCode {
    until_signal(work).await.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

/// Runs until the work ends, or until SIGINT (Ctrl-C), SIGTERM or SIGHUP (closed terminal).
pub async fn until_signal(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals = Vec::new();
    for kind in kinds {
        signals.push((kind, signal(kind).context("listen for signals")?));
    }
    let received = signals.iter_mut().map(|(kind, signal)| {
        Box::pin(async {
            signal.recv().await;
            kind.as_raw_value()
        })
    });
    tokio::select! {
        ended = work => ended,
        (number, ..) = futures::future::select_all(received) => {
            eprintln!("stopping: ending all started processes");
            Ok(ExitCode::from(BY_SIGNAL + u8::try_from(number).unwrap_or_default()))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    struct Held<'a>(&'a AtomicBool);

    impl Drop for Held<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn a_signal_drops_the_run() {
        let dropped = AtomicBool::new(false);
        let held = Held(&dropped);
        let code = until_signal(async {
            let _held = held;
            kill_process(getpid(), Signal::HUP)?;
            std::future::pending().await
        });
        let code = code.await.unwrap();
        assert_eq!(format!("{code:?}"), format!("{:?}", ExitCode::from(129)));
        assert!(dropped.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn a_finished_run_returns_its_exit_code() {
        let code = until_signal(async { Ok(ExitCode::from(3)) }).await.unwrap();
        assert_eq!(format!("{code:?}"), format!("{:?}", ExitCode::from(3)));
    }
}
