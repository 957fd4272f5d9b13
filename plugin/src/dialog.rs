//! Asks before a change, and shows its progress.

use std::io::{Write, stderr, stdin};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use quartet_input::terminal;

use crate::resource::Resource;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The outcome, or what is happening now.
pub(crate) type Step = ControlFlow<Result<String>, String>;

#[derive(clap::Args)]
pub(crate) struct Dialog {
    /// Do not ask.
    #[arg(long, short, env = "QUARTET_YES", global = true)]
    yes: bool,
    /// Return once a change is requested.
    #[arg(long, env = "QUARTET_NO_WAIT", global = true)]
    no_wait: bool,
    /// How long to wait for a change. It continues afterwards.
    #[arg(long, env = "QUARTET_TIMEOUT", global = true, default_value = "1h", value_parser = quartet_input::amount::duration)]
    timeout: Duration,
}

impl Dialog {
    pub(crate) fn confirm(&self, consequences: &str) -> Result<()> {
        eprintln!("{}", terminal::lines(consequences));
        if self.yes {
            return Ok(());
        }
        eprint!("Continue? [y/N] ");
        stderr().flush()?;
        let mut answer = String::new();
        stdin().read_line(&mut answer)?;
        let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
        ensure!(is_yes, "nothing was changed; answer y, or use --yes");
        Ok(())
    }

    /// Follows a change that was requested. See [`Self::until`].
    pub(crate) async fn wait(
        &self,
        resource: &Resource,
        check: impl AsyncFn(&Resource) -> Result<Step>,
    ) -> Result<()> {
        if self.no_wait {
            println!("Requested. `kubectl quartet status` shows the progress.");
            return Ok(());
        }
        self.until(resource, "the request stays in effect", check).await
    }

    /// Calls `check` with the current resource until it has an outcome. Errors of the API are shown and retried.
    /// `otherwise`: what holds after a timeout.
    pub(crate) async fn until(
        &self,
        resource: &Resource,
        otherwise: &str,
        check: impl AsyncFn(&Resource) -> Result<Step>,
    ) -> Result<()> {
        let (began, mut shown) = (Instant::now(), String::new());
        loop {
            let step = match resource.reload().await {
                Ok(Some(now)) => check(&now).await,
                Ok(None) => bail!("{resource} was deleted"),
                Err(error) => Err(error),
            };
            let progress = match step {
                Ok(Step::Break(outcome)) => {
                    return outcome.map(|done| println!("{}", terminal::lines(&done)));
                }
                Ok(Step::Continue(progress)) => progress,
                Err(error) => format!("{error:#}"),
            };
            if progress != shown {
                eprintln!("[{:>4}s] {}", began.elapsed().as_secs(), terminal::lines(&progress));
                shown = progress;
            }
            ensure!(began.elapsed() < self.timeout, "timed out (--timeout); {otherwise}. {shown}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Ends with `done`, or shows why the resource is not Ready.
pub(crate) fn step(now: &Resource, is_done: bool, done: String) -> Step {
    match (is_done, now.is_settled()) {
        (true, _) => Step::Break(Ok(done)),
        (false, true) => Step::Continue("Waiting for the operator".to_owned()),
        (false, false) => Step::Continue(now.explain("Ready")),
    }
}
