//! Transfers from accounts on shard 0 to accounts on shard 1, and random rows on both.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use quartet_crds::sharded_database::ShardedDatabase;
use quartet_history::bank::{Answer, Books, OPENING_BALANCE, Transfer};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use serde_json::{Value, json};

use super::steps::{self, BACKUP_DEADLINE, restorable_until};
use super::{SOON, Saved};
use crate::machine::stamp;
use crate::sharded_database::{Client, Cluster};
use crate::wait::until;

const SCHEMA: &str = "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE transfers (id bigint PRIMARY KEY, amount bigint NOT NULL);
    CREATE TABLE noise (id bigint PRIMARY KEY, value bytea)";
/// The number of accounts on each shard.
pub(super) const ACCOUNTS: u32 = 10;
const ROW_BYTES: usize = 1024;
const BATCH: usize = 256;
/// Between two looks at the status.
const TRANSFERS: usize = 25;

#[derive(Clone, Default)]
pub(super) struct Transfers {
    last: u64,
    /// A restore has these, and none after `last_before_time`.
    confirmed: BTreeSet<u64>,
    last_before_time: u64,
    rows: usize,
    noise: String,
}

impl Saved for Transfers {
    type Kind = ShardedDatabase;
    const CREDENTIAL: (&str, &str) = ("demo-app", "password");
    const TAKERS: &str = "demo-router";
    const RESTORER: &str = "demo-shard-0-0";
    const HTTPS: bool = true;

    fn spec(replicas: u16) -> Value {
        let range = json!([{"shard": 0, "to": ACCOUNTS}, {"shard": 1, "from": ACCOUNTS}]);
        json!({
            "shards": 2, "replicasPerShard": u16::from(replicas > 1), "router": {"replicas": replicas},
            "databases": [{"name": "app", "initSql": SCHEMA}],
            "sharding": [
                {"table": "accounts", "column": "id", "range": range},
                {"table": "transfers", "column": "id", "hash": {}},
                {"table": "noise", "column": "id", "hash": {}},
            ],
            "users": [{"name": "app", "database": "app"}],
        })
    }

    async fn write(&mut self, cluster: &Cluster, mebibytes: usize) -> Result<()> {
        let mut client = client(cluster).await?;
        if self.last == 0 {
            let accounts: Vec<_> = (0..2 * ACCOUNTS).map(|id| format!("({id}, {OPENING_BALANCE})")).collect();
            client
                .rows(&format!("INSERT INTO accounts (id, balance) VALUES {}", accounts.join(", ")))
                .await?;
        }
        for _ in 0..(mebibytes << 20) / (BATCH * ROW_BYTES) {
            let rows = (self.rows..self.rows + BATCH).map(noise).collect::<Result<Vec<_>>>()?;
            let inserted =
                client.rows(&format!("INSERT INTO noise (id, value) VALUES {}", rows.join(", "))).await;
            // Without the statement, which is too long for a message.
            inserted.map_err(|error| anyhow::anyhow!("insert rows: {}", error.root_cause()))?;
            self.rows += BATCH;
        }
        let confirmed = self.transfer(&mut client).await?;
        self.confirmed.extend(confirmed);
        (self.noise, self.last_before_time) = (noise_digest(&mut client).await?, self.last);
        Ok(())
    }

    /// The time is that of a restore point amid transfers. A later backup has further ones.
    async fn write_late(&mut self, cluster: &Cluster) -> Result<Option<String>> {
        let mut client = client(cluster).await?;
        let confirmed = self.transfer(&mut client).await?;
        self.confirmed.extend(confirmed);
        let since = Timestamp::now();
        let point = until("a restore point", BACKUP_DEADLINE, async || {
            self.transfer(&mut client).await?;
            let latest = restorable_until(cluster).await?;
            ensure!(latest > since, "restorable until {latest}");
            Ok(latest)
        })
        .await?;
        // The status has whole seconds.
        let time = point + SignedDuration::from_secs(1);
        until("the time to pass", SOON, async || (Timestamp::now() > time).then_some(()).context("not yet"))
            .await?;
        self.last_before_time = self.last;
        self.transfer(&mut client).await?;
        steps::back_up(cluster).await?;

        // The plugin accepts only a time that the status covers, and the status follows the periodic restore points.
        until("a later restore point", BACKUP_DEADLINE, async || {
            let latest = restorable_until(cluster).await?;
            ensure!(latest >= time, "restorable until {latest}");
            Ok(())
        })
        .await?;
        Ok(Some(time.to_string()))
    }

    async fn check(&self, cluster: &Cluster) -> Result<()> {
        let mut client = client(cluster).await?;
        let ids = client.rows("SELECT id FROM transfers").await?;
        let ids = ids.iter().map(|id| id.parse()).collect::<Result<BTreeSet<u64>, _>>()?;
        let last = self.last_before_time;
        ensure!(
            ids.last() <= Some(&last),
            "transfer {:?} is restored, and {last} was the last in time",
            ids.last()
        );

        let mut books = Books {
            legs: ids.iter().flat_map(|id| between_shards(*id).legs()).collect(),
            ..Books::default()
        };
        for row in client.rows("SELECT id, balance FROM accounts").await? {
            let (account, balance) = row.split_once('|').context("an account has no balance")?;
            books.balances.push((account.parse()?, balance.parse()?));
        }
        books.audit(2 * ACCOUNTS, self.confirmed.iter().map(|id| (*id, Answer::Confirmed)))?;
        println!("    {} of {} transfers are restored, and the balances add up", ids.len(), self.last);

        let noise = noise_digest(&mut client).await?;
        ensure!(noise == self.noise, "the random rows have the digest {noise}, not {}", self.noise);
        until("a transfer after the restore", SOON, async || commit(&mut client, self.last + 1).await).await
    }
}

impl Transfers {
    /// A restore must have these transfers too, and may have any other that was sent so far.
    pub(super) fn require(&mut self, confirmed: impl IntoIterator<Item = u64>) {
        self.confirmed.extend(confirmed);
        self.last_before_time = self.last;
    }

    /// Returns the confirmed ones. One with an unknown outcome is not repeated.
    pub(super) async fn transfer(&mut self, client: &mut Client) -> Result<Vec<u64>> {
        let mut confirmed = Vec::new();
        for _ in 0..TRANSFERS {
            let next = async || {
                self.last += 1;
                commit(client, self.last).await.map(|()| self.last)
            };
            confirmed.push(until("a transfer", SOON, next).await?);
        }
        Ok(confirmed)
    }
}

fn between_shards(id: u64) -> Transfer {
    let transfer = Transfer::new(id, ACCOUNTS);
    Transfer { target: ACCOUNTS + transfer.target, ..transfer }
}

/// Dropping the future leaves its transaction open, so the first statement ends such a one.
async fn commit(client: &mut Client, id: u64) -> Result<()> {
    let Transfer { source, target, amount, .. } = between_shards(id);
    for statement in [
        "ROLLBACK",
        "BEGIN",
        &format!("UPDATE accounts SET balance = balance - {amount} WHERE id = {source}"),
        &format!("UPDATE accounts SET balance = balance + {amount} WHERE id = {target}"),
        &format!("INSERT INTO transfers (id, amount) VALUES ({id}, {amount})"),
        "COMMIT",
    ] {
        client.rows(statement).await?;
    }
    Ok(())
}

/// A row that cannot be compressed.
fn noise(id: usize) -> Result<String> {
    let (mut random, mut row) = (Xoshiro256PlusPlus::seed_from_u64(id as u64), format!("({id}, '\\x"));
    for _ in 0..ROW_BYTES / 8 {
        write!(row, "{:016x}", random.next_u64())?;
    }
    Ok(row + "')")
}

/// Not an aggregate in SQL, for which the router would fetch all values.
async fn noise_digest(client: &mut Client) -> Result<String> {
    let mut rows = client.rows("SELECT id, md5(value) FROM noise").await?;
    rows.sort_unstable();
    Ok(stamp::digest(rows))
}

/// Waits until the tables can be read.
pub(super) async fn client(cluster: &Cluster) -> Result<Client> {
    until("the tables to be read", SOON, async || {
        let mut client = cluster.client(&cluster.name).await?;
        client.rows("SELECT count(*) FROM accounts").await?;
        Ok(client.waiting(Duration::from_mins(2)))
    })
    .await
}
