//! Initializes an empty data directory.

use std::io;
use std::path::Path;
use std::process::ExitStatus;

use tokio::process::Command;

use super::Children;
use super::config::SST_USER;
use super::installed::run as run_program;

const PROGRAM: &str = "/usr/bin/mariadb-install-db";

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("cannot write {path}")]
    Write { path: String, source: io::Error },
    #[error("cannot run {PROGRAM}")]
    Run(#[source] io::Error),
    #[error("mariadb-install-db failed ({status}): {output}")]
    Failed { status: ExitStatus, output: String },
}

/// No account has a password. Each can log in only through the socket, as the operating system's user of the same name.
/// This updates the table directly because account statements do not work while `mariadb-install-db` runs.
/// That program also adds a row with the name of this host, about which each start would warn.
const USERS: &str = "UPDATE mysql.global_priv SET Priv = JSON_REMOVE(JSON_SET(Priv, '$.plugin', 'unix_socket', \
     '$.authentication_string', ''), '$.auth_or') WHERE Host = 'localhost' AND User <> 'mariadb.sys';\n\
     DELETE FROM mysql.proxies_priv WHERE Host <> 'localhost';\n";

/// Appends the time zones to the file `$1`. A server with a named `default_time_zone` does not start without them.
const TIME_ZONES: &str = "set -euo pipefail
zones=/usr/share/zoneinfo
if [ -d $zones ] && type mariadb-tzinfo-to-sql >/dev/null; then
  { echo 'USE mysql;'; mariadb-tzinfo-to-sql --skip-write-binlog $zones 2>/dev/null; } >>\"$1\"
fi";

const OUTPUT_CHARS_MAX: usize = 300;

/// `run`: a directory for a temporary file.
pub async fn install(children: &Children, data: &Path, run: &Path) -> Result<(), InstallError> {
    let extra = run.join("users.sql");
    std::fs::write(&extra, USERS)
        .map_err(|source| InstallError::Write { path: extra.display().to_string(), source })?;
    run_to_success(children, Command::new("bash").args(["-c", TIME_ZONES, "bash"]).arg(&extra)).await?;

    let mut command = Command::new(PROGRAM);
    command
        // No database `test` and no anonymous users.
        .args(["--no-defaults", "--auth-root-authentication-method=socket", "--skip-test-db"])
        .arg(format!("--datadir={}", data.display()))
        .arg(format!("--auth-root-socket-user={SST_USER}"))
        .arg(format!("--extra-file={}", extra.display()));
    run_to_success(children, &mut command).await?;
    std::fs::remove_file(&extra)
        .map_err(|source| InstallError::Write { path: extra.display().to_string(), source })
}

async fn run_to_success(children: &Children, command: &mut Command) -> Result<(), InstallError> {
    let (status, output) = run_program(children, command).await.map_err(InstallError::Run)?;
    if status.success() { Ok(()) } else { Err(InstallError::Failed { status, output: end_of(&output) }) }
}

/// The last [`OUTPUT_CHARS_MAX`] characters: the cause of a failure usually comes last.
pub(crate) fn end_of(output: &str) -> String {
    output.chars().skip(output.chars().count().saturating_sub(OUTPUT_CHARS_MAX)).collect()
}
