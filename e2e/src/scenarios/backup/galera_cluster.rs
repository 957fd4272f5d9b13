//! The tables of the bank, and one with large rows.

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use quartet_crds::galera_cluster::GaleraCluster;
use serde_json::{Value, json};

use super::steps::{BACKUP_DEADLINE, restorable_until};
use super::{SOON, Saved, with};
use crate::galera_cluster::{Cluster, DATABASE, USER};
use crate::load::bank::{self, Account, BankLoad, Options, Report, Work};
use crate::scenarios::limits::galera_cluster::{BATCH, ROW_BYTES, count, insert};
use crate::wait::until;

const LARGE: &str = "large_rows";
const TABLES: [&str; 4] = [bank::TABLES[0], bank::TABLES[1], bank::TABLES[2], LARGE];
/// `ER_ACCESS_DENIED_ERROR`.
const ACCESS_DENIED: u16 = 1045;

#[derive(Default)]
pub(super) struct Bank {
    report: Report,
    large_rows: usize,
    checksums: Vec<String>,
    old_password: String,
}

impl Saved for Bank {
    type Kind = GaleraCluster;
    const CREDENTIAL: (&str, &str) = ("demo-user-app", "password");

    fn spec(replicas: u16) -> Value {
        with(&Cluster::spec(replicas), "proxy", json!({"replicas": 1}))
    }

    async fn write(&mut self, cluster: &Cluster, mebibytes: usize) -> Result<()> {
        let account = cluster.account().await?;
        bank::create_tables(&account).await?;
        let create = format!("CREATE TABLE IF NOT EXISTS {LARGE} (id INT PRIMARY KEY, body MEDIUMBLOB)");
        account.connect().await?.query_drop(create).await?;
        for _ in 0..(mebibytes << 20) / (BATCH * ROW_BYTES) {
            ensure!(insert(&account, LARGE, self.large_rows).await?, "the server is read-only");
            self.large_rows += BATCH;
        }
        self.report.operations.extend(transfer(&account).await?.operations);
        (self.checksums, self.old_password) = (checksums(cluster).await?, account.password);
        Ok(())
    }

    /// The time is after further writes, and before a table is dropped.
    async fn write_late(&mut self, cluster: &Cluster) -> Result<Option<String>> {
        let account = connectable(cluster).await?;
        self.write(cluster, 1).await?;
        let time = restorable(cluster).await?;
        transfer(&account).await?;
        account.connect().await?.query_drop(format!("DROP TABLE {LARGE}")).await?;
        restorable(cluster).await?;
        Ok(Some(time.to_string()))
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        let (account, found) = (connectable(cluster).await?, checksums(cluster).await?);
        ensure!(found == self.checksums, "the checksums are {found:?}, not {:?}", self.checksums);
        bank::check_tables(&account, &self.report).await?;
        count(&account, LARGE, self.large_rows).await?;
        let old = cluster.account_with(USER, &self.old_password).await?.connect().await.map(drop);
        let is_denied = matches!(&old, Err(mysql_async::Error::Server(error)) if error.code == ACCESS_DENIED);
        ensure!(is_denied, "a login with the old password: {old:?}");
        Ok(())
    }
}

/// A past time that can be restored, with all that was written so far.
async fn restorable(cluster: &Cluster) -> Result<Timestamp> {
    // The status rounds up.
    let since = Timestamp::now() + SignedDuration::from_secs(1);
    until("a restore point", BACKUP_DEADLINE, async || {
        let latest = restorable_until(cluster).await?;
        ensure!((since..Timestamp::now()).contains(&latest), "restorable until {latest}");
        Ok(latest)
    })
    .await
}

/// A Service reaches new pods a moment after they are ready.
async fn connectable(cluster: &Cluster) -> Result<Account> {
    let account = cluster.account().await?;
    until("a connection", SOON, async || Ok(account.connect().await?.disconnect().await?)).await?;
    Ok(account)
}

/// Runs the load until it has done work of both sorts.
async fn transfer(account: &Account) -> Result<Report> {
    let load = BankLoad::start(account, Options::default()).await?;
    until("transfers and entries", SOON, async || {
        let done = |work| load.with_report(|report| report.acknowledged(work).len());
        ensure!(done(Work::Transfer).min(done(Work::Entry)) >= 20, "too few were acknowledged");
        Ok(())
    })
    .await?;
    load.stop().await
}

/// They are the same on all members.
async fn checksums(cluster: &Cluster) -> Result<Vec<String>> {
    let replicas = serde_json::from_value(cluster.spec["replicas"].clone())?;
    cluster.equal_everywhere(replicas, &TABLES, SOON).await?;
    let named = TABLES.map(|table| format!("{DATABASE}.{table}"));
    cluster.sql(0, &format!("CHECKSUM TABLE {}", named.join(", "))).await
}
