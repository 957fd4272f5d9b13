//! A client has an open transaction while its member loses the other members.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinHandle;

use super::stand::{LoadedCluster, SOON};
use crate::wait::until;

/// An ID that the load never uses.
const ENTRY: u64 = u64::MAX;
const PACE: Duration = Duration::from_millis(20);

/// Connected directly, because proxies would close the connection.
pub(super) struct Open {
    client: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

impl Open {
    pub(super) async fn begin(test: &LoadedCluster, member: u16) -> Result<Self> {
        let mut conn = test.cluster.direct_account(member).await?.connect().await?;
        conn.query_drop("START TRANSACTION").await?;
        conn.exec_drop("INSERT INTO entries (id) VALUES (?)", (ENTRY,)).await?;
        let (stop, stopped) = oneshot::channel();
        Ok(Self { client: tokio::spawn(query(conn, stopped)), stop })
    }

    /// Checks that the open transaction was not committed. A member outside the Primary component also rejects
    /// ROLLBACK, but the next START TRANSACTION on the connection must not commit the open one.
    pub(super) async fn finish(self, test: &LoadedCluster) -> Result<()> {
        // Fails if the client has already ended.
        self.stop.send(()).ok();
        tokio::time::timeout(SOON, self.client)
            .await
            .context("the client with the open transaction hangs")??;
        let account = test.cluster.account().await?;
        // Retry, because the first member that is back closes its connections when it becomes a donor.
        let found = until("a response", SOON, async || {
            let mut other = account.connect().await?;
            let found: Option<u64> =
                other.exec_first("SELECT id FROM entries WHERE id = ?", (ENTRY,)).await?;
            other.disconnect().await?;
            Ok(found)
        })
        .await?;
        ensure!(found.is_none(), "START TRANSACTION committed the incomplete transaction");
        Ok(())
    }
}

/// Queries until stopped or disconnected. After an error, starts a new transaction first. Commits nothing.
async fn query(mut conn: Conn, mut stop: oneshot::Receiver<()>) {
    let mut statement = "SELECT COUNT(*) FROM accounts";
    loop {
        match conn.query_drop(statement).await {
            Err(Error::Server(_)) => statement = "START TRANSACTION",
            Ok(()) if statement != "START TRANSACTION" && stop.try_recv() == Err(TryRecvError::Empty) => {}
            _ => return,
        }
        tokio::time::sleep(PACE).await;
    }
}
