//! Conflicting transactions: one of them wins, with the same result on all members, and no update is lost.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::stand::{LoadedCluster, MEMBERS, NAME, SOON, load};
use crate::galera_cluster::Cluster;
use crate::load::bank::{Account, Options, is_conflict};
use crate::stage::Stage;
use crate::wait::until;

const MOMENT: Duration = Duration::from_millis(1);
const CONFLICTS_MIN: usize = 2000;
const CLIENTS: u32 = 4;
const UPDATES: u32 = 250;

pub(super) async fn same_few_rows(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, NAME, Cluster::spec(MEMBERS)).await?;
    let clients = Options { workers: 24, pace: MOMENT, rest: MOMENT, accounts: 10, ..Options::default() };
    let load = load(&cluster, &cluster.balanced_account().await?, clients).await?;
    until("conflicts between the clients", SOON, async || {
        let conflicts = load.with_report(|report| report.conflicts);
        ensure!(conflicts >= CONFLICTS_MIN, "{conflicts} of {CONFLICTS_MIN}");
        Ok(())
    })
    .await?;
    LoadedCluster { cluster, load }.finish().await.map(drop)
}

/// Each client repeatedly reads a number and writes it back increased by one.
pub(super) async fn read_and_written(stage: Stage) -> Result<()> {
    let cluster = Cluster::create(&stage, NAME, Cluster::spec(MEMBERS)).await?;
    let writer = cluster.account().await?;
    let mut conn = writer.connect().await?;
    conn.query_drop("CREATE TABLE counters (id INT PRIMARY KEY, value INT UNSIGNED NOT NULL)").await?;
    conn.query_drop("INSERT INTO counters VALUES (1, 0)").await?;
    let conflicts = try_join_all((0..CLIENTS).map(|_| count(&writer))).await?;
    let counted: Option<u32> = conn.query_first("SELECT value FROM counters").await?;
    conn.disconnect().await?;
    println!("    {} updates with {} conflicts", CLIENTS * UPDATES, conflicts.iter().sum::<u32>());
    ensure!(
        counted == Some(CLIENTS * UPDATES),
        "the counter is {counted:?} after {} updates",
        CLIENTS * UPDATES
    );
    Ok(())
}

/// Returns the number of conflicts.
async fn count(account: &Account) -> Result<u32> {
    let mut conn = account.connect().await?;
    let (mut done, mut conflicts) = (0, 0);
    while done < UPDATES {
        match increase(&mut conn).await {
            Ok(()) => done += 1,
            Err(error) if is_conflict(&error) => {
                conflicts += 1;
                conn.query_drop("ROLLBACK").await?;
            }
            Err(error) => return Err(error).context("update the counter"),
        }
    }
    conn.disconnect().await?;
    Ok(conflicts)
}

async fn increase(conn: &mut Conn) -> Result<(), Error> {
    conn.query_drop("START TRANSACTION").await?;
    let value: Option<u32> = conn.query_first("SELECT value FROM counters WHERE id = 1").await?;
    conn.exec_drop("UPDATE counters SET value = ? WHERE id = 1", (value.unwrap_or_default() + 1,)).await?;
    conn.query_drop("COMMIT").await
}
