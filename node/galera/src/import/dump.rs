//! Pipes `mariadb-dump` of the source into this member's server.

use std::path::Path;
use std::process::Stdio;

use quartet_client::import::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::replica::SourcePosition;
use super::{CA, Stop};
use crate::backup::program::Program;
use crate::schema::accounts::{self, Account};
use crate::server::Children;
use crate::server::config::SOCKET;
use crate::unreplicated::Unreplicated;

/// With `--single-transaction`, the source reports the snapshot's position without a lock.
pub(super) const TABLES: &[&str] =
    &["--master-data=2", "--hex-blob", "--skip-add-locks", "--skip-disable-keys"];
/// Events come last, because they would write to the copy.
pub(super) const EVENTS: &[&str] = &["--events", "--no-data", "--no-create-info", "--skip-triggers"];
/// The position is near the start of a dump.
const HEAD_BYTES: usize = 64 << 10;

/// Returns the snapshot's position, if the dump has one. `count` gets the number of bytes of each part.
pub(super) async fn load(
    children: &Children,
    members: &Unreplicated,
    request: &Request,
    what: &[&str],
    count: impl Fn(u64),
) -> Result<Option<SourcePosition>, Stop> {
    let account = Account::Loader(&request.database);
    account.create(&members.sql).await?;
    let password = accounts::password(&members.sql).await?;
    let loaded = pipe(children, &members.options.run_dir, &password, request, what, count).await;
    account.remove(&members.sql).await?;
    loaded
}

/// `password`: that of the account that loads the dump.
async fn pipe(
    children: &Children,
    run: &Path,
    password: &str,
    request: &Request,
    what: &[&str],
    count: impl Fn(u64),
) -> Result<Option<SourcePosition>, Stop> {
    let (source, common) =
        (&request.source, ["--no-defaults", "--default-character-set=utf8mb4", "--max-allowed-packet=1G"]);
    let mut dump = Command::new("mariadb-dump");
    dump.args(common)
        .args([
            "--protocol=tcp",
            "--single-transaction",
            "--routines",
            "--no-tablespaces",
            "--skip-no-autocommit",
        ])
        .args(what);
    dump.args([
        format!("--host={}", source.host),
        format!("--port={}", source.port),
        format!("--user={}", source.user),
    ]);
    dump.arg(format!("--ssl-verify-server-cert={}", source.ca.is_some()));
    dump.args(source.ca.iter().map(|_| format!("--ssl-ca={}", run.join(CA).display())));
    dump.args(["--", &request.database]).env("MYSQL_PWD", &source.password);
    let mut client = Command::new("mariadb");
    // `--binary-mode` turns off the client's own commands. Errors must not repeat the rows.
    client.args(common).args([
        "--skip-ssl",
        "--binary-mode",
        "--comments",
        "--loose-skip-print-query-on-error",
    ]);
    client.env("MYSQL_PWD", password).args([
        format!("--user={}", Account::Loader(&request.database).user()),
        format!("--socket={}", run.join(SOCKET).display()),
        format!("--database={}", request.database),
    ]);

    let mut dump = Program::spawn(children, dump.stdin(Stdio::null()).stdout(Stdio::piped()))?;
    let mut client = Program::spawn(children, client.stdin(Stdio::piped()).stdout(Stdio::null()))?;
    let pipes = dump.child.stdout.take().zip(client.child.stdin.take());
    let piping = async move {
        let (mut from, mut to) = pipes.ok_or(std::io::ErrorKind::BrokenPipe)?;
        let (mut head, mut buffer) = (Vec::<u8>::new(), vec![0; HEAD_BYTES]);
        while let length @ 1.. = from.read(&mut buffer).await? {
            head.extend(buffer.iter().take(length.min(HEAD_BYTES - head.len())));
            to.write_all(&buffer[..length]).await?;
            count(length as u64);
        }
        Ok::<_, std::io::Error>(head)
    };
    match tokio::join!(piping, dump.wait(), client.wait()) {
        (Ok(head), Ok(_), Ok(_)) => Ok(position(&String::from_utf8_lossy(&head))),
        // If the pipe has ended first, the dump is the cause.
        (Ok(_), Err(error), _) | (_, _, Err(error)) => Err(error.into()),
        (Err(error), ..) => Err(error.into()),
    }
}

fn position(head: &str) -> Option<SourcePosition> {
    let line = head.lines().find_map(|line| line.strip_prefix("-- CHANGE MASTER TO MASTER_LOG_FILE='"))?;
    let (file, offset) = line.split_once("', MASTER_LOG_POS=")?;
    Some((file.to_owned(), offset.trim_end_matches(';').parse().ok()?))
}
