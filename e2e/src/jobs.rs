//! The program that runs numbered jobs with Celery or Sidekiq. The tests with servers use it too.

use std::path::Path;

use anyhow::Result;
use quartet_test_support::installed::python;

use crate::command::Command;
use crate::machine::packages;
use crate::paths::Paths;

pub const LIBRARIES: [&str; 2] = ["celery", "sidekiq"];

/// See `run.py` for what it writes to the folder, and for further arguments.
pub async fn program(library: &str, redis_url: &str, folder: &Path) -> Result<Command> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::REDIS_TOOLS).await?;
    let tests = paths.checkout().join("node/app/tests/redis");
    let script = tests.join("jobs/run.py");
    let python = tokio::task::spawn_blocking(move || python(&tests.join("frameworks"))).await?;
    Ok(Command::new(python).arg(script).args([library, redis_url]).arg(folder))
}
