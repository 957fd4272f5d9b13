//! Reads the ID that the operator gives all members after a recovery. Without it, old members that come back together
//! and reach no new one would elect a leader and serve clients.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quartet_replica::engine::MemberCommand;
use uuid::Uuid;

use crate::Shell;

const POLL: Duration = Duration::from_secs(1);

/// None: there was no recovery.
pub(crate) async fn read(file: &Path) -> io::Result<Option<u128>> {
    match tokio::fs::read_to_string(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(Uuid::parse_str(text?.trim()).map_err(io::Error::other)?.as_u128())),
    }
}

/// An error changes nothing: a member that has stopped stays stopped.
pub(crate) async fn follow(file: PathBuf, shell: Shell) {
    loop {
        tokio::time::sleep(POLL).await;
        if let Ok(Some(cluster)) = read(&file).await {
            let _ = shell.command(MemberCommand::Supersede { cluster }).await;
        }
    }
}
